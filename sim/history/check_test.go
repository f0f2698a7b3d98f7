package history

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// story builds a history from lines of the form "SECONDS WORD ARGUMENT...", separated by
// semicolons. Each call takes a millisecond, and is about the topic t unless it says topic=NAME.
//
//	0 produce a key=k delay=5    a message's name, and fields
//	1 deliver a                  at the next free offset, or at the one that a has had; a new handle
//	2 ack a gone                 the latest handle of a, or the one that lease=N numbers from 1
//	3 crash                      any kind of fault; until=SECONDS, by=SECONDS, hit=PARTITION, lost=a
func story(t *testing.T, nodes int, topics []Topic, text string) *History {
	h := &History{Header: Header{Nodes: nodes}, Topics: topics}
	offsets, handles, keys := map[string]int64{}, map[string][]string{}, map[string]string{}
	for line := range strings.SplitSeq(text, ";") {
		words, fields := []string{}, map[string]string{"topic": "t"}
		for word := range strings.FieldsSeq(line) {
			if name, value, isField := strings.Cut(word, "="); isField {
				fields[name] = value
			} else {
				words = append(words, word)
			}
		}
		number := func(text string) float64 {
			n, err := strconv.ParseFloat("0"+strings.TrimPrefix(text, "-"), 64)
			require.NoError(t, err, line)
			if strings.HasPrefix(text, "-") {
				return -n
			}
			return n
		}
		seconds := func(text string) time.Duration { return time.Duration(number(text) * float64(time.Second)) }
		at, topic := seconds(words[0]), fields["topic"]

		if kind := FaultKind(words[1]); strings.Contains(fmt.Sprint(FaultKinds()), words[1]) {
			f := Fault{Kind: kind, Start: at, End: max(at, seconds(fields["until"])), By: seconds(fields["by"])}
			if f.Node = fields["node"]; fields["hit"] != "" {
				f.Partitions = []Partition{{topic, int(number(fields["hit"]))}}
			}
			if fields["lost"] != "" {
				f.Partitions, f.Messages = []Partition{}, map[string][]string{topic: {fields["lost"]}}
			}
			h.Faults = append(h.Faults, f)
			continue
		}

		words = append(words, "", "")
		name := words[2]
		c := Call{
			Op: Op(words[1]), Start: at, End: max(at+time.Millisecond, seconds(fields["until"])), Outcome: OK,
			Topic: topic, Delay: seconds(fields["delay"]), Visibility: seconds(fields["for"]), ID: fields["id"],
			Batch: int(number(fields["batch"])), Content: fields["content"], Backoff: fields["delay"] == "",
			Crashed: fields["crashed"] != "", NoCopies: fields["restored"] != "",
		}
		if words[3] != "" {
			c.Outcome = Outcome(words[3])
		}
		c.Node, c.Bytes, c.TopicFull = fields["node"], int64(number(fields["bytes"])), fields["full"] != ""
		c.Unavailable, c.Embedded = c.Op == Produce && c.Outcome == Refused && !c.TopicFull, fields["embedded"] != ""
		switch place := topic + name + fields["copy"]; c.Op {
		case Produce:
			c.Message, c.Key, keys[name] = name, fields["key"], fields["key"]
			if _, found := offsets[place]; !found {
				offsets[place] = int64(len(offsets))
			}
		case Deliver:
			if _, found := offsets[place]; !found || fields["offset"] != "" {
				offsets[place] = int64(100 + len(offsets) - int(number(fields["offset"])))
			}
			c.Message, c.Key, c.Offset, c.Handle = name, keys[name], offsets[place], fmt.Sprint("h", len(h.Calls))
			c.Stored = seconds(fields["stored"])
			c.Partition, c.Count = int(number(fields["partition"])), int(number(fields["count"]))
			handles[name] = append(handles[name], c.Handle)
		case Consume:
			c.Partition, c.Pinned = int(number(fields["partition"])), fields["partition"] != ""
			c.Outcome = cmp.Or(Outcome(name), OK)
		case Find:
			c.Message, c.Offset, c.State, c.Partial = name, offsets[place], State(fields["state"]), fields["partial"] != ""
		case Run, Remove, DeadLetter, Redrive, Purge, Drained:
			c.Message = name
		default:
			c.Handle = handles[name][len(handles[name])-1]
			if fields["lease"] != "" {
				c.Handle = handles[name][int(number(fields["lease"]))-1]
			}
		}
		h.Calls = append(h.Calls, c)
	}
	return h
}

// situation is a history, and the rule that it breaks or "".
type situation struct{ rule, story string }

func topicOf(kind Kind, replicas int) Topic {
	return Topic{Name: "t", Kind: kind, Replicas: replicas, Partitions: 1, Visibility: 30 * time.Second}
}

func judgeAll(t *testing.T, nodes int, topics []Topic, situations ...situation) {
	t.Helper()
	judgeWith(t, Header{Nodes: nodes}, topics, situations...)
}

func judgeWith(t *testing.T, header Header, topics []Topic, situations ...situation) {
	t.Helper()
	for _, s := range situations {
		h := story(t, header.Nodes, topics, s.story)
		h.Header = header
		v := Check(h)
		require.Zero(t, v.Undecided, s.story)
		if s.rule == "" {
			require.Empty(t, v.Violations, s.story)
			continue
		}
		require.NotEmpty(t, v.Violations, s.story)
		require.Equal(t, s.rule, v.Violations[0].Rule, "%s: %v", s.story, v.Violations[0])
	}
}

func oneNode(t *testing.T, topic Topic, situations ...situation) {
	t.Helper()
	judgeAll(t, 1, []Topic{topic}, situations...)
}

const (
	leased1 = "0 produce a; 1 deliver a; "
	acked2  = leased1 + "2 ack a; "
)

// INV-02
// DEL-16, RET-07, FAIL-35
func TestLoss(t *testing.T) {
	oneNode(t, topicOf(Plain, 1),
		situation{"", acked2 + "9 drained"},
		situation{"", leased1 + "2 ack a unknown; 9 drained"},
		situation{"", "0 produce a unknown; 9 drained"},
		situation{"", "9 drained; 10 produce a"},
		situation{"INV-02", "0 produce a; 9 drained"},
		situation{"INV-02", leased1 + "2 nack a; 9 drained"},
		situation{"INV-02", "0 produce a; 1 power-loss; 9 drained"},
		situation{"", "0 produce a; 1 lose-disk; 9 drained"},
		situation{"INV-02", "0 lose-disk; 1 produce a; 9 drained"},
		situation{"", "0 produce a; 1 corrupt lost=a; 9 drained"},
		situation{"INV-02", "0 produce a; 0 produce b; 1 corrupt lost=a; 9 drained"},
		situation{"", "0 produce a; 1 purge; 9 drained"},
		situation{"INV-02", "0 purge; 1 produce a; 9 drained"},
		situation{"", "0 produce a; 1 remove a; 9 drained"},
		situation{"", "0 produce a id=x; 1 produce b id=x; 2 deliver a id=x; 3 ack a; 9 drained"})

	expiring := topicOf(Plain, 1)
	expiring.Retention = time.Minute
	oneNode(t, expiring, situation{"", "0 produce a; 61 drained"}, situation{"INV-02", "0 produce a; 58 drained"})

	// Another topic loses nothing to its retention, unless it is set to.
	expiring = topicOf(Tracked, 1)
	expiring.Retention = time.Minute
	oneNode(t, expiring, situation{"INV-02", "0 produce a; 600 drained"})
	expiring.Expire = true
	oneNode(t, expiring, situation{"", "0 produce a; 61 drained"}, situation{"INV-02", "0 produce a; 58 drained"})
}

func TestLossInChildrenAndDeadLetters(t *testing.T) {
	source, dead, child := topicOf(Tracked, 1), topicOf(Tracked, 1), topicOf(Tracked, 1)
	source.DeadLetterTopic, source.MaxDeliveries = "dead", 1
	dead.Name, child.Name, child.Parent, child.End = "dead", "kid", "t", 5*time.Second
	const died = "0 produce a; 1 deliver a count=1; 2 nack a; "
	const drained = "20 drained; 20 drained topic=dead; 20 drained topic=kid"
	judgeAll(t, 1, []Topic{source, dead, child},
		situation{"", died + "3 deliver a topic=dead; 4 ack a topic=dead; " + drained},
		situation{"INV-02", died + drained},
		situation{"", died + "3 purge topic=dead; " + drained},
		situation{"INV-02", "0 produce a; 3 purge topic=dead; " + drained},
		situation{"INV-33", "6 produce a; 7 deliver a; 8 ack a; " + drained})
}

// INV-01
func TestProvenance(t *testing.T) {
	oneNode(t, topicOf(Tracked, 1),
		situation{"INV-01", "1 deliver a"},
		situation{"INV-01", "1 deliver a; 2 produce a"},
		situation{"INV-01", "0 produce a refused; 1 deliver a"},
		situation{"INV-01", "0 produce a content=x; 1 deliver a content=y"},
		situation{"RTY-04", "0 produce a id=x; 1 deliver a id=y"})
}

func TestSecondCopies(t *testing.T) {
	topic := topicOf(Tracked, 1)
	topic.DedupWindow = time.Minute
	judgeAll(t, 3, []Topic{topic},
		situation{"INV-15", leased1 + "2 deliver a copy=2"},
		situation{"INV-15", leased1 + "1.5 crash; 2 deliver a copy=2"},
		situation{"INV-15", leased1 + "2 deliver a copy=2 partition=1"},
		situation{"", leased1 + "1.5 cut until=4.5; 5 deliver a copy=2 partition=1"},
		situation{"INV-15", leased1 + "1.5 cut until=1.7; 5 deliver a copy=2 partition=1"},
		situation{"", leased1 + "1.5 cut until=2.5; 3 pause until=4; 5 deliver a copy=2 partition=1"},
		situation{"", "0 produce a unknown; " + leased1 + "2 deliver a copy=2"},
		situation{"RTY-12", "0 produce a id=x; 1 produce a id=x; 2 deliver a id=x; 3 deliver a id=x copy=2"},
		situation{"", "0 produce a id=x; 70 produce a id=x; 72 deliver a id=x; 73 deliver a id=x copy=2"})
}

// INV-15
func TestRerouteExcusesOnlyItsOwnTime(t *testing.T) {
	const stalled = "0 produce a; 0 stall until=5; 6 deliver a stored=4; "
	const again = "60 deliver a copy=2 partition=1 stored="
	for _, c := range []struct {
		nodes       int
		rule, story string
	}{
		{1, "", stalled + again + "5"},
		{1, "", stalled + "5.5 crash; " + again + "5"},
		{1, "INV-15", stalled + "5.5 crash; " + again + "5.6"},
		{1, "", stalled + "5.5 crash; 5.6 stall until=9; " + again + "8.7"},
		{1, "INV-15", "0 produce a; 0 stall until=1.5; 1.4 crash; 1.5 stall until=3; 6 deliver a; " + again + "0"},
		{3, "", stalled + "5.5 crash; " + again + "12"},
		{3, "INV-15", stalled + again + "30"},
		{3, "", stalled + "7 corrupt-state; " + again + "30"},
		// It had reached its partition long before the fault.
		{3, "INV-15", leased1 + "20 cut until=30; " + again + "24"},
		{3, "", leased1 + "2 cut until=30; " + again + "24"},
	} {
		h := story(t, c.nodes, []Topic{topicOf(Tracked, 1)}, c.story)
		h.Complete = true
		rule := ""
		if v := Check(h).Violations; len(v) > 0 {
			rule = v[0].Rule
		}
		require.Equal(t, c.rule, rule, c.story)
	}
}

// INV-07, INV-08, INV-09
func TestAckWindows(t *testing.T) {
	const again = "; 20 deliver a"
	oneNode(t, topicOf(Plain, 1),
		situation{"INV-07", acked2 + "3 deliver a"},
		situation{"", acked2 + "2.09 crash" + again},
		situation{"INV-07", acked2 + "2.2 crash" + again},
		situation{"", acked2 + "3 power-loss" + again},
		situation{"INV-07", acked2 + "3.2 power-loss" + again},
		situation{"INV-07", acked2 + "2.01 stop" + again},
		situation{"INV-07", acked2 + "2.05 crash hit=1" + again},
		situation{"INV-07", acked2 + "2.05 deliver a; 2.09 crash"},
		situation{"", acked2 + "2.05 stall until=9; 9 crash" + again},
		situation{"INV-07", acked2 + "2.05 stall until=8; 9 crash" + again},
		situation{"INV-07", acked2 + "2.05 stall until=9 node=n2; 9 crash node=n1" + again},
		situation{"INV-07", acked2 + "2.05 stall until=9" + again},
		situation{"", acked2 + "2.5 crash until=8; 8 power-loss" + again},
		situation{"RTY-08", "0 produce a; 31 deliver a count=2; 32 release a; 33 deliver a count=1"})

	judgeAll(t, 3, []Topic{topicOf(Tracked, 3)},
		situation{"", acked2 + "2.9 crash" + again},
		situation{"REP-04", acked2 + "3.1 crash" + again},
		situation{"", acked2 + "1 cut until=9" + again},
		situation{"REP-04", acked2 + "4 cut until=9" + again},
		situation{"REP-04", acked2 + "2.01 stop" + again},
		situation{"", acked2 + "0 stop until=9 node=n2; 2.01 stop node=n1" + again})
}

// INV-05, RTY-17: the table of running jobs in the guarantees.
func TestWhatEndsALease(t *testing.T) {
	for _, row := range []struct {
		kind        Kind
		stop, crash string
	}{
		{Plain, "", ""}, {Tracked, "INV-05", ""}, {DurableLeases, "INV-05", "INV-05"},
	} {
		for _, replicas := range []int{1, 3} {
			judgeAll(t, 3, []Topic{topicOf(row.kind, replicas)},
				situation{"INV-05", leased1 + "30 deliver a"},
				situation{"", leased1 + "31 deliver a"},
				situation{row.stop, leased1 + "5 stop; 6 deliver a"},
				situation{row.stop, leased1 + "5 move; 6 deliver a"},
				situation{row.crash, leased1 + "5 crash; 6 deliver a"},
				situation{"", leased1 + "1.05 crash; 6 deliver a"})
		}
	}
}

func TestLeases(t *testing.T) {
	judgeAll(t, 3, []Topic{topicOf(DurableLeases, 1)},
		situation{"INV-06", leased1 + "2 ack a gone"},
		situation{"", leased1 + "31 ack a gone"},
		situation{"INV-05", leased1 + "20 extend a; 40 deliver a"},
		situation{"", leased1 + "20 extend a unknown; 40 deliver a"},
		situation{"", leased1 + "2 extend a for=1; 4 deliver a"},
		situation{"", leased1 + "2 nack a unknown; 4 deliver a"},
		situation{"", leased1 + "2 deliver a until=9; 5 nack a lease=1"},
		situation{"INV-05", "0 deliver a until=20; 19 produce a; 40 deliver a"},
		// A lease that was not confirmed lasts for 10 s.
		situation{"", leased1 + "1 cut until=2; 12 deliver a"},
		situation{"INV-05", leased1 + "1 cut until=2; 9 deliver a"},
		situation{"INV-05", leased1 + "3 cut until=9; 12 deliver a"},
		// A step of a clock shortens it by no more than its size.
		situation{"", leased1 + "2 clock by=10; 22 deliver a"},
		situation{"INV-05", leased1 + "2 clock by=10; 20 deliver a"},
		situation{"", leased1 + "2 clock by=10; 3 clock by=10; 12 deliver a"},
		situation{"INV-05", leased1 + "2 clock by=-10; 22 deliver a"},
		// A receipt acts on the message, whatever has become of its lease.
		situation{"", leased1 + "40 deliver a; 41 delete a lease=1; 42 ack a gone"},
		situation{"INV-07", leased1 + "40 delete a; 41 deliver a"},
		situation{"INV-07", acked2 + "3 change-visibility a for=5"},
		situation{"INV-05", leased1 + "40 change-visibility a for=5; 44 deliver a"})

	oneNode(t, topicOf(Tracked, 1),
		situation{"INV-05", leased1 + "2 clock by=60; 3 deliver a"},
		situation{"", leased1 + "2 clock by=60; 3 stop; 4 deliver a"})
}

// INV-06, SQS-16
// FAIL-07
func TestEndedLeases(t *testing.T) {
	oneNode(t, topicOf(Plain, 1),
		situation{"INV-06", acked2 + "3 ack a"},
		situation{"INV-06", leased1 + "40 ack a"},
		situation{"INV-06", leased1 + "31 deliver a; 31.0015 ack a lease=1"})
	oneNode(t, topicOf(DurableLeases, 1),
		situation{"SQS-16", acked2 + "2.05 crash; 3 extend a"},
		situation{"SQS-16", acked2 + "2.05 pause until=2.06 node=n2; 2.05 crash node=n1; 3 extend a"},
		situation{"", acked2 + "1.5 stall until=3; 3 crash; 4 extend a"})
}

// RTY-05, RTY-06
func TestDelaysAndBackoffs(t *testing.T) {
	const delayed = "0 produce a delay=10; "
	topic := topicOf(Tracked, 1)
	topic.Backoff = []time.Duration{time.Second, 5 * time.Second}
	oneNode(t, topic,
		situation{"", delayed + "10 deliver a"},
		situation{"RTY-05", delayed + "9.9 deliver a"},
		situation{"RTY-05", delayed + "0.01 power-loss; 9 deliver a"},
		situation{"", delayed + "1 clock by=2; 8 deliver a"},
		situation{"RTY-05", delayed + "1 clock by=2; 7 deliver a"},
		situation{"", delayed + "1 clock; 2 deliver a"},
		situation{"", delayed + "1 run a; 2 deliver a"},
		situation{"RTY-06", leased1 + "2 release a delay=5; 6 deliver a"},
		situation{"", leased1 + "2 release a delay=5; 2.05 crash; 6 deliver a"},
		situation{"RTY-06", leased1 + "2 release a delay=5; 3 crash; 6 deliver a"},
		situation{"", "0 produce a; 1 deliver a count=1; 2 nack a; 3 deliver a count=2"},
		situation{"RTY-06", "0 produce a; 61 deliver a count=3; 62 nack a; 66 deliver a count=4"})
}

// ORD-11, ORD-12, ORD-13, ORD-14
func TestOrder(t *testing.T) {
	const two = "0 produce a key=k; 1 produce b key=k; "
	const batch = "0 produce a key=k batch=1; 0 produce b key=k batch=1; "
	const backwards = "2 deliver b offset=200; 3 ack b; 4 deliver a"
	oneNode(t, topicOf(Ordered, 1),
		situation{"", two + "2 deliver a; 3 ack a; 4 deliver b"},
		situation{"ORD-11", two + backwards},
		situation{"ORD-11", batch + backwards},
		situation{"", "0 produce a key=k until=1; 0.5 produce b key=k; " + backwards},
		situation{"", "0 produce a unknown key=k batch=1; 0 produce b unknown key=k batch=1; " +
			"1 produce b key=k; 1.5 produce a key=k; " + backwards},
		situation{"ORD-12", two + "2 deliver a; 3 nack a; 4 deliver b"},
		situation{"ORD-12", two + "2 deliver b"},
		situation{"", two + "1.5 corrupt lost=a; 2 deliver b"},
		situation{"", two + "2 deliver a batch=2; 2 deliver b batch=2; 3 ack a; 4 ack b"},
		situation{"", two + "2 deliver a batch=2; 2 deliver b batch=2; 3 ack a unknown; 3 nack a; 4 deliver a"},
		situation{"ORD-13", two + "1.5 produce c key=k; 2 deliver a batch=2; 2 deliver b batch=2; 3 ack a; " +
			"3.5 remove b; 4 deliver c"},
		// A crash may rewind a key, which then takes the same turns again.
		situation{"", two + "2 deliver a; 3 ack a; 3.01 deliver b; 3.05 crash; 4 deliver a; 5 ack a; 6 deliver b"},
		situation{"ORD-12", two + "2 deliver a; 3 ack a; 3.05 crash; 4 deliver a; 5 nack a; 6 deliver b"})
}

// ORD-11
func TestOrderOfRetriedBatch(t *testing.T) {
	batch := func(at, outcome string) string {
		return fmt.Sprintf("%[1]s produce a %[2]s key=k id=a batch=%[1]s; "+
			"%[1]s produce b %[2]s key=k id=b batch=%[1]s; ", at, outcome)
	}
	const backwards = "5 deliver b id=b offset=200; 6 ack b; 7 deliver a id=a"
	retried := batch("1", "unknown") + batch("2", "ok")
	oneNode(t, topicOf(Ordered, 1),
		situation{"", retried + "5 deliver a id=a; 6 ack a; 7 deliver b id=b"},
		situation{"ORD-11", retried + backwards},
		situation{"ORD-11", "0 purge; " + retried + backwards},
		situation{"ORD-11", batch("1", "unknown") + backwards},
		situation{"ORD-11", batch("1", "refused") + batch("2", "ok") + backwards},
		situation{"ORD-11", "0 produce a unknown key=k id=a; " + batch("2", "ok") + backwards},
		situation{"", "1 produce a refused key=k batch=1; 1 produce b key=k id=b batch=1; " +
			"2 produce a key=k id=a; " + backwards},
		situation{"", batch("1", "unknown") + "1.5 corrupt lost=a; " + batch("2", "ok") + backwards})
}

// ORD-11: what a child's purge may have taken comes back out of order only if a cursor is lost.
func TestOrderInAPurgedChild(t *testing.T) {
	parent, child := topicOf(Ordered, 1), topicOf(Ordered, 1)
	child.Name, child.Parent = "kid", "t"
	const backwards = "2 produce a key=k; 4 produce b key=k; " +
		"5 deliver b topic=kid offset=200; 6 ack b topic=kid; 7 deliver a topic=kid"
	for before, isBroken := range map[string]bool{
		"4.5 corrupt-state":                    true,
		"3 purge topic=kid":                    true,
		"3 purge topic=kid; 4.5 crash":         true,
		"1 purge topic=kid; 4.5 corrupt-state": true,
		"1 corrupt-state; 3 purge topic=kid":   true,
		"3 purge topic=kid; 4.5 corrupt-state": false,
	} {
		h := story(t, 1, []Topic{parent, child}, before+"; "+backwards)
		for i, call := range h.Calls {
			if call.Topic == "kid" && call.Op != Purge {
				h.Calls[i].Incarnation = "second" // or the purge alone would waive the order
			}
		}
		isOrder := func(v *Violation) bool { return v.Rule == "ORD-11" }
		require.Equal(t, isBroken, slices.ContainsFunc(Check(h).Violations, isOrder), before)
	}
}

// LIM-01, LIM-02
func TestLimits(t *testing.T) {
	const three = "0 produce a key=k; 0 produce b key=k; 0 produce c key=j; 1 deliver a; "
	limited := func(kind Kind, l Limits) Topic {
		topic := topicOf(kind, 1)
		topic.Limits = l
		return topic
	}
	oneNode(t, limited(DurableLeases, Limits{Concurrency: 2}),
		situation{"", three + "2 deliver b; 3 ack a; 4 deliver c"},
		situation{"", three + "2 deliver b; 31 deliver c"},
		situation{"LIM-01", three + "2 deliver b; 4 deliver c"},
		situation{"LIM-01", three + "2 deliver b; 3 crash; 4 deliver c"})
	const again, stale = three + "2 nack a; 3 deliver a until=4; ", " change-visibility a lease=1 for=9; "
	oneNode(t, limited(DurableLeases, Limits{Concurrency: 1}),
		situation{"", again + "3.5" + stale + "6 deliver b"},
		situation{"LIM-01", again + "4.5" + stale + "6 deliver b"})
	oneNode(t, limited(Tracked, Limits{KeyConcurrency: 1}),
		situation{"", three + "2 deliver c"},
		situation{"", three + "1.5 crash; 2 deliver b"},
		situation{"LIM-01", three + "1.5 stop; 2 deliver b"})
	oneNode(t, limited(Tracked, Limits{Rate: 1}),
		situation{"", three + "2 deliver b; 2.95 deliver c"},
		situation{"LIM-02", three + "1.95 deliver b; 2.85 deliver c"},
		situation{"LIM-02", three + "1.2 crash; 1.5 deliver b"})
	oneNode(t, limited(Tracked, Limits{KeyRate: 1}),
		situation{"", three + "1.1 deliver c"}, situation{"LIM-02", three + "1.1 deliver b"})

	edit := limited(DurableLeases, Limits{Concurrency: 1})
	edit.Start, edit.End = 5*time.Second, 6*time.Second
	judgeAll(t, 1, []Topic{topicOf(DurableLeases, 1), edit},
		situation{"", three + "5.5 deliver b"}, situation{"LIM-01", three + "7 deliver b"})
}

func TestSizeLimits(t *testing.T) { // LIM-09, LIM-10
	const full = "0 produce a bytes=10000 node=n1; 1 produce b node=n1; "
	limited := topicOf(Plain, 1)
	limited.MaxSize = 10_000
	judgeAll(t, 3, []Topic{limited},
		situation{"LIM-09", full + "4 produce c node=n1"},
		situation{"LIM-09", full + "2 deliver a; 2.1 ack a; 4 produce c node=n1"},
		situation{"", full + "2 produce c node=n1"},
		situation{"", full + "4 produce c node=n2"},
		situation{"", full + "4 produce c refused full=1 node=n1"},
		situation{"", full + "2 purge; 4 produce c node=n1"},
		situation{"", full + "2 crash until=3; 4 produce c node=n1"},
		situation{"LIM-09", full + "2 crash until=3; 20 produce c refused full=1 node=n1; 23 produce d node=n1"},
		situation{"LIM-10", "0 produce a; 1 produce b refused full=1"})
	oneNode(t, topicOf(Plain, 1), situation{"LIM-10", full + "4 produce c refused full=1"})

	limited.DeleteAcked = true
	oneNode(t, limited,
		situation{"", full + "2 deliver a; 4 produce c node=n1"},
		situation{"LIM-09", full + "4 produce c node=n1; 5 deliver a"})
}

func TestTallySaysWhatWasJudged(t *testing.T) {
	v := Check(story(t, 1, []Topic{topicOf(Plain, 1)},
		acked2+"0 produce b; 3 deliver b; 4 ack b; 0 produce c; 4 deliver c; 4.05 crash; "+
			"5 deliver c; 6 ack c; 9 drained"))
	require.Empty(t, v.Violations)
	require.Empty(t, v.Inconclusive())
	require.Equal(t, Count{Judged: 3, Tested: 1}, v.Tally[NoLoss])
	require.Equal(t, Count{Judged: 2, Tested: 1, Waived: map[string]int{rowCrash.Cause: 1}}, v.Tally[AckStays])
	require.Equal(t, 3, v.Tally[LeaseHolds].Judged)
	require.Equal(t, 1, v.Tally[LeaseHolds].AllWaived())
	require.Contains(t, v.Tally.Waived(), "an ack stays (just before a crash)")
	require.Regexp(t, `\nan ack stays +2 +1 +1 +0  just before a crash\n`, v.Tally.String())
	require.Contains(t, v.Tally.String(), "\nwaived: not judged")
	require.Equal(t, map[string]int{rowTrackedLease.Cause: 1}, v.Tally[LeaseHolds].Happened)
}

func TestSkippedClaimsAreNotJudged(t *testing.T) {
	limited, sized := topicOf(Tracked, 1), topicOf(Plain, 1)
	limited.Concurrency, sized.MaxSize = 1, 1<<20
	for _, c := range []struct {
		topic   Topic
		promise Promise
		lacks   lack
		story   string
	}{
		{topicOf(Plain, 1), NoLoss, lacksDrain, acked2},
		{topicOf(Plain, 1), Progress, lacksCompletion, acked2},
		{topicOf(Tracked, 1), StoredOnce, lacksWindow, "0 produce a id=x; 1 produce a id=x; 2 deliver a id=x; "},
		{topicOf(Ordered, 1), InOrder, lacksAcceptance, "0 produce a unknown key=k; 1 deliver a; "},
		{topicOf(Ordered, 1), InOrder, lacksFirstCopy, "0 produce a key=k; 1 remove a; 2 produce a key=k; 3 deliver a; "},
		{topicOf(DurableLeases, 1), LeaseEnds, lacksLeaseEnd, leased1 + "2 change-visibility a for=1; 99 ack a; "},
		{limited, WithinLimits, lacksLiveLease, "0 produce a; 1 deliver a until=40; "},
		{sized, WithinLimits, lacksMeasurement, "0 produce a; "},
	} {
		v := Check(story(t, 1, []Topic{c.topic}, strings.TrimSuffix(c.story, "; ")))
		require.Equal(t, map[string]int{string(c.lacks): 1}, v.Tally[c.promise].Skipped, c.story)
		require.Zero(t, v.Tally[c.promise].Judged, c.story)
		require.Regexp(t, fmt.Sprintf(`\n  %v +1  %s\n`, c.promise, c.lacks), v.Tally.String())
	}
}

func TestHistoriesThatProveNothing(t *testing.T) {
	for text, want := range map[string]string{
		"0 produce a unknown; 9 drained":         "no message was delivered",
		leased1 + "2 ack a":                      "before its topic was drained",
		acked2 + "0 disaster until=9; 9 drained": "may have lost every message",
		acked2 + "0 crash until=9; 9 drained":    "no ack had to stay",
		leased1 + "2 ack a unknown; 9.5 drained": "no ack had to stay",
	} {
		require.Contains(t, Check(story(t, 1, []Topic{topicOf(Plain, 1)}, text)).Inconclusive(), want, text)
	}
}

func TestUndrainedMessagesAreCounted(t *testing.T) {
	topic := topicOf(Plain, 1)
	topic.Retention = time.Hour
	for text, want := range map[string]int{
		"10 produce b; 11 produce c":           2,
		"10 produce b; 11 deliver b":           1,
		"10 produce b; 11 deliver b; 12 ack b": 0,
		"10 produce b unknown":                 0,
		"10 produce b; 11 disaster":            0,
	} {
		v := Check(story(t, 1, []Topic{topic}, acked2+"9 drained; "+text))
		require.Empty(t, v.Violations, text)
		require.Equal(t, want, v.Undrained, text)
		require.Equal(t, want > 0, strings.HasPrefix(v.Inconclusive(), "no drain"), text)
	}
}

func TestViolationExplainsItself(t *testing.T) {
	v := Check(story(t, 1, []Topic{topicOf(Plain, 1)}, acked2+"5 crash; 20 deliver a")).Violations[0]
	require.Equal(t, "INV-07: message a of t came back 18s after it was settled", v.Error())
	require.Contains(t, v.Hint, "crash between 2s and 2.101s; power-loss between 2s and 3.101s")
	require.Regexp(t, `(?s)produce a.*deliver a.*ack a.*FAULT crash.*deliver a`, v.Story())
	require.Regexp(t, `deliver a.*<- here\n$`, v.Story())
	require.Equal(t, "history/acks", v.Check)
	var page bytes.Buffer
	require.NoError(t, v.Draw(&page))
	require.Contains(t, page.String(), "FAULT crash")
}

func TestMissingListsWhatADrainMustGet(t *testing.T) {
	h := story(t, 1, []Topic{topicOf(Plain, 1)}, acked2+"3 produce b; 3 produce c; 4 corrupt lost=c")
	missing := h.Missing(time.Minute)
	require.Len(t, missing, 1)
	require.Equal(t, "b", missing[0].Message)
}

func TestEveryWaiverHasARow(t *testing.T) {
	topic, edited, dead := topicOf(Tracked, 1), topicOf(Tracked, 1), topicOf(Tracked, 1)
	topic.Retention, topic.Expire, topic.DeadLetterTopic, dead.Name = time.Hour, true, "dead", "dead"
	lines := "0 stall until=1; 0 purge; 0 run a; 0 remove a; 0 redrive topic=dead"
	for _, kind := range FaultKinds() {
		lines += "; 1 " + string(kind)
	}
	causes := map[string]bool{}
	h := story(t, 3, []Topic{topic, edited, dead}, lines)
	h.Faults = append(h.Faults, Fault{Kind: CorruptState, LedgerOnly: true},
		Fault{Kind: Stall, Unreadable: []Partition{{"t", 0}}})
	h.Topics = append(h.Topics, Topic{Name: "wide", Kind: Plain, AckSpan: 2 * savedAckSpan, MaxSize: 1})
	for _, w := range Waivers(h) {
		causes[w.Row.Cause] = true
		require.NotEmpty(t, w.Row.Quote)
	}
	require.Greater(t, len(causes), 20)
}

func TestLateExpiryIsBounded(t *testing.T) {
	oneNode(t, topicOf(Tracked, 1),
		situation{"INV-06", leased1 + "32 ack a"},
		situation{"", leased1 + "2 stall until=2.9; 31.5 ack a"},
		situation{"INV-06", leased1 + "2 stall until=2.1; 32 ack a"},
		situation{"", leased1 + "2 stop until=3; 40 ack a"},
		situation{"INV-06", leased1 + "2 stop until=3; 50 ack a"},
		situation{"", leased1 + "2 clock by=-20; 2 stop until=3; 50 ack a"})
}

func TestSecondCopyNeedsItsCause(t *testing.T) {
	const twice = "; 5 deliver a; 5.1 ack a; 6 deliver a copy=2 partition=1; 6.1 ack a"
	oneNode(t, topicOf(Plain, 1),
		situation{"INV-15", "0 produce a; 1 crash" + twice},
		situation{"", "0 produce a; 1 stall until=4" + twice})
	judgeAll(t, 3, []Topic{topicOf(Plain, 1)}, situation{"", "0 produce a; 1 crash" + twice})

	source, dead := topicOf(Tracked, 1), topicOf(Tracked, 1)
	source.DeadLetterTopic, source.MaxDeliveries, dead.Name = "dead", 3, "dead"
	const again = "; 3 redrive topic=dead; 6 deliver a copy=2; 6.1 ack a"
	judgeAll(t, 1, []Topic{source, dead},
		situation{"", "0 produce a; 1 deliver a; 2 reject a" + again},
		situation{"INV-15", "0 produce a; 1 deliver a; 2 ack a" + again})
}
