package model

import "slices"

// Heir returns the model of the partition at its next owner, which has the records below hw. No
// lease moves. With whole set, the heir must have each ack that the old owner has.
func (p *Partition) Heir(hw int64, whole bool) *Partition {
	heir := NewPartition(p.Visibility)
	heir.HW, heir.offsets = hw, slices.Clone(p.offsets[:min(hw, int64(len(p.offsets)))])
	for _, e := range heir.above(-1) {
		if e.known = false; e.last == Live {
			e.last = Moved
		}
	}
	switch {
	case whole && p.open:
		heir.Cached = p.Stopping()
	case whole:
		heir.Cached = p.Cached
	}
	heir.Durable = heir.Cached
	return heir
}
