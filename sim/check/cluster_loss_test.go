package check

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/internal/metastore"
	"narad/sim"
	"narad/wal"
)

// FAIL-18: a destroyed volume excuses only the loss of what was on it. The message is record 5 of
// the sender, and is owed to the second incarnation of its topic.
func TestDestroyedVolumeExcusesOnlyItsMessages(t *testing.T) {
	type nodes struct{ sender, owner *Node }
	in := func(n *Node, owed bool) []*Copy {
		if owed {
			return []*Copy{{Key: key, Incarnation: second, Node: n}}
		}
		return []*Copy{{Key: key, Node: n}}
	}
	for name, c := range map[string]struct {
		excused bool
		stored  func(nodes) []*Copy
	}{
		"in the WAL": {true, func(n nodes) []*Copy { n.sender.Destroy(); return nil }},
		"in the WAL, and an earlier attempt was purged": {true, func(n nodes) []*Copy {
			n.sender.Destroy()
			return in(n.owner, false)
		}},
		"in a spill log": {true, func(n nodes) []*Copy {
			n.sender.log.synced, n.sender.spill.left[5] = 6, spillKey{}
			n.sender.Destroy()
			return nil
		}},
		"in the partition": {true, func(n nodes) []*Copy { n.owner.Destroy(); return in(n.owner, true) }},
		"dropped from the WAL before": {false, func(n nodes) []*Copy {
			n.sender.log.synced = 6
			n.sender.Destroy()
			return in(n.owner, false)
		}},
		"on another volume":    {false, func(n nodes) []*Copy { n.sender.Destroy(); return in(n.owner, true) }},
		"only its purged copy": {false, func(n nodes) []*Copy { n.owner.Destroy(); return in(n.owner, false) }},
	} {
		w := sim.New(sim.Options{Seed: 1})
		cluster := NewNodes(w, &Messages{})
		add := func(name string) *Node {
			n := New(Config{World: w, Machine: w.Machine(name, sim.MachineConfig{})})
			cluster.Add(n, name)
			return n
		}
		n := nodes{add("sender"), add("owner")}
		cluster.homes[incKey{key, second}] = &home{
			Assignment: metastore.Assignment{Since: 1}, successors: map[uint64]*partition{1: newPart(key, again())},
		}
		r := &receipt{Accepted: event.Accepted{Seq: 5}, node: n.sender, owed: &topicIncarnation{topic: again()}}
		require.Equal(t, c.excused, cluster.lossCause(&message{receipt: r, stored: c.stored(n)}) != "", name)
	}
}

// INV-02: a spilled record may be discarded before its spilling is reported, but only with its
// topic, and that accounts for no other record.
func TestDiscardBeforeSpilled(t *testing.T) {
	run := func(meanwhile []engine.Event, spilled ...uint64) error {
		return watched(t, func(_ *sim.World, _ *Node, see func(...engine.Event)) {
			see(log(wal.BatchSynced{First: 1, Next: 3}), event.Accepted{Key: key, Seq: 1}, dispatch.SpillBegan{Key: key})
			see(meanwhile...)
			see(dispatch.RecordDiscarded{Seq: 1}, dispatch.Spilled{Key: key, Seqs: spilled}, dispatch.SpillEnded{Key: key})
		})
	}
	deleted := []engine.Event{event.TopicDeleted{Name: "t"}}
	require.NoError(t, run(deleted, 1))
	require.ErrorContains(t, run(deleted, 1, 2), "1 uncommitted messages")
	require.ErrorContains(t, run(nil, 1), "still exists")
}
