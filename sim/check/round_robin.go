package check

import (
	"narad/engine"
	"narad/engine/event"
	"narad/sim/model"
)

// streak counts the consecutive produces that sent their keyless messages to the same partition.
type streak struct {
	partition int32
	inARow    int
	run       int
}

// maxStreak allows for concurrent produces, whose responses may come in any order. A partitioner
// that is stuck soon exceeds any such limit.
const maxStreak = 16

// checkRoundRobin checks at each 202 that keyless messages are assigned round-robin (WAL-24, Q-47).
// A batch takes one turn. It skips tracked topics, where IDs choose partitions too, and dead
// letters take turns.
func (n *Node) checkRoundRobin(accepted []event.Accepted, ids []int) {
	var counted *streak
	for i, v := range accepted {
		a := n.Messages.list[ids[i]].address
		key := topicKey{v.Key.Topic, v.Incarnation}
		keyless := a.Partition == engine.AnyPartition && len(a.Key) == 0
		if !keyless || a.MinPartitions < 2 || n.cycle.known[key].topic.Tracked {
			continue
		}

		t := n.streaks[key]
		if t == nil || t.run != n.run || t.partition != v.Key.Partition {
			t = &streak{partition: v.Key.Partition, run: n.run}
			n.streaks[key] = t
		}
		if t == counted {
			continue
		}
		counted = t
		t.inARow++
		if t.inARow > maxStreak {
			n.fail(model.Violate("INV-01",
				"the last %d keyless produces to %s all went to partition %d of at least %d (WAL-24)",
				t.inARow, v.Key.Topic, t.partition, a.MinPartitions))
		}
	}
}
