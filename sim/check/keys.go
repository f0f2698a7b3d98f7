package check

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"narad/engine"
	"narad/env"
	"narad/sim/model"
)

// Keys checks an ordered topic from the outside: it records what concurrent clients ask and are
// told, and at the end has porcupine check each key's history against [model.Key]. A message is
// known by its payload, which must be unique. Times are true times.
type Keys struct {
	// Crashes has the clock, and knows what a crash may have undone.
	Crashes *Receipts
	// Retention is the age from which a message may be lost, or 0 if none expires.
	Retention time.Duration
	// Current is the incarnation that has not been purged. It must be set before Verdict.
	Current engine.Incarnation
	// MaxDeliveries is the lowest limit that the topic may have had, or 0 if it has none.
	MaxDeliveries int
	// OrderedLetters is set if the dead-letter topic is ordered.
	OrderedLetters bool

	messages map[string]*keyedMessage
	calls    map[string][]keyCall // by queue
	leases   int
	checked  Counts
}

// keyedMessage is what the clients know about one message.
type keyedMessage struct {
	key, payload string
	incarnation  engine.Incarnation
	expires      env.Instant   // at the earliest
	after        *keyedMessage // the previous one of its key in its batch, or nil
	produce      promise       // answered is env.Forever unless it is accepted
	refused      bool          // its producer was told that it had no effect, and gave up
	offset       int64         // -1 until it is delivered
	acked, dead  bool
	leases       []*messageLease
	letter       int64 // the offset of its first dead letter, if it is dead
	place        int   // set by history
}

// messageLease is one delivery of one message.
type messageLease struct {
	promise
	count    int         // the delivery count
	until    env.Instant // it cannot have ended earlier, except by a crash
	rejected bool
}

// queue names the messages that m takes turns with. A purge starts every key afresh.
func (m *keyedMessage) queue() string { return m.key + " in " + string(m.incarnation) }

func (m *keyedMessage) accepted() bool { return m.produce.answered != env.Forever }

// mayBeGone reports whether m may have left its queue without an ack before a delivery. A key goes
// on as soon as a message dies (ORD-12). That leaves no letter if a crash undoes the death, or if a
// purge or the retention comes first.
func (c *Keys) mayBeGone(m *keyedMessage, delivery promise) bool {
	mayHaveDied := slices.ContainsFunc(m.leases, func(l *messageLease) bool {
		isLast := l.rejected || (c.MaxDeliveries > 0 && l.count >= c.MaxDeliveries)
		return isLast && l.asked <= delivery.answered
	})
	mayLackLetter := c.mayBeLost(m) || c.Crashes.undoneAt(delivery) != env.Forever
	return m.dead || m.expires <= delivery.answered || (mayHaveDied && mayLackLetter)
}

// mayBeLost reports whether a purge or the retention may have removed m by now.
func (c *Keys) mayBeLost(m *keyedMessage) bool {
	return m.incarnation != c.Current || m.expires <= c.Crashes.Now()
}

// precedes reports whether m was accepted before another message of its queue (ORD-11).
func (m *keyedMessage) precedes(other *keyedMessage) bool {
	for earlier := other.after; earlier != nil; earlier = earlier.after {
		if earlier == m {
			return true
		}
	}
	return m.produce.answered < other.produce.asked
}

// keyCall is a delivery, or a call that ends a lease.
type keyCall struct {
	model.KeyInput
	promise
	message *keyedMessage // the first
	more    []*keyedMessage
}

// KeyLease is the messages of one key in one response.
type KeyLease struct {
	Messages []*engine.Delivery
	leases   []*messageLease // of Messages
	number   int
	queue    string
}

// Producing notes the first attempt to produce a batch, whose messages must name their incarnation.
func (c *Keys) Producing(batch []engine.Message) {
	if c.messages == nil {
		c.messages, c.calls = map[string]*keyedMessage{}, map[string][]keyCall{}
	}
	now, expires := c.Crashes.Now(), env.Forever
	if c.Retention > 0 {
		expires = now.Add(c.Retention - c.Retention/1000) // allows for clock drift
	}
	last := map[string]*keyedMessage{}
	for _, m := range batch {
		key, payload := string(m.Key), string(m.Payload)
		last[key] = &keyedMessage{
			key: key, payload: payload, after: last[key], offset: -1,
			incarnation: m.Incarnation, expires: expires, produce: promise{now, env.Forever},
		}
		c.messages[payload] = last[key]
	}
}

// Accepted notes that an attempt to produce a batch has succeeded.
func (c *Keys) Accepted(batch []engine.Message) {
	for _, m := range batch {
		c.messages[string(m.Payload)].produce.answered = c.Crashes.Now()
	}
}

// RetryingApart notes an attempt to produce m again, perhaps without the rest of its batch. Unless
// that batch has been accepted, m may then be stored without its predecessors.
func (c *Keys) RetryingApart(m engine.Message) {
	if k := c.messages[string(m.Payload)]; !k.accepted() {
		k.after = nil
	}
}

// Refused notes that no attempt to produce a batch has had an effect, and that none will follow.
func (c *Keys) Refused(batch []engine.Message) {
	for _, m := range batch {
		c.messages[string(m.Payload)].refused = true
	}
}

// Received notes the response to a consume that began at asked, and splits it by key.
func (c *Keys) Received(
	ds []*engine.Delivery, asked env.Instant, visibility time.Duration,
) (leases []*KeyLease, err error) {
	for _, d := range ds {
		m := c.messages[string(d.Payload)]
		switch {
		case m == nil || m.key != string(d.Key):
			return nil, model.Violate("INV-01", "%.20q of key %q was never produced", d.Payload, d.Key)
		case m.offset >= 0 && m.offset != d.Offset:
			return nil, model.Violate("ORD-16", "%.20q is at offsets %d and %d, although it has one ID",
				m.payload, m.offset, d.Offset)
		}
		m.offset = d.Offset

		// A lease lasts a little less if the clock drifts, and ends with its message.
		until := min(asked.Add(visibility-visibility/1000), m.expires)
		own := &messageLease{promise: promise{asked, c.Crashes.Now()}, count: d.DeliveryCount, until: until}
		m.leases = append(m.leases, own)
		queue := m.queue()
		i := slices.IndexFunc(leases, func(l *KeyLease) bool { return l.queue == queue })
		if i >= 0 {
			leases[i].Messages = append(leases[i].Messages, d)
			leases[i].leases = append(leases[i].leases, own)
			call := &c.calls[queue][len(c.calls[queue])-1]
			call.more = append(call.more, m)
			continue
		}
		c.leases++
		leases = append(leases, &KeyLease{
			Messages: []*engine.Delivery{d}, leases: []*messageLease{own}, number: c.leases, queue: queue,
		})
		c.record(m, asked, model.KeyInput{Op: model.KeyDeliver, Lease: c.leases, Until: int64(until)})
	}
	return leases, nil
}

func (c *Keys) record(m *keyedMessage, asked env.Instant, in model.KeyInput) {
	call := keyCall{KeyInput: in, promise: promise{asked, c.Crashes.Now()}, message: m}
	c.calls[m.queue()] = append(c.calls[m.queue()], call)
}

// Acked notes the result of an ack of l.Messages[i] that began at asked.
func (c *Keys) Acked(l *KeyLease, i int, asked env.Instant, err error) {
	m := c.messages[string(l.Messages[i].Payload)]
	in := model.KeyInput{Op: model.KeyAck, Lease: l.number, Last: i == len(l.Messages)-1}
	if err != nil {
		in.Op = model.KeyMayAck
	}
	m.acked = true
	l.leases[i].until = min(l.leases[i].until, asked)
	c.record(m, asked, in)
}

// GivingBack notes that the client is about to end the lease of l.Messages[i] without an ack. It
// must have tried to end those before it.
func (c *Keys) GivingBack(l *KeyLease, i int) {
	m, now := c.messages[string(l.Messages[i].Payload)], c.Crashes.Now()
	l.leases[i].until = min(l.leases[i].until, now)
	c.record(m, now, model.KeyInput{Op: model.KeyGiveBack, Lease: l.number})
}

// Rejecting is like GivingBack, for a rejection.
func (c *Keys) Rejecting(l *KeyLease, i int) {
	l.leases[i].rejected = true
	c.GivingBack(l, i)
}

// DeadLettered notes a message that was received from the dead-letter topic.
func (c *Keys) DeadLettered(d *engine.Delivery) error {
	m := c.messages[string(d.Payload)]
	if m == nil || m.key != string(d.Key) {
		return model.Violate("INV-01", "dead letter %.20q of key %q was never produced", d.Payload, d.Key)
	}
	if !m.dead || d.Offset < m.letter {
		m.dead, m.letter = true, d.Offset
	}
	return nil
}

// Checks returns how often the checks have run.
func (c *Keys) Checks() Counts { return c.checked }

// keyRules names the requirement behind each rule of the model.
var keyRules = [...]struct{ id, broken string }{
	model.InAcceptedOrder: {"ORD-11", "its offsets are not in the order of acceptance"},
	model.NoOvertaking:    {"ORD-12", "a message has overtaken another"},
	model.BoundedRewind:   {"ORD-14", "it has gone back further than a crash explains"},
	model.OneWorker:       {"ORD-13", "it was delivered while it was leased"},
}

// Verdict checks all keys, once the topic and its dead letters have been drained. budget is as for
// [Node.Histories].
func (c *Keys) Verdict(budget time.Duration) (v Verdict) {
	defer func() { c.checked[keyCheck] = v.Checked }()
	byKey := map[string][]*keyedMessage{}
	for _, payload := range slices.Sorted(maps.Keys(c.messages)) {
		m := c.messages[payload]
		switch {
		case m.refused && (m.offset >= 0 || m.dead):
			v.Illegal = model.Violate("ORD-16", "%.20q was delivered, although its produce was refused", payload)
		case m.accepted() && !m.acked && !m.dead && !c.mayBeLost(m):
			v.Illegal = model.Violate("INV-02", "%.20q was accepted, but neither acked nor dead-lettered", payload)
		case m.offset >= 0:
			byKey[m.queue()] = append(byKey[m.queue()], m)
		case !m.dead:
			v.Illegal = c.checkNotSkipped(m)
		}
		if v.Illegal != nil {
			return v
		}
	}

	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		ops, err := c.history(byKey[key], c.calls[key])
		if err != nil {
			v.Illegal = err
			return v
		}
		switch porcupine.CheckOperationsTimeout(model.Key(model.OneWorker), ops, budget) {
		case porcupine.Ok:
			v.Checked++
		case porcupine.Unknown:
			v.Unknown++
		default:
			v.Illegal = explainKey(key, ops, budget)
			return v
		}
		for _, m := range byKey[key] {
			if v.Illegal = c.checkLeasedOnce(m); v.Illegal != nil {
				return v
			}
		}
	}
	return v
}

// checkLeasedOnce checks that no two workers had m at once. The model frees a key as soon as the
// first message of a response is given back, but the later ones are still leased then.
func (c *Keys) checkLeasedOnce(m *keyedMessage) error {
	for i, l := range m.leases {
		until := min(l.until, c.Crashes.cutShortAt(l.promise))
		for _, next := range m.leases[i+1:] {
			if next.asked > l.answered && next.answered < until {
				return model.Violate("ORD-13", "%.20q was delivered at %v, while it was leased",
					m.payload, time.Duration(next.answered))
			}
		}
	}
	return nil
}

// checkNotSkipped checks a message that no client has received, and so is in no history. Its key
// must not have gone on before it expired.
func (c *Keys) checkNotSkipped(m *keyedMessage) error {
	for _, call := range c.calls[m.queue()] {
		passed := m.precedes(call.message) || slices.ContainsFunc(call.more, m.precedes)
		if passed && call.answered < m.expires {
			return model.Violate("ORD-12", "key %q has skipped %.20q at %v",
				m.key, m.payload, time.Duration(call.answered))
		}
	}
	return nil
}

// checkLetters checks that the dead letters of a key are in the order of its sorted messages. One
// whose ack a crash has undone may die after its successors.
func (c *Keys) checkLetters(messages []*keyedMessage) error {
	var last *keyedMessage
	for _, m := range messages {
		if !c.OrderedLetters || !m.dead || m.acked {
			continue
		}
		if last != nil && m.letter < last.letter {
			return model.Violate("ORD-12", "dead letter %.20q has overtaken %.20q", m.payload, last.payload)
		}
		last = m
	}
	return nil
}

// history returns the operations on the delivered messages of one key.
func (c *Keys) history(
	messages []*keyedMessage, calls []keyCall,
) (ops []porcupine.Operation, err error) {
	slices.SortFunc(messages, func(a, b *keyedMessage) int { return cmp.Compare(a.offset, b.offset) })
	for i, m := range messages {
		m.place = i
	}
	if err := c.checkLetters(messages); err != nil {
		return nil, err
	}
	add := func(in model.KeyInput, p promise) {
		ops = append(ops, porcupine.Operation{Input: in, Call: int64(p.asked), Return: int64(p.answered)})
	}
	for _, m := range messages {
		in := model.KeyInput{Op: model.KeyProduce, Place: m.place, After: -1}
		if m.after != nil && m.after.offset >= 0 {
			in.After = m.after.place
		}
		add(in, m.produce)
	}

	for _, call := range calls {
		in := call.KeyInput
		in.Place = call.message.place
		if in.Op == model.KeyDeliver {
			for i, m := range call.more {
				if m.place != in.Place+1+i {
					return nil, model.Violate("ORD-12", "a response has %.20q out of its turn", m.payload)
				}
			}
			in.Count, in.Ret = 1+len(call.more), int64(call.answered)
			in.UndoneAt = int64(c.Crashes.cutShortAt(call.promise))
			in.RewindsTo = c.rewindsTo(calls, call.promise)
			in.DeadFrom = in.Place
			for in.DeadFrom > 0 && c.mayBeGone(messages[in.DeadFrom-1], call.promise) {
				in.DeadFrom--
			}
		}
		add(in, call.promise)
	}
	return ops, nil
}

// rewindsTo returns [model.KeyInput.RewindsTo] for a delivery. An ack shows that its message is
// settled, and a delivery that its predecessors are.
func (c *Keys) rewindsTo(calls []keyCall, delivery promise) (place int) {
	crashed := func(u undoing) bool { return u.from <= delivery.answered }
	if !slices.ContainsFunc(c.Crashes.crashes, crashed) {
		return math.MaxInt
	}
	for _, call := range calls {
		if call.answered >= delivery.asked || c.Crashes.undoneAt(call.promise) <= delivery.answered {
			continue
		}
		switch call.Op {
		case model.KeyAck:
			place = max(place, call.message.place+1)
		case model.KeyDeliver:
			place = max(place, call.message.place)
		}
	}
	return place
}

// explainKey names the first rule that an illegal history breaks, and shows where it gets stuck.
func explainKey(key string, ops []porcupine.Operation, budget time.Duration) error {
	rule := model.InAcceptedOrder
	result, info := porcupine.CheckOperationsVerbose(model.Key(rule), ops, budget)
	for result != porcupine.Illegal && rule < model.OneWorker {
		rule++
		result, info = porcupine.CheckOperationsVerbose(model.Key(rule), ops, budget)
	}

	// The culprit is the first operation to return among those that no legal prefix includes.
	explained := make([]bool, len(ops))
	for _, prefix := range info.PartialLinearizations()[0] {
		for _, i := range prefix {
			explained[i] = true
		}
	}
	stuck := int64(math.MaxInt64)
	for i, op := range ops {
		if !explained[i] {
			stuck = min(stuck, op.Return)
		}
	}
	shown := slices.DeleteFunc(slices.Clone(ops), func(op porcupine.Operation) bool {
		isProduce := op.Input.(model.KeyInput).Op == model.KeyProduce
		return op.Call > stuck || isProduce != (rule == model.InAcceptedOrder)
	})
	slices.SortStableFunc(shown, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })

	const maxShown = 12
	var text strings.Builder
	for _, op := range shown[max(len(shown)-maxShown, 0):] {
		fmt.Fprintf(&text, "\n  %v to %v: %v", time.Duration(op.Call), time.Duration(op.Return), op.Input)
	}
	return model.Violate(keyRules[rule].id, "key %q: %s:%s", key, keyRules[rule].broken, text.String())
}
