package metastore

import (
	"cmp"
	"fmt"
	"slices"

	"narad/internal/base"
)

// A topic that a state lacks may have been deleted, or the state may be older than the topic or
// from another history. Only a topic tombstone tells them apart, so a node discards an
// incarnation's directory and undispatched messages only if it has one (M14). IDs are random, so a
// tombstone means the same in every history. One that is missing only makes a node keep too much.
//
// These are unrelated to the tombstones of package segment, which stand for settled records.

// MaxTopicTombstones is the number of ended incarnations that a state remembers.
const MaxTopicTombstones = 16384

// topicTombstone records that an incarnation was deleted or purged.
type topicTombstone struct {
	ID       base.Incarnation `json:"id"`
	Sequence uint64           `json:"sequence"` // the first state without the incarnation
}

// HasTopicTombstone reports whether an incarnation is known to have been deleted or purged.
func (s *State) HasTopicTombstone(id base.Incarnation) bool {
	_, found := s.findTombstone(id)
	return found
}

func (s *State) findTombstone(id base.Incarnation) (int, bool) {
	return slices.BinarySearchFunc(s.tombstones, id, func(t topicTombstone, id base.Incarnation) int {
		return cmp.Compare(t.ID, id)
	})
}

// addTombstone records that an incarnation ends with the change of that sequence. If there are too
// many tombstones, it drops the oldest.
func (s *State) addTombstone(id base.Incarnation, sequence uint64) {
	at, found := s.findTombstone(id)
	if found {
		return
	}
	all := slices.Concat(s.tombstones[:at], []topicTombstone{{id, sequence}}, s.tombstones[at:])
	if len(all) > MaxTopicTombstones {
		oldest := 0
		for i, t := range all {
			if t.Sequence < all[oldest].Sequence {
				oldest = i
			}
		}
		all = slices.Delete(all, oldest, oldest+1)
	}
	s.tombstones = all
}

// checkTombstones validates the tombstones of a loaded state.
func (s *State) checkTombstones() error {
	for i, t := range s.tombstones {
		if t.ID == "" || (i > 0 && s.tombstones[i-1].ID >= t.ID) {
			return fmt.Errorf("topic tombstone %d is out of order", i)
		}
	}
	return nil
}
