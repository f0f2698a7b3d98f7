package dispatch

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/wal"
)

// ORD-02: the destination is much faster than the spill log and messages keep arriving, so a commit
// to the spill log is in flight when its reader reaches the end. That commit must not be left
// behind.
func TestSpillDrainWaitsForInFlightCommit(t *testing.T) {
	withRig(t, func(r *rig) {
		d := r.target(to(0))
		d.takes = time.Microsecond
		var sent []string
		send := func() {
			sent = append(sent, strconv.Itoa(len(sent)))
			r.send(to(0), sent[len(sent)-1])
		}
		for range 8 {
			d.failing = errors.New("broken")
			for send(); len(r.d.SpillLogs()) == 0; {
				r.env.Sleep(10 * time.Millisecond)
			}
			for d.failing = nil; len(r.d.SpillLogs()) > 0; {
				send()
			}
			require.True(t, r.d.Flush(r.env.Now().Add(time.Minute))) // the disk may stall
			require.Equal(t, sent, d.payloads())
		}
	})
}

// A message that arrives as a drain ends is delivered without further traffic. It is not offered to
// the closed log, which would look like a failure.
func TestMessageAtTheEndOfADrain(t *testing.T) {
	for _, hashed := range []bool{false, true} {
		for delay := time.Duration(0); delay < 10*time.Millisecond; delay += time.Millisecond / 2 {
			withSiblings(t, func(r *rig, p []*target) {
				r.steadyDisk()
				send := r.sendHashed
				if !hashed {
					r.partitions, send = 0, r.send
				}
				p[0].reach, p[0].failing = Dead, ErrNotStored
				send(to(0), "a")
				r.env.Sleep(2 * SpillAfter)
				failures := collect[DispatchFailed](r)
				p[0].failing, p[0].takes, p[0].offered = nil, 5*time.Millisecond, 0
				for p[0].offered == 0 {
					r.env.Sleep(time.Millisecond / 2)
				}
				r.env.Sleep(delay)
				send(to(0), "b")
				r.env.Sleep(maxLinger)
				for _, v := range *failures {
					require.True(t, v.Postponed(), "after %v: %v", delay, v.Err)
				}
				p[0].reach = Remote
				r.env.Sleep(2 * firstDrainDelay)
				require.Equal(t, []string{"a", "b"}, p[0].payloads(), "after %v", delay)
			})
		}
	}
}

// holdDrain spills "a", and returns when its drain has found the log empty. The drain then waits
// for 10 s before it pauses the queue.
func holdDrain(t *testing.T, r *rig) *target {
	r.steadyDisk()
	d := r.target(to(0))
	d.failing = errBroken
	for r.send(to(0), "a"); len(r.d.SpillLogs()) == 0; {
		r.env.Sleep(10 * time.Millisecond)
	}
	foundEmpty := r.env.NewEvent()
	r.machine.Hold = func(point string) time.Duration {
		if foundEmpty.IsSet() || !strings.HasPrefix(point, "dispatch: spill log found empty") {
			return 0
		}
		foundEmpty.Set()
		return 10 * time.Second
	}
	d.failing = nil
	require.True(t, foundEmpty.WaitUntil(r.env.Now().Add(time.Minute)))
	return d
}

// INV-02: only a read after the queue is paused finds the log empty for good.
func TestMessageIsSpilledJustBeforeThePause(t *testing.T) {
	withRig(t, func(r *rig) {
		d := holdDrain(t, r)
		r.send(to(0), "b")
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"a", "b"}, d.payloads())
		require.Empty(t, r.d.SpillLogs())
	})
}

// INV-02: a failed append closes the log that a drain is reading, and its retry opens another. The
// end of the first is then not the end of the messages.
func TestSpillLogIsReopenedDuringADrain(t *testing.T) {
	withRig(t, func(r *rig) {
		d := holdDrain(t, r)
		failures := collect[DispatchFailed](r)
		r.machine.AimFault(sim.FailEIO, sim.OpWrite, func(path string) bool {
			return strings.Contains(path, spillDir)
		})
		r.send(to(0), "b")
		r.env.Sleep(time.Minute)
		require.NotEmpty(t, *failures)
		require.Equal(t, []string{"a", "b"}, d.payloads())
		require.Empty(t, r.d.SpillLogs())
	})
}

// INV-15: a failed append may leave its record in the spill log. If a drain sends that to a sibling
// before the queue retries, the queue must ask the sibling.
func TestRecordIsDrainedBeforeItsRetry(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		r.steadyDisk()
		for _, d := range p {
			d.reach, d.failing = Unreachable, ErrNotStored
		}
		for r.send(to(0), "a"); len(r.d.SpillLogs()) == 0; {
			r.env.Sleep(10 * time.Millisecond)
		}
		r.env.Sleep(time.Second)
		r.d.opts.WithSpace = func(_ []segment.Record, write func() error) error {
			require.NoError(t, write())
			for p[1].reach, p[1].failing = Remote, nil; len(p[1].got) < 2; {
				r.env.Sleep(10 * time.Millisecond)
			}
			p[0].reach, p[0].failing = Remote, nil
			r.env.Sleep(time.Second)
			return errBroken
		}
		r.send(to(0), "b")
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"a", "b"}, p[1].payloads())
		require.Empty(t, p[0].payloads())
		require.Zero(t, r.d.Backlog(nil))
	})
}

// A drained log that outlives the process delivers nothing again, even if its last batch could not
// be checkpointed at first. The partition may have deleted those records, and forgotten them.
func TestDrainStoresItsLastCheckpoint(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, dir string) {
		r.steadyDisk()
		r.machine.AimFault(sim.FailEIO, sim.OpWrite, func(path string) bool {
			return len(d.got) > 0 && strings.Contains(path, dir+"/checkpoint")
		})
		r.machine.AimFault(sim.FailEIO, sim.OpRemove, func(path string) bool {
			return strings.Contains(path, dir) && strings.HasSuffix(path, ".wal")
		})
		notRemoved := collect[SpillFailed](r)
		for d.failing = nil; len(*notRemoved) == 0; {
			r.env.Sleep(time.Millisecond)
		}
		r.restart()
		again := collect[SpillDelivered](r)
		r.env.Sleep(time.Minute)
		require.Empty(t, *again)
	})
}

func TestAddressNames(t *testing.T) {
	for _, a := range []Address{
		{},
		{"t", "0123456789abcdef", 3},
		{"a.b.p00001", "0123456789abcdef", 107},
		{"-._", "x", 123456},
	} {
		back, ok := parseAddress(a.dirName())
		require.True(t, ok, a)
		require.Equal(t, a, back)
	}
	for _, name := range []string{
		"", "t", "t.p1", "t.0.p1", "t.0.p-0001", ".0.p00001", "lost+found", "t.p00001", "t.0.p",
		"t.0.p9999999999", "../t.0.p00001",
	} {
		_, ok := parseAddress(name)
		require.False(t, ok, name)
	}

	_, ok := parseReroute("t.0.p00001.to00002")
	require.True(t, ok)
	for _, name := range []string{"t.0.p00001", "t.0.p00001.to2", ".0.p00001.to00002"} {
		_, ok := parseReroute(name)
		require.False(t, ok, name)
	}
}

// The next run would not find such a log, or would deliver it to another address.
func TestAddressWithoutANameStaysInTheWAL(t *testing.T) {
	for _, at := range []Address{{"a/b", "1", 0}, {"t", "1.2", 0}} {
		withRig(t, func(r *rig) {
			first := r.log.Next()
			r.send(at, "a")
			r.env.Sleep(time.Minute)
			require.Empty(t, r.d.SpillLogs())
			require.Equal(t, first, r.checkpoint())
		})
	}
}

// allEnded is an authority that knows no topic.
type allEnded struct{ successor }

func (allEnded) Ended(Address) (Address, bool) { return Address{}, true }

// E9: a record from a newer release names no topic, which must not pass for a deleted one.
func TestUndecodableRecordIsKept(t *testing.T) {
	for _, authority := range []Authority{nil, allEnded{}} {
		withRig(t, func(r *rig) {
			r.d.opts.Authority, r.deleted[""] = authority, true
			const unknown = "\xffan unknown format"
			_, err := r.log.Append([]byte(unknown), []byte(unknown)) // the second is read twice
			require.NoError(t, err)
			r.env.Sleep(time.Minute)
			require.Equal(t, r.log.Next(), r.checkpoint())
			r.restart()
			logs := r.d.SpillLogs()
			require.Len(t, logs, 1)
			require.Equal(t, spillDir+"/"+unreadableName, logs[0].Dir)
			files, err := listDir(r.d.opts.Root, logs[0].Dir)
			require.NoError(t, err)
			kept, _ := r.machine.Disk().DurableFile("data/" + logs[0].Dir + "/" + files[0].Name)
			require.Equal(t, 2, strings.Count(string(kept), unknown))
		})
	}
}

// noneEnded is the authority of a node that has quarantined every topic that it lacks.
type noneEnded struct{ successor }

func (noneEnded) Ended(Address) (Address, bool) { return Address{}, false }

// The records of a retired destination and those read later are in two queues, but their address
// has only one spill log.
func TestRetiredDestinationSharesTheSpillLog(t *testing.T) {
	for _, retireAfter := range []time.Duration{time.Second, 3 * SpillAfter} {
		withRig(t, func(r *rig) {
			r.d.opts.Authority = noneEnded{}
			d := r.target(to(0))
			d.failing = errors.New("the topic is gone")
			r.send(to(0), "a")
			r.send(to(0), "b")
			r.env.Sleep(retireAfter)
			delete(r.targets, to(0))
			r.d.Retire([]Destination{d})
			r.send(to(0), "c")
			r.env.Sleep(time.Minute)
			require.Equal(t, r.log.Next(), r.checkpoint())

			d = r.target(to(0))
			r.restart()
			r.env.Sleep(time.Minute)
			require.Equal(t, []string{"a", "b", "c"}, d.payloads())
		})
	}
}

// withSpillLog runs a script in which a failing destination has "a" in its spill log.
func withSpillLog(t *testing.T, script func(r *rig, d *target, dir string)) {
	withRig(t, func(r *rig) {
		d := r.target(to(0))
		d.failing = errBroken
		r.send(to(0), "a")
		r.env.Sleep(10 * time.Second)
		script(r, d, r.d.SpillLogs()[0].Dir)
	})
}

// A failed append may leave records beyond the known end, and a drain may deliver them.
func TestSpillBacklogIsNeverNegative(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, _ string) {
		r.send(to(0), "b")
		r.env.Sleep(time.Second)
		r.d.spills[0].end-- // as if that append had reported an error
		var backlogs []int64
		r.machine.Hold = func(point string) time.Duration {
			if strings.HasPrefix(point, "dispatch: spill log found empty") {
				backlogs = append(backlogs, r.d.SpillLogs()[0].Messages)
			}
			return 0
		}
		d.failing = nil
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"a", "b"}, d.payloads())
		require.Equal(t, []int64{0}, backlogs)
	})
}

// A corrupt spill log waits for the operator. Later messages bypass it, or they would pin the WAL.
func TestCorruptSpillLogIsBypassed(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, dir string) {
		f, err := r.d.opts.Root.Create(dir + "/misnamed.wal")
		require.NoError(t, err)
		require.NoError(t, f.Close())
		r.restart()
		require.Zero(t, r.d.State().Unplaced)
		failures := collect[SpillFailed](r)
		d.failing = nil
		r.env.Sleep(time.Minute)
		require.NotEmpty(t, *failures)
		r.send(to(0), "b")
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"b"}, d.payloads())
		require.Equal(t, r.log.Next(), r.checkpoint())
		require.ErrorIs(t, r.d.SpillLogs()[0].Err, errSpillLost)
	})
}

// A log that a clean shutdown left is not created anew, so that the operator can put it back.
func TestMissingSpillLog(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, dir string) {
		r.d.Stop()
		r.ends, _ = r.d.SpillEnds(nil)
		require.NoError(t, r.d.opts.Root.Rename(dir, "elsewhere"))
		d.failing = nil
		r.restart()
		r.env.Sleep(time.Minute)
		require.ErrorContains(t, r.d.SpillLogs()[0].Err, "the log is missing")
		require.NoError(t, r.d.opts.Root.Rename("elsewhere", dir))
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"a"}, d.payloads())
	})
}

// A log that cannot be created holds nothing, so it does not keep a partition from its messages.
// The attempts to write it back off, even if a sibling could take them.
func TestSpillLogCannotBeCreated(t *testing.T) {
	for _, stop := range []bool{false, true} {
		withSiblings(t, func(r *rig, p []*target) {
			require.NoError(t, vfs.ReplaceFile(r.d.opts.Root, spillDir, nil))
			p[0].reach, p[0].failing, p[1].reach, r.partitions = Dead, ErrNotStored, Dead, 2
			r.send(to(0), "a")
			for len(r.d.SpillLogs()) == 0 {
				r.env.Sleep(maxLinger)
			}
			if stop {
				r.d.Stop()
				ends, _ := r.d.SpillEnds(nil)
				require.Empty(t, ends)
				return
			}
			failures := collect[DispatchFailed](r)
			p[1].reach = Remote
			r.env.Sleep(2 * firstDrainDelay)
			require.Equal(t, []string{"a"}, p[1].payloads())
			require.LessOrEqual(t, len(*failures), int(firstDrainDelay/maxCommitRetry)+1)
		})
	}
}

// INV-02: a drain does not pass a record in a newer release's format, and the floor stays below it.
func TestUndecodableSpilledRecordIsKept(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, _ string) {
		r.send(to(0), "b")
		require.True(t, r.d.Flush(env.Forever))
		newer := record.AppendSpilled(nil, r.log.Origin(r.log.Next()), to(0).produce())
		_, err := r.d.spills[0].log.Append(newer[:len(newer)-1])
		require.NoError(t, err)
		r.restart()
		require.Equal(t, map[string]uint64{"t": 0}, r.d.SpillFloors())
		d.failing = nil
		r.env.Sleep(time.Minute)
		require.Len(t, r.d.SpillLogs(), 1)
	})
}

// After a crash the WAL offers records again, and the spill log must know which ones it has. It
// looks past the segments that are compacted meanwhile, but not past a record that it cannot parse.
func TestSpilledOriginsAreLoaded(t *testing.T) {
	withRig(t, func(r *rig) {
		r.d.Stop()
		first := r.log.Next()
		r.sendMany(to(0), "x", 10)
		dir, err := r.env.FS().OpenRoot("spill", true)
		require.NoError(t, err)
		log, err := wal.Open(r.env, dir, wal.Options{SegmentBytes: 4096})
		require.NoError(t, err)
		defer log.Close()
		start, large := log.Next(), to(0).produce()
		large.Payload = make([]byte, 3000)
		for i := range uint64(3) {
			_, err = log.Append(record.AppendSpilled(nil, r.log.Origin(first+i), large))
			require.NoError(t, err)
		}
		require.NoError(t, log.SetCheckpoint(log.Next()-1))
		r.env.Sleep(time.Minute)

		p := &spillLog{d: r.d}
		require.NoError(t, p.loadOrigins(log, start))
		require.Equal(t, map[record.Origin]struct{}{r.log.Origin(first + 2): {}}, p.spilled)
		_, err = log.Append([]byte("a newer format"))
		require.NoError(t, err)
		require.ErrorIs(t, p.loadOrigins(log, start), record.ErrFormat)
	})
}

// obstruct makes every removal of a directory fail.
func (r *rig) obstruct(dir string) {
	require.NoError(r.t, r.d.opts.Root.Mkdir(dir+"/not"))
	require.NoError(r.t, r.d.opts.Root.Mkdir(dir+"/not/empty"))
}

// A drained log that cannot be removed takes no more records, does not delay Stop, and need not
// exist at the next start.
func TestDrainedSpillLogCannotBeRemoved(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, dir string) {
		r.d.opts.Authority = noneEnded{}
		r.obstruct(dir)
		d.failing = nil
		r.env.Sleep(time.Minute)
		require.Zero(t, r.d.Backlog(nil))
		require.Empty(t, r.d.SpillFloors())
		r.d.Retire([]Destination{d})

		d = r.target(to(0))
		d.failing = errBroken
		r.send(to(0), "b")
		r.env.Sleep(time.Minute)
		d.failing = nil
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"b"}, d.payloads())

		r.d.Stop()
		ends, err := r.d.SpillEnds(nil)
		require.NoError(t, err)
		require.Empty(t, ends)
	})
}

func TestDiscardedSpillLogCannotBeRemoved(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, dir string) {
		r.obstruct(dir)
		clear(r.targets)
		r.d.Retire([]Destination{d})
		r.send(to(0), "b") // the router has yet to learn of the deletion
		r.env.Sleep(time.Second)
		r.deleted["1"] = true
		r.env.Sleep(time.Minute)
		require.Zero(t, r.d.Backlog(nil))
		require.Empty(t, r.d.SpillFloors())
	})
}

// INV-02: a write that arrives after its unused log has ended must not revive it.
func TestLateWriteToAnEndedSpillLog(t *testing.T) {
	withRig(t, func(r *rig) {
		d := r.target(to(0))
		d.failing = errBroken
		r.d.opts.WithSpace = func(_ []segment.Record, write func() error) error {
			d.failing = nil
			r.env.Sleep(2 * firstDrainDelay)
			return write()
		}
		r.send(to(0), "a")
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"a"}, d.payloads())
		require.Zero(t, r.d.permits.keep.Held())
	})
}

func TestCorruptSpilledRecordIsReported(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, dir string) {
		damage := collect[SpillDamaged](r)
		r.send(to(0), "second")
		r.send(to(0), "third")
		require.True(t, r.d.Flush(r.env.Now().Add(time.Minute)))
		r.damage(dir, "second")
		d.failing = nil
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"a", "third"}, d.payloads())
		require.Len(t, *damage, 1)
	})
}

// INV-02: from whichever read on a spill log fails, it does not pass for an empty one.
func TestUnreadableSpillLogIsKept(t *testing.T) {
	for good, left := 0, -1; left < 0; good++ {
		withSpillLog(t, func(r *rig, d *target, dir string) {
			d.failing, left = nil, good
			r.machine.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Only: func(path string) bool {
				if !strings.Contains(path, dir) || !strings.HasSuffix(path, ".wal") {
					return false
				}
				left--
				return left < 0
			}})
			r.env.Sleep(time.Minute)
			r.machine.ClearFaults()
			r.env.Sleep(time.Minute)
			require.Equal(t, []string{"a"}, d.payloads(), "after %d good calls", good)
		})
	}
}

// A drain risks one record first. Its batches are bounded, ascending and from one WAL.
func TestDrainBatches(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, _ string) {
		var records []segment.Record
		add := func(source, from uint64, n, size int) {
			for i := range uint64(n) {
				origin := record.Origin{Log: source << 32, Seq: from + i}
				records = append(records, segment.Record{Origin: origin, Payload: make([]byte, size)})
			}
		}
		add(1, 10, 2, 1)
		add(1, 5, 3, 1)
		add(2, 20, drainRecords, 1)
		add(2, 1000, 3, drainBytes/2)
		require.NoError(t, r.d.spills[0].append(records))
		d.failing, d.batches = nil, nil
		r.env.Sleep(time.Minute)
		require.Equal(t, []int{1, 2, 3, drainRecords, 2, 1}, d.batches)
	})
}

// Stop and Retire wait neither for a spill log's next probe nor for the rest of its drain.
func TestSpillLogEndsPromptly(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, _ string) {
		r.d.Retire([]Destination{d})
		r.env.Sleep(minDrainRetry)
		logs, err := r.d.dirs.list()
		require.NoError(t, err)
		require.Empty(t, logs)
	})
	withSpillLog(t, func(r *rig, d *target, _ string) {
		r.send(to(0), "b")
		d.failing, d.batches, d.takes = nil, nil, time.Second
		for len(d.batches) == 0 {
			r.env.Sleep(100 * time.Millisecond)
		}
		r.d.Stop()
		require.Equal(t, []string{"a"}, d.payloads())
		require.ErrorIs(t, r.d.SpillLogs()[0].Err, errBroken, "stopping is not a failure")
	})
}

// A topic's floor is its oldest spilled message, whichever log has it and whichever run wrote it.
func TestSpillFloors(t *testing.T) {
	for _, order := range [][]int32{{0, 1}, {1, 0}} {
		withRig(t, func(r *rig) {
			want := map[string]uint64{"t": r.log.Next()}
			for _, i := range order {
				r.send(to(i), "x")
				require.True(t, r.d.Flush(r.env.Now().Add(time.Minute)))
			}
			require.Equal(t, want, r.d.SpillFloors())
			r.restart()
			require.Equal(t, want, r.d.SpillFloors())
			r.machine.SetFaults(sim.FaultPlan{ReadEIO: 1e6})
			require.Equal(t, want, r.d.SpillFloors(), "the logs are read once")
			r.machine.ClearFaults()
		})
	}
}

// INV-02, Q-66: whichever file call fails in the life of spill logs and reroute markers, messages
// depend only on durable names, arrive once and in order, and leave nothing behind.
func TestEachFileCallFails(t *testing.T) {
	for call, fired := 1, true; fired; call++ {
		withRig(t, func(r *rig) {
			left, failed := call, "no call"
			r.machine.AimFault(sim.FailEIO, sim.OpAny, func(path string) bool {
				if strings.Contains(path, "ingress") && !strings.Contains(path, "produce") {
					left, failed = left-1, path
				}
				return left == 0
			})
			defer func() {
				if t.Failed() {
					t.Logf("call %d, on %s", call, failed)
				}
			}()
			r.spillAndReroute()
			fired = left == 0
		})
	}
}

// spillAndReroute takes messages through a log that stays open, one that is suspended, a reroute, a
// dedup log and two restarts.
func (r *rig) spillAndReroute() {
	t := r.t
	requireDurable := func(path string) {
		d := r.machine.Disk().Durable()
		_, _, err := d.Lookup(d.Root(), "data/"+path)
		require.NoError(t, err)
	}
	r.event = func(v Event) {
		switch v := v.(type) {
		case Spilled:
			requireDurable(spillID{to(v.Key.Partition), v.Dedup}.path())
		case Rerouted:
			require.NotEmpty(t, v.Seqs, "a probe is no reroute")
			requireDurable(fmt.Sprintf("%s/%s.to00001", rerouteDir, to(0).dirName()))
		}
	}
	r.partitions, r.files = 2, minOpenSpills*spillHandles
	home, sibling := r.target(to(0)), r.target(to(1))
	home.reach, home.failing = Dead, ErrNotStored
	sibling.reach, sibling.failing = Unreachable, ErrLater
	r.restart()

	first := r.log.Next()
	r.sendHashed(to(0), "A")
	for _, payload := range []string{"b", "c"} {
		r.send(to(0), payload)
		r.send(to(1), "x")
		require.True(t, r.d.Flush(r.env.Now().Add(time.Minute)))
	}
	require.EqualValues(t, 5, r.d.Backlog(nil), "nothing is spilled twice")
	require.NotZero(t, r.d.SpillLogs()[0].SinceMs)
	r.restart()
	require.Contains(t, r.d.SpillFloors(), "t")
	require.LessOrEqual(t, r.d.SpillFloors()["t"], first)
	require.NotZero(t, r.d.SpillLogs()[0].SinceMs)

	const lost = "corrupt.lost"
	medium, err := disk.FS(r.machine.Disk()).OpenRoot("data", false) // which no fault strikes
	require.NoError(t, err)
	damaged := spillID{Address: to(1)}
	f, err := medium.Create(damaged.path() + "/" + lost)
	require.NoError(t, err)
	require.NoError(t, f.Close())

	sibling.reach, sibling.failing = Remote, nil
	r.env.Sleep(6 * time.Second)
	r.restart()
	home.reach, home.failing = Remote, nil
	r.env.Sleep(6 * time.Second)
	require.Equal(t, []string{"A"}, home.payloads())
	got := sibling.payloads()
	require.Len(t, got, 4)
	got = slices.DeleteFunc(got, func(s string) bool { return s == "x" })
	require.Equal(t, []string{"b", "c"}, got)
	require.Zero(t, r.d.Backlog(nil))
	left, err := listDir(medium, spillDir)
	require.NoError(t, err)
	require.Len(t, left, 1)
	require.Equal(t, damaged.dirName()+"."+lost, left[0].Name, "corrupt messages are quarantined")
}
