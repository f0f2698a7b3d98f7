package metastore

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"

	"narad/internal/base"
	"narad/internal/phrase"
)

// Link limits.
const (
	MaxChildren    = 108
	MaxDelayMs     = 31_536_000_000 // a year
	DelayMarginMs  = 3_600_000      // an expiring parent's retention must exceed a delay by this
	MaxPauseReason = 256            // bytes
)

// Link connects a child to its parent. It is stored in the parent's entry.
type Link struct {
	Child string `json:"child"`
	// Epoch identifies this attachment with 16 random hex digits. Cursors from other epochs are
	// ignored.
	Epoch   string `json:"epoch"`
	DelayMs int64  `json:"delay_ms,omitempty"`
	// Starts holds the attach point of each parent partition. Partitions added later start at 0.
	Starts []Start `json:"starts,omitempty"`
	// Layout is the layout at attach time, with which the partitions in Starts begin. The store
	// sets it.
	Layout Layout `json:"layout,omitzero"`
	Pause  Pause  `json:"pause,omitzero"`
	// Remote is set if the child is in another cluster. The link then has no layout.
	Remote *RemoteLink `json:"remote,omitempty"`
}

// Start is the first record of a parent partition that a child receives.
type Start struct {
	Offset  base.Offset `json:"offset"`
	Lineage uint64      `json:"lineage,omitempty"` // Assignment.LogLineage when Offset was read
}

// Layout determines which child partition receives a record.
type Layout struct {
	Partitions int32 `json:"partitions"`        // the child's partition count
	Aligned    bool  `json:"aligned,omitempty"` // the parent has the same count
}

// LayoutOf returns the layout for a parent and child.
func LayoutOf(parent, child Topic) Layout {
	return Layout{child.Partitions, child.Partitions == parent.Partitions}
}

// Pause records who paused a link and why. The zero value means that the link is running.
type Pause struct {
	Paused bool   `json:"paused"`
	Reason string `json:"reason,omitempty"`
	By     string `json:"by,omitempty"`
	AtMs   int64  `json:"at_ms,omitempty"`
}

var (
	// ErrLinkConflict means that a change conflicts with a topic's fan-out links.
	ErrLinkConflict = errors.New("fan-out conflict")
	// ErrNotAttached means that a topic is not a child of this parent.
	ErrNotAttached = errors.New("no such child")
)

// Start returns the attach point of a parent partition.
func (l *Link) Start(partition int32) Start {
	if int(partition) < len(l.Starts) {
		return l.Starts[partition]
	}
	return Start{}
}

// Children returns a parent's links, oldest first. The caller must not modify the result.
func (s *State) Children(parent string) []Link {
	if e := s.entry(parent); e != nil {
		return e.Children
	}
	return nil
}

// IsFanoutOnly reports whether a topic exists and has [Topic.FanoutOnly].
func (s *State) IsFanoutOnly(name string) bool {
	e := s.entry(name)
	return e != nil && e.FanoutOnly
}

// ChildNames returns the names of a parent's children, local and remote, oldest first.
func (s *State) ChildNames(parent string) (names []string) {
	for _, l := range s.Children(parent) {
		names = append(names, l.Child)
	}
	return names
}

// HasFewerCopies reports whether t would be less safe as a child than its parent is.
func (t *Topic) HasFewerCopies(parent *Topic) bool { return t.Replicas < parent.Replicas }

// Family is a topic's place among the fan-out links. It names no topic.
type Family struct {
	IsParent, IsChild bool
	FewerCopies       bool // than its parent
}

// FamilyOf returns the family of t.
func (s *State) FamilyOf(t *Topic) Family {
	parent := s.entry(s.Parent(t.Name))
	return Family{
		IsParent: len(s.Children(t.Name)) > 0, IsChild: parent != nil,
		FewerCopies: parent != nil && t.HasFewerCopies(&parent.Topic),
	}
}

// Link returns the link between two topics.
func (s *State) Link(parent, child string) (Link, bool) {
	links := s.Children(parent)
	if at := linkIndex(links, child); at >= 0 {
		return links[at], true
	}
	return Link{}, false
}

// Parent returns the name of a topic's parent, or "".
func (s *State) Parent(child string) string {
	if e := s.entry(child); e != nil {
		return e.Parent
	}
	return ""
}

func linkIndex(links []Link, child string) int {
	return slices.IndexFunc(links, func(l Link) bool { return l.Child == child })
}

// check returns an error wrapping ErrInvalid if the link is invalid regardless of its parent.
func (l *Link) check() error {
	switch {
	case !validID(base.Incarnation(l.Epoch)):
		return fmt.Errorf("%w link: epoch %q is not 16 hexadecimal digits", ErrInvalid, l.Epoch)
	case l.DelayMs < 0 || l.DelayMs > MaxDelayMs:
		return fmt.Errorf("%w link: delay is %d ms, must be 0 to %d",
			ErrInvalid, l.DelayMs, int64(MaxDelayMs))
	case slices.ContainsFunc(l.Starts, func(s Start) bool { return s.Offset < 0 }):
		return fmt.Errorf("%w link: negative attach point", ErrInvalid)
	case len(l.Pause.Reason) > MaxPauseReason:
		return fmt.Errorf("%w link: the reason is longer than %d bytes", ErrInvalid, MaxPauseReason)
	}
	return cmp.Or(ValidateName(l.Child), l.Remote.check())
}

// fits returns an error if the parent's retention could delete records before the child receives
// them (RET-09).
func (l *Link) fits(parent *Topic) error {
	expiryMs := parent.ExpiryMs()
	if l.Remote != nil && expiryMs != 0 && expiryMs < MinRemoteRetentionMs {
		return phrase.Errorf("%w: the remote child %v needs a retention of 24 hours or more in %s",
			ErrLinkConflict, phrase.Topic(l.Child), parent.Name)
	}
	needs := l.DelayMs + DelayMarginMs
	if l.DelayMs == 0 || expiryMs == 0 || expiryMs >= needs {
		return nil
	}
	return phrase.Errorf("%w: the delay of %v needs a retention of %d ms or more in %s, not %d ms",
		ErrLinkConflict, phrase.Topic(l.Child), needs, parent.Name, parent.RetentionMs)
}

// checkFanoutOnly returns an error if a topic cannot have that setting. A child can have no
// children, so none of its messages would ever be finished.
func (s *State) checkFanoutOnly(e *entry) error {
	switch {
	case !e.FanoutOnly:
		return nil
	case e.Parent != "":
		return phrase.Errorf("%w: a child cannot have {fanout_only}, because it can have no children",
			ErrLinkConflict)
	}
	return s.Knows(levelFanoutOnly)
}

// checkLinks checks that parents and children in a loaded state refer to each other.
// visible: only a node that cannot start reports it.
func (s *State) checkLinks() error {
	for e := range s.entries.Values() {
		if e.Parent != "" {
			_, linked := s.Link(e.Parent, e.Name)
			if !linked || len(e.Children) > 0 {
				return fmt.Errorf("topic %s is not a proper child of %s", e.Name, e.Parent)
			}
		}
		for _, l := range e.Children {
			if err := l.check(); err != nil {
				return fmt.Errorf("topic %s: %w", e.Name, err)
			}
			remoteChild := l.Remote != nil && s.entry(l.Child) == nil
			localChild := s.Parent(l.Child) == e.Name && l.Layout.Partitions >= 1
			if !remoteChild && !localChild {
				return fmt.Errorf("topic %s is not a proper parent of %s", e.Name, l.Child)
			}
		}
	}
	return nil
}

// Source returns the source in the origins of the child's copies from a partition of its parent,
// which has the assignment a.
func (l Link) Source(parent base.Incarnation, partition int32, a Assignment) uint32 {
	lineage := a.TruncatedIn
	if a.Replicated() {
		lineage = 0 // a recovery keeps its records, so the child must still recognize them
	}
	h := fnv.New32a()
	fmt.Fprint(h, l.Epoch, parent, lineage)
	// Adding the partition guarantees distinct sources within a parent. The high bit avoids 0.
	return (h.Sum32() + uint32(partition)) | 1<<31
}
