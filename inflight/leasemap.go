package inflight

import (
	mathbits "math/bits"

	"narad/env"
)

// leaseMap is a hash table of leases by offset, using linear probing and a load factor of at most
// one half. Deletion shifts later entries back, so there are no tombstones.
type leaseMap struct {
	slots []leaseSlot // length is zero or a power of two; a zero nonce marks a free slot
	count int
}

type leaseSlot struct {
	Lease
	since env.Instant // when it was granted or resumed
}

const minLeaseSlots = 8

// fibonacci is 2^64 divided by the golden ratio.
const fibonacci = 0x9e3779b97f4a7c15

// home returns the slot where probing for offset starts. Fibonacci hashing spreads out consecutive
// offsets, which are the common case.
func (m *leaseMap) home(offset int64) int {
	indexBits := uint(mathbits.TrailingZeros(uint(len(m.slots))))
	hash := uint64(offset) * fibonacci
	return int(hash >> (64 - indexBits)) // the top bits are the best mixed
}

// get returns the lease of an offset, or nil. The pointer is valid until the next put or remove.
func (m *leaseMap) get(offset int64) *Lease {
	if m.count == 0 {
		return nil
	}
	for i := m.home(offset); ; i = (i + 1) & (len(m.slots) - 1) {
		l := &m.slots[i]
		switch {
		case l.Nonce == 0:
			return nil
		case l.Offset == offset:
			return &l.Lease
		}
	}
}

// put adds a lease. Its offset must not already have one.
func (m *leaseMap) put(l Lease, since env.Instant) {
	if 2*(m.count+1) > len(m.slots) {
		m.resize(max(minLeaseSlots, 2*len(m.slots)))
	}
	i := m.home(l.Offset)
	for m.slots[i].Nonce != 0 {
		i = (i + 1) & (len(m.slots) - 1)
	}
	m.slots[i] = leaseSlot{l, since}
	m.count++
}

// remove deletes the lease of an offset, which must have one.
func (m *leaseMap) remove(offset int64) {
	mask := len(m.slots) - 1
	hole := m.home(offset)
	for m.slots[hole].Offset != offset || m.slots[hole].Nonce == 0 {
		hole = (hole + 1) & mask
	}

	// A lookup stops at the first free slot, so the hole must not cut off later entries from their
	// home. An entry may move back into the hole unless its home lies after the hole.
	for i := (hole + 1) & mask; m.slots[i].Nonce != 0; i = (i + 1) & mask {
		fromHome := (i - m.home(m.slots[i].Offset)) & mask
		fromHole := (i - hole) & mask
		if fromHome >= fromHole {
			m.slots[hole] = m.slots[i]
			hole = i
		}
	}
	m.slots[hole] = leaseSlot{}
	m.count--
}

// removeBelow deletes the leases of all offsets below bound.
func (m *leaseMap) removeBelow(bound int64) {
	for i := range m.slots {
		// A removal may shift another entry into this slot.
		for m.slots[i].Nonce != 0 && m.slots[i].Offset < bound {
			m.remove(m.slots[i].Offset)
		}
	}
}

// countFrom counts the leases of offsets at or above from.
func (m *leaseMap) countFrom(from int64) (n int64) {
	for i := range m.slots {
		if m.slots[i].Nonce != 0 && m.slots[i].Offset >= from {
			n++
		}
	}
	return n
}

func (m *leaseMap) resize(slots int) {
	old := m.slots
	m.slots = make([]leaseSlot, slots)
	m.count = 0
	for _, l := range old {
		if l.Nonce != 0 {
			m.put(l.Lease, l.since)
		}
	}
}
