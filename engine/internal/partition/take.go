package partition

import (
	"errors"

	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
	"narad/inflight"
	"narad/segment"
)

// MaxAttempts limits the attempts of a Take that keeps failing because its log was closed or its
// lease expired during the read.
const MaxAttempts = 3

// IsTransient reports whether a take failed only because its log was closed concurrently. The next
// attempt reopens it.
func IsTransient(err error) bool { return errors.Is(err, segment.ErrClosed) }

// errNoTable reports that the partition's lease table is not in memory.
var errNoTable = errors.New("no consumer state")

// Take leases the next available offset and returns its message, or ErrEmpty if there is none. In a
// plain topic that is the lowest available offset, and in a tracked topic the ledger chooses. Pass
// an open log, or nil to let Take open the log.
func (p *Partition) Take(log *segment.Log, clock *ScanClock, via event.Handout) (Message, error) {
	policy := takePolicy{refillsLeft: maxRefills}
	for {
		m, retry, err := p.tryTake(log, clock, via, policy.mayRefill())
		if retry == retryNever {
			return m, err
		}
		clock.Forget() // a refill can block, even if it fails and the scan goes on elsewhere
		if err := policy.beforeRetry(p, via, retry, err); err != nil {
			return Message{}, err
		}
		log = nil // it may have been closed, so look it up again
	}
}

// takeRetry says whether and how a failed attempt to take a message may be repeated.
type takeRetry uint8

const (
	// retryNever: the attempt's result is final.
	retryNever takeRetry = iota
	// retryFreely: the obstacle is gone. The next attempt seeds the missing lease table, or
	// reserves an offset beyond the unreadable one.
	retryFreely
	// retryAfterRefill: the ledger cannot choose an offset until it is refilled.
	retryAfterRefill
	// retryLimited: the attempt lost a race with its lease's expiry or the closing of its log,
	// which could happen every time.
	retryLimited
)

// takePolicy bounds the retries of one take.
type takePolicy struct {
	failures    int // attempts that ended with retryLimited
	refillsLeft int
}

// mayRefill reports whether the next attempt may ask for a refill. Otherwise it takes what the
// ledger already has.
func (t *takePolicy) mayRefill() bool { return t.refillsLeft > 0 }

// beforeRetry prepares the next attempt after one that failed with cause. If there must be no next
// attempt, it returns the error for take's caller.
func (t *takePolicy) beforeRetry(p *Partition, via event.Handout, retry takeRetry, cause error) error {
	switch retry {
	case retryAfterRefill:
		var err error
		t.refillsLeft, err = p.refillFor(via, t.refillsLeft)
		return err
	case retryLimited:
		t.failures++
		if t.failures == MaxAttempts {
			return cause
		}
		if p.shared.gate.IsClosed() {
			return topicdir.ErrClosed
		}
	}
	return nil
}

// tryTake makes one attempt of Take. It reserves an offset and then reads its record, never the
// other way round (INF-09, INF-10). If it fails, it leaves no reservation behind (E4).
func (p *Partition) tryTake(
	log *segment.Log, clock *ScanClock, via event.Handout, mayRefill bool,
) (Message, takeRetry, error) {
	sh := p.shared
	if log == nil {
		clock.Forget()
		var err error
		log, err = p.Open()
		if errors.Is(err, private.ErrFrozen) {
			return Message{}, retryNever, private.ErrEmpty // a moving partition has nothing to offer
		}
		if err != nil {
			return Message{}, retryNever, err
		}
		sh.env.Point("engine: log resolved, nothing reserved")
	}

	now := clock.now(sh.env)
	p.stamp(now)
	lease, err := p.reserve(log, now, via, mayRefill)
	switch {
	case err == errRefill:
		return Message{}, retryAfterRefill, err
	case err == errNoTable:
		return Message{}, retryFreely, err
	case err != nil:
		return Message{}, retryNever, err
	}

	clock.Forget()
	sh.env.Point("engine: reserved, not read")
	rec, err := p.read(log, lease, via)
	if err != nil || rec.IsTombstone() {
		p.refundUnread(lease)
	}
	if rec.IsTombstone() {
		p.settleTombstone(lease)
		return Message{}, retryFreely, private.ErrOffsetGone
	}
	if err == nil && p.StillLeased(lease) {
		return p.message(lease, rec), retryNever, nil
	}
	if err == nil || errors.Is(err, ErrLeaseExpired) {
		// The lease expired during the read. Whoever holds the offset now does its own read.
		p.Release(lease, event.CauseReadFail)
		return Message{}, retryLimited, private.ErrEmpty
	}
	if settled := p.handleReadError(lease, err); settled {
		return Message{}, retryFreely, err
	}
	if IsTransient(err) {
		return Message{}, retryLimited, err
	}
	return Message{}, retryNever, err
}

// The size of a record is not known before it is read, and no memory budget covers the read buffer.
// A thousand consumers could therefore each hold a megabyte at once. To prevent that, once a
// partition has delivered a message of largeMessage bytes, its reads take one of largeReaders
// permits, which the whole node shares.
const (
	largeMessage = 64 << 10
	largeReaders = 16
)

// read returns a lease's record, or ErrLeaseExpired if the lease ends before the read starts. The
// pump needs no permit: it reads only one message at a time, and waiting would
// delay all topics.
func (p *Partition) read(
	log *segment.Log, lease inflight.Lease, via event.Handout,
) (rec segment.Record, err error) {
	sh := p.shared
	large := p.hasLarge.Load()
	if large && via == event.HandoutScan {
		sh.largeReads.Acquire()
		defer sh.largeReads.Release()
		if !p.StillLeased(lease) {
			return rec, ErrLeaseExpired
		}
	}

	if sh.opts.SharedReads {
		rec, err = log.View(lease.Offset)
	} else {
		rec, err = log.Read(lease.Offset)
	}
	if !large && len(rec.Key)+len(rec.Payload) >= largeMessage {
		p.hasLarge.Store(true)
	}
	return rec, err
}

// reserve leases the next available offset. It reads the high watermark before it locks, which is
// safe because the high watermark only grows. If mayRefill is set and the ledger needs a refill
// first, it returns errRefill.
func (p *Partition) reserve(
	log *segment.Log, now env.Instant, via event.Handout, mayRefill bool,
) (lease inflight.Lease, err error) {
	hw, oldest := log.HighWatermark(), log.Oldest()
	outcome := inflight.Empty
	refill := false
	effect, found := p.onTable(func(table *inflight.Table) (effect inflight.Effect) {
		if p.halted() {
			return 0 // MOV-02
		}
		expired := p.sweepLocked(now)
		if p.queue.deliveryStopped() {
			return expired // PAU-01
		}
		if t := p.queue.tracker; t != nil && mayRefill {
			_, refill = t.ledger.NextRefill(hw, false)
			if refill {
				return expired
			}
		}
		lease, outcome = p.queue.leaseWithinLimits(func() (inflight.Lease, inflight.Outcome) {
			for {
				lease, outcome, more := table.Reserve(now, hw)
				effect |= more
				if outcome != inflight.Reserved || !p.queue.isWithheld(lease.Offset) {
					return lease, outcome
				}
			}
		})
		if t := p.queue.tracker; t != nil && outcome == inflight.Reserved {
			// Record the lease's length now, because the topic's visibility timeout may change
			// before the message is offered.
			t.ledger.SetVisibility(lease.Offset, lease.Expiry.Sub(now))
		}
		if p.shared.listening() {
			p.emitReserve(lease, outcome, now, hw, oldest, via)
		}
		return expired | effect
	})
	if !found {
		return inflight.Lease{}, errNoTable
	}
	p.act(effect)
	if refill {
		return inflight.Lease{}, errRefill
	}
	if outcome != inflight.Reserved {
		return inflight.Lease{}, private.ErrEmpty
	}
	return lease, nil
}

// emitReserve reports a reservation. If records were available but a cap prevented the reservation,
// it reports that cap (OBS-09).
func (p *Partition) emitReserve(
	lease inflight.Lease, outcome inflight.Outcome, now env.Instant, hw, oldest int64,
	via event.Handout,
) {
	switch outcome {
	case inflight.Reserved:
		if !p.shared.detailed() {
			return
		}
		p.shared.emit(event.Leased{
			Key:         p.key,
			Incarnation: p.info.ID,
			Lease:       lease,
			At:          now,
			HW:          hw,
			Oldest:      oldest,
			Handout:     via,
		})
	case inflight.Empty:
	default:
		p.shared.emit(event.Withheld{Key: p.key, Outcome: outcome})
	}
}

// StillLeased reports whether a lease is live now.
func (p *Partition) StillLeased(lease inflight.Lease) bool {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	return p.isLeased(lease, p.shared.env.Now())
}

// isLeased reports whether a lease is live at now. It requires p.queue.mu.
func (p *Partition) isLeased(lease inflight.Lease, now env.Instant) bool {
	if p.queue.table == nil {
		return false
	}
	live, ok := p.queue.table.Lookup(lease.Offset)
	return ok && live.Nonce == lease.Nonce && now < live.Expiry
}

// handleReadError handles a reservation whose record could not be read. It reports whether the
// offset is now settled, in which case the next reservation gets a different one.
func (p *Partition) handleReadError(lease inflight.Lease, err error) (settled bool) {
	var below *segment.FloorError
	var corrupt *segment.CorruptError
	switch {
	case errors.As(err, &below):
		p.jump(below.Oldest)
		return true
	case errors.As(err, &corrupt):
		p.skip(lease, err)
		return true
	}
	// The log was closed or had an I/O error. Neither shows that the record is gone or corrupt, so
	// the offset must not be skipped. Release the reservation instead (LOG-13, LOG-17).
	p.Release(lease, event.CauseReadFail)
	return false
}

// jump advances the frontier past all offsets deleted by retention in one step (INF-32). If two
// requests race, the loser finds its reservation dropped and reserves again (INF-34).
func (p *Partition) jump(oldest int64) {
	sh := p.shared
	effect, _ := p.onTable(func(table *inflight.Table) inflight.Effect {
		if !p.Phase().HasFiles() {
			return 0 // the old log's offsets mean nothing in the successor's lease table
		}
		from := table.Committed()
		jumped, effect := table.JumpTo(oldest)
		switch {
		case !sh.listening():
		case jumped:
			sh.emit(event.FrontierJumped{
				Key:     p.key,
				From:    from,
				Oldest:  oldest,
				Tracked: p.queue.tracker != nil,
			})
		default:
			sh.emit(event.JumpLost{Key: p.key, Oldest: oldest})
		}
		return effect
	})
	p.act(effect)
}

// skip settles an offset whose record is permanently unreadable, so that corruption loses only that
// record (LOG-11, LOG-12).
func (p *Partition) skip(lease inflight.Lease, cause error) {
	sh := p.shared
	effect, _ := p.onTable(func(table *inflight.Table) inflight.Effect {
		if !p.Phase().HasFiles() {
			return 0
		}
		skipped, effect := table.SkipCorrupt(lease.Offset, lease.Nonce)
		if skipped {
			p.doubtLater(lease.Offset)
		}
		if skipped && sh.listening() {
			sh.emit(event.CorruptSkipped{
				Key:       p.key,
				Offset:    lease.Offset,
				Committed: table.Committed(),
				Err:       cause,
			})
		}
		return effect
	})
	p.act(effect)
}

// settleTombstone settles an offset whose record is a tombstone. Only settled messages are
// compacted, so the consumer state must have lost this message's ack (RCL-08).
func (p *Partition) settleTombstone(lease inflight.Lease) {
	effect, _ := p.onTable(func(table *inflight.Table) inflight.Effect {
		if !p.Phase().HasFiles() {
			return 0
		}
		skipped, effect := table.SkipCorrupt(lease.Offset, lease.Nonce)
		if skipped {
			p.shared.emit(event.TombstoneSkipped{Key: p.key, Offset: lease.Offset})
		}
		return effect
	})
	p.act(effect)
}

// Release releases a lease. It does nothing if the lease is gone.
func (p *Partition) Release(lease inflight.Lease, cause event.Cause) {
	effect, _ := p.onTable(func(*inflight.Table) inflight.Effect {
		return p.releaseLocked(lease, cause)
	})
	p.act(effect)
}

// releaseLocked is Release for a caller that holds p.queue.mu. The caller must pass the effect to
// act.
func (p *Partition) releaseLocked(lease inflight.Lease, cause event.Cause) inflight.Effect {
	released, effect := p.queue.table.Release(lease.Offset, lease.Nonce)
	// Unless the cause is CauseRelease, the message never reached a consumer, so it must not count
	// against the limits of the topic or of its key.
	if released && cause != event.CauseRelease {
		p.queue.refund(lease)
		if t := p.queue.tracker; t != nil {
			t.ledger.Refund(lease.Offset)
		}
	}
	if sh := p.shared; released && sh.listening() {
		sh.emit(event.LeaseEnded{
			Key:    p.key,
			Offset: lease.Offset,
			Nonce:  lease.Nonce,
			Cause:  cause,
			At:     sh.env.Now(),
		})
	}
	return effect
}

// Message is a record that has been read for a consumer.
type Message struct {
	Record  segment.Record
	Lease   inflight.Lease // in a replay, only its offset is set
	Tracked bool

	// The fields below are set only for a lease in a tracked partition.
	DeliveryCount int
	Isolated      bool   // see [ledger.Ledger.Delivery]
	Durable       bool   // the lease will be stored
	Sum           uint64 // for the receipt of a durable lease
}

// message adds to a leased record what the ledger knows of it.
func (p *Partition) message(lease inflight.Lease, rec segment.Record) Message {
	m := Message{Record: rec, Lease: lease, Tracked: p.tracked()}
	if !m.Tracked {
		return m
	}
	if p.topic.Settings().DurableLeases {
		m.Durable, m.Sum = true, p.sumOf(lease.Offset, &rec)
	}
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if t := p.queue.tracker; t != nil {
		m.DeliveryCount, m.Isolated = t.ledger.Delivery(lease.Offset)
	}
	return m
}

// ScanClock caches the time, so that a scan of empty partitions reads the clock only once.
type ScanClock struct {
	reading env.Instant
	valid   bool
}

func (c *ScanClock) now(sh *env.Env) env.Instant {
	if !c.valid {
		c.reading, c.valid = sh.Now(), true
	}
	return c.reading
}

// Forget discards the cached time. Every step that can block must call it, so that the next lease
// does not start in the past.
func (c *ScanClock) Forget() { *c = ScanClock{} }

// OpenFilled opens the partition, and refills its ledger so that its counts are current. For quick,
// see refillMode.
func (p *Partition) OpenFilled(quick bool) error {
	_, err := p.Open()
	if err != nil || !p.tracked() {
		return err
	}
	p.Sweep() // attaches a ledger if the topic became tracked while the lease table was open
	if t := p.tracker(); t != nil {
		_, err = t.refillAhead(quick)
	}
	return err
}

// Available returns how many reservations would succeed now within the caps, if the topic's
// throttle has the permits for them.
func (p *Partition) Available() int {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	return p.due()
}

// due returns how many reservations the caps allow now. It requires p.queue.mu.
func (p *Partition) due() int {
	if p.log == nil || p.queue.table == nil || p.halted() || p.queue.deliveryStopped() {
		return 0
	}
	return int(p.queue.table.Available(p.log.HighWatermark(), p.log.Oldest()))
}
