package torture

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/sim/history"
)

// These tests give made-up runs to both the shared checker and torture's own rules, to see that
// each fault is declared as what it is.

var (
	firstCopy  = copyID{topicName(0), 0, 0}
	copyBehind = copyID{topicName(0), 0, 1}
	copyBeside = copyID{topicName(0), 1, 0}
)

// twoOwners returns a run in which nodes a and b own partitions 0 and 1, and leases last a minute.
// Node a has accepted one message at 8 s.
func twoOwners() *clusterRun {
	const at = 8 * time.Second
	r := newRun(context.Background(), Config{
		Nodes: 3, Topics: 1, Partitions: 2, Visibility: time.Minute, Window: 2 * time.Second,
	})
	r.messages, r.payloads["payload"] = []sent{{topic: topicName(0), nodes: []string{"a"}}}, 0
	r.seen.produced, r.seen.sentAt = []produceOp{{0, ok, at, at, "a"}}, []time.Duration{at}
	r.seen.evidence = &evidence{run: r, realTime: true, Evidence: Evidence{
		Header:     history.Header{Nodes: r.Nodes, CrashWindow: r.Window},
		Replicated: func(string) bool { return r.Replicated },
	}}
	all := []Partition{{topicName(0), 0}, {topicName(0), 1}}
	return &clusterRun{run: r, partitions: all, owned: map[string][]Partition{"a": all[:1], "b": all[1:]}}
}

// deliverTwice delivers the message at 10 s, and at 20 s from the given copy, which is then acked.
func (r *run) deliverTwice(ackFirst bool, again copyID) {
	const s = time.Second
	r.seen.deliveries = []delivery{deliveryAt(firstCopy, "0:0:1", 10*s), deliveryAt(again, "0:0:2", 20*s)}
	r.seen.settled = []settleOp{{again, "0:0:2", ack, 0, 21 * s, 21 * s, ok}}
	if ackFirst {
		r.seen.settled = append(r.seen.settled, settleOp{firstCopy, "0:0:1", ack, 0, 10*s + 1, 10*s + 2, ok})
	}
}

func (r *run) verdictAfter(faults ...Fault) *Report {
	r.seen.evidence.Faults = faults
	v := &Report{}
	r.judge(v, time.Hour)
	return v
}

// Only a matching fault excuses a second delivery.
func TestFaultsExplainRedeliveries(t *testing.T) {
	const s = time.Second
	type fault struct {
		kind     faultKind
		node     string
		from, to time.Duration
	}
	first, behind, beside := firstCopy, copyBehind, copyBeside
	for name, c := range map[string]struct {
		acked bool // whether the first delivery was acked
		again copyID
		fault fault
		legal bool
	}{
		"an ack, the owner is killed":       {true, first, fault{killed, "a", 11 * s, 11 * s}, true},
		"an ack, long before the kill":      {true, first, fault{killed, "a", 15 * s, 15 * s}, false},
		"an ack, another node is killed":    {true, first, fault{killed, "b", 11 * s, 11 * s}, false},
		"an ack, the owner stops":           {true, first, fault{stopped, "a", 11 * s, 11 * s}, false},
		"an ack, a move":                    {true, first, fault{moving, "", 0, 30 * s}, false},
		"a lease, the owner stops":          {false, first, fault{stopped, "a", 11 * s, 11 * s}, true},
		"a lease, another node stops":       {false, first, fault{stopped, "b", 11 * s, 11 * s}, false},
		"a lease, a cut":                    {false, first, fault{cutOff, "a", 11 * s, 15 * s}, false},
		"a copy in a sibling, a cut":        {true, beside, fault{cutOff, "a", 9 * s, 15 * s}, true},
		"a copy in a sibling, a recent cut": {true, beside, fault{cutOff, "a", s, 2 * s}, true},
		"a copy in a sibling, a stop":       {true, beside, fault{stopped, "a", 9 * s, 9 * s}, false},
		"a copy in a sibling, an old kill":  {true, beside, fault{killed, "a", s, s}, false},
		"a copy in the same partition":      {true, behind, fault{killed, "a", 9 * s, 9 * s}, false},
	} {
		r := twoOwners()
		r.deliverTwice(c.acked, c.again)
		v := r.verdictAfter(r.effectsOf(c.fault.kind, c.fault.node, c.fault.from, c.fault.to)...)
		assert.Equal(t, c.legal, v.Passed(), "%s: %v", name, v.Violations)
	}
}

// INV-10, RTY-16, RTY-17: a lease of a minute begins at 10 s on node a. The faults decide whether
// its ack may succeed, and whether it may get 410.
func TestWhichFaultsEndALease(t *testing.T) {
	const s = time.Second
	const plain, tracked = 0, 1 // delivery counts
	at := func(kind faultKind, node string, from time.Duration) []Fault {
		return twoOwners().effectsOf(kind, node, from, from+s)
	}
	stop, kill := at(stopped, "a", 14*s), at(killed, "a", 16*s)
	for name, c := range map[string]struct {
		count           int
		faults          []Fault
		ackAt           time.Duration
		mayLast, mayEnd bool
	}{
		"plain, a stop":            {plain, stop, 21 * s, false, true},
		"plain, a kill":            {plain, kill, 21 * s, false, true},
		"plain, a kill elsewhere":  {plain, at(killed, "b", 10*s), 21 * s, true, false},
		"plain, perhaps a move":    {plain, at(moving, "", 14*s), 21 * s, true, true},
		"tracked, a stop":          {tracked, stop, 21 * s, true, false},
		"tracked, expired":         {tracked, nil, 71 * s, false, true},
		"tracked, a kill":          {tracked, kill, 21 * s, false, true},
		"a stop and then a kill":   {tracked, slices.Concat(stop, kill), 21 * s, true, true},
		"an old stop, and a kill":  {tracked, slices.Concat(at(stopped, "a", s), kill), 21 * s, false, true},
		"a stop at the delivery":   {tracked, at(stopped, "a", 10*s), 21 * s, true, false},
		"unconfirmed, within 10 s": {tracked, at(killed, "b", 10*s), 19 * s, true, false},
		"unconfirmed, after 10 s":  {tracked, at(killed, "b", 10*s), 21 * s, true, true},
	} {
		for result, legal := range map[outcome]bool{ok: c.mayLast, refused: c.mayEnd} {
			r := twoOwners()
			h := &r.seen
			h.hasLimit[firstCopy.topic] = c.count == tracked
			h.deliveries = []delivery{deliveryAt(firstCopy, "0:0:1", 10*s)}
			h.deliveries[0].count = c.count
			h.settled = []settleOp{{firstCopy, "0:0:1", ack, 0, c.ackAt, c.ackAt, result}}
			if result == refused {
				h.deliveries = append(h.deliveries, deliveryAt(firstCopy, "0:0:2", 85*s))
				h.deliveries[1].count = 2 * c.count
				h.settled = append(h.settled, settleOp{firstCopy, "0:0:2", ack, 0, 86 * s, 86 * s, ok})
			}
			v := r.verdictAfter(c.faults...)
			assert.Equal(t, legal, v.Passed(), "%s: %s: %v", name, outcomeNames[result], v.Violations)
		}
	}
}

// No fault excuses a second copy in a replicated topic, and a graceful one no undone ack.
func TestReplicatedFaultsExplainLess(t *testing.T) {
	const s = time.Second
	first, beside := firstCopy, copyBeside
	passes := func(kind faultKind, at time.Duration, again copyID) bool {
		r := twoOwners()
		r.Replicated, r.healthy = true, true
		r.deliverTwice(true, again)
		return r.verdictAfter(r.effectsOf(kind, "b", at, at)...).Passed()
	}
	for _, kind := range []faultKind{killed, stopped, frozen, moving, cutOff} {
		require.Equal(t, kind != stopped && kind != moving, passes(kind, 11*s, first), kind)
		require.Equal(t, kind == frozen || kind == cutOff, passes(kind, 9*s, first), "%s, before the ack", kind)
		require.False(t, passes(kind, 15*s, first), "%s, long after the ack", kind)
		require.False(t, passes(kind, 9*s, beside), "%s, a second copy", kind)
	}
}

// A replicated partition's lease may end early only when the leader of its group steps down.
func TestLeaseEndsOnlyWithItsLeader(t *testing.T) {
	const s = time.Second
	passes := func(group int, when time.Duration) bool {
		r := twoOwners()
		r.Replicated, r.started = true, time.Unix(0, 0)
		r.inGroup = map[int][]Partition{1: r.owned["a"], 2: r.owned["b"]}
		log := fmt.Sprintf(`{"time":%q,"msg":"replication: stepped down","group":%d}`,
			r.started.Add(when).Format(time.RFC3339), group)
		r.deliverTwice(false, firstCopy)
		return r.verdictAfter(append(r.effectsOf(moving, "", 0, 30*s), r.handovers(log)...)...).Passed()
	}
	require.True(t, passes(1, 15*s))
	require.False(t, passes(2, 15*s), "another group")
	require.False(t, passes(1, 9*s), "before the lease")
	require.False(t, passes(1, 25*s), "after the second lease")
}
