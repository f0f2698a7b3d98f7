package check

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"time"

	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/sim/model"
)

// Deliveries checks what every kind of topic promises about a delivery, from what clients ask and
// are told. It stands in for the models of a [Node] that gets only coarse events. Payloads must be
// unique. Times are true times.
type Deliveries struct {
	Now func() env.Instant
	// Undisturbed reports whether nothing has happened since a time that may end a lease or undo an
	// ack.
	Undisturbed func(since env.Instant) bool
	// Reopened, if set, reports whether a restart or a move may have ended leases since a time.
	// It is for leases that are not durable, and excuses nothing else.
	Reopened func(since env.Instant) bool
	// SteadyClocks is set if no wall clock is set or shifted without a call to ClockSetForward.
	SteadyClocks bool

	sent      map[string]sentMessage // by payload
	last      map[deliveredCopy]*lastDelivery
	checked   Counts
	steppedAt env.Instant // see ClockSetForward
}

type sentMessage struct {
	engine.Message
	at      env.Instant // of the first attempt
	actions []*reschedule
}

type deliveredCopy struct {
	topic, payload string
	incarnation    engine.Incarnation // known only with durable leases
	partition      int32
	offset         int64
}

func copyIn(d *engine.Delivery) deliveredCopy {
	at := deliveredCopy{d.Topic, string(d.Payload), "", d.Partition, d.Offset}
	if d.Durable != nil {
		at.incarnation = d.Durable.Receipt.Incarnation
	}
	return at
}

type lastDelivery struct {
	*engine.Delivery
	promise
	hiddenUntil env.Instant
	nacked      bool
	ackedAt     env.Instant // env.Forever until an ack has succeeded
}

// ClockSetForward notes that a wall clock has been set forward, which may end the delays, pauses
// and stored leases that are running (RTY-05).
func (c *Deliveries) ClockSetForward() { c.steppedAt = c.Now() }

// Producing notes an attempt to produce a batch. Attributes must be sorted by name.
func (c *Deliveries) Producing(batch []engine.Message) {
	if c.sent == nil {
		c.sent, c.last = map[string]sentMessage{}, map[deliveredCopy]*lastDelivery{}
	}
	for _, m := range batch {
		if _, repeated := c.sent[string(m.Payload)]; !repeated {
			c.sent[string(m.Payload)] = sentMessage{Message: m, at: c.Now()}
		}
	}
}

// Received checks a delivery of a consume that began at asked, for the given visibility.
func (c *Deliveries) Received(d *engine.Delivery, asked env.Instant, visibility time.Duration) error {
	if err := c.checkAsSent(d); err != nil {
		return err
	}
	at := copyIn(d)
	was := c.last[at]
	c.last[at] = &lastDelivery{
		Delivery: d, promise: promise{asked, c.Now()}, ackedAt: env.Forever,
		hiddenUntil: asked.Add(visibility - maxDrift(visibility)),
	}
	switch {
	case was == nil || !c.Undisturbed(min(asked, was.asked)):
	case was.ackedAt < asked:
		return model.Violate("INV-07", "%.10s came to %s again after its ack", d.Payload, d.Topic)
	case !c.mayBeCutShort(was, min(asked, was.asked)) &&
		c.Now() < min(was.hiddenUntil, c.last[at].hiddenUntil): // responses may overtake each other
		return model.Violate("INV-05", "%.10s came to %s again %v before the end of its lease or pause",
			d.Payload, d.Topic, was.hiddenUntil.Sub(c.Now()))
	case d.Handle == was.Handle:
		return model.Violate("INV-05", "two leases of %.10s have the handle %v", d.Payload, d.Handle)
	case was.answered < asked && d.DeliveryCount < was.DeliveryCount:
		return model.Violate("RTY-08", "the delivery count of %.10s in %s fell from %d to %d",
			d.Payload, d.Topic, was.DeliveryCount, d.DeliveryCount)
	}
	return nil
}

func (c *Deliveries) checkAsSent(d *engine.Delivery) error {
	c.checked[provenanceCheck]++
	m, found := c.sent[string(d.Payload)]
	if m.Delay > 0 {
		c.checked[delayCheck]++
	}
	slack := delaySlack
	if c.SteadyClocks && c.Undisturbed(m.at) {
		slack = 50 * time.Millisecond // for rounding, and for drift between nodes
	}
	switch age := c.Now().Sub(m.at); {
	case !found || !bytes.Equal(d.Key, m.Key):
		return model.Violate("INV-01", "nobody produced %.40q with the key %q", d.Payload, d.Key)
	case m.ID != "" && d.ID != m.ID:
		return model.Violate("RTY-04", "%.10s came to %s with the ID %q instead of %q",
			d.Payload, d.Topic, d.ID, m.ID)
	case !maps.Equal(d.Headers, m.Headers):
		return model.Violate("RTY-04", "%.10s came to %s with the headers %v instead of %v",
			d.Payload, d.Topic, d.Headers, m.Headers)
	case !slices.Equal(d.Attributes, m.Attributes):
		return model.Violate("SQS-20", "%.10s came to %s with the attributes %q instead of %q",
			d.Payload, d.Topic, d.Attributes, m.Attributes)
	case !slices.ContainsFunc(m.actions, func(r *reschedule) bool { return r.endsPause }) &&
		c.steppedAt <= m.at && age < m.Delay-slack-maxDrift(m.Delay):
		return model.Violate("RTY-05", "%.10s came to %s after %v of its %v",
			d.Payload, d.Topic, age, m.Delay)
	}
	return nil
}

// Nacking notes that the client is about to give a message back, with a pause.
func (c *Deliveries) Nacking(d *engine.Delivery, pause time.Duration) {
	if l := c.last[copyIn(d)]; l != nil && l.Handle == d.Handle {
		l.nacked = true
		l.hiddenUntil = min(l.hiddenUntil, c.Now().Add(pause-maxDrift(pause)))
	}
}

// reschedule is an operator's action that may bring a message's next delivery forward.
type reschedule struct {
	topic                string
	endsLease, endsPause bool
	answered             env.Instant // env.Forever while it may yet take effect
}

// rescheduling notes the start of an action on d's message. answered takes its result.
func (c *Deliveries) rescheduling(d *engine.Delivery, a private.NamedAction) (answered func(error)) {
	m := c.sent[string(d.Payload)]
	r := &reschedule{d.Topic, a.Force, a.Verb != private.VerbDelete, env.Forever}
	m.actions = append(m.actions, r)
	c.sent[string(d.Payload)] = m
	return func(err error) {
		if !errors.Is(err, engine.ErrOutcomeUnknown) {
			r.answered, r.endsPause = c.Now(), r.endsPause && err == nil
		}
	}
}

// keptLeases reports whether no fault, restart or move can have ended a lease since a time.
func (c *Deliveries) keptLeases(since env.Instant) bool {
	return c.Undisturbed(since) && c.steppedAt <= since && (c.Reopened == nil || !c.Reopened(since))
}

// mayBeCutShort reports whether something since a time may have ended a delivery's lease or pause.
func (c *Deliveries) mayBeCutShort(l *lastDelivery, since env.Instant) bool {
	return !c.keptLeases(since) || slices.ContainsFunc(c.sent[string(l.Payload)].actions, func(r *reschedule) bool {
		return r.topic == l.Topic && since <= r.answered && (r.endsLease || r.endsPause && l.nacked)
	})
}

// Acked notes a successful ack.
func (c *Deliveries) Acked(d *engine.Delivery) {
	if l := c.last[copyIn(d)]; l != nil && l.Handle == d.Handle {
		l.ackedAt = c.Now()
	}
}

// Checks returns how often the checks have run.
func (c *Deliveries) Checks() Counts { return c.checked }
