package fanout_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/fanout"
	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/simcluster"
)

// F10: the parent's log is restored while it is out of service, and immediately grows past the old
// cursor.
func TestChildFollowsARepairedParent(t *testing.T) {
	const name = "00000000000000000000.log"
	for _, keepCursors := range []bool{true, false} {
		report(t, singleNode, func(f *rig) {
			f.produce(0, 5)
			f.Sleep(2 * time.Second)
			dir, err := disk.FS(f.at.Machine.Disk()).OpenRoot("data/topics/parent/p00000", false)
			require.NoError(t, err)
			backup, err := vfs.ReadFile(dir, name, 1<<20)
			require.NoError(t, err)
			f.produce(0, 5)
			f.createChild(1, 0)
			before := f.produce(0, 10)
			f.Sleep(5 * time.Second)
			f.at.Kill()
			dir, err = disk.FS(f.at.Machine.Disk()).OpenRoot("data/topics/parent/p00000", false)
			require.NoError(t, errors.Join(err, vfs.ReplaceFile(dir, name, backup)))
			f.at.Start()
			f.Sleep(10 * time.Second)
			require.NoError(t, dir.Remove("bounds"))
			if !keepCursors {
				require.NoError(t, dir.Remove(topicdir.CursorsName))
			}
			after := f.produce(0, 30)
			f.Sleep(5 * time.Second)
			f.requireChild(before, after)
			require.Len(t, simcluster.EventsOf[event.CursorClamped](f.at), 1)
		})
	}
}

// The parent loses all its records, and new ones reuse the same offsets within the same second.
// They differ from the old ones in one part only, and are stored once even if they are resent.
func TestChildDistinguishesEqualOrigins(t *testing.T) {
	const rounds = 3
	for part, set := range map[string]func(m *engine.Message, value string){
		"payload": func(m *engine.Message, v string) { m.Payload = []byte(v) },
		"key":     func(m *engine.Message, v string) { m.Key = []byte(v) },
		"fields":  func(m *engine.Message, v string) { m.Headers = map[string]string{"h": v} },
	} {
		report(t, singleNode, func(f *rig) {
			if part == "fields" {
				f.alter("parent", track)
			}
			f.createChild(1, 0)
			restartWithout := func(remove func(parent vfs.Dir) error) {
				f.Sleep(2 * time.Second)
				f.at.Kill()
				dir, err := disk.FS(f.at.Machine.Disk()).OpenRoot("data/topics/parent", false)
				require.NoError(t, errors.Join(err, remove(dir)))
				f.at.Start()
			}
			for round := range rounds {
				f.at.Machine.JumpWall(-f.Took(func() {
					m := engine.Message{Topic: "parent", Partition: engine.Pin(0), Payload: []byte("x")}
					set(&m, fmt.Sprint(round))
					f.must(func(n *node.Node) error { return n.Produce(m) })
					restartWithout(func(dir vfs.Dir) error { return dir.Remove("p00000/" + topicdir.CursorsName) })
					restartWithout(func(dir vfs.Dir) error {
						return errors.Join(vfs.RemoveAll(dir, "p00000"), dir.Mkdir("p00000"))
					})
				}))
			}
			require.EqualValues(t, 2*rounds, sent(f.at), part)
			require.Equal(t, rounds, len(f.drain("child")), part)
		})
	}
}

// A local child detects duplicates only in the partition that first received the records.
func TestMissingLocalChildCursorIsReported(t *testing.T) {
	runBoth(t, func(f *rig) {
		f.createChild(2, 0)
		f.alter("child", engine.TopicPatch{Partitions: new(5)})
		f.produce(0, 20)
		f.Sleep(2 * time.Second)
		f.restart(f.at)
		f.awaitLevel()
		require.Empty(t, simcluster.EventsOf[fanout.Replaying](f.at))
		f.inParent(func(dir vfs.Dir) error {
			return errors.Join(dir.Remove(topicdir.CursorsName), dir.Sync())
		})
		f.restart(f.at)
		f.awaitLevel()
		require.Len(t, simcluster.EventsOf[fanout.Replaying](f.at), 1)
	})
}

// The child grew after the metastore was backed up, so its cursor refers to partitions that the
// restored child does not have.
func TestCursorFollowsAnOlderMetastore(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(2, 0)
		f.pause(true)
		want := f.produce(0, 20)
		f.restartWithCursors(0, func(file *topicdir.Cursors) { file.Cursors[0].Layout.Partitions = 5 })
		f.requireChild(want)
	})
}

// An older release gave an added partition the link's layout, which has no counterpart for it.
func TestAlignedLayoutWithoutThePartition(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(2, 0)
		f.pause(true)
		want := f.produce(2, 20)
		f.restartWithCursors(2, func(file *topicdir.Cursors) { file.Cursors[0].Layout.Aligned = true })
		f.requireChild(want)
	})
}

var endings = map[string]func(*node.Node) error{
	"delete": func(n *node.Node) error { return n.DeleteTopic("parent") },
	"purge": func(n *node.Node) error {
		_, err := n.PurgeTopic("parent")
		return err
	},
}

// F9: deleting a parent must wait for its child as a detach does.
func TestChildCatchesUpBeforeItsParentEnds(t *testing.T) {
	config := simcluster.Config{Options: func(_ *simcluster.Member, o *node.Options) {
		o.Fanout.Linger = time.Minute
	}}
	for name, end := range endings {
		for _, delay := range []time.Duration{0, time.Second, time.Hour} {
			t.Run(fmt.Sprint(name, delay), func(t *testing.T) {
				report(t, config, func(f *rig) {
					f.createChild(3, delay)
					first := f.produce(anyPartition, 30)
					f.Sleep(2 * time.Second)
					second := f.produce(anyPartition, 30)
					f.Sleep(2 * min(delay, time.Second))
					f.must(end)
					reported := simcluster.EventsOf[fanout.Abandoned](f.at)
					if delay == time.Hour {
						require.Len(t, reported, 1)
						require.EqualValues(t, 60, reported[0].Records)
						return
					}
					f.requireChild(first, second)
					require.Empty(t, reported)
				})
			})
		}
	}
}

// F9: only children are worth waiting for, so a hung node does not delay the end of other topics.
func TestChildlessTopicEndsAtOnce(t *testing.T) {
	report(t, three, func(f *rig) {
		f.at = f.Leader()
		f.Others(f.at)[0].Machine.Pause(time.Minute)
		f.at.Go(func(n *node.Node) { _ = n.DeleteTopic("parent") }) // only its return waits
		f.Await("the deletion", time.Second, func() bool {
			_, found := f.at.Node.State().Topic("parent")
			return !found
		})
	})
}

// Waiting for the leader to confirm a deletion is no fault, and must fire no alert.
func TestTopicEndsQuietlyUnderProducers(t *testing.T) {
	for _, end := range endings {
		report(t, three, func(f *rig) {
			ended := false
			for i := range 12 {
				f.Members[i%3].Go(func(n *node.Node) {
					for m := (engine.Message{Topic: "parent", Partition: engine.Pin(0), Payload: []byte("x")}); !ended; {
						_ = n.Produce(m)
						n.Env().Sleep(100 * time.Microsecond)
					}
				})
			}
			f.Sleep(50 * time.Millisecond)
			f.must(end)
			ended = true
			f.Sleep(10 * time.Second)
			for _, m := range f.Members {
				require.Empty(t, simcluster.EventsOf[dispatch.RecordHeld](m))
				require.Empty(t, simcluster.EventsOf[dispatch.SpillBegan](m))
				require.Zero(t, m.Node.Engine.Backlog())
			}
		})
	}
}

// Messages that arrive during the call do not count, or a busy parent could never be purged.
func TestBehindIgnoresLaterMessages(t *testing.T) {
	report(t, three, func(f *rig) {
		f.createChild(3, 0)
		done := false
		f.at.Go(func(n *node.Node) {
			for ; !done; n.Env().Sleep(time.Millisecond) {
				_ = n.Produce(engine.Message{Topic: "parent", Payload: []byte("x")})
			}
		})
		var behind []fanout.Child
		for range 10 {
			f.Sleep(20 * time.Millisecond)
			f.at.Do(func(n *node.Node) { behind = append(behind, n.Fanout.Behind(f.parent)...) })
		}
		done = true
		require.Empty(t, behind)
	})
}

// F9: an owner answers only before, or only after, the wait for the children begins.
func TestOwnerComesOrGoesDuringACatchUp(t *testing.T) {
	for _, goes := range []bool{true, false} {
		report(t, three, func(f *rig) {
			f.createChild(1, 0)
			f.at = f.Owner("parent", 0)
			calls, asked := f.Owner("parent", 1).Node.Calls(), 0
			class, serve := calls.Handler(wire.OpCursors)
			calls.Handle(wire.OpCursors, class, func(r *rpc.Request) (wire.Message, error) {
				if asked++; goes == (asked > 1) {
					return nil, errors.New("away")
				}
				return serve(r)
			})
			f.holdAt("fanout: log found, not read", time.Second)
			f.produce(0, 1)
			f.at.Do(func(n *node.Node) { require.Equal(t, goes, n.Fanout.Behind(f.parent) != nil) })
		})
	}
}

// A message that is still in a WAL is in no partition's lag.
func TestUndispatchedMessageMakesALagIncomplete(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(3, 0)
		f.awaitLevel()
		f.at.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: func(path string) bool {
			return strings.Contains(path, "topics/parent/")
		}})
		f.produce(anyPartition, 1)
		require.False(t, f.child().Complete)
		f.at.Do(func(n *node.Node) { require.NotEmpty(t, n.Fanout.Behind(f.parent)) })

		other := f.at.Create(engine.TopicSpec{Name: "other"})
		f.Sleep(time.Minute)
		f.at.Do(func(n *node.Node) {
			require.NotEmpty(t, n.Engine.SpillLogs())
			require.Error(t, n.Fanout.Flush(f.parent, time.Second), "nor is one in a spill log")
			require.NoError(t, n.Fanout.Flush(other, time.Second))
		})
	})
}

// F9: a child is not owed the messages that arrive during its detach.
func TestDetachUnderProducersAbandonsNothing(t *testing.T) {
	report(t, three, func(f *rig) {
		f.createChild(3, 0)
		done := false
		f.at.Go(func(n *node.Node) {
			for ; !done; n.Env().Sleep(time.Millisecond) {
				_ = n.Produce(engine.Message{Topic: "parent", Payload: []byte("x")})
			}
		})
		for range 30 {
			f.Sleep(20 * time.Millisecond)
			f.must(f.detach)
			f.must(f.attach)
		}
		done = true
		require.Empty(t, simcluster.EventsOf[fanout.Abandoned](f.at))
	})
}
