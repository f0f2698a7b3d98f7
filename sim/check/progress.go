package check

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"narad/env"
	"narad/sim/model"
)

// This file checks that a healthy service keeps up with a light load while that load lasts: each
// message arrives in time (INV-22, RTY-05) and only once (INV-15), and the space of acked messages
// is freed (RCL-02, INV-29).
//
// The drain cannot show a failure to keep up, because it polls, and gives all background work time
// to catch up.

// Progress checks deadlines under a steady load. It sees only what clients see and what is on the
// disks. The workload must keep a consumer waiting for each topic at all times.
type Progress struct {
	Now func() env.Instant

	owed    []*Owed
	sentAt  map[int]env.Instant
	ackedAt map[int]env.Instant // the latest ack of each message, in any topic
	resumed env.Instant         // env.Forever while deliveries are suspended
	checked Counts
}

// Owed is a delivery that consumers are waiting for.
type Owed struct {
	Topic   string
	Message int
	Due     env.Instant   // env.Forever until the message has its 202
	Within  time.Duration // how long after Due it may arrive
	Rule    string        // the requirement that a late delivery violates
}

// Expect adds a delivery. The caller may set its Due later.
func (c *Progress) Expect(o *Owed) {
	c.owed = append(c.owed, o)
	if c.sentAt == nil {
		c.sentAt = map[int]env.Instant{}
	}
	c.sentAt[o.Message] = cmp.Or(c.sentAt[o.Message], c.Now())
}

// Suspend stops the deadlines for a pause of a topic, or for a fault. Whatever falls due meanwhile
// counts as due at the next Resume.
func (c *Progress) Suspend() { c.resumed = env.Forever }

// Resume ends what Suspend began.
func (c *Progress) Resume() { c.resumed = c.Now() }

// Undisturbed reports whether deliveries have not been suspended since a true time.
func (c *Progress) Undisturbed(since env.Instant) bool { return c.resumed <= since }

// Delivered checks a delivery, and returns its lateness as a fraction of what is allowed.
func (c *Progress) Delivered(topic string, id int) (share float64, err error) {
	i := slices.IndexFunc(c.owed, func(o *Owed) bool { return o.Topic == topic && o.Message == id })
	if i < 0 && c.Undisturbed(c.sentAt[id]) {
		return 0, model.Violate("INV-15", "message %d came to %s again without a cause", model.MessageID(id), topic)
	} else if i < 0 {
		return 0, nil
	}
	o := c.owed[i]
	c.owed = slices.Delete(c.owed, i, i+1)
	c.checked[promptCheck]++
	return float64(c.lateness(o)) / float64(o.Within), c.checkOnTime(o)
}

// Overdue checks the deliveries that have not happened.
func (c *Progress) Overdue() error {
	for _, o := range c.owed {
		if err := c.checkOnTime(o); err != nil {
			return err
		}
	}
	return nil
}

func (c *Progress) lateness(o *Owed) time.Duration {
	return max(c.Now().Sub(max(o.Due, c.resumed)), 0)
}

func (c *Progress) checkOnTime(o *Owed) error {
	if late := c.lateness(o); late > o.Within {
		return model.Violate(o.Rule,
			"message %d has been due in %s for %v while a consumer waits, and the limit is %v",
			model.MessageID(o.Message), o.Topic, late, o.Within)
	}
	return nil
}

// Waiting reports whether an accepted message has yet to arrive.
func (c *Progress) Waiting() bool {
	return slices.ContainsFunc(c.owed, func(o *Owed) bool { return o.Due != env.Forever })
}

// Acked records a successful ack.
func (c *Progress) Acked(id int) {
	if c.ackedAt == nil {
		c.ackedAt = map[int]env.Instant{}
	}
	c.ackedAt[id] = c.Now()
}

// Freed checks that a file has no payload of a message that was last acked before a true time. It
// does not matter how the space is freed, or what else is kept of the message.
func (c *Progress) Freed(rule, file string, data []byte, before env.Instant) error {
	c.checked[freedCheck]++
	for {
		at := bytes.Index(data, []byte("m000")) // see MessageID
		if at < 0 {
			return nil
		}
		id, err := MessageID(data[at:])
		if ackedAt, acked := c.ackedAt[id]; err == nil && acked && ackedAt < before {
			return model.Violate(rule, "under steady load, %s still has message %d, %v after its ack",
				model.File(file), model.MessageID(id), c.Now().Sub(ackedAt).Round(time.Second))
		}
		data = data[at+1:]
	}
}

// Checks returns how often the checks have run.
func (c *Progress) Checks() Counts { return c.checked }
