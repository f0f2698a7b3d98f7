package check

import (
	"time"

	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/sim/model"
)

// streak counts the consecutive produces that sent their keyless messages to the same partition.
type streak struct {
	partition int32
	since     env.Instant
	inARow    int
	run       int
}

// maxStreak allows for concurrent produces, whose responses may come in any order. A partitioner
// that is stuck soon exceeds any such limit.
const maxStreak = 16

// maxLoadedStreak replaces maxStreak on a node under load, whose turns have up to 128 messages.
const maxLoadedStreak = 128 + maxStreak

// loadLasts allows for a stalled sync between the choice of a partition and the 202.
const loadLasts = 4 * time.Second

// commitRate tells from its commits whether a process has been under load. That takes 64 commits
// within 100 ms, but the tasks of 16 may not have run yet.
type commitRate struct {
	recent      []env.Instant
	loadedUntil env.Instant
}

func (c *commitRate) began(now env.Instant) {
	c.recent = append(c.recent, now)
	for now.Sub(c.recent[0]) > 101*time.Millisecond {
		c.recent = c.recent[1:]
	}
	if len(c.recent) >= 64-16 {
		c.loadedUntil = now.Add(loadLasts)
	}
}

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
			t = &streak{partition: v.Key.Partition, run: n.run, since: n.World.Now()}
			n.streaks[key] = t
		}
		if t == counted {
			continue
		}
		counted = t
		t.inARow++
		if t.inARow <= maxStreak {
			continue
		}
		n.Goal("Q-47 long turn")
		if loaded := t.since < n.commits.loadedUntil; !loaded || t.inARow > maxLoadedStreak {
			n.fail(model.Violate("INV-01",
				"the last %d keyless produces to %s all went to partition %d of at least %d (WAL-24)",
				t.inARow, v.Key.Topic, t.partition, a.MinPartitions))
		}
	}
}
