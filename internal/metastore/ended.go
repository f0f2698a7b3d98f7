package metastore

import (
	"slices"
	"strings"
)

const opEndsKnown = "ends-known"

// End announces that a topic was deleted or purged. It is kept until every live member has applied
// it, because until then a member may accept messages for the old incarnation. A single node keeps
// none. The lasting record is the topic tombstone (tombstone.go).
type End struct {
	Topic    string `json:"topic"`
	Sequence uint64 `json:"sequence"` // the first state without the incarnation
}

// Ends returns the ends sorted by topic. The caller must not modify the result.
func (s *State) Ends() []End { return s.ends }

// End returns a topic's latest end, unless every live member is known to have applied it.
func (s *State) End(topic string) (End, bool) {
	if at, found := s.findEnd(topic); found {
		return s.ends[at], true
	}
	return End{}, false
}

func (s *State) findEnd(topic string) (int, bool) {
	return slices.BinarySearchFunc(s.ends, topic, func(e End, topic string) int {
		return strings.Compare(e.Topic, topic)
	})
}

// noteEnd adds a topic's end, in place of any earlier one.
func (s *State) noteEnd(topic string) {
	if len(s.members) == 0 {
		return
	}
	at, found := s.findEnd(topic)
	rest := s.ends[at:]
	if found {
		rest = rest[1:]
	}
	s.ends = slices.Concat(s.ends[:at], []End{{topic, s.sequence}}, rest)
}

// EndsKnown returns a plan that drops ends up to a sequence, which every live member must
// have applied.
func EndsKnown(sequence uint64) Plan {
	return func(s *State) (Change, error) {
		if !slices.ContainsFunc(s.ends, func(e End) bool { return e.Sequence <= sequence }) {
			return Change{}, nil
		}
		return Change{Op: opEndsKnown, UpTo: sequence}, nil
	}
}

func (s *State) dropEnds(c *Change) error {
	known := func(e End) bool { return e.Sequence <= c.UpTo }
	s.ends = slices.DeleteFunc(slices.Clone(s.ends), known)
	return nil
}
