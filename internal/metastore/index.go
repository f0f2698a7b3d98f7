package metastore

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"narad/internal/treemap"
)

// index answers questions about all topics without visiting them. It is derived from a state's
// entries, and like them is immutable and shared between states.
//
// [State.Apply] updates it last, so while a change is being applied it describes the state before.
type index struct {
	folded  treemap.Map[claim]    // by folded name: the topics and the remote children
	parents treemap.Map[*entry]   // the topics that have children
	moving  treemap.Map[*entry]   // the topics that have a move
	grouped treemap.Map[*entry]   // the replicated topics
	sources treemap.Map[struct{}] // the dead-letter links, by sourceKey

	loads             map[string]Load // by member
	groupedPartitions int
	total             Usage
	owned             treemap.Map[Usage] // by owner
}

// claim is the use of a name.
type claim struct {
	name   string
	parent string // set only for a remote child
}

// sourceKey sorts the links to one dead-letter topic together.
func sourceKey(target, source string) string { return target + "\x00" + source }

// Usage is what some topics have of the things that are rationed.
type Usage struct {
	Partitions  int64
	Cursors     int64 // one for each child and partition of its parent
	SchemaBytes int64 // count towards MaxTotalSchemaBytes
}

func (u Usage) plus(sign int64, e *entry) Usage {
	u.Partitions += sign * int64(e.Partitions)
	u.Cursors += sign * int64(e.Partitions) * int64(len(e.Children))
	u.SchemaBytes += sign * schemaBytes(e.Schemas)
	return u
}

// Usage returns the usage of all topics, and of those that a user owns.
func (s *State) Usage(owner string) (total, owned Usage) {
	owned, _ = s.index.owned.Get(owner)
	return s.index.total, owned
}

// reindex brings the index up to date. It must describe the entries in before.
func (s *State) reindex(before treemap.Map[*entry]) {
	if before == s.entries {
		return
	}
	x := &s.index
	loads := make(map[string]Load, len(x.loads))
	maps.Copy(loads, x.loads)
	x.loads = loads
	treemap.Diff(before, s.entries, func(_ string, was, now *entry) {
		if was != nil {
			x.count(was, -1)
		}
		if now != nil {
			x.count(now, +1)
		}
	})
}

// count adds an entry to the index if sign is 1, and removes it if sign is -1.
func (x *index) count(e *entry, sign int) {
	add := sign > 0
	set(&x.folded, foldName(e.Name), claim{name: e.Name}, add)
	for _, l := range e.Children {
		if l.Remote != nil {
			set(&x.folded, foldName(l.Child), claim{name: l.Child, parent: e.Name}, add)
		}
	}
	set(&x.parents, e.Name, e, add && len(e.Children) > 0)
	set(&x.moving, e.Name, e, add && slices.ContainsFunc(e.Assignments, Assignment.Moving))
	set(&x.grouped, e.Name, e, add && e.Replicated())
	if e.DeadLetterTopic != "" {
		set(&x.sources, sourceKey(e.DeadLetterTopic, e.Name), struct{}{}, add)
	}

	x.total = x.total.plus(int64(sign), e)
	owned, _ := x.owned.Get(e.Owner)
	owned = owned.plus(int64(sign), e)
	set(&x.owned, e.Owner, owned, owned != Usage{})
	for _, a := range e.Assignments {
		x.countAssignment(a, sign)
	}
}

func (x *index) countAssignment(a Assignment, sign int) {
	if a.Replicated() {
		x.groupedPartitions += sign
		return
	}
	owner := x.loads[a.Owner]
	owner.Owned += sign
	if a.Moving() {
		owner.Outbound += sign
		target := x.loads[a.Target]
		target.Inbound += sign
		x.loads[a.Target] = target
	}
	x.loads[a.Owner] = owner
}

// set gives a key its value if present is set, and otherwise removes it.
func set[V comparable](m *treemap.Map[V], key string, value V, present bool) {
	if present {
		*m = m.With(key, value)
	} else {
		*m = m.Without(key)
	}
}

// Clash returns the topic or remote child whose name equals name, ignoring case (M4).
func (s *State) Clash(name string) (existing string, found bool) {
	c, found := s.index.folded.Get(foldName(name))
	return c.name, found
}

// DeadLetterSources yields the topics that send their dead letters to target, in order.
func (s *State) DeadLetterSources(target string) iter.Seq[string] {
	return func(yield func(string) bool) {
		prefix := sourceKey(target, "")
		for key := range s.index.sources.From(prefix) {
			if source, found := strings.CutPrefix(key, prefix); !found || !yield(source) {
				return
			}
		}
	}
}

// TakesDeadLetters reports whether a topic is the dead-letter topic of another.
func (s *State) TakesDeadLetters(name string) bool {
	for range s.DeadLetterSources(name) {
		return true
	}
	return false
}

// ChangedTopics returns, in order, the topics that are in only one of s and before, or whose
// settings, schemas, links or [Placement] may differ. If before is nil, that is all of them.
//
// Whoever follows a store should visit only these, so that a change to one topic costs the same
// however many there are. The result has all topics if one of the states was loaded afresh, as from
// a snapshot.
func (s *State) ChangedTopics(before *State) (names []string) {
	if before == nil {
		return s.TopicNames()
	}
	treemap.Diff(before.entries, s.entries, func(name string, _, _ *entry) {
		names = append(names, name)
	})
	if s.leaders == before.leaders && slices.Equal(s.groups, before.groups) {
		return names
	}
	for name := range s.index.grouped.All() {
		names = append(names, name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// SameMembers reports whether before has the same member records as s. It is false for nil.
func (s *State) SameMembers(before *State) bool {
	return before != nil && slices.Equal(s.members, before.members)
}

// SameUsers reports whether no user has changed since before. It is false for nil, and may be false
// if one of the states was loaded afresh.
func (s *State) SameUsers(before *State) bool { return before != nil && s.users == before.users }
