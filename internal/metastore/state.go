package metastore

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
)

// State is a store's entire content after some number of changes. It is immutable, and so safe for
// concurrent use: applying a change returns a new State.
type State struct {
	sequence uint64
	entries  []*entry      // sorted by name; shared between states
	users    []*userRecord // sorted by name; shared between states
	members  []Member      // sorted by ID; shared between states
	ends     []End         // sorted by name; shared between states
	remotes  []*Remote     // sorted by name; shared between states
	groups   []*Group      // by number; shared between states
	leaders  *Leaders      // see WithLeaders; usually nil
	schemas  int64         // total schema size in bytes

	tombstones []topicTombstone // sorted by ID; shared between states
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
}

// appendSchema adds a version. It copies the slice, which other entries share.
func (e *entry) appendSchema(document []byte) {
	next := Schema{Version: len(e.Schemas) + 1, Document: document}
	e.Schemas = append(slices.Clip(e.Schemas), next)
}

// Sequence returns the number of changes that led to the state.
func (s *State) Sequence() uint64 { return s.sequence }

// Topics returns the number of topics.
func (s *State) Topics() int { return len(s.entries) }

// Topic returns the topic with this name.
func (s *State) Topic(name string) (Topic, bool) {
	if e := s.entry(name); e != nil {
		return e.Topic, true
	}
	return Topic{}, false
}

// TopicNames returns the names of all topics in byte order.
func (s *State) TopicNames() []string {
	names := make([]string, len(s.entries))
	for i, e := range s.entries {
		names[i] = e.Name
	}
	return names
}

// AllTopics yields each topic with the links to its children, in name order. The caller must not
// modify them.
func (s *State) AllTopics() iter.Seq2[*Topic, []Link] {
	return func(yield func(*Topic, []Link) bool) {
		for _, e := range s.entries {
			if !yield(&e.Topic, e.Children) {
				return
			}
		}
	}
}

// checked validates a loaded state and fills in its derived fields.
func (s *State) checked() (*State, error) {
	entries, users := s.entries, s.users
	for i, u := range users {
		if u == nil || (i > 0 && users[i-1].Name >= u.Name) {
			return nil, fmt.Errorf("user %d is out of order", i)
		}
		if err := u.check(); err != nil {
			return nil, fmt.Errorf("user %d: %w", i, err)
		}
	}
	folded := make(map[string]string, len(entries))
	for i, e := range entries {
		if e == nil || (i > 0 && entries[i-1].Name >= e.Name) {
			return nil, fmt.Errorf("topic %d is out of order", i)
		}
		if err := errors.Join(e.Topic.check(), checkHistory(e.Schemas)); err != nil {
			return nil, fmt.Errorf("topic %d: %w", i, err)
		}
		if e.Owner != "" && s.user(e.Owner) == nil {
			return nil, fmt.Errorf("topic %d: owner %s: %w", i, e.Owner, ErrUserNotFound)
		}
		if existing, clash := folded[foldName(e.Name)]; clash {
			return nil, &CaseClashError{e.Name, existing}
		}
		folded[foldName(e.Name)] = e.Name
		s.schemas += schemaBytes(e.Schemas)
	}
	err := errors.Join(s.checkMembers(), s.checkGroups(), s.checkLinks(), s.checkRemotes())
	if err != nil {
		return nil, err
	}
	if err := s.checkTombstones(); err != nil {
		return nil, err
	}
	if err := s.checkRetry(); err != nil { // relies on valid fan-out links
		return nil, err
	}
	return s, nil
}

// find returns the index of a topic's entry, or else where it would be inserted.
func (s *State) find(name string) (int, bool) {
	return slices.BinarySearchFunc(s.entries, name, func(e *entry, name string) int {
		return strings.Compare(e.Name, name)
	})
}

func (s *State) findUser(name string) (int, bool) {
	return slices.BinarySearchFunc(s.users, name, func(u *userRecord, name string) int {
		return strings.Compare(u.Name, name)
	})
}

func (s *State) entry(name string) *entry {
	if at, found := s.find(name); found {
		return s.entries[at]
	}
	return nil
}

func (s *State) user(name string) *userRecord {
	if at, found := s.findUser(name); found {
		return s.users[at]
	}
	return nil
}

// clash returns the topic or remote child whose name equals name, ignoring case (M4).
func (s *State) clash(name string) (string, bool) {
	for _, e := range s.entries {
		if len(e.Name) == len(name) && strings.EqualFold(e.Name, name) {
			return e.Name, true
		}
	}
	remoteChild, found := s.findRemoteChild(name)
	return remoteChild.Child, found
}

func (s *State) schemaTotal() int64 { return s.schemas }

// Apply returns the state after a change. It is linear in the number of topics or users. Any error
// is a deterministic function of the state and the change.
func (s *State) Apply(c Change) (*State, error) {
	next := *s
	next.sequence++
	if err := next.apply(&c); err != nil {
		return nil, err
	}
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
	at, found := s.find(c.Topic.Name)
	var before *entry
	rest := s.entries[at:]
	if found {
		before, rest = rest[0], rest[1:]
		s.schemas -= schemaBytes(before.Schemas)
	}
	entries := append(make([]*entry, 0, len(s.entries)+1), s.entries[:at]...)
	if after := c.topicAfter(before); after != nil {
		if err := s.assign(after, c.AvoidTargets); err != nil {
			return err
		}
		entries = append(entries, after)
		s.schemas += schemaBytes(after.Schemas)
	}
	s.entries = append(entries, rest...)

	if c.Op == opDelete || c.Op == opReplace {
		s.noteEnd(c.Topic.Name)
	}
	if c.leavesTombstone() {
		s.addTombstone(before.ID, s.sequence)
	}
	if err := s.propagateToLinks(c, before); err != nil {
		return err
	}
	return s.propagateRetry(c.Topic.Name, before)
}

// applyUser applies a validated user change.
func (s *State) applyUser(c *Change) {
	at, found := s.findUser(c.User.Name)
	var before *userRecord
	rest := s.users[at:]
	if found {
		before, rest = rest[0], rest[1:]
	}
	users := append(make([]*userRecord, 0, len(s.users)+1), s.users[:at]...)
	if after := c.userAfter(before); after != nil {
		users = append(users, after)
	} else {
		s.clearOwner(c.User.Name)
	}
	s.users = append(users, rest...)
}

// clearOwner clears the owner of a user's topics.
func (s *State) clearOwner(owner string) {
	s.entries = slices.Clone(s.entries)
	for i, e := range s.entries {
		s.entries[i] = e.without(owner)
	}
}

// without returns the topic as it is after the user is deleted.
func (e *entry) without(owner string) *entry {
	if e.Owner != owner {
		return e
	}
	free := *e
	free.Owner = ""
	return &free
}

// builder applies a sequence of changes during replay. State.Apply copies the list of topics for
// each change, which would make replay quadratic. The builder keeps topics and users in maps
// instead, and falls back on State.Apply for a change that reaches beyond one of them.
type builder struct {
	rest     State // everything but the fields below
	sequence uint64
	entries  map[string]*entry
	folded   map[string]string // folded name → name
	users    map[string]*userRecord
	schemas  int64
}

func newBuilder(s *State) *builder {
	b := &builder{
		rest:     *s,
		sequence: s.sequence,
		entries:  make(map[string]*entry, len(s.entries)),
		folded:   make(map[string]string, len(s.entries)),
		users:    make(map[string]*userRecord, len(s.users)),
		schemas:  s.schemas,
	}
	for _, e := range s.entries {
		b.entries[e.Name] = e
		b.folded[foldName(e.Name)] = e.Name
	}
	for _, t := range s.RemoteChildren() {
		b.folded[foldName(t.Child)] = t.Child
	}
	for _, u := range s.users {
		b.users[u.Name] = u
	}
	return b
}

func (b *builder) entry(name string) *entry     { return b.entries[name] }
func (b *builder) user(name string) *userRecord { return b.users[name] }
func (b *builder) schemaTotal() int64           { return b.schemas }

func (b *builder) clash(name string) (string, bool) {
	existing, found := b.folded[foldName(name)]
	return existing, found
}

// apply applies a change, or returns why it is invalid.
func (b *builder) apply(c Change) error {
	clustered := len(b.rest.members) > 0 // partitions then need assignments
	if c.isWide() || clustered || b.involvesOthers(&c) {
		next, err := b.state().Apply(c)
		if err == nil {
			*b = *newBuilder(next)
		}
		return err
	}
	if err := c.check(b); err != nil {
		return err
	}
	b.sequence++
	if c.aboutUser() {
		b.applyUser(&c)
		return nil
	}
	name := c.Topic.Name
	before := b.entries[name]
	after := c.topicAfter(before)
	if before != nil {
		b.schemas -= schemaBytes(before.Schemas)
	}
	if c.leavesTombstone() {
		b.rest.addTombstone(before.ID, b.sequence)
	}
	if after == nil {
		delete(b.entries, name)
		delete(b.folded, foldName(name))
		return nil
	}
	b.schemas += schemaBytes(after.Schemas)
	b.entries[name] = after
	b.folded[foldName(name)] = name
	return nil
}

// involvesOthers reports whether a change may depend on or alter other topics than its own.
func (b *builder) involvesOthers(c *Change) bool {
	if c.Topic == nil {
		return false
	}
	e := b.entries[c.Topic.Name]
	if e.isLinked() || c.Topic.DeadLetterTopic != "" || c.Topic.Replicated() {
		return true
	}
	// Any tracked topic may be another's dead-letter topic, which must exist and have no schema
	// (M13).
	mayBeTarget := e != nil && e.Tracked
	return mayBeTarget && (c.Op == opDelete || c.appendsSchema())
}

func (b *builder) applyUser(c *Change) {
	name := c.User.Name
	if after := c.userAfter(b.users[name]); after != nil {
		b.users[name] = after
		return
	}
	delete(b.users, name)
	for topic, e := range b.entries { // order-free: topics are independent
		b.entries[topic] = e.without(name)
	}
}

// state returns the state after the changes so far.
func (b *builder) state() *State {
	s := new(b.rest)
	s.sequence, s.schemas = b.sequence, b.schemas
	s.entries = make([]*entry, 0, len(b.entries))
	s.users = make([]*userRecord, 0, len(b.users))
	for _, e := range b.entries { // order-free: the result is sorted below
		s.entries = append(s.entries, e)
	}
	for _, u := range b.users { // order-free: the result is sorted below
		s.users = append(s.users, u)
	}
	slices.SortFunc(s.entries, func(a, b *entry) int { return strings.Compare(a.Name, b.Name) })
	slices.SortFunc(s.users, func(a, b *userRecord) int { return strings.Compare(a.Name, b.Name) })
	return s
}
