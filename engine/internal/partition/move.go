package partition

import (
	"time"

	"narad/engine/age"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
)

// This file is the old owner's side of moving an unreplicated partition to another node, the
// target. Permit lets the target copy the files while the partition is still served, and Manifest
// tells it what to copy. StopServing then takes the partition through the phases Frozen and Sealed,
// so that the target's last copy is complete.

// drainPoll is how often StopServing checks a frozen partition for leases and commits in progress.
const drainPoll = time.Millisecond

// inEpoch runs do under p.queue.mu if the partition is local and in the given epoch.
func (p *Partition) inEpoch(epoch uint64, do func()) error {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if !p.Phase().HasFiles() || p.epoch != epoch {
		return private.ErrElsewhere
	}
	do()
	return nil
}

// Permit durably records that the target of a move may copy the partition. From then on this node
// serves the partition only until the time permit, which a later call can extend unless it has
// passed. The caller must exclude other changes to topics.
func (p *Partition) Permit(epoch uint64, permit env.Instant) error {
	err := p.inEpoch(epoch, func() {
		if p.permitted() {
			p.permit = permit
			p.countLeases()
		}
	})
	if err != nil {
		return err
	}
	p.awaitCompaction()
	return p.shared.dirs.NoteOffer(*p.info, p.index, epoch)
}

// HaltedIn reports whether the partition is in the given epoch, and has stopped serving in it.
func (p *Partition) HaltedIn(epoch uint64) (halted bool) {
	_ = p.inEpoch(epoch, func() { halted = p.halted() })
	return halted
}

// StopServing first stops new commits and leases (phase Frozen). It then waits for the commits in
// progress and, until the given time, for the live leases to end. Finally it stops acks too (phase
// Sealed).
func (p *Partition) StopServing(epoch uint64, until env.Instant) error {
	sh := p.shared
	for !sh.gate.IsClosed() {
		err := p.inEpoch(epoch, func() { p.tryStopServing(until) })
		if err != nil || p.Phase() == event.Sealed {
			return err
		}
		sh.env.Sleep(drainPoll)
	}
	return topicdir.ErrClosed
}

// tryStopServing enters phase Frozen, and then phase Sealed if no commit is in progress and no
// lease is live. After graceEnd it no longer waits for leases. It requires p.queue.mu.
func (p *Partition) tryStopServing(graceEnd env.Instant) {
	p.enter(max(p.Phase(), event.Frozen)) // never go back from Sealed
	if p.committing() {
		return
	}
	leased := p.queue.table != nil && p.queue.table.Leases() > 0
	if !leased || p.shared.env.Now() >= graceEnd {
		p.enter(event.Sealed)
	}
}

// Manifest opens the partition and describes it for copying; see the engine's method of that name.
func (p *Partition) Manifest(
	epoch uint64, clock *age.Clock,
) (m topicdir.Manifest, presentMs int64, err error) {
	sh := p.shared
	var open *ledger.State
	// The partition may be closed again before inEpoch takes the lock.
	for read := false; !read && err == nil; {
		p.stamp(sh.env.Now())
		if _, err := p.Open(); err != nil {
			return m, 0, err
		}
		err = p.inEpoch(epoch, func() {
			read = p.log != nil && p.queue.table != nil
			if !read {
				return
			}
			s := p.queue.table.Snapshot(nil)
			m.Committed = s.Committed
			m.Ahead = s.Ahead
			m.Sealed = p.Phase() == event.Sealed
			m.Files, m.End = p.log.Files()
			if t := p.queue.tracker; t != nil {
				open = new(t.ledger.Snapshot(sh.env.Now(), sh.env.Wall().UnixMilli()))
			}
			presentMs = clock.Present(p.topic.Settings().RetentionMs, p.shift)
		})
	}
	if open != nil {
		m.Ledger = ledger.Encode(p.identity(), *open)
	}
	if err != nil {
		return m, 0, err
	}
	endings, err := p.endings() // after the consumer state, which they must cover
	if !p.isAssumed(endings) {
		m.Endings = endings.Encode(p.identity())
	}
	return m, presentMs, err
}
