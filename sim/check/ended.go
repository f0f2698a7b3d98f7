package check

import (
	"errors"

	"narad/engine"
	"narad/env"
	"narad/sim/model"
)

// A crash may undo an ack or a nack, but must not bring back the lease that it ended (SQS-16).
// Nobody would end that lease again, so its message and its key would wait for its expiry.

// endedLease is a lease whose holder has been told that it is over.
type endedLease struct {
	*engine.Delivery
	promise
}

// JournalFails notes that the only copy of a ledger may be unwritable until end is called. Workers
// go on meanwhile, because losing their calls takes a crash as well.
func (c *Receipts) JournalFails() (end func()) {
	c.journalFaults++
	return func() {
		c.journalFaults--
		c.journalFailedUntil = c.Now()
	}
}

// Ended notes the result of a call that began at asked, and ends d's lease if it succeeds.
func (c *Receipts) Ended(d *engine.Delivery, asked env.Instant, err error) {
	if err == nil && c.journalFaults == 0 && asked > c.journalFailedUntil {
		c.ended = append(c.ended, endedLease{d, promise{asked, c.Now()}})
	}
}

// ProbeEnded calls extend for each ended lease that a crash may have brought back, and checks that
// it is refused. It keeps those without a definite answer for the next call.
func (c *Receipts) ProbeEnded(extend func(*engine.Delivery) error) error {
	ended := c.ended
	c.ended = nil // more may end while extend blocks
	for _, l := range ended {
		if c.holds(l.promise) {
			if c.Now() <= l.answered.Add(c.Window) {
				c.ended = append(c.ended, l)
			}
			continue
		}
		switch err := extend(l.Delivery); {
		case err == nil:
			return model.Violate("SQS-16", "the lease %v in %s is live, although it ended %v ago",
				l.Handle, l.Topic, c.Now().Sub(l.answered))
		case !errors.Is(err, engine.ErrLeaseGone):
			c.ended = append(c.ended, l)
		}
	}
	return nil
}
