package inflight

import mathbits "math/bits"

// leaseMap holds leases by offset, with open addressing and linear probing, at most half full. A
// removal moves later entries of the probe run back, so there are no tombstones and no rehashing.
type leaseMap struct {
	slots []Lease // a power of two of them, or none; a zero nonce marks a free slot
	count int
}

const leaseSlotsMin = 8

// home returns the slot where the probe for an offset begins. The multiplication spreads runs of
// offsets, which are common.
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

// put adds a lease for an offset without one.
func (t *leaseMap) put(l Lease) {
	if 2*(t.count+1) > len(t.slots) {
		t.resize(max(leaseSlotsMin, 2*len(t.slots)))
	}
	i := t.home(l.Offset)
	for t.slots[i].Nonce != 0 {
		i = (i + 1) & (len(t.slots) - 1)
	}
	t.slots[i] = l
	t.count++
}

// remove deletes the lease of an offset. There must be one.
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
		// A removal may move a later entry here, so look again.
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
