package inflight

import mathbits "math/bits"

// leaseMap is a hash table of leases by offset, using linear probing and a load factor of at most
// one half. Deletion shifts later entries back, so there are no tombstones.
type leaseMap struct {
	slots []Lease // length is zero or a power of two; a zero nonce marks a free slot
	count int
}

const minLeaseSlots = 8

// home returns the slot where probing for offset starts. Fibonacci hashing spreads out consecutive
// offsets, which are the common case.
func (t *leaseMap) home(offset int64) int {
	return int(uint64(offset) * 0x9e3779b97f4a7c15 >> (64 - uint(mathbits.TrailingZeros(uint(len(t.slots))))))
}

// get returns the lease of an offset, or nil. The pointer is valid until the next put or remove.
func (t *leaseMap) get(offset int64) *Lease {
	if t.count == 0 {
		return nil
	}
	for i := t.home(offset); ; i = (i + 1) & (len(t.slots) - 1) {
		switch l := &t.slots[i]; {
		case l.Nonce == 0:
			return nil
		case l.Offset == offset:
			return l
		}
	}
}

// put adds a lease. Its offset must not already have one.
func (t *leaseMap) put(l Lease) {
	if 2*(t.count+1) > len(t.slots) {
		t.resize(max(minLeaseSlots, 2*len(t.slots)))
	}
	i := t.home(l.Offset)
	for t.slots[i].Nonce != 0 {
		i = (i + 1) & (len(t.slots) - 1)
	}
	t.slots[i] = l
	t.count++
}

// remove deletes the lease of an offset, which must have one.
func (t *leaseMap) remove(offset int64) {
	mask := len(t.slots) - 1
	hole := t.home(offset)
	for t.slots[hole].Offset != offset || t.slots[hole].Nonce == 0 {
		hole = (hole + 1) & mask
	}
	for i := (hole + 1) & mask; t.slots[i].Nonce != 0; i = (i + 1) & mask {
		// The entry at i may fill the hole unless its probe begins after the hole.
		if home := t.home(t.slots[i].Offset); (i-home)&mask >= (i-hole)&mask {
			t.slots[hole] = t.slots[i]
			hole = i
		}
	}
	t.slots[hole] = Lease{}
	t.count--
}

// removeBelow deletes the leases of all offsets below bound.
func (t *leaseMap) removeBelow(bound int64) {
	for i := range t.slots {
		// A removal may shift another entry into this slot.
		for t.slots[i].Nonce != 0 && t.slots[i].Offset < bound {
			t.remove(t.slots[i].Offset)
		}
	}
}

// countFrom counts the leases of offsets at or above from.
func (t *leaseMap) countFrom(from int64) (n int64) {
	for i := range t.slots {
		if t.slots[i].Nonce != 0 && t.slots[i].Offset >= from {
			n++
		}
	}
	return n
}

func (t *leaseMap) resize(slots int) {
	old := t.slots
	t.slots, t.count = make([]Lease, slots), 0
	for _, l := range old {
		if l.Nonce != 0 {
			t.put(l)
		}
	}
}
