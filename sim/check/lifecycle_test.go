package check

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/env"
	"narad/inflight"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/wal"
)

// second is the ID of the successor incarnation. The first incarnation's ID is empty.
const second = "second"

func again() metastore.Topic {
	return metastore.Topic{Name: "t", ID: second, Partitions: 1, VisibilityMs: 1000, MaxInFlight: 10, MaxAckedAhead: 10}
}

func seeded(incarnation base.Incarnation) engine.Event {
	return event.LeaseTableOpened{Key: key, Incarnation: incarnation, State: inflight.State{Committed: -1}}
}

func leasedBy(incarnation base.Incarnation, nonce, offset int64) engine.Event {
	return event.Leased{Key: key, Incarnation: incarnation, Lease: inflight.Lease{Nonce: spread(nonce), Offset: offset, Expiry: env.Instant(1e9)}, HW: 5}
}

// purged returns the events for purging a topic that has an open lease table.
func purged() []engine.Event {
	return []engine.Event{
		event.TopicPurged{Old: "", Topic: again()}, event.DirMarkedStale{Name: "t"},
		event.LeaseTableDropped{Key: key, Why: event.DropRetired}, consumer(committer.Forgotten{Key: ckey}),
	}
}

// Every lifecycle check can fail.
func TestLifecycleViolations(t *testing.T) {
	type see = func(...engine.Event)
	for name, c := range map[string]struct {
		invariant string
		feed      func(w *sim.World, n *Node, see see)
	}{
		"a shard seeded from the old directory after the drop": {"INV-25", func(_ *sim.World, _ *Node, see see) {
			see(stored(5), open(-1))
			see(purged()...)
			see(seeded(""))
		}},
		"a shard for an unknown incarnation": {"INV-25", func(_ *sim.World, _ *Node, see see) { see(seeded("unknown")) }},
		"a shard of the successor before the drop": {"INV-25", func(_ *sim.World, _ *Node, see see) {
			see(stored(5), open(-1), event.TopicPurged{Topic: again()}, seeded(second))
		}},
		"dropped before the directory was quarantined": {"INV-25", func(_ *sim.World, _ *Node, see see) {
			see(stored(5), open(-1), event.TopicDeleted{Name: "t"}, consumer(committer.Forgotten{Key: ckey}))
		}},
		"a lease table dropped before the directory was quarantined": {"INV-25", func(_ *sim.World, _ *Node, see see) {
			see(stored(5), open(-1), event.TopicDeleted{Name: "t"}, event.LeaseTableDropped{Key: key, Why: event.DropRetired})
		}},
		"retired although it is there": {"INV-25", func(_ *sim.World, _ *Node, see see) {
			see(stored(5), open(-1), event.LeaseTableDropped{Key: key, Why: event.DropRetired})
		}},
		"a deleted topic comes back": {"INV-25", func(_ *sim.World, n *Node, see see) {
			see(event.TopicDeleted{Name: "t"})
			n.Crashed(sim.PowerFailure, disk.Report{})
			n.Listen()(event.TopicOpened{Topic: metastore.Topic{Name: "t", Partitions: 1}})
		}},
		"a topic disappears without a change": {"INV-02", func(_ *sim.World, n *Node, see see) {
			n.Crashed(sim.ProcessCrash, disk.Report{})
			n.Listen()(event.Opened{})
		}},
		"a topic is replaced without a change": {"INV-02", func(_ *sim.World, n *Node, see see) {
			n.Crashed(sim.ProcessCrash, disk.Report{})
			n.Listen()(event.TopicOpened{Topic: again()})
		}},
		"a live topic's record is discarded": {"INV-02", func(_ *sim.World, _ *Node, see see) {
			see(log(wal.BatchSynced{First: 1, Next: 3}), event.Accepted{Key: key, Seq: 1}, dispatch.RecordDiscarded{Seq: 1})
		}},
		"a record of a topic that is there was discarded": {"INV-02", func(_ *sim.World, _ *Node, see see) {
			see(log(wal.BatchSynced{First: 1, Next: 3}), dispatch.RecordDiscarded{Seq: 1}, event.Accepted{Key: key, Seq: 1})
		}},
		"a stale reservation is delivered": {"INV-01", func(_ *sim.World, _ *Node, see see) {
			see(stored(5), open(-1))
			see(purged()...)
			see(seeded(second), leasedBy("", 7, 0), event.Delivered{Key: key, Offset: 0, Nonce: spread(7)})
		}},
		"a stale reservation is acked": {"INV-01", func(_ *sim.World, _ *Node, see see) {
			see(stored(5), open(-1))
			see(purged()...)
			see(seeded(second), leasedBy("", 7, 0), event.Acked{Key: key, Offset: 0, Nonce: spread(7), Committed: 0})
		}},
		"an idle partition with a lease is closed": {"INV-07", func(_ *sim.World, _ *Node, see see) {
			see(stored(5), open(-1), leasedBy("", 7, 0), event.LeaseTableDropped{Key: key, Why: event.DropIdle})
		}},
		"an ack is lost by closing an idle partition": {"INV-10", func(_ *sim.World, _ *Node, see see) {
			see(stored(5), open(-1))
			see(ackedFirst(7)...)
			see(event.LeaseTableDropped{Key: key, Why: event.DropIdle}, open(-1))
		}},
		"a directory that could not be quarantined": {"INV-25", func(_ *sim.World, _ *Node, see see) { see(event.RetireFailed{Name: "t"}) }},
		"a directory that could not be removed":     {"INV-32", func(_ *sim.World, _ *Node, see see) { see(event.TidyFailed{Name: "t"}) }},
	} {
		t.Run(name, func(t *testing.T) { notices(t, c.invariant, c.feed) })
	}
}

// A purge, a lease on the successor and an interrupted deletion are not violations.
func TestLegalLifecycle(t *testing.T) {
	require.NoError(t, watched(t, func(_ *sim.World, n *Node, see func(...engine.Event)) {
		see(stored(5), open(-1))
		see(ackedFirst(1)...)
		see(purged()...)
		see(seeded(second), leasedBy("", 7, 0), event.LeaseEnded{Key: key, Offset: 0, Nonce: spread(7), Cause: event.CauseReadFail})
		see(event.Log{Key: key, Incarnation: second, Event: segment.Committed{Base: 0, Next: 1}})
		see(event.Leased{Key: key, Incarnation: second, Lease: inflight.Lease{Nonce: spread(8), Expiry: env.Instant(1e9)}, HW: 1})
		see(event.Delivered{Key: key, Nonce: spread(8)}, event.Acked{Key: key, Nonce: spread(8)})
		require.NoError(t, n.Residue([]string{"t"}))
		n.Changing("t")
		n.Crashed(sim.PowerFailure, disk.Report{})
		n.Listen()(event.Opened{})
		require.NoError(t, n.Residue(nil))
		require.Error(t, n.Residue([]string{"t.stale-1"}), "INV-32")
		drained, pending := n.Drained()
		require.True(t, drained, pending)
	}))
}

// An unused partition may still be closed between the commit point of a deletion and its first
// fence.
func TestIdleWhileTopicIsDeleted(t *testing.T) {
	require.NoError(t, watched(t, func(_ *sim.World, n *Node, see func(...engine.Event)) {
		see(stored(5), open(-1), event.TopicDeleted{Name: "t"})
		see(event.LeaseTableDropped{Key: key, Why: event.DropIdle}, consumer(committer.Forgotten{Key: ckey}))
		see(event.DirMarkedStale{Name: "t"}, consumer(committer.Forgotten{Key: ckey}))
		require.True(t, n.partitions[key].dropped)
	}))
}

// A partition closed as idle during a purge is not gone yet and may be reopened, if a disk fault
// keeps its old directory in place.
func TestIdleWhileItsTopicIsPurged(t *testing.T) {
	require.NoError(t, watched(t, func(_ *sim.World, n *Node, see func(...engine.Event)) {
		n.IsInjected = func(error) bool { return true } // so that the old directory may keep its name
		see(stored(5), open(-1), event.TopicPurged{Topic: again()})
		see(event.LeaseTableDropped{Key: key, Why: event.DropIdle}, consumer(committer.Forgotten{Key: ckey}))
		require.False(t, n.partitions[key].dropped)
		see(open(-1), event.DirMarkedStale{Name: "t"}, event.LeaseTableDropped{Key: key, Why: event.DropRetired}, consumer(committer.Forgotten{Key: ckey}))
		see(seeded(second))
	}))
}

// A deletion leaves nothing to an operator, whatever the disk does.
func TestDeletedTopicIsNotKept(t *testing.T) {
	after := func(v engine.Event) func(*sim.World, *Node, func(...engine.Event)) {
		return func(_ *sim.World, n *Node, see func(...engine.Event)) {
			n.IsInjected = func(error) bool { return true }
			see(event.TopicDeleted{Name: "t"}, v)
		}
	}
	require.NoError(t, watched(t, after(event.DirectoryKept{Name: "t", Incarnation: "another"})))
	notices(t, "INV-32", after(event.DirectoryKept{Name: "t"}))
	notices(t, "INV-03", after(dispatch.RecordHeld{Seq: 1, At: dispatch.Address{Topic: "t"}}))
}

// A change sent while the node was down is in progress in the next process, and if its outcome is
// unknown it may only appear after the following restart.
func TestChangeSentBeforeAStart(t *testing.T) {
	restart := func(n *Node, topic metastore.Topic) {
		n.Crashed(sim.ProcessCrash, disk.Report{})
		listen := n.Listen()
		listen(event.TopicOpened{Topic: topic})
		listen(event.Opened{})
	}
	old := found.Topic
	require.NoError(t, watched(t, func(_ *sim.World, n *Node, _ func(...engine.Event)) {
		n.Changing("t")
		restart(n, old)
		n.Changed("t", false)
		restart(n, again())
	}))
	require.NoError(t, watched(t, func(_ *sim.World, n *Node, _ func(...engine.Event)) {
		n.Changing("t")
		restart(n, old)
		restart(n, again()) // the change has no response yet
		n.Changed("t", true)
	}))
	notices(t, "INV-02", func(_ *sim.World, n *Node, _ func(...engine.Event)) {
		n.Changing("t")
		n.Changed("t", false)
		restart(n, old) // the change is now known not to have been applied
		restart(n, again())
	})
}

// INV-01, INV-02: a message belongs to the incarnations that existed while it was being produced.
// Only their removal excuses its loss.
func TestMessagesOfDeletedTopics(t *testing.T) {
	require.NoError(t, watched(t, func(w *sim.World, n *Node, see func(...engine.Event)) {
		n.Messages.Now = func() int64 { return int64(w.Now()) }
		produce := func() int {
			id, _ := n.Messages.New("n1", "t", 10)
			n.Messages.Attempted(id)
			w.Env().Sleep(10)
			n.Messages.Accepted(id)
			w.Env().Sleep(10)
			return id
		}
		see(stored(5), open(-1), leasedBy("", 1, 0))
		before := produce()
		require.NoError(t, n.Belongs(before, &engine.Delivery{Topic: "t", Handle: inflight.Handle{Nonce: spread(1)}}))
		see(purged()...)
		w.Env().Sleep(10)
		see(seeded(second), event.Log{Key: key, Incarnation: second, Event: segment.Committed{Base: 0, Next: 5}}, leasedBy(second, 2, 0))
		require.Error(t, n.Belongs(before, &engine.Delivery{Topic: "t", Handle: inflight.Handle{Nonce: spread(2)}}))
		require.Error(t, n.Belongs(before, &engine.Delivery{Topic: "t", Handle: inflight.Handle{Nonce: spread(3)}}), "nobody handed out that nonce")
		after := produce()
		require.NoError(t, n.Belongs(after, &engine.Delivery{Topic: "t", Handle: inflight.Handle{Nonce: spread(2)}}))
	}))
}
