package fanout_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/fanout"
	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/segment"
	"narad/sim"
	"narad/sim/simcluster"
)

const anyPartition = engine.AnyPartition

// messages are still in another node's WAL when the link changes.
func TestChildGetsExactlyTheMessagesOfItsLinks(t *testing.T) {
	runBoth(t, func(f *rig) {
		change := func(fn func(*node.Node) error) {
			require.NoError(f.T, f.Members[len(f.Members)-1].Try(fn))
		}
		f.at.Create(engine.TopicSpec{Name: "child", Partitions: 2})
		var want []int
		for range 3 {
			f.produce(anyPartition, 10)
			f.produce(anyPartition, 10)
			change(f.attach)
			want = append(want, f.produce(anyPartition, 20)...)
			change(f.detach)
		}
		f.produce(anyPartition, 20)
		f.Sleep(3 * time.Second)
		f.requireChild(want)
	})
}

// FAN-01, FAN-15
func TestKeysKeepTheirOrderAndTheParentItsConsumers(t *testing.T) {
	runBoth(t, func(f *rig) {
		f.createChild(5, 0)
		for range 10 {
			f.produce(anyPartition, 10)
		}
		f.awaitLevel()
		byKey := map[string][]int{}
		for p := range int32(5) {
			for _, number := range f.stored(p) {
				key := keyOf(number)
				byKey[key] = append(byKey[key], number)
				require.True(f.T, key == "" || slices.IsSorted(byKey[key]), byKey[key])
				require.True(f.T, key == "" || engine.PartitionOfKey([]byte(key), 5) == p)
			}
		}
		require.Len(f.T, byKey, 8)
		keyless := func(number int) bool { return keyOf(number) == "" }
		require.True(f.T, slices.ContainsFunc(f.stored(4), keyless), "it has no counterpart")
		for range 100 {
			_, err := f.at.Consume("parent", anyPartition, time.Second)
			require.NoError(f.T, err)
		}
	})
}

func TestAttachNeedsEachOwnerAndDetachDoesNot(t *testing.T) {
	report(t, three, func(f *rig) {
		f.createChild(3, 0)
		f.at = f.Leader()
		f.Others(f.at)[0].Kill()
		require.False(t, f.child().Complete)
		f.Sleep(time.Minute) // until the node is marked dead
		require.False(t, f.child().Complete)
		f.must(f.detach)
		require.False(t, simcluster.EventsOf[fanout.Abandoned](f.at)[0].Complete)
		require.ErrorIs(t, f.at.Try(f.attach), fanout.ErrNoAttachPoint)
		require.ErrorIs(t, f.at.Try(func(n *node.Node) error {
			_, err := n.Fanout.Create(f.parent, engine.TopicSpec{Name: "other"}, 0)
			return err
		}), fanout.ErrNoAttachPoint)
		require.ErrorIs(t, f.at.Try(func(n *node.Node) error {
			return n.Fanout.Attach(f.parent, f.parent, 0)
		}), metastore.ErrInvalid)
		require.Empty(t, f.Quorum.State().Children("parent"))
	})
}

// A partition's owner learns of the attach, or the detach, much later.
func TestOwnerWithOldMetadata(t *testing.T) {
	report(t, three, func(f *rig) {
		f.createChild(3, 0)
		f.at = f.Leader()
		late := f.Others(f.at)[0]
		f.Quorum.Stall(late.Machine, 20*time.Second)
		f.must(f.detach)
		f.produce(anyPartition, 30)
		f.Sleep(30 * time.Second)
		require.NotZero(t, sent(late))
		f.requireChild()
	})
}

// F1: the former owner of a partition still takes its own copy for the partition.
func TestFormerOwnerDoesNotReportTheEnd(t *testing.T) {
	formerOwnerIsAsked(t, nil)
	formerOwnerIsAsked(t, errors.New("no leader"))
}

// formerOwnerIsAsked fails the former owner's Confirm with refusal, if that is set.
func formerOwnerIsAsked(t *testing.T, refusal error) {
	stores := map[*simcluster.Member]*laggingStore{}
	config := simcluster.Config{Options: func(m *simcluster.Member, o *node.Options) {
		stores[m] = &laggingStore{Replicated: o.Store}
		o.Store = stores[m]
	}}
	report(t, config, func(f *rig) {
		f.createChild(3, 0)
		f.pause(true)
		f.holdAt("move: copy complete, flip not proposed", 3*time.Second)
		asker, target, source := f.Members[0], f.Members[1], f.Members[2] // it is asked last
		require.Same(t, source, f.Owner("parent", 2))
		at := metastore.PartitionEpoch{Topic: "parent", Incarnation: f.parent.ID, Partition: 2, Epoch: 1}
		f.must(func(n *node.Node) error {
			return n.Store().Propose(func(*metastore.State) (metastore.Change, error) {
				return metastore.SetTarget(at, target.ID), nil
			})
		})
		f.Sleep(2 * time.Second)
		f.Quorum.Stall(asker.Machine, 3*time.Second)
		f.Quorum.Stall(source.Machine, 3*time.Second)
		f.Await("the move", time.Minute, func() bool { return f.Owner("parent", 2) == target })

		f.at = target
		f.produce(2, 5)
		f.at = asker
		stores[source].refusal = refusal
		c := f.child()
		require.True(t, c.Complete)
		require.EqualValues(t, 5, c.Lag)
	})
}

// F7: the child has been attached again by the time a copy for its first link arrives.
func TestInboxRefusesAnEndedLink(t *testing.T) {
	report(t, three, func(f *rig) {
		f.createChild(1, 0)
		late := &wire.Copy{
			To:      wire.ChildPartition{Child: "child", Epoch: f.child().Epoch},
			Records: []segment.Record{{Payload: []byte("0"), Origin: record.Origin{Log: 1}}},
		}
		f.must(f.detach)
		f.must(f.attach)
		owner := f.Owner("child", 0)
		require.ErrorContains(t, f.Others(owner)[0].Try(func(n *node.Node) error {
			return n.Calls().Call(rpc.Call{Peer: owner.ID, Op: wire.OpCopy, Body: late}, new(wire.Copied))
		}), metastore.ErrNotAttached.Error())
		require.ErrorContains(t, f.Others(owner)[0].Try(func(n *node.Node) error {
			count := &wire.CountCopies{In: late.To}
			return n.Calls().Call(rpc.Call{Peer: owner.ID, Op: wire.OpCountCopies, Body: count}, nil)
		}), metastore.ErrNotAttached.Error())
		f.requireChild()
	})
}

// A request that was authorized for one incarnation must not change the links of the next.
func TestDetachNeedsALinkOfThatParent(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.produce(0, 1)
		took := f.Took(func() { require.ErrorIs(t, f.at.Try(f.detach), metastore.ErrNotAttached) })
		require.Less(t, took, time.Second, "there is no child to wait for")
		f.createChild(3, 0)
		f.parent.ID += "0"
		require.ErrorIs(t, f.at.Try(func(n *node.Node) error {
			return n.Fanout.SetPause(f.parent, "child", metastore.Pause{Paused: true})
		}), metastore.ErrNotAttached)
		require.ErrorIs(t, f.at.Try(f.detach), metastore.ErrNotAttached)
	})
}

func TestHereCountsOnlyLocalPartitions(t *testing.T) {
	report(t, three, func(f *rig) {
		f.createChild(3, 0)
		f.pause(true)
		f.produce(0, 5)
		f.produce(1, 7)
		f.drain("parent")
		f.Owner("parent", 0).Do(func(n *node.Node) {
			here := n.Fanout.Here()
			require.Len(t, here, 1)
			require.EqualValues(t, 5, here[0].Lag)
			require.EqualValues(t, 4, here[0].Partitions[0].Of.Frontier)
		})
	})
}

// The metastore still has the member and its assignments.
func TestLoneMemberGoesOnInSingleNodeMode(t *testing.T) {
	alone := false
	config := simcluster.Config{Nodes: 1, Options: func(m *simcluster.Member, o *node.Options) {
		if alone {
			o.Engine.Metastore = o.Store
			singleNodeOptions(m, o)
		}
	}}
	report(t, config, func(f *rig) {
		f.createChild(3, 0)
		alone = true
		f.restart(f.at)
		want := f.produce(0, 5)
		f.awaitLevel()
		f.requireChild(want)
	})
}

// F1: a partition whose status cannot be read may be sealed, and be readable a moment later.
func TestPartitionWithoutAStatusMayHaveMoved(t *testing.T) {
	report(t, three, func(f *rig) {
		at := dispatch.Address{Topic: "parent", Incarnation: f.parent.ID}
		owner := f.Owner("parent", 0)
		f.produce(0, 1)
		f.Sleep(time.Second)
		f.restart(owner) // so that the log is closed
		owner.Do(func(n *node.Node) {
			owner.Machine.AimFault(sim.FailEIO, sim.OpRead, isFirstLog)
			require.True(t, fanout.MayHaveMoved(n.Fanout, at))
			require.False(t, fanout.MayHaveMoved(n.Fanout, at))
		})
	})
}

func TestChildFollowsGrownOrPurgedParent(t *testing.T) {
	runBoth(t, func(f *rig) {
		f.produce(anyPartition, 30)
		f.createChild(3, 0)
		f.alter("parent", engine.TopicPatch{Partitions: new(5)})
		first := f.produce(anyPartition, 30)
		f.awaitLevel()
		require.Len(f.T, f.child().Partitions, 5)
		f.pause(true)
		f.must(func(n *node.Node) (err error) {
			f.parent, err = n.PurgeTopic("parent")
			return err
		})
		second := f.produce(anyPartition, 90)
		require.EqualValues(f.T, 90, f.child().Lag)
		f.requireChild(first)
		f.pause(false)
		f.awaitLevel()
		f.requireChild(first, second)
	})
}

// FAN-08, TIM-03: the delay depends only on the parent owner's clock, even across its restart.
func TestDelayChildIsNeitherEarlyNorLate(t *testing.T) {
	report(t, three, func(f *rig) {
		f.createChild(3, 45*time.Second)
		owner := f.Owner("parent", 0)
		owner.Machine.JumpWall(-time.Hour)
		f.at = f.Others(owner)[0]
		var produced []env.Instant
		for range 3 {
			produced = append(produced, f.World.Now())
			f.produce(0, 1)
			f.Sleep(2 * time.Second)
		}
		f.restart(owner)
		for _, at := range produced {
			f.Await("a copy", time.Minute, func() bool {
				_, err := f.at.Consume("child", anyPartition, 10*time.Second)
				return err == nil
			})
			require.InDelta(t, 45.5, f.World.Now().Sub(at).Seconds(), 0.5)
		}
	})
}

// F6: the node that stamped a record goes by its own wall clock, even if that is set back.
func TestDelayFollowsAClockThatIsSetBack(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(1, 5*time.Second)
		f.produce(0, 1)
		f.Sleep(time.Second)
		f.at.Machine.JumpWall(-time.Minute)
		took := f.Await("the copy", 2*time.Minute, func() bool { return sent(f.at) > 0 })
		require.InDelta(t, 64, took.Seconds(), 1)
	})
}

// Neither a caught-up child nor one with a year's delay keeps the parent's log open.
func TestIdleParentCloses(t *testing.T) {
	config := singleNode
	config.Options = func(m *simcluster.Member, o *node.Options) {
		singleNodeOptions(m, o)
		o.Engine.IdleAfter = time.Minute
	}
	for _, delay := range []time.Duration{0, 365 * 24 * time.Hour} {
		report(t, config, func(f *rig) {
			f.createChild(3, delay)
			f.produce(0, 5)
			f.Sleep(5 * time.Minute)
			var view private.TopicView
			f.at.Do(func(n *node.Node) { view, _ = n.Engine.Describe("parent") })
			require.False(t, view.Partitions[0].Open)
			require.Equal(t, delay > 0, f.child().Lag == 5)
		})
	}
}

// The file still holds the first link's cursor when the second link starts.
func TestSecondAttachIgnoresTheOldCursor(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(3, 0)
		first := f.produce(0, 5)
		f.Sleep(2 * time.Second)
		var old topicdir.Cursors
		f.inParent(func(dir vfs.Dir) (err error) {
			old, err = topicdir.ReadCursors(dir)
			return err
		})
		f.must(f.detach)
		f.produce(0, 5)
		f.Sleep(time.Second)
		f.inParent(old.Write)
		f.must(f.attach)
		second := f.produce(0, 5)
		f.awaitLevel()
		f.requireChild(first, second)
	})
}

// A replacement owner's log grows past the attach point before its first cursor runs.
func TestReplacementLogIsCopiedFromItsStart(t *testing.T) {
	report(t, three, func(f *rig) {
		f.produce(0, 5)
		f.createChild(3, 0)
		f.pause(true)
		f.at = f.Owner("parent", 0)
		f.at.Kill()
		f.at.Machine.Wipe()
		f.restart(f.at)
		want := f.produce(0, 9)
		f.Sleep(2 * time.Second)
		f.inParent(func(dir vfs.Dir) error { return errors.Join(dir.Remove(topicdir.CursorsName), dir.Sync()) })
		f.restart(f.at)
		f.pause(false)
		f.awaitLevel()
		f.requireChild(want)
		require.Contains(t, f.replayReasons(), "the partition was restored or promoted")
	})
}

// TIM-03: the parent moves to a node whose clock is an hour behind or ahead.
func TestDelayIsKeptAcrossAMove(t *testing.T) {
	for _, skew := range []time.Duration{-time.Hour, time.Hour} {
		report(t, three, func(f *rig) {
			target := f.Others(f.Owner("parent", 0))[0]
			target.Machine.JumpWall(skew)
			f.createChild(3, 5*time.Second)
			for round := range 2 {
				took := f.Took(func() {
					if f.produce(0, 1); round == 0 {
						f.Sleep(100 * time.Millisecond)
						f.move("parent", target)
					}
					_, err := f.at.Consume("child", anyPartition, 10*time.Second)
					require.NoError(t, err)
				})
				require.InDelta(t, 5.5, took.Seconds(), 0.5, skew)
			}
		})
	}
}

// A restored partition is no longer marked as copied, but still has the other clock's commit times.
func TestDelayIsKeptAfterARestore(t *testing.T) {
	report(t, three, func(f *rig) {
		target := f.Others(f.Owner("parent", 0))[0]
		f.at = f.Owner("parent", 0)
		target.Machine.JumpWall(-time.Hour)
		f.createChild(3, 5*time.Second)
		f.produce(0, 1)
		f.Sleep(100 * time.Millisecond)
		f.move("parent", target)
		f.Await("the move", time.Minute, func() bool { return f.Owner("parent", 0) == target })
		f.Sleep(time.Second)
		target.Stop()
		target.Machine.ReplaceDisk(target.Machine.Disk().Clone())
		f.restart(target)
		_, err := f.at.Consume("child", anyPartition, 10*time.Second)
		require.NoError(t, err)
	})
}

// F1: a node that owns no partition may still have accepted messages, until it is marked dead.
func TestAttachNeedsEachLiveNode(t *testing.T) {
	report(t, simcluster.Config{Nodes: 5}, func(f *rig) {
		f.at = f.Leader()
		f.at.Create(engine.TopicSpec{Name: "child", Partitions: 1})
		idle := f.Others(f.at, f.Owner("parent", 0), f.Owner("parent", 1), f.Owner("parent", 2))[0]
		idle.Kill()
		require.ErrorIs(t, f.at.Try(f.attach), fanout.ErrNoAttachPoint)
		f.Sleep(time.Minute)
		f.must(f.attach)
	})
}

// An attach calls neither a node that has been decommissioned nor its own address.
func TestAttachCallsOnlyPeers(t *testing.T) {
	report(t, simcluster.Config{Nodes: 4}, func(f *rig) {
		f.at = f.Leader()
		gone := f.Others(f.at)[2]
		f.must(func(n *node.Node) error { return n.Decommission(gone.ID) })
		f.Await("the removal", time.Minute, func() bool { return len(f.Quorum.Servers()) == 3 })
		gone.Kill()
		f.at.Node.Calls().Handle(wire.OpFlush, rpc.Inline, func(*rpc.Request) (wire.Message, error) {
			return nil, errors.New("called")
		})
		f.createChild(1, 0)
	})
}

// A node that may have missed a change says so, instead of judging a request by what it knows.
func TestCutOffNodeJudgesNoLink(t *testing.T) {
	report(t, three, func(f *rig) {
		f.at = f.Others(f.Leader())[0]
		f.World.Net().Isolate(f.at.ID)
		require.ErrorIs(t, f.at.Try(f.attach), metastore.ErrNoLeader)
		require.ErrorIs(t, f.at.Try(f.detach), metastore.ErrNoLeader)
		f.at.Do(func(n *node.Node) {
			_, err := n.Fanout.Create(f.parent, engine.TopicSpec{Name: "child"}, 0)
			require.ErrorIs(t, err, metastore.ErrNoLeader)
		})
	})
}

// F1: an engine that is behind its replica may still take the wrong partitions for its own.
func TestLaggingEngineConfirmsNoFlush(t *testing.T) {
	report(t, three, func(f *rig) {
		f.at.Create(engine.TopicSpec{Name: "other", Partitions: 3})
		f.holdAt("engine: topic retired, directory in place", 10*time.Second)
		for _, m := range f.Others(f.at) {
			m.Machine.Hold = nil
		}
		f.at.Go(func(n *node.Node) { _ = n.DeleteTopic("other") })
		f.Sleep(time.Second)
		f.at.Do(func(n *node.Node) { require.Error(t, n.Fanout.Flush(f.parent, time.Second)) })
	})
}

// F7: a change returns once a slow node has applied it too. A link's first cursor repeats nothing.
func TestLinkChangesWaitForASlowNode(t *testing.T) {
	report(t, three, func(f *rig) {
		f.at = f.Leader()
		slow := f.Others(f.at)[0]
		f.holdAt("fanout: feed started, cursors not read", time.Second)
		f.Quorum.Stall(slow.Machine, 2*time.Second)
		f.createChild(3, 0)
		require.Len(t, slow.Node.State().Children("parent"), 1)
		f.produce(anyPartition, 9)
		f.Quorum.Stall(slow.Machine, 2*time.Second)
		f.pause(true)
		require.True(t, slow.Node.State().Children("parent")[0].Pause.Paused)
		require.Empty(t, f.replayReasons())
		f.Quorum.Stall(slow.Machine, time.Minute)
		f.pause(false)
		require.False(t, f.child().Complete)
	})
}

// F9: a detach waits for a child as long as it makes progress, and no longer.
func TestDetachWaitsOnlyForProgress(t *testing.T) {
	for name, test := range map[string]struct {
		delay, perRecord time.Duration
		paused           bool
		seconds          float64
		abandons         bool
	}{
		"level":   {},
		"paused":  {paused: true, abandons: true},
		"delayed": {delay: time.Hour, abandons: true},
		"slow":    {perRecord: time.Second, seconds: 5},
		"stuck":   {perRecord: 10 * time.Second, seconds: 2, abandons: true},
	} {
		config := singleNode
		config.Options = func(m *simcluster.Member, o *node.Options) {
			singleNodeOptions(m, o)
			o.Fanout.BatchRecords = 1
		}
		report(t, config, func(f *rig) {
			f.createChild(1, test.delay)
			f.pause(test.paused)
			f.holdAt("fanout: log found, not read", test.perRecord)
			f.produce(0, 5)
			took := f.Took(func() { f.must(f.detach) })
			require.InDelta(t, test.seconds, took.Seconds(), 0.5, name)
			require.Equal(t, test.abandons, simcluster.EventsOf[fanout.Abandoned](f.at) != nil, name)
		})
	}
}

func TestVetoedDetachAbandonsNothing(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(1, time.Hour)
		f.produce(0, 1)
		veto := errors.New("veto")
		require.ErrorIs(t, f.at.Try(func(n *node.Node) error {
			return n.Fanout.Detach(f.parent, "child", func(*metastore.State) error { return veto })
		}), veto)
		require.Empty(t, simcluster.EventsOf[fanout.Abandoned](f.at))
	})
}

func TestMalformedFanoutRequestsAreRefused(t *testing.T) {
	report(t, three, func(f *rig) {
		for _, op := range []wire.Op{wire.OpCopy, wire.OpCountCopies, wire.OpBarrier} {
			err := f.at.Try(func(n *node.Node) error {
				call := rpc.Call{Peer: "n2", Op: op, Body: &wire.Copied{Count: 100}}
				return n.Calls().Call(call, new(wire.ParentPartitions))
			})
			require.Error(t, err)
			require.NotContains(t, err.Error(), metastore.ErrNotAttached.Error())
		}
	})
}

// F1: the end of a log that cannot be opened is unknown, not 0.
func TestAttachNeedsEachLog(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.at.Create(engine.TopicSpec{Name: "child", Partitions: 1})
		f.produce(0, 1)
		f.Sleep(5 * time.Second)
		f.restart(f.at)
		f.at.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, ReadEIO: 1e6, Only: isFirstLog})
		require.ErrorIs(t, f.at.Try(f.attach), fanout.ErrNoAttachPoint)
	})
}
