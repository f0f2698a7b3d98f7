package metastore

import (
	"fmt"

	"narad/internal/base"
	"narad/internal/treemap"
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
	_, found := s.tombstones.byID.Get(string(id))
	return found
}

// tombstones is a state's set of topic tombstones. A copy is independent of the original.
type tombstones struct {
	byID, byAge treemap.Map[topicTombstone]
}

func (t topicTombstone) ageKey() string { return fmt.Sprintf("%016x%s", t.Sequence, t.ID) }

// add adds a tombstone, unless its incarnation has one. If there are too many, it drops the oldest.
func (ts *tombstones) add(t topicTombstone) {
	if _, found := ts.byID.Get(string(t.ID)); found {
		return
	}
	ts.set(t, true)
	if ts.byID.Len() <= MaxTopicTombstones {
		return
	}
	for oldest := range ts.byAge.Values() {
		ts.set(oldest, false)
		break
	}
}

func (ts *tombstones) set(t topicTombstone, present bool) {
	set(&ts.byID, string(t.ID), t, present)
	set(&ts.byAge, t.ageKey(), t, present)
}

// load validates and adds stored tombstones.
func (ts *tombstones) load(all []topicTombstone) error {
	for i, t := range all {
		if t.ID == "" || (i > 0 && all[i-1].ID >= t.ID) {
			return fmt.Errorf("topic tombstone %d is out of order", i)
		}
		ts.set(t, true)
	}
	return nil
}
