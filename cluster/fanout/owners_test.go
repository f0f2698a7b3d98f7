package fanout_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/fanout"
	"narad/cluster/node"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/sim/simcluster"
)

func (f *rig) firstAddress() dispatch.Address {
	return dispatch.Address{Topic: "parent", Incarnation: f.parent.ID}
}

// viewOn returns a node's view of the parent's first partition, which is zero unless it serves it.
func (f *rig) viewOn(m *simcluster.Member) (v private.PartitionView) {
	m.Do(func(n *node.Node) { v, _ = n.Engine.PartitionStatus(f.firstAddress()) })
	return v
}

func (f *rig) changeGroup(change func(*metastore.Group) metastore.Change) {
	require.NoError(f.T, f.Leader().Try(func(n *node.Node) error {
		return n.Store().Propose(func(s *metastore.State) (metastore.Change, error) {
			return change(s.Group(s.Placement("parent").Of(0).Group)), nil
		})
	}))
}

func (f *rig) prefer(m *simcluster.Member) {
	f.changeGroup(func(g *metastore.Group) metastore.Change { return g.Prefer(m.ID) })
}

func (f *rig) awaitLeading(m *simcluster.Member) {
	f.T.Helper()
	f.Await(m.ID+" to lead", time.Minute, func() bool { return f.viewOn(m).Term != 0 })
}

// A handover gets only the cursors of its own incarnation and term.
func TestLastCursorsBelongToOneTerm(t *testing.T) {
	new(farChild).run(t, 3, func(f *rig, owner *simcluster.Member) {
		at, recreated, term := f.firstAddress(), f.firstAddress(), f.viewOn(owner).Term
		recreated.Incarnation += "0"
		owner.Do(func(n *node.Node) {
			has := func(at dispatch.Address, term uint64) bool {
				_, ok := fanout.LastCursors(n.Fanout, at, term, n.Env().Now())
				return ok
			}
			require.True(t, has(at, term))
			require.False(t, has(recreated, term))
			require.False(t, has(at, term+1))
			require.False(t, has(dispatch.Address{Topic: "childless"}, term))
		})
	})
}

// A remote child gets nothing once its cursors have been taken, whether its worker was idle or had
// begun to read. The worker reads the head once, for its age (INV-39). It resumes unprompted a
// second after the deadline of a handover, but never after a move.
func TestQuietWorkerWaits(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		for _, reading := range []bool{false, true} {
			far := &farChild{}
			far.run(t, replicas, func(f *rig, owner *simcluster.Member) {
				reads := f.countReads(500 * time.Millisecond)
				if reading {
					f.produce(0, 1)
					f.Await("the read", time.Second, func() bool { return *reads > 0 })
				}
				term, until := f.viewOn(owner).Term, f.World.Now().Add(10*time.Second)
				first := metastore.PartitionEpoch{Topic: "parent", Epoch: 1}
				first.Incarnation = f.parent.ID
				owner.Do(func(n *node.Node) {
					if replicas == 1 {
						n.Fanout.FinalCursors(first)
					} else {
						deadline := n.Env().Now().Add(10 * time.Second)
						fanout.LastCursors(n.Fanout, f.firstAddress(), term, deadline)
					}
				})
				require.Less(t, f.World.Now(), until, "no request was in flight")
				for i := 0; i < 3 && !reading; i++ { // each one wakes the worker
					f.produce(0, 1)
					f.Sleep(time.Second)
				}
				f.Sleep(until.Sub(f.World.Now()))
				at := f.child().Partitions[0]
				require.InDelta(t, 10_000, at.AgeMs, 500)
				require.False(t, at.Failing)
				require.Equal(t, 1, *reads)
				require.Zero(t, far.calls)

				f.Sleep(2 * time.Second)
				require.Equal(t, replicas > 1, far.calls > 0)
			})
		}
	}
}

// F3: a local child drops what a new leader resends, so there is nothing to warn of.
func TestNewLeaderRepeatsNothingToALocalChild(t *testing.T) {
	replicatedParent(t, func(f *rig) {
		f.createChild(1, time.Hour)
		f.produce(0, 1)
		f.Sleep(2 * time.Second)
		successor := f.Others(f.Owner("parent", 0))[0]
		f.prefer(successor)
		f.awaitLeading(successor)
		f.Sleep(2 * time.Second)
		require.Empty(t, f.replayReasons())
	})
}

// A remote child that does not answer cannot keep its parent's group from changing leaders.
func TestHungChildDoesNotBlockAHandover(t *testing.T) {
	far := &farChild{}
	far.run(t, 3, func(f *rig, owner *simcluster.Member) {
		f.produce(0, 1)
		f.Sleep(2 * time.Second)
		far.answersIn = time.Hour
		f.produce(0, 1)
		f.Await("the request", time.Minute, func() bool { return far.calls == 2 })
		far.answersIn = 0
		term := f.viewOn(owner).Term
		owner.Do(func(n *node.Node) {
			until := n.Env().Now().Add(time.Second)
			file, _ := fanout.LastCursors(n.Fanout, f.firstAddress(), term, until)
			require.Less(t, n.Env().Now().Sub(until), time.Second)
			require.EqualValues(t, 1, file.Cursors[0].Next)
		})
		f.prefer(f.at)
		f.awaitLeading(f.at)
		f.awaitLevel()
	})
}

// The last cursors travel with the handover, so the former leader has no save that could fail.
func TestHandoverReportsNoFailedSave(t *testing.T) {
	far := &farChild{answersIn: 50 * time.Millisecond}
	far.run(t, 3, func(f *rig, owner *simcluster.Member) {
		f.produce(0, 100)
		f.Sleep(500 * time.Millisecond)
		f.prefer(f.at)
		f.awaitLeading(f.at)
		f.awaitLevel()
		require.Len(t, far.offsets, 100)
		require.Empty(t, simcluster.EventsOf[fanout.CursorsFailed](owner))
	})
}

// A replica that is sealed for a handover has not moved. If the handover fails, it feeds a remote
// child that was attached meanwhile.
func TestFeedOutlastsAFailedHandover(t *testing.T) {
	far := &farChild{}
	far.run(t, 3, func(f *rig, owner *simcluster.Member) {
		successor, term := f.at, f.viewOn(owner).Term
		f.at = owner
		f.must(f.detach)
		owner.Do(func(n *node.Node) { // early, since the group steps down right after it seals
			n.Engine.Replica(n.State().Placement("parent").Of(0).Group).PrepareHandover()
			require.False(t, fanout.MayHaveMoved(n.Fanout, f.firstAddress()))
		})
		f.attachFar()
		f.Sleep(time.Second)

		f.prefer(successor)
		for f.viewOn(owner).Term != 0 {
			f.Sleep(50 * time.Microsecond)
		}
		successor.Kill()
		f.awaitLeading(owner)
		require.Equal(t, term, f.viewOn(owner).Term)
		f.produce(0, 1)
		f.Await("the copy", time.Minute, func() bool { return len(far.offsets) == 1 })
	})
}

// A worker sends nothing while its log has no status, and resumes unprompted.
func TestWorkerWaitsForTheStatusOfItsLog(t *testing.T) {
	far := &farChild{answersIn: 100 * time.Millisecond}
	far.run(t, 1, func(f *rig, owner *simcluster.Member) {
		f.produce(0, 20)
		f.Await("a request", time.Second, func() bool { return far.calls > 0 })
		restore, calls := fanout.Depose(owner.Node.Fanout, f.firstAddress()), far.calls
		f.Sleep(5 * time.Second)
		require.Equal(t, calls, far.calls)
		restore()
		f.Await("the rest", time.Minute, func() bool { return far.calls == 20 })
	})
}

// A link's first cursor depends on the status. A successful save must not end the retries.
func TestNewLinkWaitsForTheStatusOfItsLog(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(1, 0)
		f.Sleep(100 * time.Millisecond)
		f.produce(0, 1)
		f.awaitLevel() // the cursor is not saved yet
		restore := fanout.Depose(f.at.Node.Fanout, f.firstAddress())
		f.must(func(n *node.Node) error {
			_, err := n.Fanout.Create(f.parent, engine.TopicSpec{Name: "second", Partitions: 1}, 0)
			return err
		})
		requireCursors := func(want int) {
			f.Sleep(5 * time.Second)
			f.inParent(func(dir vfs.Dir) error {
				file, err := topicdir.ReadCursors(dir)
				require.Len(t, file.Cursors, want)
				return err
			})
		}
		requireCursors(1)
		restore()
		requireCursors(2)
	})
}

// The store shows the end of an epoch before its watchers hear of it. The next feed may already
// have the cursors, so this one sends no more, and starts no link.
func TestFeedEndsAheadOfTheWatchers(t *testing.T) {
	far := &farChild{answersIn: 100 * time.Millisecond}
	far.run(t, 1, func(f *rig, owner *simcluster.Member) {
		var second metastore.ParentLink
		f.at.Do(func(n *node.Node) { second = n.Fanout.NewLink(f.parent, "second", 0) })
		second.Remote = &metastore.RemoteLink{Name: "far", Topic: "u", Lanes: 1}
		f.produce(0, 20)
		f.Await("a request", time.Second, func() bool { return far.calls > 0 })

		state := f.Quorum.State()
		at := metastore.PartitionEpoch{Topic: "parent", Incarnation: f.parent.ID, Epoch: 1}
		for _, c := range []metastore.Change{
			metastore.SetTarget(at, f.at.ID), metastore.CancelMove(at), metastore.AttachRemote(second),
		} {
			var err error
			state, err = state.Apply(c)
			require.NoError(t, err)
		}
		calls, sinks := far.calls, far.sinks
		fanout.UseStore(owner.Node.Fanout, &laggingStore{Replicated: owner.Node.Store(), old: state})
		f.Sleep(5 * time.Second)
		require.Equal(t, calls, far.calls)
		require.Equal(t, sinks, far.sinks)
	})
}

// The next feed starts while the engine still has the partition sealed for the cancelled move.
func TestFeedOutlastsACancelledMove(t *testing.T) {
	far := &farChild{}
	far.run(t, 1, func(f *rig, owner *simcluster.Member) {
		f.at.Create(engine.TopicSpec{Name: "other", Partitions: 3})
		f.holdAt("move: copy complete, flip not proposed", time.Minute)
		f.move("parent", f.at)
		f.Await("the seal", time.Minute, func() bool { return f.viewOn(owner).Sealed })
		f.Sleep(time.Second)
		f.holdAt("engine: topic retired, directory in place", 10*time.Second)
		f.at.Go(func(n *node.Node) { _ = n.DeleteTopic("other") })
		f.Sleep(20 * time.Second)
		f.produce(0, 3)
		f.Sleep(10 * time.Second)
		require.Same(t, owner, f.Owner("parent", 0))
		require.Len(t, far.offsets, 3)
	})
}

// The feed of the cancelled move's epoch is still sending when the next move asks for the cursors.
func TestMoveAfterACancelledOneRepeatsNothing(t *testing.T) {
	far := &farChild{answersIn: 900 * time.Millisecond}
	far.run(t, 1, func(f *rig, owner *simcluster.Member) {
		f.produce(0, 1)
		f.Await("the request", time.Minute, func() bool { return far.calls == 1 })
		at := metastore.PartitionEpoch{Topic: "parent", Incarnation: f.parent.ID, Epoch: 1}
		f.change(metastore.SetTarget(at, f.at.ID))
		f.change(metastore.CancelMove(at))
		at.Epoch++
		f.change(metastore.SetTarget(at, f.at.ID))
		f.Sleep(10 * time.Second)
		require.Same(t, f.at, f.Owner("parent", 0))
		require.Len(t, far.offsets, 1)
	})
}

// laggingStore shows an old state, if it has one, until Confirm succeeds.
type laggingStore struct {
	metastore.Replicated
	old     *metastore.State
	refusal error
}

func (s *laggingStore) State() *metastore.State {
	if s.old != nil {
		return s.old
	}
	return s.Replicated.State()
}

func (s *laggingStore) Version() uint64 { return s.State().Sequence() }

func (s *laggingStore) Confirm() error {
	if s.refusal != nil {
		return s.refusal
	}
	s.old = nil
	return s.Replicated.Confirm()
}

// A node restarts with metadata that lacks a link. It must not drop that link's cursor.
func TestOldMetadataDropsNoCursor(t *testing.T) {
	var old *metastore.State
	var store *laggingStore
	config := simcluster.Config{Nodes: 1, Options: func(_ *simcluster.Member, o *node.Options) {
		store = &laggingStore{Replicated: o.Store, old: old}
		if o.Store = store; old != nil {
			store.refusal = errors.New("no leader")
		}
	}}
	report(t, config, func(f *rig) {
		f.must(func(n *node.Node) error {
			_, err := n.Fanout.Create(f.parent, engine.TopicSpec{Name: "first", Partitions: 1}, 0)
			return err
		})
		f.at.Create(engine.TopicSpec{Name: "child", Partitions: 1})
		old = f.Quorum.State()
		f.must(f.attach)
		f.produce(0, 5)
		f.Sleep(5 * time.Second)
		f.at.Kill()
		f.at.Start()
		f.Sleep(5 * time.Second)
		f.at.Kill()
		old = nil
		f.restart(f.at)
		f.Sleep(5 * time.Second)
		require.EqualValues(t, 10, sent(f.at))
	})
}

// replicatedParent runs a script whose parent has one partition and three copies.
func replicatedParent(t *testing.T, script func(f *rig)) {
	simcluster.Run(t, three, func(c *simcluster.Cluster) {
		f := &rig{Cluster: c, at: c.Members[0]}
		spec := engine.TopicSpec{Name: "parent", Partitions: 1}
		spec.Replicas = 3
		f.parent = f.at.Create(spec)
		f.Sleep(5 * time.Second)
		script(f)
	})
}

// F3: a group keeps its records in a recovery, so the child recognizes those that are resent.
func TestRecoveredGroupRepeatsNothing(t *testing.T) {
	replicatedParent(t, func(f *rig) {
		f.createChild(1, 0)
		f.Sleep(2 * time.Second)
		f.holdAt("fanout: copied, cursor not moved", time.Minute)
		want := f.produce(0, 5)
		f.Sleep(10 * time.Second)
		f.holdAt("", 0)
		backup := f.Quorum.State()
		for _, m := range f.Members {
			m.Kill()
			m.Machine.ReplaceDisk(m.Machine.Disk().Clone())
			m.Events = nil
		}
		f.Quorum.Recover(f.at.Machine, backup.Recovered(0).StrandGroups(0))
		for _, m := range f.Members {
			m.Start()
		}
		f.Sleep(20 * time.Second)
		require.EqualValues(t, 5, sent(f.Owner("parent", 0)))
		f.requireChild(want)
	})
}

// A group is founded again on a replica whose log ends below the attach point.
func TestChildFollowsARefoundedParent(t *testing.T) {
	replicatedParent(t, func(f *rig) {
		founder := f.refoundBelowTheAttach()
		f.restart(founder)
		f.awaitLeading(founder)
		f.Sleep(5 * time.Second)
		want := f.produce(0, 12)
		f.awaitLevel()
		require.Subset(t, f.stored(0), want)
	})
}

// The new log passes the attach point before the feed sees its end. A later child gets nothing old.
func TestRefoundedParentOutrunsItsFeed(t *testing.T) {
	replicatedParent(t, func(f *rig) {
		founder := f.refoundBelowTheAttach()
		f.holdAt("fanout: feed started, cursors not read", time.Second)
		founder.Start()
		var batch []engine.Message
		var want []int
		for i := 100; i < 112; i++ {
			batch = append(batch, engine.Message{Key: []byte(keyOf(i)), Payload: fmt.Append(nil, i)})
			want = append(want, i)
		}
		founder.Do(func(n *node.Node) {
			for n.ProduceBatch("parent", batch) != nil {
				n.Env().Sleep(time.Millisecond)
			}
		})
		f.Sleep(time.Minute)
		require.Subset(t, f.stored(0), want)

		f.must(func(n *node.Node) error { return n.DeleteTopic("child") })
		f.createChild(1, 0)
		want = f.produce(0, 3)
		f.awaitLevel()
		require.Equal(t, want, f.stored(0))
	})
}

// refoundBelowTheAttach attaches the child at offset 10. It returns the group's new founder, which
// is stopped and has 2 records.
func (f *rig) refoundBelowTheAttach() *simcluster.Member {
	f.produce(0, 2)
	f.Sleep(3 * time.Second)
	f.at = f.Owner("parent", 0)
	founder := f.Others(f.at, f.Leader())[0]
	founder.Stop()
	f.produce(0, 8)
	f.Sleep(40 * time.Second)
	f.createChild(1, 0)
	f.changeGroup(func(g *metastore.Group) metastore.Change { return g.Refound(founder.ID) })
	f.Sleep(time.Second)
	return founder
}
