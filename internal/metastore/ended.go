package metastore

import (
	"slices"
	"strings"
)

const opEndsKnown = "ends-known"

// End notes that a topic was deleted or purged, until all live members have applied that. Before
// then a member may still accept messages for the old incarnation. A lone node notes no ends.
type End struct {
	Topic    string `json:"topic"`
	Sequence uint64 `json:"sequence"` // of the first state without the incarnation
}

// Ends returns the ends in the order of their names. The caller must not write to the result.
func (s *State) Ends() []End { return s.ends }

// End returns the newest end of a name, unless all live members are known to have applied it.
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

// EndsKnown returns the plan that drops the ends up to a sequence. Each live member must have
// applied that sequence.
func EndsKnown(sequence uint64) Plan {
	return func(s *State) (Change, error) {
		if !slices.ContainsFunc(s.ends, func(e End) bool { return e.Sequence <= sequence }) {
			return Change{}, nil
		}
		return Change{Op: opEndsKnown, UpTo: sequence}, nil
	}
}

func (s *State) dropEnds(c *Change) error {
	s.ends = slices.DeleteFunc(slices.Clone(s.ends), func(e End) bool { return e.Sequence <= c.UpTo })
	return nil
}
