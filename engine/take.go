package engine

import (
	"errors"
	"sync/atomic"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/inflight"
	"narad/internal/private"
	"narad/segment"
)

// takeAttempts limits how often take retries because its log was closed or its lease expired.
const takeAttempts = 3

// transient reports whether a take failed only because its log was closed concurrently. The next
// attempt reopens it.
func transient(err error) bool { return errors.Is(err, segment.ErrClosed) }

// errNoTable reports that the partition's lease table is not in memory.
var errNoTable = errors.New("no consumer state")

// take leases the lowest available offset and returns its message, or ErrEmpty if there is none.
// Pass an open log, or nil to let take open the log.
func (p *partition) take(log *segment.Log, clock *scanClock, via event.Handout) (*Delivery, error) {
	policy := takePolicy{refillsLeft: maxRefills}
	for {
		d, retry, err := p.tryTake(log, clock, via, policy.mayRefill())
		if retry == retryNever {
			return d, err
		}
		if err := policy.beforeRetry(p, via, retry, err); err != nil {
			return nil, err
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
func (t *takePolicy) beforeRetry(p *partition, via event.Handout, retry takeRetry, cause error) error {
	switch retry {
	case retryAfterRefill:
		var err error
		t.refillsLeft, err = p.refillFor(via, t.refillsLeft)
		return err
	case retryLimited:
		t.failures++
		if t.failures == takeAttempts {
			return cause
		}
		if p.topic.engine.gate.isClosed() {
			return ErrClosed
		}
	}
	return nil
}

// tryTake makes one attempt. It reserves an offset and then reads its record, never the other way
// round (INF-09, INF-10). If it fails, it leaves no reservation behind (E4).
func (p *partition) tryTake(
	log *segment.Log, clock *scanClock, via event.Handout, mayRefill bool,
) (*Delivery, takeRetry, error) {
	e := p.topic.engine
	if log == nil {
		clock.forget()
		var err error
		log, err = p.open()
		if errors.Is(err, private.ErrFrozen) {
			return nil, retryNever, ErrEmpty // a moving partition has nothing to offer
		}
		if err != nil {
			return nil, retryNever, err
		}
		e.env.Point("engine: log resolved, nothing reserved")
	}

	now := clock.now(e.env)
	p.stamp(now)
	lease, err := p.reserve(log, now, via, mayRefill)
	switch {
	case err == errRefill:
		return nil, retryAfterRefill, err
	case err == errNoTable:
		return nil, retryFreely, err
	case err != nil:
		return nil, retryNever, err
	}

	clock.forget()
	e.env.Point("engine: reserved, not read")
	rec, err := p.read(log, lease, via)
	if rec.IsTombstone() {
		p.settleTombstone(lease)
		return nil, retryFreely, ErrOffsetGone
	}
	if err == nil && p.stillLeased(lease) {
		return p.delivery(lease, rec), retryNever, nil
	}
	if err == nil || errors.Is(err, errLeaseExpired) {
		// The lease expired during the read. Whoever holds the offset now does its own read.
		p.release(lease, event.CauseReadFail)
		return nil, retryLimited, ErrEmpty
	}
	if settled := p.handleReadError(lease, err); settled {
		return nil, retryFreely, err
	}
	if transient(err) {
		return nil, retryLimited, err
	}
	return nil, retryNever, err
}

// A read's size is not known in advance, and nothing accounts for its buffer. Partitions that have
// delivered a message of largeMessage bytes therefore share largeReaders turns, so that a thousand
// consumers cannot each have a megabyte in flight.
const (
	largeMessage = 64 << 10
	largeReaders = 16
)

// readTurns hands out the turns for large reads in rotation.
type readTurns struct {
	next  atomic.Uint32
	turns [largeReaders]*env.Mutex
}

func (r *readTurns) init(e *env.Env) {
	for i := range r.turns {
		r.turns[i] = e.NewMutex()
	}
}

// read returns a lease's record, or errLeaseExpired if the lease ends before the read starts. The
// pump reads one message at a time for all topics, so it does not wait for a turn.
func (p *partition) read(
	log *segment.Log, lease inflight.Lease, via event.Handout,
) (rec segment.Record, err error) {
	e := p.topic.engine
	large := p.hasLarge.Load()
	if large && via == event.HandoutScan {
		turn := e.reads.turns[e.reads.next.Add(1)%largeReaders]
		turn.Lock()
		defer turn.Unlock()
		if !p.stillLeased(lease) {
			return rec, errLeaseExpired
		}
	}

	if e.opts.SharedReads {
		rec, err = log.View(lease.Offset)
	} else {
		rec, err = log.Read(lease.Offset)
	}
	if !large && len(rec.Key)+len(rec.Payload) >= largeMessage {
		p.hasLarge.Store(true)
	}
	return rec, err
}

// reserve leases the lowest available offset. Reading the high watermark before locking is safe
// because it only grows. If mayRefill is set, it returns errRefill for a ledger that needs one.
func (p *partition) reserve(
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
		if p.queue.deliveryPaused() {
			return expired // PAU-01
		}
		if t := p.queue.tracker; t != nil && mayRefill {
			_, refill = t.ledger.NextRefill(hw, false)
			if refill {
				return expired
			}
		}
		lease, outcome, effect = table.Reserve(now, hw)
		if t := p.queue.tracker; t != nil && outcome == inflight.Reserved {
			// The topic's visibility timeout may change before the message is offered.
			t.ledger.SetVisibility(lease.Offset, lease.Expiry.Sub(now))
		}
		if p.topic.engine.listening() {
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
		return inflight.Lease{}, ErrEmpty
	}
	return lease, nil
}

// emitReserve reports a reservation, or the cap that withheld one despite available records
// (OBS-09).
func (p *partition) emitReserve(
	lease inflight.Lease, outcome inflight.Outcome, now env.Instant, hw, oldest int64,
	via event.Handout,
) {
	switch outcome {
	case inflight.Reserved:
		if !p.topic.engine.detailed() {
			return
		}
		p.topic.engine.emit(event.Leased{
			Key:         p.key,
			Incarnation: p.topic.info.ID,
			Lease:       lease,
			At:          now,
			HW:          hw,
			Oldest:      oldest,
			Handout:     via,
		})
	case inflight.Empty:
	default:
		p.topic.engine.emit(event.Withheld{Key: p.key, Outcome: outcome})
	}
}

// stillLeased reports whether a lease is live now.
func (p *partition) stillLeased(lease inflight.Lease) bool {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	return p.isLeased(lease, p.topic.engine.env.Now())
}

// isLeased reports whether a lease is live at now. It requires p.queue.mu.
func (p *partition) isLeased(lease inflight.Lease, now env.Instant) bool {
	if p.queue.table == nil {
		return false
	}
	live, ok := p.queue.table.Lookup(lease.Offset)
	return ok && live.Nonce == lease.Nonce && now < live.Expiry
}

// handleReadError handles a reservation whose record could not be read. It reports whether the
// offset is now settled, in which case the next reservation gets a different one.
func (p *partition) handleReadError(lease inflight.Lease, err error) (settled bool) {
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
	// A closed log is not a gap and an I/O error is not corruption, so release the reservation
	// (LOG-13, LOG-17).
	p.release(lease, event.CauseReadFail)
	return false
}

// jump advances the frontier past all offsets deleted by retention in one step (INF-32). If two
// requests race, the loser finds its reservation dropped and reserves again (INF-34).
func (p *partition) jump(oldest int64) {
	e := p.topic.engine
	effect, _ := p.onTable(func(table *inflight.Table) inflight.Effect {
		if !p.phase().HasFiles() {
			return 0 // the old log's offsets mean nothing in the successor's lease table
		}
		from := table.Committed()
		jumped, effect := table.JumpTo(oldest)
		switch {
		case !e.listening():
		case jumped:
			e.emit(event.FrontierJumped{
				Key:     p.key,
				From:    from,
				Oldest:  oldest,
				Tracked: p.queue.tracker != nil,
			})
		default:
			e.emit(event.JumpLost{Key: p.key, Oldest: oldest})
		}
		return effect
	})
	p.act(effect)
}

// skip settles an offset whose record is permanently unreadable, so that corruption loses only that
// record (LOG-11, LOG-12).
func (p *partition) skip(lease inflight.Lease, cause error) {
	e := p.topic.engine
	effect, _ := p.onTable(func(table *inflight.Table) inflight.Effect {
		if !p.phase().HasFiles() {
			return 0
		}
		skipped, effect := table.SkipCorrupt(lease.Offset, lease.Nonce)
		if skipped && e.listening() {
			e.emit(event.CorruptSkipped{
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

// settleTombstone settles an offset again whose ack the consumer state has lost (RCL-08).
func (p *partition) settleTombstone(lease inflight.Lease) {
	effect, _ := p.onTable(func(table *inflight.Table) inflight.Effect {
		if !p.phase().HasFiles() {
			return 0
		}
		skipped, effect := table.SkipCorrupt(lease.Offset, lease.Nonce)
		if skipped {
			p.topic.engine.emit(event.TombstoneSkipped{Key: p.key, Offset: lease.Offset})
		}
		return effect
	})
	p.act(effect)
}

// release releases a lease. It does nothing if the lease is gone.
func (p *partition) release(lease inflight.Lease, cause event.Cause) {
	effect, _ := p.onTable(func(*inflight.Table) inflight.Effect {
		return p.releaseLocked(lease, cause)
	})
	p.act(effect)
}

// releaseLocked is release for a caller that holds p.queue.mu, and acts on the effect.
func (p *partition) releaseLocked(lease inflight.Lease, cause event.Cause) inflight.Effect {
	released, effect := p.queue.table.Release(lease.Offset, lease.Nonce)
	if e := p.topic.engine; released && e.listening() {
		e.emit(event.LeaseEnded{
			Key:    p.key,
			Offset: lease.Offset,
			Nonce:  lease.Nonce,
			Cause:  cause,
			At:     e.env.Now(),
		})
	}
	return effect
}

// delivery builds the consumer's view of a leased record.
func (p *partition) delivery(lease inflight.Lease, rec segment.Record) *Delivery {
	d := &Delivery{
		Topic:     p.key.Topic,
		Partition: p.index,
		Offset:    lease.Offset,
		Key:       rec.Key,
		Payload:   rec.Payload,
		Timestamp: time.UnixMilli(rec.CommittedMs),
		Handle:    inflight.Handle{Partition: p.index, Offset: lease.Offset, Nonce: lease.Nonce},
	}
	if p.tracked() {
		p.describe(d, &rec)
	}
	return d
}
