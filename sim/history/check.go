package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Verdict is the result of [Check].
type Verdict struct {
	// Violations has the broken promises, the earliest first. It has at most 100.
	Violations []*Violation
	Tally      Tally
	// Undecided is how many stored copies and ordered keys porcupine has given up on, after 10 s
	// each. A history with any has not passed.
	Undecided int
	// Undrained is how many accepted messages may be lost or may still be waiting: they were not
	// settled, no waiver covers them, and their topic was not drained after them. A message counts
	// once for each topic that owes it.
	Undrained int
}

const (
	maxViolations = 100
	// searchTime bounds one search by porcupine. It is real time, so it must also cover the seconds
	// for which a busy machine may not run the check.
	searchTime = 10 * time.Second
)

// Inconclusive says why the history proves nothing even without a violation, or returns "".
func (v *Verdict) Inconclusive() string {
	switch loss := v.Tally[NoLoss]; {
	case v.Tally[Unchanged].Judged == 0:
		return "no message was delivered"
	case loss.Judged+loss.AllWaived() == 0:
		return "no message was accepted before its topic was drained, so a loss would not show"
	case loss.Judged == 0:
		return "the declared faults may have lost every message"
	case v.Tally[AckStays].Judged == 0:
		return "no ack had to stay: none succeeded, or the declared faults may have undone them all"
	case v.Undrained > 0:
		return fmt.Sprintf("no drain of their topic follows %d of the accepted and unsettled messages, "+
			"so their loss would not show", v.Undrained)
	}
	return ""
}

// message is all that is known about one name.
type message struct {
	name     string
	produces []*Call // by Start, even the refused ones
	copies   []*storedCopy
	actions  []*Call // of operators
	finds    []*Call
	// sent is when the first produce began, and delay the shortest that any has asked for.
	sent, delay time.Duration
}

// storedCopy is a message at one offset of one partition.
type storedCopy struct {
	topic   *topic
	message *message
	leases  []*lease // by the End of their deliveries
	// settled is the Start of the first ack or delete that may have succeeded, or Never.
	settled time.Duration
}

// first returns the copy's first delivery, which says where it is stored.
func (k *storedCopy) first() *Call { return k.leases[0].delivery }

// last returns the copy's last delivery.
func (k *storedCopy) last() *Call { return k.leases[len(k.leases)-1].delivery }

// lease is one delivery, with the calls that have used its handle.
type lease struct {
	copy     *storedCopy
	delivery *Call
	calls    []*Call // by Start, without the refused ones
	terms
	// granted is the earliest time at which it can have begun.
	granted time.Duration
	// It was certainly live from its delivery's End until liveUntil. checkCopy sets that.
	liveUntil time.Duration
	// excuse is the waiver under which it may exceed the limits, or nil. checkLimits sets that.
	excuse *Waiver
}

// checker is the state of one [Check].
type checker struct {
	*History
	*judge
	topics   map[string]*topic
	inOrder  []*topic
	messages []*message
	copies   []*storedCopy
	batched  map[*Call]int       // see indexOf
	severe   []*Fault            // see faultsBesideStalls
	troubles map[*topic]troubles // see troublesOf; nil has those of all topics
	latest   time.Duration       // the Start of the last call or fault
	clocks   []era               // nil without a schedule
	verdict  Verdict
}

// Check judges a history. It ignores calls that name a topic without settings, or a handle that no
// delivery has had. It takes time and memory in proportion to the calls, except that porcupine
// searches among the calls that overlap on one copy or key. It may be called concurrently.
func Check(h *History) *Verdict {
	c := newChecker(h)
	for _, m := range c.messages {
		c.checkDeliveries(m)
		c.checkStoredOnce(m)
	}
	c.checkLoss(c.reportLoss)
	for _, k := range c.copies {
		c.checkCopy(k)
		c.checkFailures(k)
		c.checkPlace(k)
	}
	c.checkRemovals()
	c.checkOrder()
	c.checkLimits()
	c.checkSizeLimits()
	c.checkProgress()
	c.checkSchedules()
	c.checkAnswers()

	slices.SortStableFunc(c.verdict.Violations, func(a, b *Violation) int { return cmp.Compare(a.At, b.At) })
	c.verdict.Tally = c.tally
	return &c.verdict
}

// Missing returns the produces of the messages that [Check] would report as lost if the given
// topics were drained at now, or all topics if none is given. A drain can go on until it is empty.
// The Topic of each is the one that lacks the message, which may be a child.
func (h *History) Missing(now time.Duration, topics ...string) (missing []Call) {
	c := newChecker(h)
	for _, t := range c.inOrder {
		if t.drained = beginning; len(topics) == 0 || slices.Contains(topics, t.name) {
			t.drained = now
		}
	}
	c.checkLoss(func(claim *claim, produce *Call) {
		missing = append(missing, *produce)
		missing[len(missing)-1].Topic = claim.topic.name
	})
	return missing
}

// newChecker groups the calls of a history by message, copy and lease.
func newChecker(h *History) *checker {
	c := &checker{History: h, latest: beginning}
	c.topics, c.inOrder = topicsOf(h)
	c.judge = newJudge(waiversOf(h, c.inOrder), h.Faults)
	for i := range h.Faults {
		c.latest = max(c.latest, h.Faults[i].Start)
	}
	if slices.ContainsFunc(c.inOrder, func(t *topic) bool { return len(t.schedules) > 0 }) {
		c.clocks = c.eras()
	}

	byName := make(map[string]*message, len(h.Calls)/3)
	messageOf := func(call *Call) *message {
		m := byName[call.Message]
		if m == nil {
			m = &message{name: call.Message, sent: Never, delay: Never}
			byName[m.name], c.messages = m, append(c.messages, m)
		}
		return m
	}
	var deliveries, settles []*Call
	for i := range h.Calls {
		call := &h.Calls[i]
		c.latest = max(c.latest, call.Start)
		t := c.topics[call.Topic]
		if t != nil && call.Visibility > 0 {
			t.asked.shortest = min(cmp.Or(t.asked.shortest, Never), call.Visibility)
			t.asked.longest = max(t.asked.longest, call.Visibility)
		}
		switch {
		case t == nil:
		case call.Op == Produce:
			m := messageOf(call)
			m.produces = append(m.produces, call)
			m.sent, m.delay = min(m.sent, call.Start), min(m.delay, call.Delay)
		case call.Op == Deliver:
			deliveries, t.hasOffsets = append(deliveries, call), t.hasOffsets || call.Offset != 0
		case call.Op == Consume:
			t.consumes = append(t.consumes, call)
		case call.Op == Find:
			m := messageOf(call)
			m.finds = append(m.finds, call)
		case call.Outcome == Refused:
		case call.Handle != "":
			settles = append(settles, call)
		case call.Message != "":
			m := messageOf(call)
			m.actions = append(m.actions, call)
		}
	}
	for _, m := range c.messages {
		slices.SortStableFunc(m.produces, byStart)
	}

	type handle struct{ topic, text string }
	leases := make(map[handle]*lease, len(deliveries))
	slices.SortStableFunc(deliveries, byEnd)
	for _, d := range deliveries {
		m := messageOf(d)
		c.addScheduledProduce(m, d)
		l := c.addLease(m, d)
		if earlier := leases[handle{d.Topic, d.Handle}]; earlier != nil {
			c.report(l.claim(LeaseHolds, d), "INV-05", d.End, "was delivered with the handle %s, which %s has had",
				d.Handle, earlier.delivery.Message)
		}
		leases[handle{d.Topic, d.Handle}] = l
	}
	slices.SortStableFunc(settles, byStart)
	for _, call := range settles {
		if l := leases[handle{call.Topic, call.Handle}]; l != nil {
			l.calls = append(l.calls, call)
			if call.maySettle() {
				l.copy.settled = min(l.copy.settled, call.Start)
			}
		}
	}
	return c
}

// faultsBesideStalls leaves out the stalls and cuts, of which a simulated run has thousands.
func (c *checker) faultsBesideStalls() []*Fault {
	if c.severe == nil {
		c.severe = []*Fault{}
		for i := range c.Faults {
			if f := &c.Faults[i]; f.Kind != Stall && f.Kind != Cut {
				c.severe = append(c.severe, f)
			}
		}
	}
	return c.severe
}

// troublesOf returns the times at which no deadline holds in t.
func (c *checker) troublesOf(t *topic) troubles {
	if c.troubles == nil {
		c.troubles = map[*topic]troubles{nil: troublesOf(c.Faults)}
	}
	if _, found := c.troubles[t]; !found {
		c.troubles[t] = c.troubles[nil].of(t)
	}
	return c.troubles[t]
}

// countUndrained counts a message that no drain has looked for. It is still owed unless it was
// settled or a waiver covers it. One that begins only after the history, as that of a long
// retention does, covers nothing.
func (c *checker) countUndrained(r ruling, settled time.Duration) {
	c.skip(NoLoss, lacksDrain)
	if settled == Never && r.void > c.latest {
		c.verdict.Undrained++
	}
}

func byStart(a, b *Call) int { return cmp.Compare(a.Start, b.Start) }
func byEnd(a, b *Call) int   { return cmp.Compare(a.End, b.End) }

// maySettle reports whether c is an ack or a delete that has succeeded, or may have.
func (c *Call) maySettle() bool {
	return (c.Op == Ack || c.Op == Delete) && (c.Outcome == OK || c.Outcome == Unknown)
}

// hasSettled reports whether c is an ack or a delete that has certainly succeeded.
func (c *Call) hasSettled() bool { return c.maySettle() && c.Outcome == OK }

func (c *checker) addLease(m *message, d *Call) *lease {
	t := c.topics[d.Topic]
	i := slices.IndexFunc(m.copies, func(k *storedCopy) bool {
		at := k.first()
		return k.topic == t && at.Partition == d.Partition && at.Offset == d.Offset &&
			(at.Incarnation == d.Incarnation || at.Incarnation == "" || d.Incarnation == "")
	})
	if i < 0 {
		i, m.copies = len(m.copies), append(m.copies, &storedCopy{topic: t, message: m, settled: Never})
		at := place{d.Partition, d.Offset}
		c.copies, t.stored[at] = append(c.copies, m.copies[i]), append(t.stored[at], m.copies[i])
	}
	if len(m.produces) == 0 { // checkDeliveries reports that
		m.sent, m.delay = min(m.sent, d.Start), 0
	}

	// A long poll may have begun long before its message was sent.
	l := &lease{copy: m.copies[i], delivery: d, granted: min(max(d.Start, m.sent), d.End)}
	l.terms = t.termsDuring(l.granted, d.End)
	if l.kind == Tracked && d.Embedded {
		l.kind = Plain
	}
	l.copy.leases = append(l.copy.leases, l)
	return l
}

// claim returns the claim that a call on l has made.
func (l *lease) claim(p Promise, call *Call) *claim {
	k := l.copy
	c := &claim{
		promise: p, terms: l.terms, topic: k.topic, partition: l.delivery.Partition, message: k.message,
		offset: l.delivery.Offset, count: l.delivery.Count, incarnation: l.delivery.Incarnation,
		from: max(call.Start, l.granted), to: call.latestEffect(),
	}
	if c.incarnation == "" {
		c.incarnation = k.message.incarnationIn(k.topic)
	}
	return c
}

// incarnationIn returns the incarnation of t that m was produced to, or "" if that is not certain.
func (m *message) incarnationIn(t *topic) (id string) {
	for _, p := range m.produces {
		switch {
		case p.Topic != t.name || p.Outcome == Refused:
		case p.Incarnation == "" || id != "" && id != p.Incarnation:
			return ""
		default:
			id = p.Incarnation
		}
	}
	if len(t.letters) > 1 && len(t.letters[1].redrives) > 0 { // it may have returned to a later one
		return ""
	}
	return id
}
