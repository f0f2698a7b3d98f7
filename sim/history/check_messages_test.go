package history

import (
	"testing"
	"time"
)

// withEdit returns a topic's settings before and after an edit at 5 s.
func withEdit(topic Topic, edit func(*Topic)) []Topic {
	after := topic
	after.Start, after.End = 5*time.Second, 5*time.Second
	edit(&after)
	return []Topic{topic, after}
}

// RTY-11
func TestLossOfAReusedID(t *testing.T) {
	const first = "0 produce a id=x; 1 deliver a id=x; 2 ack a; "
	const drained = "; 99 drained"
	topic := topicOf(Tracked, 1)
	oneNode(t, topic, situation{"", first + "70 produce b id=x" + drained}) // the window is not known

	topic.DedupWindow = time.Minute
	oneNode(t, topic,
		situation{"", first + "59 produce b id=x" + drained},
		situation{"INV-02", first + "61 produce b id=x" + drained},
		situation{"INV-02", first + "61 produce a id=x" + drained},
		situation{"INV-02", first + "3 produce b id=x key=k" + drained},
		situation{"", first + "61 produce a id=x; 62 deliver a id=x copy=2; 63 ack a" + drained},
		situation{"", first + "61 produce b id=x; 62 produce c id=x; 63 deliver c id=x; 64 ack c" + drained},
		situation{"", first + "3 clock by=-10; 69 produce b id=x" + drained},
		situation{"INV-02", first + "3 clock by=-10; 71 produce b id=x" + drained},
		situation{"", first + "3 promotion; 70 produce b id=x" + drained},
		situation{"", "0 produce a unknown id=x; 61 produce b id=x; 62 deliver a id=x; 63 ack a" + drained})

	judgeAll(t, 1, withEdit(topic, func(v *Topic) { v.DedupWindow = time.Hour }),
		situation{"", first + "70 produce b id=x" + drained})
}

// RTY-08, RTY-09
func TestFailures(t *testing.T) {
	const first = "0 produce a; 1 deliver a count=1; "
	const last = first + "2 nack a; 3 deliver a count=2; "
	topic, dead := topicOf(DurableLeases, 1), topicOf(Tracked, 1)
	oneNode(t, topicOf(Plain, 1), situation{"", leased1 + "2 nack a; 3 deliver a"})
	oneNode(t, topic,
		situation{"", last + "4 nack a; 9 deliver a count=3"},
		situation{"RTY-08", first + "2 nack a; 9 deliver a count=1"},
		situation{"RTY-08", first + "2 nack a; 3 crash; 9 deliver a count=1"},
		situation{"", first + "2 nack a; 2.05 crash; 9 deliver a count=1"},
		situation{"", first + "2 nack a unknown; 40 deliver a count=1"},
		situation{"", first + "2 release a; 9 deliver a count=1"})

	topic.DeadLetterTopic, topic.MaxDeliveries, dead.Name = "dead", 2, "dead"
	judgeAll(t, 1, []Topic{topic, dead},
		situation{"RTY-09", last + "4 nack a; 9 deliver a count=2"},
		situation{"", last + "4 nack a crashed=true; 9 deliver a count=2"},
		situation{"RTY-08", first + "2 nack a crashed=true; 9 deliver a count=1"},
		situation{"RTY-09", last + "40 deliver a count=3"},
		situation{"", last + "40 deliver a count=2"},
		situation{"RTY-09", first + "2 reject a; 9 deliver a count=2"},
		situation{"", first + "2 reject a; 2.05 crash; 9 deliver a count=1"},
		situation{"", first + "2 reject a; 3 run a; 9 deliver a count=2"},
		situation{"", first + "2 reject a; 3 redrive topic=dead; 9 deliver a count=1 copy=2"})

	for _, spare := range []func(*Topic){
		func(v *Topic) { v.MaxDeliveries = 3 },
		func(v *Topic) { v.DeadLetterTopic = "" },
	} {
		judgeAll(t, 1, append(withEdit(topic, spare), dead),
			situation{"", last + "4 nack a; 9 deliver a count=3"},
			situation{"", first + "2 reject a; 9 deliver a count=2"})
	}
}

// MSG-03
func TestRemovedMessageStaysAway(t *testing.T) {
	const removed = "0 produce a; 2 remove a; "
	oneNode(t, topicOf(Tracked, 1),
		situation{"MSG-03", removed + "9 deliver a"},
		situation{"MSG-03", removed + "2.05 power-loss; 9 deliver a"},
		situation{"", removed + "1 deliver a until=9"},
		situation{"", removed + "5 corrupt-state; 9 deliver a"},
		situation{"", removed + "1 produce a; 9 deliver a"},
		situation{"", "0 produce a; 2 remove a unknown; 9 deliver a"})
	judgeAll(t, 3, []Topic{topicOf(Tracked, 1)}, situation{"", removed + "1 cut until=4; 9 deliver a"})
	judgeAll(t, 3, []Topic{topicOf(Tracked, 3)},
		situation{"MSG-03", removed + "2.05 crash; 9 deliver a"},
		situation{"", removed + "1 cut until=4; 3 deliver a"})
}

// INV-01
func TestPurgedMessageStaysAway(t *testing.T) {
	const purged = "0 produce a; 2 purge; "
	source, dead := topicOf(Tracked, 1), topicOf(Tracked, 1)
	source.DeadLetterTopic, source.MaxDeliveries, dead.Name = "dead", 1, "dead"
	judgeAll(t, 1, []Topic{source, dead},
		situation{"INV-01", purged + "9 deliver a"},
		situation{"INV-01", purged + "2.05 power-loss; 9 deliver a"},
		situation{"", purged + "5 lose-disk; 9 deliver a"},
		situation{"", purged + "5 produce a; 9 deliver a"},
		situation{"", purged + "5 redrive topic=dead; 9 deliver a"},
		situation{"", "0 produce a; 1 deliver a; 1.5 reject a; 2 purge topic=dead; 9 deliver a topic=dead"},
		situation{"", "0 produce a; 2 purge until=10; 9 deliver a"},
		situation{"", "0 produce a unknown; 2 purge; 9 deliver a"})
	judgeAll(t, 3, []Topic{topicOf(Tracked, 1)}, situation{"", purged + "9 deliver a"})
	judgeAll(t, 3, []Topic{topicOf(Tracked, 3)}, situation{"INV-01", purged + "9 deliver a"})
}
