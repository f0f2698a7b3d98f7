package torture

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A message is delivered at 10 s and again at 20 s. Only a matching fault excuses the redelivery.
func TestFaultsExplainRedeliveries(t *testing.T) {
	const s = time.Second
	type fault struct {
		kind     faultKind
		node     string
		from, to time.Duration
	}
	first, behind, beside := copyID{"t", 0, 0}, copyID{"t", 0, 1}, copyID{"t", 1, 0}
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
		r := twoOwners(2 * s)
		r.messages = []sent{{}}
		faults := r.effectsOf(c.fault.kind, c.fault.node, c.fault.from, c.fault.to)
		r.history = history{
			visibility: time.Minute,
			produced:   []produceOp{{0, ok}}, sentAt: []time.Duration{8 * s},
			deliveries: []delivery{deliveryAt(first, "0:0:1", 10*s), deliveryAt(c.again, "0:0:2", 20*s)},
			settled:    []settleOp{{c.again, "0:0:2", ack, 0, 21 * s, 21 * s, ok}},
			evidence:   &evidence{Evidence: Evidence{Faults: faults}, run: r.run, realTime: true},
		}
		h := &r.history
		if c.acked {
			h.settled = append(h.settled, settleOp{first, "0:0:1", ack, 0, 10*s + 1, 10*s + 2, ok})
		}
		var v Report
		v.check(h, time.Minute)
		require.Equal(t, c.legal, v.Passed(), "%s: %v", name, v.Violations)
	}
}

// twoOwners returns a run in which nodes a and b own partitions 0 and 1.
func twoOwners(window time.Duration) *clusterRun {
	all := []Partition{{"t", 0}, {"t", 1}}
	return &clusterRun{
		run:        &run{Config: Config{Window: window}},
		partitions: all,
		owned:      map[string][]Partition{"a": all[:1], "b": all[1:]},
	}
}

// INV-10, RTY-16, RTY-17: a lease of a minute begins at 10 s on node a. The faults decide whether
// its ack may succeed, and whether it may get 410.
func TestWhichFaultsEndALease(t *testing.T) {
	const s = time.Second
	const plain, tracked = 0, 1 // delivery counts
	r, first := twoOwners(0), copyID{"t", 0, 0}
	at := func(kind faultKind, node string, from time.Duration) []Fault {
		return r.effectsOf(kind, node, from, from+s)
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
		"tracked, a stop, expired": {tracked, stop, 71 * s, false, true},
		"tracked, a kill":          {tracked, kill, 21 * s, false, true},
		"a stop and then a kill":   {tracked, slices.Concat(stop, kill), 21 * s, true, true},
		"a kill and then a stop":   {tracked, slices.Concat(kill, at(stopped, "a", 18*s)), 21 * s, false, true},
		"an old stop, and a kill":  {tracked, slices.Concat(at(stopped, "a", s), kill), 21 * s, false, true},
		"a stop at the delivery":   {tracked, at(stopped, "a", 10*s), 21 * s, true, false},
		"confirmed late":           {tracked, at(stopped, "a", 10*s), 79 * s, true, true},
		"confirmed late, expired":  {tracked, at(stopped, "a", 10*s), 81 * s, false, true},
		"a gateway stops, expired": {tracked, at(stopped, "b", 10*s), 71 * s, false, true},
		"unconfirmed, within 10 s": {tracked, at(killed, "b", 10*s), 19 * s, true, false},
		"unconfirmed, after 10 s":  {tracked, at(killed, "b", 10*s), 21 * s, true, true},
	} {
		for result, legal := range map[outcome]bool{ok: c.mayLast, refused: c.mayEnd} {
			h := history{
				visibility: time.Minute, deliveries: []delivery{deliveryAt(first, "0:0:1", 10*s)},
				settled:  []settleOp{{first, "0:0:1", ack, 0, c.ackAt, c.ackAt, result}},
				evidence: &evidence{Evidence: Evidence{Faults: c.faults}, run: r.run, realTime: true},
			}
			h.deliveries[0].count = c.count
			if result == refused {
				h.deliveries = append(h.deliveries, deliveryAt(first, "0:0:2", 85*s))
				h.settled = append(h.settled, settleOp{first, "0:0:2", ack, 0, 86 * s, 86 * s, ok})
			}
			assert.Equal(t, legal, len(h.linearize(90*s).illegal) == 0, "%s: %s", name, outcomeNames[result])
		}
	}
}

// A stop saves only the lease of its time, so a kill ends the next one as usual.
func TestKillEndsTheLeaseAfterASavedOne(t *testing.T) {
	const s = time.Second
	r, first := twoOwners(0), copyID{"t", 0, 0}
	e := &evidence{run: r.run}
	e.Faults = r.effectsOf(stopped, "a", 11*s, 12*s)
	h := history{
		visibility: 5 * s, evidence: e,
		deliveries: []delivery{deliveryAt(first, "0:0:1", 10*s), deliveryAt(first, "0:0:2", 20*s)},
		settled:    []settleOp{{first, "0:0:2", ack, 0, 23 * s, 23 * s, ok}},
	}
	h.deliveries[0].count, h.deliveries[1].count = 1, 1
	require.Empty(t, h.linearize(time.Minute).illegal)
	e.Faults = append(e.Faults, r.effectsOf(killed, "a", 21*s, 22*s)...)
	require.NotEmpty(t, h.linearize(time.Minute).illegal)
}

// RTY-17: a lease from 10 s to 12 s may end a little late, but only if it has changed hands.
func TestCarriedLeaseEnds(t *testing.T) {
	const s = time.Second
	passes := func(deliveryCount int, movedAt, ackedAt time.Duration) bool {
		r, first := twoOwners(0), copyID{"t", 0, 0}
		d := deliveryAt(first, "0:0:1", 10*s)
		d.count = deliveryCount
		move := Fault{Effects: EndsLeases, Partitions: r.partitions, From: movedAt, To: movedAt}
		r.history = history{
			visibility: 2 * s, deliveries: []delivery{d},
			settled:  []settleOp{{first, "0:0:1", ack, 0, ackedAt, ackedAt, ok}},
			evidence: &evidence{Evidence: Evidence{Faults: []Fault{move}}, run: r.run},
		}
		return len(r.history.linearize(time.Minute).illegal) == 0
	}
	require.True(t, passes(1, 11*s, 12*s+s/4))
	require.False(t, passes(1, 11*s, 13*s), "too late")
	require.False(t, passes(0, 11*s, 12*s+s/4), "a plain topic")
	require.False(t, passes(1, 9*s, 12*s+s/4), "an earlier move")
	require.False(t, passes(1, 12*s+s/8, 12*s+s/4), "it had expired")
}

// No fault excuses a second copy in a replicated topic, and a graceful one no undone ack.
func TestReplicatedFaultsExplainLess(t *testing.T) {
	const s = time.Second
	first, beside := copyID{"t", 0, 0}, copyID{"t", 1, 0}
	passes := func(kind faultKind, at time.Duration, again copyID) bool {
		r := twoOwners(2 * s)
		r.Replicated, r.healthy, r.messages = true, true, []sent{{}}
		r.history = history{
			visibility: time.Minute,
			produced:   []produceOp{{0, ok}}, sentAt: []time.Duration{8 * s},
			deliveries: []delivery{deliveryAt(first, "0:0:1", 10*s), deliveryAt(again, "0:0:2", 20*s)},
			settled: []settleOp{
				{first, "0:0:1", ack, 0, 10*s + 1, 10*s + 2, ok}, {again, "0:0:2", ack, 0, 21 * s, 21 * s, ok},
			},
			evidence: &evidence{Evidence: Evidence{Faults: r.effectsOf(kind, "b", at, at)}, run: r.run},
		}
		var v Report
		v.check(&r.history, time.Minute)
		return v.Passed()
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
		r, at := twoOwners(2*s), copyID{"t", 0, 0}
		r.Replicated, r.messages, r.started = true, []sent{{}}, time.Unix(0, 0)
		r.inGroup = map[int][]Partition{1: {{"t", 0}}, 2: {{"t", 1}}}
		log := fmt.Sprintf(`{"time":%q,"msg":"replication: stepped down","group":%d}`,
			r.started.Add(when).Format(time.RFC3339), group)
		e := &evidence{run: r.run}
		e.Faults = append(r.effectsOf(moving, "", 0, 30*s), r.handovers(log)...)
		r.history = history{
			visibility: time.Minute, produced: []produceOp{{0, ok}}, sentAt: []time.Duration{8 * s},
			deliveries: []delivery{deliveryAt(at, "0:0:1", 10*s), deliveryAt(at, "0:0:2", 20*s)},
			settled:    []settleOp{{at, "0:0:2", ack, 0, 21 * s, 21 * s, ok}}, evidence: e,
		}
		var v Report
		v.check(&r.history, time.Minute)
		return v.Passed()
	}
	require.True(t, passes(1, 15*s))
	require.False(t, passes(2, 15*s), "another group")
	require.False(t, passes(1, 9*s), "before the lease")
	require.False(t, passes(1, 25*s), "after the second lease")
}

// Porcupine tries every subset of the lease ends before it rejects a history, as it does that of a
// copy with two leaders. Each fault must therefore add only one to those of the handovers.
func TestTwoLeadersAreDecidedInTime(t *testing.T) {
	const s = time.Second
	r, at := twoOwners(2*s), copyID{"t", 0, 0}
	r.Replicated, r.messages = true, []sent{{}}
	e := &evidence{run: r.run}
	e.Faults = []Fault{{Effects: EndsLeases, Partitions: r.partitions, To: 20 * s, repeated: true}}
	for _, kind := range []faultKind{killed, cutOff, frozen} {
		e.Faults = append(e.Faults, r.effectsOf(kind, "a", 0, 20*s)...)
	}
	h := &history{visibility: time.Minute, sentAt: []time.Duration{0}, evidence: e}
	for i := range 6 {
		h.deliveries = append(h.deliveries, deliveryAt(at, fmt.Sprint("0:0:", i+1), time.Duration(i+1)*s))
	}
	h.settled = []settleOp{{at, "0:0:5", ack, 0, 7 * s, 7 * s, ok}, {at, "0:0:6", ack, 0, 8 * s, 8 * s, ok}}
	require.Zero(t, h.linearize(time.Minute))

	e.Faults = e.Faults[:1]
	require.Equal(t, []copyID{at}, h.linearize(time.Minute).illegal, "a handover excuses two leaders")
}
