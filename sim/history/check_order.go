package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// This file checks the keys of ordered topics. Offsets give the order in which a key's messages are
// stored, so nothing has to search for it. That order must be the one of acceptance (ORD-11), and
// the deliveries must follow it one at a time (ORD-12, ORD-13). A crash can rewind a key, but only
// by undoing acks and leases, which have their own claims (ORD-14).

// keyID names the messages that take turns. A purge starts every key afresh.
type keyID struct {
	topic             *topic
	key               string
	incarnation, from string // the topic's own, and that of its parent
}

// queued is a stored copy in the queue of its key.
type queued struct {
	*storedCopy
	// produce has brought its message to the topic, or is nil if it came in another way. isFirst
	// says that no earlier copy can have been stored, so that its place is that of the message.
	produce *Call
	isFirst bool
	// leaves is the time from which it may have left the queue without an ack: as a dead letter, by
	// an operator's hand, or under a waiver.
	leaves time.Duration
}

func (c *checker) checkOrder() {
	queues := map[keyID][]queued{}
	var keys []keyID
	lastSent := map[keyID]time.Duration{} // of the messages that have been delivered so far
	for _, k := range c.copies {
		l, m := k.leases[0], k.message
		if l.kind != Ordered || l.delivery.Key == "" {
			continue
		}
		id := keyID{topic: k.topic, key: l.delivery.Key}
		if len(k.topic.purges) > 0 {
			id.incarnation = l.delivery.Incarnation
		}
		claim := l.claim(InOrder, l.delivery)
		claim.from, claim.to = m.sent, m.sent
		r := c.rule(claim)
		if r.waiver != nil && r.waiver.Purge != nil && id.incarnation != "" {
			r = ruling{void: Never} // the key tells its incarnations apart
		}
		isOvertaken := func(p *Call) bool { return p.Outcome == OK && p.End < lastSent[id] }
		lastSent[id] = max(lastSent[id], m.sent)
		if r.waiver != nil {
			c.count(claim, r, Never, slices.ContainsFunc(m.produces[:min(len(m.produces), 1)], isOvertaken))
			continue
		}

		q := queued{storedCopy: k, produce: c.orderedProduce(m, k.topic), leaves: m.mayDieFrom(k.topic)}
		if p := q.produce; p != nil {
			lost := min(c.mayBeLost(k.topic, m, p).void, c.handedOnFrom(k.topic, m, p))
			q.isFirst = k.isFirstCopy(p, lost) && !c.mayRepeatPurgedCopy(k, p)
			q.leaves = min(q.leaves, lost)
			if source := c.topics[p.Topic]; source != k.topic && len(source.purges) > 0 {
				id.from = m.incarnationIn(source)
				claim.lacks = lacksIncarnation.when(id.from == "")
			}
		} else {
			kept := *claim
			kept.promise = NoLoss
			q.leaves = min(q.leaves, c.rule(&kept).void)
		}
		claim.lacks = cmp.Or(claim.lacks, q.lacks())
		c.count(claim, r, k.last().End, false)
		for _, action := range m.actions {
			if action.Topic == k.topic.name && action.Op != Run {
				q.leaves = min(q.leaves, action.Start)
			}
		}
		for _, redrive := range k.topic.redrives {
			if redrive.Message == "" && redrive.latestEffect() >= m.sent {
				q.leaves = min(q.leaves, redrive.Start)
			}
		}
		if queues[id] == nil {
			keys = append(keys, id)
		}
		queues[id] = append(queues[id], q)
	}

	undelivered := c.undelivered()
	for _, id := range keys {
		queue := queues[id]
		slices.SortStableFunc(queue, func(a, b queued) int { return cmp.Compare(a.first().Offset, b.first().Offset) })
		c.checkAcceptedOrder(queue)
		c.checkTurns(queue)
		c.checkNotSkipped(queue, undelivered[keyID{topic: id.topic, key: id.key}])
		c.checkLetters(queue)
	}
}

// orderedProduce returns the first produce of m to t, or to a parent that keeps the same order. It
// prefers a success, and returns nil if m has come to t in another way.
func (c *checker) orderedProduce(m *message, t *topic) (found *Call) {
	for _, p := range m.produces {
		source := c.topics[p.Topic]
		direct := source == t || slices.Contains(source.children, t) && source.termsDuring(p.Start, p.End).kind == Ordered
		switch {
		case !direct || p.Outcome == Refused:
		case p.Outcome == OK:
			return p
		case found == nil:
			found = p
		}
	}
	return found
}

// isFirstCopy reports whether k is certainly the first copy that its topic has stored of the
// message that p has produced. An earlier one may be missing from the time lost on.
func (k *storedCopy) isFirstCopy(p *Call, lost time.Duration) bool {
	m := k.message
	isEarlier := func(other *storedCopy) bool {
		return other.topic == k.topic && other.first().Offset < k.first().Offset
	}
	redriven := m.mayHaveDiedIn(k.topic) && slices.ContainsFunc(k.topic.letters, func(dead *topic) bool {
		return len(dead.redrives) > 0
	})
	mayBeMissing := lost <= k.first().End
	if p.Topic != k.topic.name { // a child that was not attached yet gets a repeat instead
		isUnlinked := func(v Topic) bool { return v.Parent != p.Topic }
		mayBeMissing = mayBeMissing || slices.ContainsFunc(k.topic.during(m.sent, k.first().End), isUnlinked)
	}
	retried := len(m.produces) > 1 && mayBeMissing
	return !redriven && !retried && !slices.ContainsFunc(m.copies, isEarlier)
}

// mayRepeatPurgedCopy reports whether a purge may have taken an earlier copy of k's message from a
// child, and the parent may have lost its saved cursor. It then sends the message again; see "After
// a fault" in docs/reference/children.md.
func (c *checker) mayRepeatPurgedCopy(k *storedCopy, p *Call) bool {
	from, to := k.message.sent, k.first().End
	mayHavePurged := func(purge *Call) bool {
		return from < purge.latestEffect() && purge.Start < to
	}
	mayLoseCursors := func(f Fault) bool {
		destroys := []FaultKind{Promotion, LoseDisk, Corrupt, CorruptState, Disaster}
		return slices.Contains(destroys, f.Kind) && from <= f.End && f.Start < to
	}
	return p.Topic != k.topic.name && slices.ContainsFunc(k.topic.purges, mayHavePurged) &&
		slices.ContainsFunc(c.Faults, mayLoseCursors)
}

// lacks says what keeps q's place in its queue from being judged. Its turns are judged regardless.
func (q *queued) lacks() lack {
	switch {
	case q.produce == nil:
		return lacksSource
	case !q.isFirst:
		return lacksFirstCopy
	}
	return lacksAcceptance.when(q.produce.Outcome != OK)
}

// checkAcceptedOrder checks that no message is stored behind one that was sent after it was
// accepted, or that followed it in its batch.
func (c *checker) checkAcceptedOrder(queue []queued) {
	type batched struct {
		*message
		index int // of its produce
	}
	var lastSent *message
	furthest := map[int]batched{} // the message so far that came latest in each batch
	for _, q := range queue {
		m := q.message
		if len(m.produces) == 0 {
			continue
		}
		var overtaker *message
		if q.isFirst && lastSent != nil && q.produce.Outcome == OK && q.produce.End < lastSent.sent {
			overtaker = lastSent
		}
		for _, p := range m.produces {
			if p.Batch == 0 || p.Outcome == Refused || q.produce == nil {
				continue
			}
			switch ahead := furthest[p.Batch]; {
			case ahead.message == nil || ahead.index < c.indexOf(p):
				furthest[p.Batch] = batched{m, c.indexOf(p)}
			case q.isFirst && c.alwaysFollows(ahead.message, m):
				overtaker = ahead.message
			}
		}
		if overtaker != nil {
			claim := q.leases[0].claim(InOrder, q.first())
			c.report(claim, "ORD-11", q.first().End, "is stored behind %s, although it was produced first",
				overtaker.name).involving(overtaker)
			return
		}
		if lastSent == nil || m.sent > lastSent.sent {
			lastSent = m
		}
	}
}

// alwaysFollows reports whether every produce that may have stored m had first ahead of it in the
// same batch, or began after first was accepted.
func (c *checker) alwaysFollows(m, first *message) bool {
	for _, p := range m.produces {
		precedes := func(other *Call) bool {
			sameBatch := p.Batch != 0 && other.Batch == p.Batch && c.indexOf(other) < c.indexOf(p)
			return sameBatch && other.Outcome != Refused || other.Outcome == OK && other.End < p.Start
		}
		if p.Outcome != Refused && !slices.ContainsFunc(first.produces, precedes) {
			return false
		}
	}
	return true
}

// indexOf returns the place of a call in a batch among the calls of the history.
func (c *checker) indexOf(call *Call) int {
	if c.batched == nil {
		c.batched = map[*Call]int{}
		for i := range c.Calls {
			if other := &c.Calls[i]; other.Op == Produce && other.Batch != 0 {
				c.batched[other] = i
			}
		}
	}
	return c.batched[call]
}

// keyBatch is the messages of one key in one response. It is both an operation of the key's model,
// and the state that follows it.
type keyBatch struct {
	leases      []*lease
	first, last int // their places in the queue
	// open is the place of the first message that cannot have left the queue when the turn ended.
	open int
	// The key is certainly taken until held. Each message cannot have left before its time in
	// stays.
	held  time.Duration
	stays []time.Duration
	// The messages before first have left for good, unless a waiver undoes that from void on.
	void time.Duration
}

func (t *keyBatch) end() time.Duration { return t.leases[0].delivery.End }

// problem says why t cannot follow previous, which may be nil, or returns "".
func (t *keyBatch) problem(previous *keyBatch) (rule, text string) {
	if t.first > t.open || t.last-t.first >= len(t.leases) {
		return "ORD-12", "has overtaken an earlier message of its key"
	}
	switch {
	case previous == nil:
	case t.end() < previous.held:
		return "ORD-13", fmt.Sprintf("was delivered while %s had its key", previous.leases[0].delivery.Message)
	case t.first < previous.first && t.end() < previous.void:
		return "ORD-14", fmt.Sprintf("was delivered after its key had gone on to %s",
			previous.leases[0].delivery.Message)
	default:
		for i, stays := range previous.stays {
			if t.first > previous.first+i && t.end() < stays {
				return "ORD-12", "has overtaken " + previous.leases[i].delivery.Message
			}
		}
	}
	return "", ""
}

var keyModel = porcupine.Model{
	Init: func() any { return (*keyBatch)(nil) },
	Step: func(state, input, _ any) (bool, any) {
		rule, _ := input.(*keyBatch).problem(state.(*keyBatch))
		return rule == "", input
	},
	DescribeOperation: func(input, _ any) string { return input.(*keyBatch).leases[0].delivery.describe() },
	DescribeState:     func(any) string { return "" },
}

// turnsOf returns the deliveries of a queue, by their End.
func (c *checker) turnsOf(queue []queued) (turns []*keyBatch) {
	// passable[i] is the time from which all messages up to place i may have left.
	passable := make([]time.Duration, len(queue))
	inBatch := map[int]*keyBatch{}
	for place, q := range queue {
		if passable[place] = min(q.leaves, q.settled); place > 0 {
			passable[place] = max(passable[place], passable[place-1])
		}
		for _, l := range q.leases {
			t := inBatch[l.delivery.Batch]
			if t == nil {
				t = &keyBatch{first: place, held: Never, void: c.rule(l.claim(AckStays, l.delivery)).void}
				turns = append(turns, t)
			}
			if l.delivery.Batch != 0 {
				inBatch[l.delivery.Batch] = t
			}
			t.leases, t.last = append(t.leases, l), place
			// If a waiver undoes the turn, it may also bring back an ack that was undone before.
			t.stays = append(t.stays, min(q.leaves, q.settledSince(l.granted), max(t.void, q.settled)))
		}
	}
	for _, t := range turns {
		t.open, _ = slices.BinarySearch(passable, t.end()+1)
		// The first open message holds the key, so its ack passes the key on to the next.
		for i, l := range t.leases {
			acked := len(l.calls) > 0 && l.calls[0].hasSettled() && l.calls[0].Start == l.liveUntil
			if !acked || i == len(t.leases)-1 {
				t.held = l.liveUntil
				break
			}
		}
	}
	slices.SortStableFunc(turns, func(a, b *keyBatch) int { return cmp.Compare(a.end(), b.end()) })
	return turns
}

// settledSince returns the Start of the first call that may have settled k after a time, or Never.
func (k *storedCopy) settledSince(since time.Duration) time.Duration {
	first := Never
	for _, l := range k.leases {
		for _, call := range l.calls {
			if call.maySettle() && call.latestEffect() >= since {
				first = min(first, call.Start)
			}
		}
	}
	return first
}

// searchLength is the number of turns after which a key's search is split, if it can be.
// Porcupine's memory grows with the square of a search's length.
const searchLength = 500

// checkTurns checks that the deliveries of a queue are linearizable.
func (c *checker) checkTurns(queue []queued) {
	turns := c.turnsOf(queue)
	// A turn cannot have begun before its predecessors may have left. Long polls would otherwise
	// all overlap. earliest[i] is the first beginning among the turns from i on.
	begins, earliest := make([]time.Duration, len(turns)), make([]time.Duration, len(turns)+1)
	earliest[len(turns)] = Never
	for i, t := range slices.Backward(turns) {
		if begins[i] = t.leases[0].granted; t.first > 0 {
			begins[i] = min(max(begins[i], min(queue[t.first-1].leaves, queue[t.first-1].settled)), t.end())
		}
		earliest[i] = min(earliest[i+1], begins[i])
	}

	var ops []porcupine.Operation
	for i, t := range turns {
		op := porcupine.Operation{Input: t, Call: int64(begins[i]), Return: int64(t.end())}
		ops = append(ops, op)
		// Every order has a turn that overlaps no other at the same place, and nothing but that
		// turn makes the next state. So the search can end with it, and the next begin with it.
		alone := i > 0 && turns[i-1].end() < begins[i] && t.end() < earliest[i+1]
		if i+1 < len(turns) && (!alone || len(ops) < searchLength) {
			continue
		}
		if c.isIllegal(InOrder, keyModel, ops) {
			c.explainTurns(ops).drawWith(keyModel, ops)
			return
		}
		ops = []porcupine.Operation{op}
	}
}

// explainTurns blames the first turn that is illegal in the order of the responses.
func (c *checker) explainTurns(ops []porcupine.Operation) *Violation {
	var previous *keyBatch
	for _, op := range ops {
		t := op.Input.(*keyBatch)
		rule, text := t.problem(previous)
		if rule == "" {
			previous = t
			continue
		}
		l := t.leases[0]
		v := c.report(l.claim(InOrder, l.delivery), rule, t.end(), "%s", text)
		if previous != nil {
			held := previous.leases[0]
			v.involving(held.copy.message)
			if rule != "ORD-12" { // an undone lease would explain it
				v.Hint = c.hint(held.claim(LeaseHolds, held.delivery), t.end())
			}
		}
		return v
	}
	panic("history: porcupine has refused turns that are legal in the order of their responses")
}

// skipped is an accepted message of an ordered key that no client has received.
type skipped struct {
	*message
	produce *Call
	leaves  time.Duration // see queued
}

// undelivered returns those messages by topic and key.
func (c *checker) undelivered() map[keyID][]skipped {
	all := map[keyID][]skipped{}
	ids := map[messageInTopic]int{}
	for _, m := range c.messages {
		if len(m.produces) > 0 && m.produces[0].ID != "" {
			ids[messageInTopic{m.produces[0].Topic, m.produces[0].ID}]++
		}
	}
	for _, m := range c.messages {
		i := slices.IndexFunc(m.produces, func(p *Call) bool { return p.Outcome == OK })
		if i < 0 || len(m.copies) > 0 || len(m.actions) > 0 {
			continue
		}
		p, t := m.produces[i], c.topics[m.produces[i].Topic]
		mayBeDuplicate := ids[messageInTopic{p.Topic, p.ID}] > 1
		// In a topic with dead letters, it may have died of deliveries whose responses were lost.
		mayBeUnreadLetter := len(t.letters) > 1 && t.letters[1].drained < p.End
		if t.termsDuring(p.Start, p.End).kind == Ordered && !mayBeDuplicate && !mayBeUnreadLetter {
			id := keyID{topic: t, key: p.Key}
			all[id] = append(all[id], skipped{m, p, min(c.mayBeLost(t, m, p).void, c.handedOnFrom(t, m, p))})
		}
	}
	return all
}

// checkNotSkipped checks that a queue has not gone past a message that was never delivered. Such a
// message has no known offset, and so no place in the queue.
func (c *checker) checkNotSkipped(queue []queued, undelivered []skipped) {
	for _, u := range undelivered {
		for _, q := range queue {
			if d := q.first(); u.produce.End < q.message.sent && d.End < u.leaves {
				claim := q.leases[0].claim(InOrder, d)
				c.report(claim, "ORD-12", d.End, "has overtaken %s, which was never delivered", u.name).
					involving(u.message)
				return
			}
		}
	}
}

// checkLetters checks that an ordered dead-letter topic has the letters of a queue in its order.
// A message whose ack a crash has undone may die after its successors, and so may a redriven one.
func (c *checker) checkLetters(queue []queued) {
	var previous *storedCopy
	for _, q := range queue {
		var letter *storedCopy
		for _, k := range q.message.copies {
			isLetter := k.topic != q.topic && slices.Contains(q.topic.letters, k.topic) &&
				k.leases[0].kind == Ordered && len(k.topic.redrives) == 0
			if isLetter && (letter == nil || k.first().Offset < letter.first().Offset) {
				letter = k
			}
		}
		if letter == nil || q.settled < Never {
			continue
		}
		sameQueue := previous != nil && previous.topic == letter.topic &&
			previous.first().Incarnation == letter.first().Incarnation
		if sameQueue && letter.first().Offset < previous.first().Offset {
			claim := letter.leases[0].claim(InOrder, letter.first())
			claim.from = q.message.sent
			if c.rule(claim).waiver == nil {
				c.report(claim, "ORD-12", letter.first().End, "has overtaken the dead letter %s",
					previous.message.name).involving(previous.message)
				return
			}
		}
		previous = letter
	}
}
