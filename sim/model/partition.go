package model

import (
	"maps"
	"slices"
	"time"
)

// Lease is the model's view of a lease. Times are nanoseconds on the owner's monotonic clock.
type Lease struct {
	Nonce  int64
	Expiry int64
}

// Partition models one partition on one node, across restarts. Methods that record an event (Ack,
// Extend, …) return a [Violation] if the event was not allowed.
type Partition struct {
	Visibility time.Duration

	HW        int64 // the highest high watermark ever announced (exclusive)
	open      bool  // the current process has a lease table
	committed int64 // frontier of the lease table
	settled   int   // how many offsets are settled above the frontier
	// offsets above the frontier that the current process skipped as corrupt; they count towards no
	// cap and are not stored
	skips  map[int64]bool
	leases map[int64]Lease
	// every offset above the frontier and below this one is leased or settled
	low     int64
	offsets []offset       // per-offset state; use at and of
	nonces  map[int64]bool // every nonce ever used

	// the committer's latest snapshot, minus the offsets that did not fit its slot
	taken   *Snapshot
	cut     bool      // some offsets did not fit
	whole   *Snapshot // the newest snapshot that the current process read or wrote in full
	Cached  *Snapshot // the newest snapshot known to be in the page cache
	Durable *Snapshot // the newest snapshot known to be on the disk
	exact   *Snapshot // after a graceful stop: the snapshot that the next start must find

	ledger
}

// NewPartition returns the model of an empty partition.
func NewPartition(visibility time.Duration) *Partition {
	empty := func() *Snapshot { return &Snapshot{Committed: -1} }
	return &Partition{
		Visibility: visibility, committed: -1,
		leases: map[int64]Lease{}, nonces: map[int64]bool{}, skips: map[int64]bool{},
		Cached: empty(), Durable: empty(),
	}
}

// Committed returns the frontier, and whether the partition has a lease table now.
func (p *Partition) Committed() (int64, bool) { return p.committed, p.open }

// IsSettled reports whether the offset is settled in the current process.
func (p *Partition) IsSettled(offset int64) bool {
	return offset <= p.committed || p.of(offset).settled || p.of(offset).closed || p.skips[offset]
}

// Lease returns the live lease of an offset.
func (p *Partition) Lease(offset int64) (Lease, bool) {
	l, ok := p.leases[offset]
	return l, ok
}

// Skips returns the number of offsets above the frontier that the current process skipped as
// corrupt.
func (p *Partition) Skips() int { return len(p.skips) }

// Leases returns the number of leases that have not ended.
func (p *Partition) Leases() int { return len(p.leases) }

// Advance records that the high watermark is now hw.
func (p *Partition) Advance(hw int64) error {
	// INV-04 holds across a power loss too: no offset below the high watermark is reused.
	if hw < p.HW {
		return Violate("INV-04", "high watermark went from %d back to %d", p.HW, hw)
	}
	p.HW = hw
	return nil
}

// Ahead returns how many offsets are settled above the frontier.
func (p *Partition) Ahead() int { return p.settled }

// KnowsNonce reports whether a nonce was ever used.
func (p *Partition) KnowsNonce(nonce int64) bool { return p.nonces[nonce] }

// Overdue returns an offset whose lease expired more than slack before now and was not released.
func (p *Partition) Overdue(now, slack int64) (int64, bool) {
	for _, o := range slices.Sorted(maps.Keys(p.leases)) {
		if now > p.leases[o].Expiry+slack {
			return o, true
		}
	}
	return 0, false
}

// Reserve records a new lease. It returns how the previous lease of the offset ended: the cause, if
// this is a redelivery.
func (p *Partition) Reserve(offset int64, l Lease, now, low, hw int64, maxInFlight, maxAhead int) (Ending, error) {
	if p.open && (offset < low || offset >= hw || hw > p.HW) {
		return 0, Violate("INV-04", "offset %d leased, retained is [%d, %d), confirmed is %d",
			Offset(offset), low, hw, p.HW)
	}
	return p.ReserveUnseen(offset, l, now, maxInFlight, maxAhead)
}

// ReserveUnseen is like Reserve but skips the retained-range check, for leases whose offset was not
// chosen from this partition's log.
func (p *Partition) ReserveUnseen(offset int64, l Lease, now int64, maxInFlight, maxAhead int) (Ending, error) {
	if !p.open {
		return 0, Violate("INV-05", "offset %d leased without a lease table", Offset(offset))
	}
	if p.IsSettled(offset) {
		return 0, Violate("INV-07", "offset %d leased after it was settled (frontier %d)", Offset(offset), p.committed)
	}
	if held, ok := p.leases[offset]; ok {
		return 0, Violate("INV-05", "offset %d leased under nonce %d while nonce %d holds it for another %v",
			Offset(offset), l.Nonce, held.Nonce, time.Duration(held.Expiry-now))
	}
	if p.nonces[l.Nonce] {
		return 0, Violate("INV-05", "nonce %d of offset %d was used before on this partition", l.Nonce, Offset(offset))
	}
	if l.Expiry != now+int64(p.Visibility) {
		return 0, Violate("INV-05", "lease of offset %d lasts %v, expected %v",
			Offset(offset), time.Duration(l.Expiry-now), p.Visibility)
	}
	if err := p.capped(offset, maxInFlight, maxAhead); err != nil {
		return 0, err
	}

	p.nonces[l.Nonce] = true
	p.leases[offset] = l
	e := p.at(offset)
	why := e.last
	e.last = Live
	e.leased = true
	if why == Live || why == Acked { // DEL-02, DEL-03
		return why, Violate("INV-15", "offset %d leased again without a cause, its last lease was %s",
			Offset(offset), why)
	}
	return why, nil
}

// Resume records a lease that a new lease table has taken over (RTY-17).
func (p *Partition) Resume(offset int64, l Lease) error {
	if p.IsSettled(offset) || p.IsSettledForGood(offset) {
		return Violate("RTY-17", "the lease of offset %d was resumed after it was settled", Offset(offset))
	}
	p.nonces[l.Nonce] = true
	p.leases[offset] = l
	e := p.at(offset)
	e.last = Live
	e.leased = true
	return nil
}

// capped checks the caps, and that the engine leased the lowest offset that is neither leased nor
// settled (INV-16).
func (p *Partition) capped(offset int64, maxInFlight, maxAhead int) error {
	if len(p.leases) >= maxInFlight {
		return Violate("INV-16", "offset %d leased beyond the cap of %d leases", Offset(offset), maxInFlight)
	}
	if p.tracked {
		return nil
	}
	hole := p.lowest()
	if offset != hole { // ORD-08, CON-17
		return Violate("INV-16", "offset %d leased, the lowest unresolved one is %d", Offset(offset), hole)
	}
	if p.settled >= maxAhead && offset != p.committed+1 {
		return Violate("INV-16", "offset %d leased beyond the acked-ahead cap of %d, the hole is %d",
			Offset(offset), maxAhead, Offset(p.committed+1))
	}
	return nil
}

// free ends the lease of an offset that is not settled.
func (p *Partition) free(offset int64, how Ending) {
	delete(p.leases, offset)
	p.at(offset).last = how
	p.low = min(p.low, offset)
}

// Ack records an accepted ack, and checks the frontier that the engine reports after it.
func (p *Partition) Ack(offset, nonce, committed, now int64) error {
	if err := p.holds("ack", offset, nonce, now); err != nil {
		return err
	}
	delete(p.leases, offset)
	e := p.at(offset)
	e.last = Acked
	e.acked = true
	if p.tracked {
		e.closed = true
		e.known, e.frontier = false, committed // see Returned
		p.announced = committed
		return p.Follow(committed)
	}
	p.settle(offset)
	if p.committed != committed { // INV-07: the frontier covers exactly the contiguous settled run
		return Violate("INV-07", "after the ack of %d the frontier is %d, expected %d",
			Offset(offset), committed, p.committed)
	}
	return nil
}

// settle marks an offset of a plain partition as settled, and moves the frontier.
func (p *Partition) settle(offset int64) {
	p.mark(offset)
	p.advance()
}

// advance moves the frontier over the contiguous settled run.
func (p *Partition) advance() {
	for p.of(p.committed+1).settled || p.skips[p.committed+1] {
		p.committed++
		p.pass(p.committed)
	}
}

// holds checks that (offset, nonce) names a live lease (INV-06).
func (p *Partition) holds(op string, offset, nonce, now int64) error {
	l, ok := p.leases[offset]
	switch {
	case !ok:
		return Violate("INV-06", "%s of offset %d was accepted, but the offset is not leased (%s)",
			op, Offset(offset), p.of(offset).last)
	case l.Nonce != nonce:
		return Violate("INV-06", "%s of offset %d with nonce %d was accepted, the lease has nonce %d",
			op, Offset(offset), nonce, l.Nonce)
	case now >= l.Expiry:
		return Violate("INV-06", "%s of offset %d was accepted %v after its lease expired",
			op, Offset(offset), time.Duration(now-l.Expiry))
	}
	return nil
}

// Extend records an accepted extend (INF-16).
func (p *Partition) Extend(offset, nonce, expiry, now int64) error {
	return p.ExtendFor(offset, nonce, expiry, now, p.Visibility)
}

// ExtendFor is like Extend, for a lease that must now last for d.
func (p *Partition) ExtendFor(offset, nonce, expiry, now int64, d time.Duration) error {
	if err := p.holds("extend", offset, nonce, now); err != nil {
		return err
	}
	if expiry != now+int64(d) {
		return Violate("INV-06", "extend of offset %d renewed the lease for %v, expected %v",
			Offset(offset), time.Duration(expiry-now), d)
	}
	p.leases[offset] = Lease{Nonce: nonce, Expiry: expiry}
	return nil
}

// End records that a lease was nacked, or released by the owner.
func (p *Partition) End(offset, nonce, now int64, how Ending) error {
	if how == Nacked {
		if err := p.holds("nack", offset, nonce, now); err != nil {
			return err
		}
	} else if l, ok := p.leases[offset]; !ok || l.Nonce != nonce {
		return Violate("INV-18", "offset %d given back under nonce %d, which does not hold it", Offset(offset), nonce)
	}
	p.free(offset, how)
	return nil
}

// Expire records that a lease sweep at now released count leases.
func (p *Partition) Expire(count int, now int64) error {
	released := 0
	for o, l := range p.leases { // order-free: counts and deletes
		if now >= l.Expiry {
			p.free(o, Expired)
			released++
		}
	}
	// INV-06: a lease is released once, at its current expiry and never earlier
	if released != count {
		return Violate("INV-06", "a lease sweep released %d leases, but %d had expired", count, released)
	}
	return nil
}

// Refuse records an ack, extend or nack that the engine rejected as "gone".
func (p *Partition) Refuse(offset, nonce, now int64) error {
	if l, ok := p.leases[offset]; ok && l.Nonce == nonce && now < l.Expiry {
		return Violate("INV-06", "a handle of offset %d was refused %v before its lease expired",
			Offset(offset), time.Duration(l.Expiry-now))
	}
	return nil
}

// Skip records an offset that can never be read, and checks the frontier after it (LOG-11, INF-35).
func (p *Partition) Skip(offset, committed int64) error {
	_, leased := p.leases[offset]
	dying := !leased && p.tracked && p.Message(offset).mayDie() // read for its dead letter
	if !leased && !dying {
		return Violate("INV-05", "offset %d was skipped without a reservation", Offset(offset))
	}
	e := p.at(offset)
	e.skipped = true
	e.last = Skipped
	delete(p.leases, offset)
	if p.tracked {
		e.closed = true
		return p.Follow(committed)
	}
	p.skips[offset] = true
	p.advance()
	if p.committed != committed {
		return Violate("INV-07", "after offset %d was skipped the frontier is %d, expected %d",
			Offset(offset), committed, p.committed)
	}
	return nil
}

// Reservable returns the offset that the engine must lease next. It returns false when there is
// none or a cap forbids it. An expired lease counts until the owner has released it.
func (p *Partition) Reservable(maxInFlight, maxAhead int) (int64, bool) {
	if !p.open || len(p.leases) >= maxInFlight {
		return 0, false
	}
	hole := p.lowest()
	// At the acked-ahead cap, only the offset that lets the frontier move may be leased.
	belowCap := p.settled < maxAhead || hole == p.committed+1
	return hole, hole < p.HW && belowCap
}

// Available returns how many offsets the engine could lease in succession.
func (p *Partition) Available(maxInFlight, maxAhead int) int {
	if _, ok := p.Reservable(maxInFlight, maxAhead); !ok {
		return 0
	}
	if p.settled >= maxAhead {
		return 1
	}
	free := int(p.HW-p.committed-1) - p.settled - len(p.skips) - len(p.leases)
	return min(free, maxInFlight-len(p.leases))
}

// AheadOffsets returns the offsets that are settled above the frontier, sorted.
func (p *Partition) AheadOffsets() []int64 {
	list := make([]int64, 0, p.settled)
	for o, e := range p.above(p.committed) {
		if e.settled {
			list = append(list, o)
		}
	}
	return list
}

// Leased returns the offsets that are leased, sorted.
func (p *Partition) Leased() []int64 { return slices.Sorted(maps.Keys(p.leases)) }

// Dropped is a lease ended by a frontier jump.
type Dropped struct {
	Offset int64
	Nonce  int64
}

// Jump records that the frontier moved from `from` to oldest-1 because retention removed everything
// below oldest. It returns the leases that this ended (INF-32, INF-33).
func (p *Partition) Jump(from, oldest int64) ([]Dropped, error) {
	if p.tracked {
		if err := p.Follow(from); err != nil {
			return nil, err
		}
	}
	switch {
	case !p.open:
		return nil, Violate("INV-29", "the frontier jumped without a lease table")
	case from != p.committed:
		return nil, Violate("INV-29", "the frontier jumped from %d, it was %d", from, p.committed)
	case oldest-1 <= from || oldest > p.HW:
		return nil, Violate("INV-29", "the frontier jumped from %d to %d, the high watermark is %d",
			from, oldest-1, p.HW)
	}

	for o := from + 1; o < oldest; o++ {
		if !p.IsSettled(o) {
			p.at(o).skipped = true
		}
		p.pass(o)
	}
	var dropped []Dropped
	for _, o := range slices.Sorted(maps.Keys(p.leases)) {
		if o < oldest {
			dropped = append(dropped, Dropped{o, p.leases[o].Nonce})
			delete(p.leases, o)
			p.at(o).last = GivenBack
		}
	}
	p.committed = oldest - 1
	p.advance()
	return dropped, nil
}

// Successor returns the model of the partition at its next owner, which has the records below hw.
// It has no leases until it resumes them. If whole is set, it must have every ack of the old owner.
func (p *Partition) Successor(hw int64, whole bool) *Partition {
	next := NewPartition(p.Visibility)
	next.HW = hw
	next.offsets = slices.Clone(p.offsets[:min(hw, int64(len(p.offsets)))])
	next.ledger = p.successor(hw, whole)
	for _, e := range next.above(-1) {
		e.known, e.closed, e.leased = false, false, false
		if e.last == Live {
			e.last = Moved
		}
	}
	switch {
	case whole && p.open:
		next.Cached = p.Stopping()
	case whole:
		next.Cached = p.Cached
	}
	// With a ledger the frontier may lag (RTY-14), and a merge of runs can still raise it after the
	// last copy.
	if p.everTracked && next.Cached.Committed > p.announced {
		next.Cached = &Snapshot{Committed: p.announced, Ahead: next.Cached.Ahead}
	}
	next.Durable = next.Cached
	return next
}
