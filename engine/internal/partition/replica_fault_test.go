package partition_test

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/internal/entry"
	"narad/engine/internal/partition"
	"narad/engine/ledger"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/enginetest"
)

// laggard is a replica with every kind of file, which lacks the end of its group's log.
type laggard struct {
	*enginetest.Peer
	entries [][]byte // the whole log
	missed  int      // the first one that it lacks
	found   string   // what the operation has returned, other than an error
}

// replicaOutcome is what an operation has left after a power loss.
type replicaOutcome struct {
	found    string
	verified string
	live     map[string]string // the files in use, with the contents that do not depend on time
}

// sweepReplica fails each file call of an operation in turn. The operation must report that error,
// and no damage, or do without the call. Repeated if it has failed, it must durably leave what it
// does without a fault, and keep the same former copies (R7).
func sweepReplica(t *testing.T, prepare func(n *laggard), do func(n *laggard) error) {
	enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
		n := newLaggard(c)
		if prepare != nil {
			n.Call(func(*engine.Core) { prepare(n) })
		}
		n.Machine.CrashProcess()
		n.Machine.Disk().SyncAll()
		start := n.Machine.Disk().Clone()

		var want replicaOutcome
		var wantKept []string
		var damaged bool
		for nth := 0; ; nth += enginetest.CallStride() {
			n.restartOn(start.Clone())
			calls, failed := 0, ""
			n.Machine.AimFault(sim.FailRetryable, sim.OpAny, func(path string) bool {
				if strings.Contains(path, "topics/t") {
					if calls++; calls == nth {
						failed = fmt.Sprint("call ", nth, ", on ", path)
					}
				}
				return failed != ""
			})
			n.Call(func(*engine.Core) {
				err := do(n)
				n.Machine.ClearFaults()
				// The lack of a fill's mark would show only after a crash in the middle.
				if err != nil || strings.Contains(failed, partition.FillMark) {
					require.Regexp(t, syscall.EIO.Error()+"|"+syscall.ENOSPC.Error(), err, failed)
					require.NoError(t, do(n), failed)
				}
				if r := firstPartition(n.Lab).Replica(); r.RemoveAt().Load() != 0 { // as Probe does later
					require.NoError(t, r.Locked(r.RetryRemoval), failed)
				}
			})
			if nth == 0 {
				damaged = n.NeedsFill
			} else if failed == "" {
				return
			}
			require.Equal(t, damaged, n.NeedsFill, failed)

			got, kept := n.outcome()
			if nth == 0 {
				want, wantKept = got, kept
			}
			require.Equal(t, want, got, failed)
			require.Subset(t, kept, wantKept, failed)
		}
	})
}

func newLaggard(c *enginetest.Trio) *laggard {
	withProgress(c)
	n := &laggard{Peer: c.Nodes[1]}
	send(c.Leader, delayedMessages(10, time.Hour)...)
	require.NotEmpty(c.T, agree(c, "t").ledger.Runs)
	n.Cut, n.missed = true, len(c.Log)
	send(c.Leader, delayedMessages(10, time.Hour)...)
	c.Sleep(2 * time.Second)
	c.Leader.Cut = true // it stays as it is
	c.Nodes[2].Machine.CrashProcess()
	for _, p := range c.Log[:c.Leader.Applied] {
		n.entries = append(n.entries, p.Entry)
	}
	return n
}

func (n *laggard) restartOn(d *disk.Disk) {
	n.Machine.CrashProcess()
	n.Machine.ReplaceDisk(d)
	n.Up()
	n.Trio.Sleep(200 * time.Millisecond)
}

// outcome cuts the power. It also returns the segments of the copies that are not in use.
func (n *laggard) outcome() (o replicaOutcome, kept []string) {
	image := n.Machine.Disk().Clone()
	image.PowerLoss(nil)
	root, err := disk.FS(image).OpenRoot("data/topics/t", false)
	require.NoError(n.T, err)
	o.found, o.live = n.found, map[string]string{}
	enginetest.WalkDir(root, "", func(name string, _ int64) {
		name = strings.TrimPrefix(name, "/")
		b, _ := vfs.ReadFile(root, name, enginetest.MiB) // fails for a directory
		switch base, ext := path.Base(name), path.Ext(name); {
		case strings.Contains(name, ".aside-"):
			if ext == ".log" && len(b) > 0 {
				kept = append(kept, string(b))
			}
		case strings.Contains(name, ".spare-"): // package move removes it
		case base == ledger.EndName, base == segment.BoundsFile && len(b) == 0:
			// A replica is complete without them.
		case ext == topicdir.UsedSuffix || slices.Contains(steadyFiles, base):
			o.live[name] = string(b)
		case base == ledger.JournalName:
			o.live[name] = fmt.Sprint(len(b), " bytes")
		case !slices.Contains([]string{".tmp", ".idx", ".run"}, ext): // Verify reads the runs
			o.live[name] = ""
		}
	})
	root.Close()
	n.restartOn(image)
	n.Call(func(*engine.Core) { o.verified = fmt.Sprint(n.group().Verify()) })
	return o, kept
}

var steadyFiles = []string{committer.AheadFile, topicdir.CursorsName, segment.BoundsFile}

func (n *laggard) group() routing.Replica { return n.Engine.Replica(1) }

func (n *laggard) apply(entries ...[]byte) error {
	if err := n.group().Apply(entries, 0, routing.UnknownClock); err != nil {
		return err
	}
	return n.group().Sync()
}

func (n *laggard) fetch(request []byte) (reply []byte, err error) {
	n.On(n.Trio.Leader, func() { reply, err = n.Trio.Leader.Engine.Replica(1).Serve(request) })
	return reply, err
}

func (n *laggard) fill() error { return n.group().Fill(n.fetch) }

// losing removes files of the partition, or with "" its directory.
func losing(names ...string) func(*laggard) {
	return func(n *laggard) {
		for _, name := range names {
			name = path.Join(firstPartition(n.Lab).Path(), name)
			require.NoError(n.T, vfs.RemoveAll(n.Engine.Root(), name))
		}
	}
}

// withTwoCopies sets the replica's copy aside, and gives it a longer one.
func withTwoCopies(n *laggard) {
	require.NoError(n.T, errors.Join(n.group().SetAside(), n.apply(n.entries...)))
}

// withExpiredSource has the leader remove all its records.
func withExpiredSource(n *laggard) {
	source := n.Trio.Leader
	n.On(source, func() {
		p := firstPartition(source.Lab)
		x := p.Replica().Entry(entry.Oldest, p.Replica().Tenure().Load().Next()).Encode(0)
		require.NoError(n.T, source.Engine.Replica(1).Apply([][]byte{x}, 0, routing.UnknownClock))
	})
}

func TestReplicaFaultsInApply(t *testing.T) {
	sweepReplica(t, nil, func(n *laggard) error { // the repeated records need a commit of their own
		return n.apply(append(slices.Clone(n.entries[n.missed:]), n.entries[0])...)
	})
}

func TestReplicaFaultsInLead(t *testing.T) {
	sweepReplica(t, nil, func(n *laggard) error {
		if err := n.group().Apply(n.entries[n.missed:], 0, routing.UnknownClock); err != nil {
			return err
		}
		defer n.group().StepDown()
		err := n.group().Lead(n.Term(1))
		require.Equal(n.T, err == nil, firstPartition(n.Lab).Absent() == nil, "it serves, given %v", err)
		return err
	})
}

func TestReplicaFaultsInLeadWithoutBounds(t *testing.T) {
	sweepReplica(t, losing(segment.BoundsFile), func(n *laggard) error {
		err := n.group().Lead(n.Term(1))
		require.Error(n.T, err)
		if errors.Is(err, routing.ErrReplicaDamaged) {
			return nil
		}
		return err
	})
}

// withArrivingRun applies a chunk of a run that no checkpoint names yet.
func withArrivingRun(n *laggard) {
	x := firstPartition(n.Lab).Replica().Entry(entry.Run, 0)
	x.ID, x.Body = 42, []byte("the first chunk")
	require.NoError(n.T, n.apply(x.Encode(0)))
	_, err := n.group().Serve(entry.Entry{Kind: entry.AskRun, At: x.At, ID: x.ID}.Encode(0))
	require.NoError(n.T, err)
}

func TestReplicaFaultsInServe(t *testing.T) {
	sweepReplica(t, withArrivingRun, func(n *laggard) error {
		n.found = ""
		r := firstPartition(n.Lab).Replica()
		asks := []entry.Entry{r.Entry(entry.AskState, 0), r.Entry(entry.AskRecords, 0)}
		for ; len(asks) > 0; asks = asks[1:] {
			b, err := n.group().Serve(asks[0].Encode(0))
			if err != nil {
				return err
			}
			reply, err := entry.ParseAll(b)
			require.NoError(n.T, err)
			for _, x := range reply {
				n.found += fmt.Sprintln(x.Kind, x.ID, x.Offset, x.Body)
				if x.Kind == entry.ReplyEnd { // the clocks are a minute apart
					n.found += fmt.Sprintln(n.Machine.Wall().UnixMilli()-x.StampMs > 30_000)
				}
				if x.Kind == entry.ReplyRunSize {
					x.Kind, x.Offset = entry.AskRun, 0
					asks = append(asks, x)
				}
			}
		}
		return nil
	})
}

func TestReplicaFaultsInFill(t *testing.T) {
	sweepReplica(t, nil, func(n *laggard) error {
		err := n.fill()
		if err != nil { // an intact copy stays usable
			require.NoError(n.T, n.apply(n.entries[0]))
		}
		return err
	})
}

func TestReplicaFaultsInFillOfADamagedCopy(t *testing.T) {
	sweepReplica(t, losing(committer.AheadFile), (*laggard).fill)
}

func TestReplicaFaultsInFillOfALostDirectory(t *testing.T) {
	sweepReplica(t, losing(""), (*laggard).fill)
}

func TestReplicaFaultsInFillFromALaterOffset(t *testing.T) {
	sweepReplica(t, withExpiredSource, (*laggard).fill)
}

// RET-05: a removal that has failed is completed later.
func TestReplicaFaultsInRemoval(t *testing.T) {
	sweepReplica(t, nil, func(n *laggard) error {
		if err := n.apply(n.entries[n.missed:]...); err != nil {
			return err
		}
		end := firstPartition(n.Trio.Leader.Lab).Replica().Tenure().Load().Next()
		return n.apply(firstPartition(n.Lab).Replica().Entry(entry.Oldest, end).Encode(0))
	})
}

func TestReplicaFaultsInTrim(t *testing.T) {
	sweepReplica(t, withExpiredSource, func(n *laggard) error { return n.group().Trim(n.fetch) })
}

func TestReplicaFaultsInSetAside(t *testing.T) {
	setAside := func(n *laggard) error { return n.group().SetAside() }
	sweepReplica(t, withTwoCopies, setAside)
	sweepReplica(t, losing(""), setAside)
}

func TestReplicaFaultsInRemoveAside(t *testing.T) {
	sweepReplica(t, withTwoCopies, func(n *laggard) error { return n.group().RemoveAside() })
}

func TestReplicaFaultsInVerify(t *testing.T) {
	sweepReplica(t, nil, func(n *laggard) error { return n.group().Verify() })
}

// A source may fail at any request. The fill then fails too, and the next one completes the copy.
func TestFillReportsEachFailedRequest(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
		n := newLaggard(c)
		n.Call(func(*engine.Core) {
			for nth, calls := 1, 1; calls >= nth-1; nth++ {
				require.NoError(t, n.group().SetAside())
				calls = 0
				var failed error
				err := n.group().Fill(func(request []byte) ([]byte, error) {
					reply, err := n.fetch(request)
					if calls++; calls == nth {
						failed = engine.ErrUnavailable
					}
					return reply, cmp.Or(failed, err)
				})
				require.ErrorIs(t, err, failed)
				require.LessOrEqual(t, calls, nth, "it goes on")
			}
			lost := func([]byte) ([]byte, error) { return nil, engine.ErrUnavailable }
			require.ErrorIs(t, n.group().Trim(lost), engine.ErrUnavailable)
			empty := func([]byte) ([]byte, error) { return nil, nil }
			require.ErrorIs(t, n.group().Trim(empty), entry.ErrMalformed)
		})
	})
}

// A reader finds damage during a fill's last step. The records copied so far have their true age.
func TestFillMeetsDamageAtItsEnd(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
		n := newLaggard(c)
		r, last := firstPartition(n.Lab).Replica(), false
		n.Machine.Hold = func(point string) time.Duration {
			if last && point == "engine: records applied, consumer state not" {
				_ = r.Damaged(errors.New("a corrupt record"))
			}
			if point == "engine: records filled, consumer state not" {
				last = true
				require.NoError(t, n.group().Sync())
			}
			return 0
		}
		n.Call(func(*engine.Core) { require.ErrorIs(t, n.fill(), routing.ErrReplicaDamaged) })
		require.Less(t, r.State().Clocks().SlowestMs, time.Hour.Milliseconds())
	})
}
