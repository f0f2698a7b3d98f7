package history

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func complete(t *testing.T, nodes int, topic Topic, situations ...situation) {
	t.Helper()
	judgeWith(t, Header{Nodes: nodes, Complete: true}, []Topic{topic}, situations...)
}

// INV-22, INV-23, RTY-05
func TestWaitingConsumerGetsDueMessage(t *testing.T) {
	const sent, waited = "5 produce a; ", "6 consume until=8; 90 deliver a"
	topic := topicOf(Tracked, 1)
	topic.Backoff = []time.Duration{10 * time.Second}
	complete(t, 1, topic,
		situation{"INV-22", sent + waited},
		situation{"", sent + "6 consume until=6.5; 90 deliver a"},
		situation{"", sent + "6 consume until=8 partition=1; 90 deliver a"},
		situation{"", "5 produce a unknown; " + waited},
		situation{"", "5 produce a delay=2.5; " + waited},
		situation{"INV-22", "5 produce a delay=1.5; " + waited},
		situation{"", sent + "5.5 consume unknown; " + waited},
		// No deadline holds during a fault or the recovery from it, but one does before and after.
		situation{"", sent + "5.5 crash; " + waited},
		situation{"INV-22", sent + "7.5 crash; " + waited},
		situation{"INV-22", sent + "5.5 crash; 6 consume until=18; 90 deliver a"},
		situation{"", sent + "5.5 stall until=5.9; " + waited},
		situation{"INV-22", sent + "5.5 stall until=5.6; " + waited},
		// A lease hides its message until it expires, and a failure for the backoff.
		situation{"", sent + "6 deliver a; 7 consume until=47; 90 deliver a"},
		situation{"INV-22", sent + "6 deliver a; 7 consume until=49; 90 deliver a"},
		situation{"", sent + "6 deliver a; 7 nack a; 7 consume until=18; 90 deliver a"},
		situation{"INV-22", sent + "6 deliver a; 7 release a delay=1; 7 consume until=10; 90 deliver a"})

	// In a cluster, a fault may have lost a response with a lease in it.
	complete(t, 3, topic,
		situation{"", sent + "5.5 crash; 6 consume until=45; 90 deliver a"},
		situation{"INV-22", sent + "5.5 crash; 6 consume until=48; 90 deliver a"})

	oneNode(t, topic, situation{"", sent + waited}) // a real machine may have been busy
	topic.Paused = true
	complete(t, 1, topic, situation{"", sent + waited})
}

// LIM-05, ORD-15
func TestLimitsAreFullyUsable(t *testing.T) {
	const two, waited = "5 produce a key=k; 5 produce b key=k; 6 deliver a; ", "8 consume until=12; 90 deliver b"
	for rule, edits := range map[string][]func(*Topic){
		"LIM-05": {func(v *Topic) { v.Concurrency = 1 }, func(v *Topic) { v.KeyConcurrency = 1 }},
		"INV-22": {
			func(v *Topic) { v.MaxInFlight = 1 }, func(v *Topic) { v.Kind = Ordered },
			func(v *Topic) { v.Kind, v.MaxAckedAhead = Plain, 1 },
		},
	} {
		for _, edit := range edits {
			topic := topicOf(DurableLeases, 1)
			edit(&topic)
			complete(t, 1, topic, situation{"", two + "30 ack a; " + waited}, situation{rule, two + "7 ack a; " + waited})
		}
	}
	slow := topicOf(Tracked, 1)
	slow.Rate = 0.1
	complete(t, 1, slow,
		situation{"", two + "7 ack a; " + waited},
		situation{"LIM-05", two + "7 ack a; 8 consume until=20; 90 deliver b"})
}

// LIM-05
func TestLimitsOfKeysSpareMessagesWithoutOne(t *testing.T) {
	const waited = "6 deliver a; 8 consume until=12; 90 deliver b"
	for _, limits := range []Limits{{KeyRate: 0.1}, {KeyConcurrency: 1}} {
		topic := topicOf(DurableLeases, 1)
		topic.Limits = limits
		complete(t, 1, topic,
			situation{"", "5 produce a key=k; 5 produce b key=k; " + waited},
			situation{"LIM-05", "5 produce a; 5 produce b; " + waited})
	}
}

// AVL-02, LIM-10
func TestTopicWithRoomAccepts(t *testing.T) {
	const refused = "5 produce a refused; 8 produce b refused"
	topic := topicOf(Tracked, 1)
	complete(t, 1, topic,
		situation{"AVL-02", refused},
		situation{"", refused + "; 6 produce c"},
		situation{"", refused + "; 4 outage until=7"})

	topic.MaxSize = 100_000
	const full = "2 produce z bytes=200000; 10 produce a refused full=1; 13 produce b refused full=1"
	complete(t, 1, topic, situation{"", full}, situation{"LIM-10", full + "; 3 purge"})
}

func TestTallyCountsWaits(t *testing.T) {
	h := story(t, 1, []Topic{topicOf(Plain, 1)},
		"2 consume until=4; 5 produce a; 5.5 crash; 6 consume until=8; 9 deliver a")
	h.Complete = true
	once := map[string]int{rowTrouble.Cause: 1}
	require.Equal(t, Count{Judged: 2, Waived: once, Happened: once}, Check(h).Tally[Progress])
}

// RTY-08, RTY-09
func TestOnlyFailuresCount(t *testing.T) {
	const first, second = "0 produce a; 1 deliver a count=1; ", "; 99 deliver a count=2"
	complete(t, 1, topicOf(DurableLeases, 1),
		situation{"RTY-08", "0 produce a" + second},
		situation{"RTY-08", "0 produce a; 1 consume unknown" + second},
		situation{"", "0 produce a; 1 consume unknown embedded=1" + second},
		situation{"", first + "2 nack a" + second},
		situation{"", first + "2 release a unknown" + second},
		situation{"RTY-08", first + "2 release a" + second},
		situation{"RTY-08", first + "2 nack a; 99 deliver a count=3"},
		situation{"RTY-08", first + "2 outage until=40 hit=0" + second},
		situation{"", first + "2 outage until=20 hit=0" + second})
	complete(t, 1, topicOf(Tracked, 1),
		situation{"RTY-08", first + "2 outage until=20 hit=0" + second},
		situation{"", "0 move hit=0; " + first + "2 outage until=20 hit=0" + second},
		situation{"", first + "2 outage until=20 hit=0; 21 extend a for=5" + second})

	// A recorder of real processes may have missed one delivery in each lease's length.
	oneNode(t, topicOf(Tracked, 1),
		situation{"", "0 produce a; 31 deliver a count=2"},
		situation{"RTY-08", "0 produce a; 29 deliver a count=2"})

	source, dead := topicOf(Tracked, 1), topicOf(Tracked, 1)
	source.DeadLetterTopic, source.MaxDeliveries, dead.Name = "dead", 2, "dead"
	const died = "; 9 deliver a topic=dead count=1"
	judgeAll(t, 1, []Topic{source, dead},
		situation{"", first + "2 reject a" + died},
		situation{"", first + "2 nack a; 3 deliver a count=2; 4 nack a" + died},
		situation{"RTY-09", first + "2 nack a" + died},
		situation{"RTY-09", first + "2 nack a; 3 deliver a count=2; 4 release a" + died})
}

// REP-05, REP-07
func TestPlacesOfCopies(t *testing.T) {
	parent, child := topicOf(Tracked, 3), topicOf(Tracked, 3)
	child.Name, child.Parent, child.AttachStart = "kid", "t", 5*time.Second
	const shared = "6 produce a; 6 produce b; 7 deliver a offset=2; 8 deliver b offset=2"
	judgeAll(t, 3, []Topic{parent, child},
		situation{"REP-05", shared},
		situation{"", shared + "; 7.5 disaster"},
		situation{"", "6 produce a; 7 deliver a topic=kid"},
		situation{"REP-07", "4 produce a; 7 deliver a topic=kid"},
		situation{"REP-07", "6 produce a; 7 deliver a topic=kid; 7.5 lose-disk; 8 deliver a topic=kid copy=2"})
}

// A provisional message loses its headers in a plain topic, and does not get them back.
func TestProvisionalMessageInTopicThatBecomesTracked(t *testing.T) {
	tracked, plain, again := topicOf(Tracked, 1), topicOf(Plain, 1), topicOf(Tracked, 1)
	plain.Start, plain.End, again.Start, again.End = 2*time.Second, 2*time.Second, 9*time.Second, 9*time.Second
	const bare = "1 produce a id=x; 2 purge; 50 deliver a id=y"
	judgeAll(t, 3, []Topic{tracked, plain, again}, situation{"", bare})
	judgeAll(t, 3, []Topic{tracked}, situation{"RTY-04", bare})
}

// FAN-08
func TestChildGetsItsCopyInTime(t *testing.T) {
	parent, child := topicOf(Tracked, 1), topicOf(Tracked, 1)
	child.Name, child.Parent, child.ParentDelay = "kid", "t", 3*time.Second
	const sent, late = "10 produce a delay=4; ", "; 90 deliver a topic=kid"
	judgeWith(t, Header{Nodes: 1, Complete: true}, []Topic{parent, child},
		situation{"", sent + "10 consume topic=kid until=18.9" + late},
		situation{"INV-22", sent + "10 consume topic=kid until=19.1" + late})
}

// RTY-08
func TestLostEmbeddedConsumeExplainsOnlyEarlierMessages(t *testing.T) {
	const lost = "6 consume unknown embedded=1; "
	complete(t, 1, topicOf(Tracked, 1),
		situation{"", "5 produce a; " + lost + "90 deliver a count=2"},
		situation{"RTY-08", lost + "7 produce a; 90 deliver a count=2"})
}
