package metastore

import (
	"iter"
	"slices"

	"narad/internal/treemap"
)

// State is a store's entire content after some number of changes. It is immutable, and so safe for
// concurrent use: applying a change returns a new State.
type State struct {
	sequence uint64
	entries  treemap.Map[*entry]      // by name
	users    treemap.Map[*userRecord] // by name
	members  []Member                 // sorted by ID; shared between states
	ends     []End                    // sorted by name; shared between states
	remotes  []*Remote                // sorted by name; shared between states
	groups   []*Group                 // by number; shared between states
	leaders  *Leaders                 // see WithLeaders; usually nil
	schemas  int64                    // total schema size in bytes

	tombstones tombstones
	index      index
}

// entry is a topic with its schemas, assignments and links. It is immutable once in a state.
type entry struct {
	Topic
	Schemas []Schema `json:"schemas,omitempty"`
	// Assignments has one element per partition, or is nil while the state has no members.
	Assignments []Assignment `json:"assignments,omitempty"`
	Takeovers   []takeover   `json:"takeovers,omitempty"` // see State.Common
	Parent      string       `json:"parent,omitempty"`
	Children    []Link       `json:"children,omitempty"` // oldest first
	Runs        Runs         `json:"runs,omitzero"`
}

// appendSchema adds a version. It copies the slice, which other entries share.
func (e *entry) appendSchema(document []byte) {
	next := Schema{Version: len(e.Schemas) + 1, Document: document}
	e.Schemas = append(slices.Clip(e.Schemas), next)
}

// Sequence returns the number of changes that led to the state.
func (s *State) Sequence() uint64 { return s.sequence }

// Topics returns the number of topics.
func (s *State) Topics() int { return s.entries.Len() }

// Topic returns the topic with this name.
func (s *State) Topic(name string) (Topic, bool) {
	if e := s.entry(name); e != nil {
		return e.Topic, true
	}
	return Topic{}, false
}

// TopicNames returns the names of all topics in byte order.
func (s *State) TopicNames() []string {
	names := make([]string, 0, s.entries.Len())
	for name := range s.entries.All() {
		names = append(names, name)
	}
	return names
}

// AllTopics yields each topic with the links to its children, in name order. The caller must not
// modify them.
func (s *State) AllTopics() iter.Seq2[*Topic, []Link] {
	return func(yield func(*Topic, []Link) bool) {
		for e := range s.entries.Values() {
			if !yield(&e.Topic, e.Children) {
				return
			}
		}
	}
}

// TopicsAfter yields the topics whose names sort after the given one, in order. They must not be
// modified.
func (s *State) TopicsAfter(after string) iter.Seq[*Topic] {
	return func(yield func(*Topic) bool) {
		for name, e := range s.entries.From(after) {
			if name != after && !yield(&e.Topic) {
				return
			}
		}
	}
}

func (s *State) entry(name string) *entry {
	e, _ := s.entries.Get(name)
	return e
}

func (s *State) user(name string) *userRecord {
	u, _ := s.users.Get(name)
	return u
}

// Apply returns the state after a change. A change to one topic or user visits no others, except
// those that are linked to it. Any error is a deterministic function of the state and the change.
func (s *State) Apply(c Change) (*State, error) {
	next := *s
	next.sequence++
	if err := next.apply(&c); err != nil {
		return nil, err
	}
	next.reindex(s.entries)
	return &next, nil
}

// apply validates a change and applies it to s, which is a shallow copy of a state. The copy shares
// its slices and entries with the original, so they must be replaced rather than modified. After an
// error s may be half changed, and is discarded.
func (s *State) apply(c *Change) error {
	if err := s.Knows(c.Level); err != nil {
		return err
	}
	if apply := c.wide(); apply != nil {
		return apply(s, c)
	}
	if err := c.check(s); err != nil {
		return err
	}
	if c.aboutUser() {
		s.applyUser(c)
		return nil
	}
	return s.applyTopic(c)
}

// applyTopic applies a validated topic change.
func (s *State) applyTopic(c *Change) error {
	before := s.entry(c.Topic.Name)
	if before != nil {
		s.schemas -= schemaBytes(before.Schemas)
	}
	after := c.topicAfter(before)
	if after != nil {
		if err := s.assign(after, c.AvoidTargets); err != nil {
			return err
		}
		s.schemas += schemaBytes(after.Schemas)
	}
	set(&s.entries, c.Topic.Name, after, after != nil)

	if c.Op == opDelete || c.Op == opReplace {
		s.noteEnd(c.Topic.Name)
	}
	if c.leavesTombstone() {
		s.tombstones.add(topicTombstone{before.ID, s.sequence})
	}
	if err := s.propagateToLinks(c, before); err != nil {
		return err
	}
	return s.propagateRetry(c.Topic.Name, before)
}

// applyUser applies a validated user change.
func (s *State) applyUser(c *Change) {
	after := c.userAfter(s.user(c.User.Name))
	set(&s.users, c.User.Name, after, after != nil)
	if after == nil {
		s.clearOwner(c.User.Name)
	}
}

// clearOwner clears the owner of a user's topics.
func (s *State) clearOwner(owner string) {
	if _, ownsAny := s.index.owned.Get(owner); !ownsAny {
		return
	}
	for name, e := range s.entries.All() {
		if e.Owner == owner {
			s.editEntry(name).Owner = ""
		}
	}
}
