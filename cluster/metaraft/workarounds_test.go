package metaraft

import (
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	hraft "github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// If this test fails after an upgrade, review workarounds.go before changing raftVersion.
func TestWorkaroundsMatchRaftVersion(t *testing.T) {
	// Test binaries carry no dependency versions, so ask the go command. It honours replace lines.
	const format = "{{.Dir}}\n{{.Version}}{{with .Replace}} => {{.}}{{end}}"
	out, err := exec.Command("go", "list", "-m", "-f", format, "github.com/hashicorp/raft").Output()
	require.NoError(t, err)
	dir, version, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	require.Equal(t, raftVersion, version, "review workarounds.go before upgrading hashicorp/raft")

	source := string(copyFile(t, filepath.Join(dir, "raft.go")))
	for _, method := range []string{raftProcessLogs, raftSetCurrentTerm} {
		_, body, found := strings.Cut(source, "\nfunc (r *Raft) "+method+"(")
		require.True(t, found, "Raft.%s no longer exists", method)
		body, _, _ = strings.Cut(body, "\n}\n")
		require.Contains(t, body, "panic(", "Raft.%s no longer panics", method)
	}

	r := open(t, t.TempDir(), Config{}).current().raft
	future := reflect.ValueOf(r.Barrier(enqueueTimeout)).Elem()
	field := future.FieldByName(raftShutdownField)
	require.True(t, field.CanSet(), "%s has no field %s", future.Type(), raftShutdownField)
	require.Equal(t, reflect.TypeFor[chan struct{}](), field.Type())
}

// A leader repeats an RPC whose response is lost, and a new one goes back to replace an entry.
func TestFollowerAcceptsEntriesRightAfterItsSnapshot(t *testing.T) {
	withMachines(t, func(t *testing.T, c *cluster) {
		c.tune = func(_ int, cfg *Config) { cfg.TrailingLogs = 1 }
		c.start(0, 1, 2)
		c.agree()
		c.create(0, "a")
		leader := c.store(c.leader()).current()
		require.NoError(t, leader.raft.Snapshot().Error())
		empty := (c.leader() + 1) % 3
		c.crash(empty)
		c.wipe(empty)
		c.start(empty)
		c.agree("a")

		follower := c.store(empty).current()
		snapshots, err := follower.files.snapshots.List()
		require.NoError(t, err)
		last := snapshots[0]
		var next hraft.Log
		require.NoError(t, follower.files.logs.GetLog(last.Index+1, &next))
		require.ErrorIs(t, follower.files.logs.GetLog(last.Index, new(hraft.Log)), hraft.ErrLogNotFound)
		accepts := func(prevIndex, prevTerm uint64, entries ...*hraft.Log) bool {
			request := hraft.AppendEntriesRequest{
				RPCHeader: hraft.RPCHeader{
					ProtocolVersion: hraft.ProtocolVersionMax, ID: []byte(leader.id), Addr: []byte(leader.id),
				},
				Term: leader.raft.CurrentTerm(), PrevLogEntry: prevIndex, PrevLogTerm: prevTerm,
				Entries: entries,
			}
			var response hraft.AppendEntriesResponse
			require.NoError(t, leader.trans.transport.AppendEntries(follower.id, "", &request, &response))
			return response.Success
		}
		require.True(t, accepts(last.Index, last.Term, &next))
		require.False(t, accepts(last.Index, last.Term+1, &next))

		// Raft stores a snapshot before it restores it, which may fail.
		index, term := follower.raft.LastIndex()+10, leader.raft.CurrentTerm()
		sink, err := follower.files.snapshots.Create(
			hraft.SnapshotVersionMax, index, term, last.Configuration, last.ConfigurationIndex, nil)
		require.NoError(t, err)
		require.NoError(t, sink.Close())
		require.False(t, accepts(index, term), "it has not installed that snapshot")
		require.True(t, accepts(last.Index, last.Term, &next))
	})
}

// extendLog appends entries that change nothing, up to the given index.
func extendLog(t *testing.T, leader *instance, index uint64) {
	for leader.raft.LastIndex() < index {
		require.NoError(t, leader.raft.Barrier(time.Second).Error())
	}
}

// staleFrom ends hashicorp/raft's first batch. A batch that reached a gap would not be sent.
const staleFrom = 64

// deposeWithStaleEntries isolates node 0 with uncommitted entries from staleFrom through staleTo,
// of which the first creates a topic. It returns the new leader, whose log starts at snapshot.
func deposeWithStaleEntries(t *testing.T, c *cluster, staleTo, snapshot uint64) (leader int) {
	var cut atomic.Bool
	c.tune = func(i int, cfg *Config) {
		switch i {
		case 0:
			cfg.failLog = func() error { // the link fails while the leader writes the entry
				if cut.Swap(false) {
					c.isolate(0)
				}
				return nil
			}
		case 1, 2:
			cfg.TrailingLogs = 1
		}
	}
	c.start(0, 1, 2)
	c.agree()
	require.Equal(t, 0, c.leader())
	deposed := c.store(0).current()
	extendLog(t, deposed, staleFrom-1)
	time.Sleep(time.Second)
	cut.Store(true)
	go c.try(0, "uncommitted")
	time.Sleep(20 * time.Millisecond)
	for range staleTo - staleFrom {
		deposed.raft.Barrier(time.Second)
	}
	time.Sleep(40 * time.Second)
	require.Equal(t, staleTo, deposed.raft.LastIndex())

	c.reset()
	leader = c.leader()
	successor := c.store(leader).current()
	extendLog(t, successor, snapshot)
	require.NoError(t, successor.raft.Snapshot().Error())
	require.Equal(t, snapshot, successor.installed().Index)
	return leader
}

// A node that is sent a snapshot in place of its uncommitted entries makes up a quorum again, and
// does not pass those entries on when it leads.
func TestSnapshotReplacesStaleEntries(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	const snapshot = staleFrom + 3
	for name, staleTo := range map[string]uint64{
		"before its end": staleFrom, "up to its end": snapshot, "beyond its end": snapshot + 3,
	} {
		t.Run(name, func(t *testing.T) {
			withMachines(t, func(t *testing.T, c *cluster) {
				leader := deposeWithStaleEntries(t, c, staleTo, snapshot)
				third := 3 - leader
				c.crash(third)
				c.heal()
				c.setDelay(20 * time.Millisecond) // time must pass if the snapshot is sent for ever
				time.Sleep(5 * time.Second)
				created := make(chan error, 1)
				go func() { created <- c.try(leader, "a") }()
				select {
				case err := <-created:
					require.NoError(t, err)
				case <-time.After(15 * time.Second):
					require.FailNow(t, "two of three nodes commit nothing")
				}
				c.setDelay(time.Millisecond)
				c.start(third)
				c.agree("a")

				returned := c.store(0).current()
				self, _ := returned.configuration().find(returned.id)
				r := c.store(c.leader()).current().raft
				require.NoError(t, r.LeadershipTransferToServer(self.ID, self.Address).Error())
				time.Sleep(3 * time.Second)
				require.Equal(t, 0, c.leader())
				c.start(3)
				time.Sleep(10 * time.Second)
				require.Equal(t, []string{"a"}, c.store(3).State().TopicNames())
				c.agree("a")
			})
		})
	}
}

// The stale entries stay until the next append, and must mislead nobody meanwhile.
func TestStaleEntriesInAnIdleCluster(t *testing.T) {
	withMachines(t, func(t *testing.T, c *cluster) {
		deposeWithStaleEntries(t, c, staleFrom, staleFrom+3)
		c.heal()
		time.Sleep(30 * time.Second)
		assert.NoError(t, c.store(0).Ready())
		c.crash(0)
		topics, _, _, err := Read(c.dir(0))
		require.NoError(t, err)
		require.Empty(t, topics)
	})
}

// A node that has installed a snapshot may win an election before it has appended anything.
func TestNewLeaderSendsNoStaleEntry(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	withMachines(t, func(t *testing.T, c *cluster) {
		var cut, slow atomic.Bool
		c.tune = func(i int, cfg *Config) {
			if i != 0 {
				cfg.TrailingLogs = 1
				return
			}
			cfg.failLog = func() error {
				if cut.Swap(false) {
					c.isolate(0)
				}
				if slow.Load() {
					time.Sleep(2 * time.Millisecond)
				}
				return nil
			}
		}
		c.start(0, 1, 2)
		c.agree()
		c.start(3, 4)
		c.agree()
		time.Sleep(30 * time.Second)
		require.Equal(t, 0, c.leader())
		deposed := c.store(0).current()
		c.crash(3) // its log ends just before the stale entry
		cut.Store(true)
		go c.try(0, "uncommitted")
		time.Sleep(40 * time.Second)
		c.reset()
		leader := c.leader()
		successor := c.store(leader).current()
		c.create(leader, "a")
		extendLog(t, successor, deposed.raft.LastIndex()+5)
		require.NoError(t, successor.raft.Snapshot().Error())
		c.heal()
		time.Sleep(15 * time.Second)
		require.Equal(t, successor.installed(), deposed.installed())

		c.setDelay(200 * time.Microsecond)
		slow.Store(true)
		c.crash(leader)
		c.start(3)
		var applied atomic.Bool
		lagging := c.store(3)
		lagging.Watch(func() {
			if _, found := lagging.State().Topic("uncommitted"); found {
				applied.Store(true)
			}
		})
		deposed.trans.campaign()
		time.Sleep(20 * time.Second)
		require.False(t, applied.Load(), "an entry was applied that was never committed")
	})
}

// At shutdown hashicorp/raft drops committed entries that are still waiting for the replica. Their
// callers must return, and no goroutine may leak, which synctest would report.
func TestShutdownCompletesQueuedFutures(t *testing.T) {
	withMachines(t, func(t *testing.T, c *cluster) {
		var delay atomic.Int64
		c.tune = func(_ int, cfg *Config) {
			cfg.failWrite = func() error { time.Sleep(time.Duration(delay.Load())); return nil }
		}
		c.start(0, 1, 2)
		c.agree()
		leader := c.leader()
		l := c.store(leader).current()
		delay.Store(int64(time.Second))
		var callers sync.WaitGroup
		callers.Go(func() { _ = c.try(leader, "a") })
		for range 30 {
			time.Sleep(10 * time.Millisecond)
			callers.Go(func() { _ = l.await(l.raft.Barrier(enqueueTimeout)) })
		}
		c.crash(leader)
		callers.Wait()
	})
}
