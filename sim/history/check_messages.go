package history

import (
	"cmp"
	"slices"
	"time"
)

// This file has the promises about a message as a whole: that it is delivered as it was produced,
// not before it is due, from no more copies than were produced, and until it is settled.

// checkDeliveries compares each delivery of m with its produces.
func (c *checker) checkDeliveries(m *message) {
	for _, k := range m.copies {
		for _, l := range k.leases {
			c.checkUnchanged(l)
		}
		c.checkDelay(k)
	}
}

func (c *checker) checkUnchanged(l *lease) {
	d, k := l.delivery, l.copy
	// What counts is the kind that the topic had when it stored the copy, which may be long before.
	claim := l.claim(Unchanged, d)
	claim.from, claim.to = k.message.sent, k.message.sent
	claim.terms = k.topic.termsDuring(min(k.message.sent, d.End), k.first().End)

	problem, isBare := "was delivered, although nobody had produced it", false
	for _, p := range k.message.produces {
		switch {
		case p.Start > d.End || !slices.Contains(c.topics[p.Topic].reach, k.topic):
		case p.Outcome == Refused:
			problem = "was delivered, although its produce was refused"
		case p.Content != d.Content || p.Key != d.Key:
			problem = "was delivered with another payload or key than it was produced with"
		case p.Headers != d.Headers || p.ID != "" && p.ID != d.ID:
			isBare = true
		default:
			c.violates(claim, d.End, false)
			return
		}
	}
	switch violated := c.violates(claim, d.End, isBare); {
	case !isBare:
		c.report(claim, "INV-01", d.End, "%s", problem)
	case violated:
		c.report(claim, "RTY-04", d.End, "was delivered with another ID or other headers than it was produced with")
	}
}

// checkDelay checks the first delivery of a copy in the topic that its message was produced to, or
// in a child. A dead letter has no delay.
func (c *checker) checkDelay(k *storedCopy) {
	var earliest *claim // of the produces that may have stored this copy
	for _, p := range k.message.produces {
		source, delay := c.topics[p.Topic], p.Delay
		switch {
		case p.Outcome == Refused:
			continue
		case slices.Contains(source.children, k.topic):
			delay += k.topic.linkDelay(source)
		case source != k.topic:
			continue
		}
		if delay == 0 {
			return
		}
		claim := k.leases[0].claim(DelayHolds, p)
		claim.from, claim.to, claim.lasts = p.Start, p.latestEffect(), delay
		claim.partition, claim.terms = anyPartition, k.topic.termsDuring(min(p.Start, k.first().End), k.first().End)
		if earliest == nil || claim.deadline() < earliest.deadline() {
			earliest = claim
		}
	}
	if earliest == nil {
		return
	}

	r, due := c.rule(earliest), earliest.deadline()
	for _, action := range k.message.actions { // it may have come back from the dead-letter topic
		if action.Op == Redrive && action.Start < r.void {
			r = ruling{action.Start, &Waiver{Row: rowOperator}}
		}
	}
	c.count(earliest, r, due, k.first().End < due)
	if at := k.first().End; at < min(due, r.void) {
		c.report(earliest, "RTY-05", at, "was delivered after %v of its delay of %v",
			at-earliest.from, earliest.lasts)
	}
}

// checkStoredOnce checks that the topics that m was produced to have no more copies than produces.
func (c *checker) checkStoredOnce(m *message) {
	for i, k := range m.copies {
		isSameTopic := func(other *storedCopy) bool { return other.topic == k.topic }
		if slices.ContainsFunc(m.copies[:i], isSameTopic) {
			continue
		}
		if !c.checkCopiesIn(k.topic, m) && !c.checkChildCopies(k) {
			c.skip(StoredOnce, lacksSource)
		}
	}
}

// checkCopiesIn does nothing, and returns false, unless only produces have brought m to t.
func (c *checker) checkCopiesIn(t *topic, m *message) bool {
	produces, id := 0, ""
	for _, p := range m.produces {
		switch {
		case p.Outcome == Refused:
		case p.Topic == t.name:
			if produces++; produces == 1 {
				id = p.ID
			} else if p.ID != id {
				id = ""
			}
		case slices.Contains(c.topics[p.Topic].reach, t):
			return false // it may also have come as a dead letter or a child's copy
		}
	}
	if produces == 0 {
		return false
	}

	var last *storedCopy
	copies, inLastPartition := 0, 0
	for _, k := range m.copies {
		if k.topic == t {
			last, copies = k, copies+1
		}
	}
	for _, k := range m.copies {
		if k.topic == t && k.first().Partition == last.first().Partition {
			inLastPartition++
		}
	}
	seen := last.first().End
	rule, allowed := "INV-15", produces
	isRepeated := produces > 1 && id != ""
	if isRepeated && c.recognizesRepeats(t, m.sent, seen) {
		rule, allowed = "RTY-12", 1
	}

	claim := last.leases[0].claim(StoredOnce, last.first())
	claim.partition, claim.incarnation = anyPartition, m.incarnationIn(t)
	claim.from, claim.to = m.sent, m.sent
	claim.lacks = lacksWindow.when(isRepeated && allowed > 1 && copies <= allowed)
	switch {
	case copies > allowed && inLastPartition <= allowed && id == "": // an ID is never rerouted
		claim.clause, claim.to = OtherPartition, min(seen, c.dispatchedBy(t, m))
		// Damage can keep a partition unavailable for any time, and so can an outage that is not
		// recorded.
		if c.Complete && !c.mayBeDamagedBy(seen) {
			claim.stored = m.storedAgainFrom(t)
		}
	case allowed < produces && copies <= produces && inLastPartition == copies:
		claim.clause, claim.partition = RepeatedID, last.first().Partition
	}
	if c.violates(claim, seen, copies > allowed) {
		c.report(claim, rule, seen, "was delivered from %d stored copies, although its produces allow %d",
			copies, allowed)
	}
	return true
}

// dispatchedWithin is how long a node without faults may take to commit an accepted message to its
// partition, and to store a checkpoint that says so.
const dispatchedWithin = 5 * time.Second

// dispatchedBy returns the time after which no node can send m to a partition of t, or Never.
func (c *checker) dispatchedBy(t *topic, m *message) time.Duration {
	if !c.Complete {
		return Never
	}
	accepted := m.sent
	for _, p := range m.produces {
		accepted = max(accepted, p.latestEffect())
	}
	return c.troublesOf(t).all.firstGap(accepted, dispatchedWithin+c.Slack)
}

// storedAgainFrom returns the earliest time at which t may have had two copies of m. It needs two.
func (m *message) storedAgainFrom(t *topic) time.Duration {
	var times []time.Duration
	for _, k := range m.copies {
		if k.topic == t {
			times = append(times, k.first().Stored)
		}
	}
	slices.Sort(times)
	return times[1]
}

// recognizesRepeats reports whether t must drop a repeat of an ID between two times. The window is
// measured between the clocks of the nodes that accept the two, so their differences count too.
func (c *checker) recognizesRepeats(t *topic, from, to time.Duration) bool {
	var ahead, behind time.Duration
	offsets := map[string]time.Duration{} // by node
	for _, f := range c.faultsBesideStalls() {
		if f.Kind == Clock && f.Start <= to {
			offsets[f.Node] = min(offsets[f.Node]+cmp.Or(f.By, Never), Never)
			ahead, behind = max(ahead, offsets[f.Node]), min(behind, offsets[f.Node])
		}
	}
	age := to - from + ahead - behind + drift(to-t.versions[0].Start)
	versions := t.during(from, to)
	return !slices.ContainsFunc(versions, func(v Topic) bool {
		grown := v.Partitions != versions[0].Partitions
		return grown || v.DedupWindow <= age || v.Retention > 0 && v.Retention/2 <= age
	})
}

// checkLoss calls lost for each accepted message that a drained topic still owes its consumers.
func (c *checker) checkLoss(lost func(*claim, *Call)) {
	type topicID struct{ topic, id string }
	sharing := map[topicID][]*message{}
	for _, m := range c.messages {
		for _, p := range m.produces {
			key := topicID{p.Topic, p.ID}
			if p.ID != "" && p.Outcome != Refused && !slices.Contains(sharing[key], m) {
				sharing[key] = append(sharing[key], m)
			}
		}
	}

	c.checkAcceptedRuns(lost)
	skew := c.stampSkew()
	for _, m := range c.messages {
		for i, p := range m.produces {
			if p.Outcome != OK {
				continue
			}
			source := c.topics[p.Topic]
			isEarlierSuccess := func(earlier *Call) bool {
				return earlier.Outcome == OK && earlier.Topic == p.Topic && earlier.Incarnation == p.Incarnation
			}
			isRepeat := slices.ContainsFunc(m.produces[:i], isEarlierSuccess)

			// A duplicate is dropped, and then shares the fate of its original.
			all := kin{messages: []*message{m}, since: beginning}
			originals := all
			if p.ID != "" {
				all.messages = sharing[topicID{p.Topic, p.ID}]
				originals = originalsOf(p, all.messages, source.forgetsBefore(p, skew))
			}
			// An earlier success answers for its repeats, unless its window was over.
			isAnswering := func(earlier *Call) bool {
				return isEarlierSuccess(earlier) && earlier.End >= originals.since
			}
			if !slices.ContainsFunc(m.produces[:i], isAnswering) {
				c.checkOwed(source, m, p, originals, lost)
			}
			// A child may deliver a repeat in the place of its original, so any of them will do.
			for _, child := range source.children {
				isEarly := func(other *message) bool { return other.sent < child.attachedTo(source) }
				if !isRepeat && !p.NoCopies && !slices.ContainsFunc(all.messages, isEarly) {
					c.checkOwed(child, m, p, all, lost)
				}
			}
		}
	}
}

// kin are the messages whose copies may stand for a produce, unless they were delivered before
// since.
type kin struct {
	messages []*message
	since    time.Duration
}

// originalsOf returns those of the messages with p's ID that p may be a duplicate of, and its own.
// A later produce counts too, because it may reach the partition first.
func originalsOf(p *Call, sharing []*message, forgotten time.Duration) kin {
	originals := kin{since: p.Start}
	for _, m := range sharing {
		found := false
		for _, other := range m.produces {
			// A history leaves out the ID of a produce that has not asked for deduplication.
			isSame := other.Topic == p.Topic && cmp.Or(other.ID, p.ID) == p.ID && other.Key == p.Key
			if isSame && other.Outcome != Refused && other.latestEffect() >= forgotten {
				found, originals.since = true, min(originals.since, other.Start)
			}
		}
		if found {
			originals.messages = append(originals.messages, m)
		}
	}
	return originals
}

// forgetsBefore returns a time such that p is no duplicate of anything that t has accepted earlier.
func (t *topic) forgetsBefore(p *Call, skew time.Duration) time.Duration {
	var window time.Duration
	for _, v := range t.during(p.Start, p.End) {
		window = max(window, cmp.Or(v.DedupWindow, Never))
	}
	if window == Never || skew == Never {
		return beginning
	}
	// Two clocks may have drifted in opposite directions, and since the history began.
	return p.Start - window - skew - 2*drift(p.End-t.versions[0].Start)
}

// stampSkew bounds by how much faults can bring the times that two messages are stamped with closer
// together than their produces were.
func (c *checker) stampSkew() (skew time.Duration) {
	if c.mayRestoreBy(Never) {
		return Never
	}
	for _, f := range c.Faults {
		if f.Kind == Clock {
			skew = min(skew+cmp.Or(f.By.Abs(), Never), Never)
		}
	}
	return skew
}

// mayRestoreBy reports whether a fault has begun by the given time after which older data may
// return, or a salvage may produce a message again.
func (c *checker) mayRestoreBy(at time.Duration) bool {
	return slices.ContainsFunc(c.faultsBesideStalls(), func(f *Fault) bool {
		return f.Start <= at && slices.Contains([]FaultKind{Promotion, Corrupt, LoseDisk, Disaster}, f.Kind)
	})
}

// mayBeDamagedBy is like mayRestoreBy, and includes damage to the files of acks.
func (c *checker) mayBeDamagedBy(at time.Duration) bool {
	return c.mayRestoreBy(at) || slices.ContainsFunc(c.faultsBesideStalls(), func(f *Fault) bool {
		return f.Kind == CorruptState && f.Start <= at
	})
}

// checkOwed checks that t has delivered m, which p has produced, until it or one of its kin was
// settled there or as a dead letter, or handed on to its children.
func (c *checker) checkOwed(t *topic, m *message, p *Call, kin kin, lost func(*claim, *Call)) {
	settled := Never
	for _, k := range kin.messages {
		for _, stored := range k.copies {
			if slices.Contains(t.letters, stored.topic) && stored.last().End >= kin.since {
				settled = min(settled, stored.settled)
			}
		}
		for _, holder := range t.letters {
			if holder == t || k.mayHaveDiedIn(t) {
				settled = min(settled, c.handedOnFrom(holder, k, p))
			}
		}
	}
	claim := c.lossClaim(t, m, p)
	r := ruling{void: Never}
	for _, k := range kin.messages {
		if other := c.mayBeLost(t, k, p); other.void < r.void {
			r = other
		}
	}
	unread := func(t *topic) bool { return t.drained < p.End }
	if unread(t) {
		if r.waiver != nil && r.waiver.Row == rowPurge { // nobody can drain a deleted topic
			c.count(claim, r, settled, settled == Never)
		} else {
			c.countUndrained(r, settled)
		}
		return
	}
	if settled == Never && r.void > t.drained && m.mayHaveDiedIn(t) && slices.ContainsFunc(t.letters, unread) {
		c.countUndrained(r, settled)
		return // it may be waiting in a dead-letter topic that nobody has drained
	}
	c.count(claim, r, min(settled, t.drained+1), settled == Never)
	if settled == Never && r.void > t.drained {
		lost(claim, p)
	}
}

// lossClaim returns the claim that t keeps m, which p has produced to t or to its parent.
func (c *checker) lossClaim(t *topic, m *message, p *Call) *claim {
	claim := &claim{
		promise: NoLoss, terms: t.termsDuring(p.Start, p.End), topic: t, partition: anyPartition,
		message: m, from: p.Start, to: p.End,
	}
	if p.Topic == t.name {
		claim.incarnation = cmp.Or(p.Successor, p.Incarnation)
	}
	if p.ID != "" { // the original may be older than p
		claim.from = min(claim.from, m.sent)
		claim.incarnation = m.incarnationIn(t)
	}
	return claim
}

// mayBeLost returns from when t may lack m: because it has lost m itself, or the parent has before
// t copied it, or a topic has to which m went as a dead letter.
func (c *checker) mayBeLost(t *topic, m *message, p *Call) ruling {
	places := []*topic{t}
	if p.Topic != t.name {
		places = append(places, c.topics[p.Topic])
	}
	died := m.mayHaveDiedIn(t)
	if died {
		places = append(places, t.letters[1:]...)
	}
	r := ruling{void: Never}
	for _, place := range places {
		claim := c.lossClaim(place, m, p)
		if died { // a redrive may have taken it to any incarnation
			claim.incarnation = m.incarnationIn(place)
		}
		if other := c.rule(claim); other.void < r.void {
			r = other
		}
	}
	return r
}

// mayHaveFailed reports whether an operator has acted on m, or a delivery of it was not acked.
func (m *message) mayHaveFailed() bool {
	for _, k := range m.copies {
		for _, l := range k.leases {
			if l.delivery.Count > 1 || !slices.ContainsFunc(l.calls, (*Call).hasSettled) {
				return true
			}
		}
	}
	return len(m.actions) > 0
}

func (m *message) mayHaveDiedIn(t *topic) bool { return m.mayDieFrom(t) < Never }

// mayDieFrom returns the time from which t may have made m a dead letter, or Never. No client is
// told when that happens.
func (m *message) mayDieFrom(t *topic) time.Duration {
	last, from := t.lastDelivery(), Never
	if last == 0 {
		return Never
	}
	for _, action := range m.actions {
		if action.Op == DeadLetter && action.Topic == t.name {
			from = min(from, action.Start)
		}
	}
	for _, k := range m.copies {
		if k.topic != t {
			continue
		}
		for _, l := range k.leases {
			if l.delivery.Count >= last {
				from = min(from, l.granted)
			}
			for _, call := range l.calls {
				if call.Outcome != Gone && call.Op == Reject {
					from = min(from, call.Start)
				}
			}
		}
	}
	// The deliveries that killed it may be missing, if their responses were lost.
	isLetter := func(k *storedCopy) bool { return k.topic != t && slices.Contains(t.letters, k.topic) }
	if from == Never && slices.ContainsFunc(m.copies, isLetter) {
		return m.sent
	}
	return from
}

func (c *checker) reportLoss(claim *claim, p *Call) {
	rule := "INV-02"
	switch {
	case p.Topic != claim.topic.name:
		rule = "INV-33"
	case claim.replicated:
		rule = "REP-02"
	}
	fate := "was never delivered"
	if slices.ContainsFunc(claim.message.copies, func(k *storedCopy) bool { return k.topic == claim.topic }) {
		fate = "was neither acked nor delivered again"
	}
	c.report(claim, rule, claim.topic.drained, "was accepted, and %s", fate)
}
