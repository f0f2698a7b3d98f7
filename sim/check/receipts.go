package check

import (
	"errors"
	"fmt"
	"time"

	"narad/engine"
	"narad/env"
	"narad/sim/model"
)

// Receipts checks a topic with durable leases from the outside: it sees only what one client asks
// and is told, and when processes crash. Times are true times. A crash may undo what was answered
// within Window before it, and a graceful stop or a move undoes nothing.
type Receipts struct {
	Now    func() env.Instant
	Window time.Duration
	// Repeats is set if the client may produce a payload twice.
	Repeats bool

	copies  map[copyID]*received
	stored  map[string]copyID // by payload
	crashes []undoing
	ended   []endedLease
	// journalFailedUntil is when the last fault of JournalFails ended, or 0.
	journalFailedUntil env.Instant
	journalFaults      int           // those in progress
	clockSteps         []env.Instant // see ClockSetForward
}

// undoing is the instant of a crash, or the time for which a disk has failed before one.
type undoing struct{ from, to env.Instant }

type copyID struct {
	partition int32
	offset    int64
}

// promise is the time span of a call whose effect the client relies on. The zero value is none.
type promise struct{ asked, answered env.Instant }

// received is what the client knows about a stored copy of a message.
type received struct {
	latest engine.Receipt

	first    time.Time
	firstSet promise

	hiddenUntil env.Instant
	hidden      promise
	leased      bool          // it is hidden by the lease of latest
	length      time.Duration // with which that lease began

	deleted      promise
	mayBeDeleted bool
	acking       int // acks of latest that have not returned
	// inDoubt is set for good after a call without an answer, which may take effect at any time.
	inDoubt bool
}

// Crashed notes that a process has crashed.
func (c *Receipts) Crashed() { c.crashes = append(c.crashes, undoing{c.Now(), c.Now()}) }

// CrashedAfterStall is like Crashed, for a process that may have synced nothing since a time.
func (c *Receipts) CrashedAfterStall(since env.Instant) {
	c.crashes = append(c.crashes, undoing{since, c.Now()})
}

// ClockSetForward notes that a wall clock has been set forward. A stored lease ends by the wall
// clock, so those that are running may end early. No ack or deletion is undone.
func (c *Receipts) ClockSetForward() { c.clockSteps = append(c.clockSteps, c.Now()) }

// DiskFails notes that nothing can be made durable until end is called.
func (c *Receipts) DiskFails() (end func()) {
	i := len(c.crashes)
	c.crashes = append(c.crashes, undoing{c.Now(), env.Forever})
	return func() { c.crashes[i].to = c.Now() }
}

// Purged forgets all messages.
func (c *Receipts) Purged() { c.copies, c.stored = nil, nil }

// holds reports whether p was made, and no crash can have undone it.
func (c *Receipts) holds(p promise) bool { return p != promise{} && c.undoneAt(p) == env.Forever }

// Undisturbed reports whether no crash can have undone anything that was asked since a time.
func (c *Receipts) Undisturbed(since env.Instant) bool { return c.holds(promise{since, c.Now()}) }

// undoneAt returns the time of the first crash that may have undone p, or env.Forever.
func (c *Receipts) undoneAt(p promise) env.Instant {
	first := env.Forever
	for _, at := range c.crashes {
		if p.asked <= at.to && at.from <= p.answered.Add(c.Window) {
			first = min(first, at.from)
		}
	}
	return first
}

// cutShortAt is like undoneAt for a lease, which a clock may also end.
func (c *Receipts) cutShortAt(lease promise) env.Instant {
	for _, at := range c.clockSteps {
		if lease.asked <= at {
			return min(at, c.undoneAt(lease))
		}
	}
	return c.undoneAt(lease)
}

func (c *Receipts) isHidden(m *received) bool {
	return !m.inDoubt && c.cutShortAt(m.hidden) == env.Forever && c.Now() < m.hiddenUntil
}

func (c *Receipts) hide(m *received, asked env.Instant, d time.Duration) {
	m.hiddenUntil = asked.Add(d - d/1000) // allows for clock drift
	m.hidden = promise{asked, c.Now()}
}

func (c *Receipts) of(r engine.Receipt) *received { return c.copies[copyID{r.Partition, r.Offset}] }

func nameOf(r engine.Receipt) string {
	return fmt.Sprintf("offset %d of partition %d", r.Offset, r.Partition)
}

// Received checks a delivery of a consume that began at asked, for the given visibility.
func (c *Receipts) Received(d *engine.Delivery, asked env.Instant, visibility time.Duration) error {
	if d.Durable == nil {
		return model.Violate("SQS-11", "offset %d of partition %d has no receipt", d.Offset, d.Partition)
	}
	r := d.Durable.Receipt
	if c.copies == nil {
		c.copies, c.stored = map[copyID]*received{}, map[string]copyID{}
	}
	at, seen := c.stored[string(d.Payload)]
	if seen && !c.Repeats && at.partition == r.Partition && at.offset != r.Offset {
		return model.Violate("INV-15", "%s is a second copy of offset %d", nameOf(r), at.offset)
	}
	c.stored[string(d.Payload)] = copyID{r.Partition, r.Offset}
	if c.of(r) == nil {
		c.copies[copyID{r.Partition, r.Offset}] = &received{}
	}

	m := c.of(r)
	switch first := d.Durable.FirstReceived; {
	case c.holds(m.deleted):
		return model.Violate("SQS-11", "%s was delivered after its deletion", nameOf(r))
	case c.isHidden(m):
		return model.Violate("SQS-10", "%s was delivered %v before the end of its visibility timeout",
			nameOf(r), m.hiddenUntil.Sub(c.Now()))
	case r == m.latest:
		return model.Violate("SQS-11", "two receives of %s have the same receipt", nameOf(r))
	case first.IsZero(), c.holds(m.firstSet) && !first.Equal(m.first):
		return model.Violate("SQS-13", "the first receive of %s changed from %v to %v",
			nameOf(r), m.first, first)
	case !c.holds(m.firstSet):
		m.first, m.firstSet = first, promise{asked, c.Now()}
	}
	m.latest, m.leased, m.length = r, true, visibility
	m.deleted = promise{}
	c.hide(m, asked, visibility)
	return nil
}

// Deleted checks the result of a deletion that began at asked.
func (c *Receipts) Deleted(r engine.Receipt, asked env.Instant, err error) error {
	m := c.of(r)
	gone := errors.Is(err, engine.ErrMessageGone)
	if gone && !m.mayBeDeleted {
		return model.Violate("SQS-11", "%s is gone, although nobody has deleted it", nameOf(r))
	}
	m.mayBeDeleted = true
	if (err == nil || gone) && !c.holds(m.deleted) {
		m.deleted = promise{asked, c.Now()}
	}
	return nil
}

// Acking notes that the client is about to ack the delivery that has the receipt r, which may end
// its lease before the ack returns. Call returned before [Receipts.Acked].
func (c *Receipts) Acking(r engine.Receipt) (returned func()) {
	m := c.of(r)
	if r != m.latest {
		return func() {}
	}
	m.acking++
	return func() { m.acking-- }
}

// Acked checks the result of an ack with the handle of the delivery that has the receipt r.
func (c *Receipts) Acked(r engine.Receipt, asked env.Instant, err error) error {
	if !errors.Is(err, engine.ErrLeaseGone) {
		return c.Deleted(r, asked, err)
	}
	return c.leaseGone(r)
}

// GivingBack notes that the client is about to nack the delivery that has the receipt r. Whether or
// not that takes effect, the message stays hidden until the lease or the pause is over.
func (c *Receipts) GivingBack(r engine.Receipt, pause time.Duration) {
	if m := c.of(r); r == m.latest {
		m.leased, m.hiddenUntil = false, min(m.hiddenUntil, c.Now().Add(pause-pause/1000))
	}
}

// Extended checks the result of an extension with the handle of the delivery that has the receipt
// r. A length of 0 is that with which the lease began.
func (c *Receipts) Extended(
	r engine.Receipt, asked env.Instant, length time.Duration, err error,
) error {
	m := c.of(r)
	switch {
	case errors.Is(err, engine.ErrLeaseGone):
		return c.leaseGone(r)
	case length == 0 && r == m.latest:
		length = m.length
	}
	return c.Changed(r, asked, length, err)
}

// leaseGone checks that the lease of the delivery that has the receipt r may have ended.
func (c *Receipts) leaseGone(r engine.Receipt) error {
	m := c.of(r)
	if r == m.latest && m.leased && !m.mayBeDeleted && m.acking == 0 && c.isHidden(m) {
		return model.Violate("SQS-10", "the lease on %s is gone %v early",
			nameOf(r), m.hiddenUntil.Sub(c.Now()))
	}
	return nil
}

// Changed checks the result of a change of visibility that began at asked.
func (c *Receipts) Changed(
	r engine.Receipt, asked env.Instant, visibility time.Duration, err error,
) error {
	m := c.of(r)
	switch gone := errors.Is(err, engine.ErrMessageGone); {
	case gone && !m.mayBeDeleted:
		return model.Violate("SQS-11", "%s is gone, although nobody has deleted it", nameOf(r))
	case err == nil && c.holds(m.deleted):
		return model.Violate("SQS-11", "the visibility of %s was changed after its deletion", nameOf(r))
	case err == nil:
		m.leased = m.leased && r == m.latest && c.isHidden(m)
		c.hide(m, asked, visibility)
	case !gone && !errors.Is(err, engine.ErrUnavailable):
		m.inDoubt = true
	}
	return nil
}

// Forged checks the result of a call with a receipt that names no message of its topic.
func (c *Receipts) Forged(r engine.Receipt, err error) error {
	if err == nil {
		return model.Violate("SQS-12", "a forged receipt for %s was accepted", nameOf(r))
	}
	return nil
}

// Open returns the number of copies that were received before since but not after, and that nobody
// has tried to delete.
func (c *Receipts) Open(since env.Instant) (n int) {
	for _, m := range c.copies { // order-free: a count
		if !m.mayBeDeleted && m.hidden.asked < since {
			n++
		}
	}
	return n
}
