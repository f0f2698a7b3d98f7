package history

import (
	"cmp"
	"slices"
	"sort"
	"time"
)

// This file has the one rule of liveness: absent faults, a waiting consumer gets a due message that
// the limits allow, and a topic with room accepts. trouble.go says when faults are absent.
//
// A consumer's wait is judged where its topic has been quiet: if nobody got a message for a while,
// then none may have been available for all that while. The rule looks only at the messages that
// were delivered later, which proves that they were there. One that never comes is a loss.

const (
	// lateAfter is how long a message may be due without going to a waiting consumer (RTY-05,
	// INV-23). The consumer must have waited for the last ServedWithin of that (INV-22).
	lateAfter = time.Second
	// ServedWithin is the shortest wait that is judged, so a recorder need not keep shorter ones.
	ServedWithin = 600 * time.Millisecond
	// refusesFor is how long a topic with room may go on refusing (LIM-10).
	refusesFor = sizeLag
	// copiedWithin is how long a child may take to get its copy (FAN-08), and linkStartsWithin how
	// long after an attach or an edit of its parent it may take to begin.
	copiedWithin     = time.Second
	linkStartsWithin = 5 * time.Second
	// maxCandidates bounds the due messages that one wait is compared with, since a backlog that a
	// limit holds back would make the rule quadratic.
	maxCandidates = 64
)

// checkProgress must follow checkCopy.
func (c *checker) checkProgress() {
	if !c.Complete {
		for range c.copies { // any may have been late
			c.skip(Progress, lacksCompletion)
		}
		return
	}
	produces := map[*topic][]sizedProduce{}
	for _, m := range c.messages {
		for _, p := range m.produces {
			produces[c.topics[p.Topic]] = append(produces[c.topics[p.Topic]], sizedProduce{p, m})
		}
	}
	copies := map[*topic][]*storedCopy{}
	for _, k := range c.copies {
		copies[k.topic] = append(copies[k.topic], k)
	}
	for _, t := range c.inOrder {
		own := c.troublesOf(t)
		c.checkRefusals(t, produces[t], own)
		if len(t.consumes) > 0 {
			c.checkWaits(t, copies[t], own)
		}
	}
}

// countProgress counts a wait or a produce, which is judged if it was calm.
func (c *checker) countProgress(calm, heldUp bool) {
	count := &c.tally[Progress]
	if calm {
		count.Judged++
		return
	}
	addTo(&count.Waived, rowTrouble.Cause, 1)
	if heldUp {
		addTo(&count.Happened, rowTrouble.Cause, 1)
	}
}

// checkRefusals checks that no node has gone on refusing the produces to t without a reason.
func (c *checker) checkRefusals(t *topic, produces []sizedProduce, own troubles) {
	slices.SortStableFunc(produces, func(a, b sizedProduce) int { return byEnd(a.Call, b.Call) })
	since := map[string]time.Duration{} // by node: the first refusal after the last success
	for i, p := range produces {
		refused := p.Unavailable || p.TopicFull && c.hasRoom(t, produces[:i], p.Call)
		if !refused && p.Outcome != OK {
			continue
		}
		calmSince := own.all.endBy(p.End)
		c.countProgress(calmSince < p.Start, refused)
		first, found := since[p.Node]
		switch {
		case !refused || calmSince >= p.Start:
			delete(since, p.Node)
		case !found || first <= calmSince:
			since[p.Node] = p.End
		case p.End-first > refusesFor+c.Slack:
			rule := "AVL-02"
			if p.TopicFull {
				rule = "LIM-10"
			}
			c.report(p.claim(t, Progress, WholePromise, p.Start), rule, p.End,
				"was refused by a node that had refused for %v, although the topic had room", p.End-first)
			return
		}
	}
}

// hasRoom reports whether a purge has certainly taken t below its size limit by the time of p.
// earlier has t's produces before p, by End. checkRefusal judges a topic that was never full.
func (c *checker) hasRoom(t *topic, earlier []sizedProduce, p *Call) bool {
	purges := t.purges
	isSource := func(other *topic) bool { return other != t && slices.Contains(other.reach, t) }
	i := slices.IndexFunc(purges, func(purge *Call) bool { return purge.Start > p.Start })
	if i < 0 {
		i = len(purges)
	}
	if i == 0 || purges[i-1].Outcome != OK || slices.ContainsFunc(c.inOrder, isSource) {
		return false
	}
	room := t.during(p.End, p.End)[0].MaxSize
	for _, other := range slices.Backward(earlier) {
		if room <= 0 || other.End < purges[i-1].Start && c.Nodes == 1 { // in a cluster it may be provisional
			break
		}
		if other.Outcome != Refused {
			room -= maxCountings * (other.Bytes + maxOverheadBytes)
		}
	}
	return room > 0
}

// offer is a time in which a copy was certainly due and not leased. It ends with the lease next.
type offer struct {
	next *lease
	from time.Duration
	// timer is the longest delay or backoff that a fault may have started again.
	timer time.Duration
}

// stall is the end of a time in which a consumer has waited, and its topic has delivered nothing.
type stall struct {
	wait      *Call
	at        time.Duration
	quietFrom time.Duration // the delivery before it
}

// waitChecker sweeps through the stalls of one topic.
type waitChecker struct {
	*checker
	topic  *topic
	own    troubles
	unseen spans
	// untimed are the times at which a copy may have been due without an offer that says so.
	untimed spans
	leases  []*lease // by the End of their deliveries

	// At the current stall, these have the leases that may be live, the offers that are open, and
	// the highest offset that each partition has delivered.
	live    []liveLease
	open    []offer
	highest map[int]int64
}

type liveLease struct {
	*lease
	until time.Duration
}

func (c *checker) checkWaits(t *topic, copies []*storedCopy, own troubles) {
	w := &waitChecker{
		checker: c, topic: t, own: own, unseen: c.unseenLeases(t, own), highest: map[int]int64{},
	}
	for _, k := range copies {
		w.leases = append(w.leases, k.leases...)
	}
	slices.SortStableFunc(w.leases, func(a, b *lease) int { return byEnd(a.delivery, b.delivery) })
	stalls := w.stalls()
	if len(stalls) == 0 {
		return
	}

	offers, leases := w.offers(copies), w.leases
	for _, s := range stalls {
		for ; len(leases) > 0 && leases[0].delivery.End < s.at; leases = leases[1:] {
			l, d := leases[0], leases[0].delivery
			w.live = append(w.live, liveLease{l, l.latestEnd()})
			w.highest[d.Partition] = max(w.highest[d.Partition], d.Offset)
		}
		since := s.at - lateAfter - c.Slack
		for ; len(offers) > 0 && offers[0].from <= since; offers = offers[1:] {
			w.open = append(w.open, offers[0])
		}
		w.live = slices.DeleteFunc(w.live, func(l liveLease) bool { return l.until < since })
		w.open = slices.DeleteFunc(w.open, func(o offer) bool { return o.next.delivery.End < s.at })
		if !w.checkStall(s, since) {
			return
		}
	}
}

// stalls returns the stalls that are long enough to be judged, in order. A wait has one before each
// delivery or fault that interrupts it, and one at its end.
func (w *waitChecker) stalls() (all []stall) {
	var gaps spans // between deliveries
	last := beginning
	for _, l := range w.leases {
		if l.delivery.End-last > lateAfter+w.Slack {
			gaps = append(gaps, span{last, l.delivery.End})
		}
		last = l.delivery.End
	}
	gaps = append(gaps, span{last, Never})

	for _, wait := range w.topic.consumes {
		i := sort.Search(len(gaps), func(i int) bool { return gaps[i].to > wait.Start })
		for ; wait.Outcome == OK && i < len(gaps) && gaps[i].from < wait.End; i++ {
			from := max(gaps[i].from+lateAfter, wait.Start+ServedWithin) + w.Slack
			to := min(gaps[i].to, wait.End)
			for _, at := range append(w.own.all.startsWithin(from, to), to) {
				if at > from {
					all = append(all, stall{wait, at, gaps[i].from})
				}
			}
		}
	}
	slices.SortStableFunc(all, func(a, b stall) int { return cmp.Compare(a.at, b.at) })
	return all
}

// checkStall reports whether s is legal. Only what has held from since on counts.
func (w *waitChecker) checkStall(s stall, since time.Duration) bool {
	v := &w.topic.during(s.at, s.at)[0]
	disturbed := max(w.own.all.endBy(s.at-1), w.unseen.endBy(s.at))
	isAllowed := !v.Paused && !v.FanoutOnly && (v.Concurrency == 0 || len(w.live) < v.Concurrency)

	var late *offer
	for i := 0; isAllowed && late == nil && i < min(len(w.open), maxCandidates); i++ {
		o := &w.open[i]
		d := o.next.delivery
		// A rate may have to wait for one interval after the last lease, and the first demand.
		interval := intervalOf(v.Rate)
		if d.Key != "" {
			interval = max(interval, intervalOf(v.KeyRate))
		}
		isPaced := s.quietFrom > since-interval || s.wait.Start+ServedWithin+w.Slack+interval >= s.at
		isAsked := !s.wait.Pinned || s.wait.Partition == d.Partition
		if !isPaced && isAsked && w.limitsAllow(v, d) && w.isDue(o, since-interval) {
			late, since = o, since-interval
		}
	}
	switch mayHaveMissed := isAllowed && late == nil && disturbed < since; {
	case mayHaveMissed && len(w.open) > maxCandidates:
		w.skip(Progress, lacksCandidates)
	case mayHaveMissed && w.untimed.endBy(since) >= s.at:
		w.skip(Progress, lacksDueTime)
	default:
		w.countProgress(disturbed < since, late != nil)
	}
	if late == nil || disturbed >= since {
		return true
	}
	rule := "INV-22"
	if v.Limits != (Limits{}) {
		rule = "LIM-05"
	}
	w.report(late.next.claim(Progress, late.next.delivery), rule, s.at,
		"was due for %v and within all limits, but a consumer waited for %v without getting it",
		s.at-late.from, s.at-s.wait.Start).shownBy(s.wait)
	return false
}

// isDue reports whether o's timer has run out by the given time, even if a fault has restarted it.
func (w *waitChecker) isDue(o *offer, by time.Duration) bool {
	restarted := max(w.own.severe.endBy(by), w.unseen.endBy(by))
	if o.timer == 0 || restarted < o.next.copy.message.sent {
		return true
	}
	return restarted+o.timer+w.own.clockSteps <= by
}

// limitsAllow reports whether the caps of its partition and the limit of its key would have allowed
// the delivery d at the current stall.
func (w *waitChecker) limitsAllow(v *Topic, d *Call) bool {
	inPartition, ofKey := 0, 0
	for _, l := range w.live {
		other := l.delivery
		if other.Partition != d.Partition {
			continue
		}
		if inPartition++; other.Key == d.Key && d.Key != "" {
			ofKey++
		}
		ahead := max(w.highest[d.Partition], d.Offset) - other.Offset
		if v.Kind == Plain && v.MaxAckedAhead > 0 && ahead >= int64(v.MaxAckedAhead) {
			return false
		}
	}
	return (v.MaxInFlight == 0 || inPartition < v.MaxInFlight) && (v.KeyConcurrency == 0 || ofKey < v.KeyConcurrency)
}

// offers returns those that have lasted long enough to be late, by their beginnings. It also sets
// w.untimed.
func (w *waitChecker) offers(copies []*storedCopy) (all []offer) {
	turns := turnsOfKeys(copies)
	backoff := w.topic.longestBackoff()
	for _, k := range copies {
		from, timer := w.arrival(k)
		if len(k.message.actions) > 0 {
			w.untimed = append(w.untimed, span{k.message.sent, k.last().End})
			continue
		}
		if from == Never {
			w.untimed = append(w.untimed, span{k.message.sent, k.first().End})
		}
		for i, l := range k.leases {
			at := max(from, turns[k])
			// An ack that a fault has undone leaves no trace of when that was.
			if l.delivery.End-at > lateAfter && k.settled >= l.delivery.End {
				all = append(all, offer{l, at, timer})
			}
			if i == 0 && from == Never {
				from = beginning
			}
			free, pause := l.freeAgain(backoff)
			from, timer = max(from, free), max(timer, pause)
		}
	}
	w.untimed = w.untimed.merged()
	slices.SortStableFunc(all, func(a, b offer) int { return cmp.Compare(a.from, b.from) })
	return all
}

// arrival returns when k was certainly due for the first time, or Never, and its delay.
func (w *waitChecker) arrival(k *storedCopy) (due, delay time.Duration) {
	m, delivered := k.message, k.first().End
	produces, purges := k.directProduces(), k.topic.purges
	var lag time.Duration
	if parent := w.steadyParentOf(k); produces == nil && parent != nil {
		produces, purges = m.produces, slices.Concat(purges, parent.purges)
		// A copy's timers begin at its commit to the parent, by a clock that may have been ahead.
		lag = k.topic.during(delivered, delivered)[0].ParentDelay
		if lag > 0 || w.own.clockSteps > recovery {
			lag += w.own.clockSteps
		}
		lag += copiedWithin
	}
	due = beginning
	for _, p := range produces {
		wait := min(p.Delay+lag, Never)
		due, delay = max(due, p.latestEffect()+wait+drift(wait)), max(delay, wait)
	}
	isSecond := func(other *storedCopy) bool { return other != k && other.topic == k.topic }
	mayBeProvisional := func(purge *Call) bool { return purge.latestEffect() >= m.sent && purge.Start <= delivered }
	if len(produces) == 0 || slices.ContainsFunc(m.copies, isSecond) || slices.ContainsFunc(purges, mayBeProvisional) {
		return Never, delay
	}
	return min(due, Never), delay
}

// steadyParentOf returns the parent from which k was copied, if neither the link nor that parent's
// settings were new while k was on its way. Otherwise it returns nil.
func (w *waitChecker) steadyParentOf(k *storedCopy) *topic {
	parent, _, isOnlyLink := w.linkOf(k.topic)
	since := k.message.sent - linkStartsWithin
	if !isOnlyLink || k.topic.attachedTo(parent) > since || len(parent.during(since, k.first().End)) > 1 ||
		slices.Contains(parent.letters, k.topic) ||
		slices.ContainsFunc(k.message.produces, func(p *Call) bool { return p.Topic != parent.name }) {
		return nil
	}
	return parent
}

// turnsOfKeys returns, for the copies of ordered keys, when all earlier ones had certainly left.
func turnsOfKeys(copies []*storedCopy) map[*storedCopy]time.Duration {
	queues, turns := map[string][]*storedCopy{}, map[*storedCopy]time.Duration{}
	for _, k := range copies {
		if d := k.first(); d.Key != "" && k.topic.termsDuring(d.End, d.End).kind == Ordered {
			queues[d.Key] = append(queues[d.Key], k)
		}
	}
	for _, queue := range queues { // order-free: each on its own
		slices.SortStableFunc(queue, func(a, b *storedCopy) int { return cmp.Compare(a.first().Offset, b.first().Offset) })
		turn := beginning
		for i := 1; i < len(queue); i++ {
			// Without an ack, only the next message's delivery shows that one has left.
			left, last := queue[i].last().End, queue[i-1].leases[len(queue[i-1].leases)-1]
			if at := slices.IndexFunc(last.calls, (*Call).hasSettled); at >= 0 {
				left = last.calls[at].End
			}
			turn = max(turn, left, last.delivery.End)
			turns[queue[i]] = turn
		}
	}
	return turns
}

// latestEnd returns the time by which l has certainly ended, unless a fault has prolonged it.
func (l *lease) latestEnd() time.Duration {
	length := cmp.Or(l.delivery.Visibility, l.longest)
	end := l.delivery.End + length + drift(length)
	for _, call := range l.calls {
		switch renewed := cmp.Or(call.Visibility, length); {
		case call.Outcome == Gone:
		case !call.endsLease():
			end = max(end, call.End+renewed+drift(renewed))
		case call.Outcome == OK:
			end = min(end, call.End)
		}
	}
	return end
}

// freeAgain returns when l's copy is certainly due again after l, and the longest timer on the way.
// backoff is the topic's longest.
func (l *lease) freeAgain(backoff time.Duration) (at, timer time.Duration) {
	pause, length := backoff, cmp.Or(l.delivery.Visibility, l.longest)
	if len(l.calls) == 1 && l.calls[0].Outcome == OK && l.calls[0].endsLease() && !l.calls[0].Backoff {
		pause = 0 // the call has chosen its own
	}
	for _, call := range l.calls {
		pause, length = max(pause, call.Delay), max(length, call.Visibility)
		if call.Op == Reject { // only an edit brings it back
			return Never, 0
		}
	}
	if limit := l.copy.topic.lastDelivery(); limit > 0 && l.delivery.Count >= limit { // likewise
		return Never, 0
	}
	return l.latestEnd() + pause + drift(pause), length + pause
}
