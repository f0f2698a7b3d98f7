package metastore

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"narad/internal/base"
)

// Limits of links.
const (
	ChildrenMax    = 108
	DelayMsMax     = 31_536_000_000 // a year
	DelayMarginMs  = 3_600_000      // a parent keeps its records this much longer than each delay
	PauseReasonMax = 256            // bytes
)

// Link ties a child to its parent. The parent's entry holds it.
type Link struct {
	Child string `json:"child"`
	// Epoch names this attach: 16 random hexadecimal digits. Cursors of other epochs do not count.
	Epoch   string `json:"epoch"`
	DelayMs int64  `json:"delay_ms,omitempty"`
	// Starts has the attach point of each partition of the parent. A later partition starts at 0.
	Starts []Start `json:"starts,omitempty"`
	// Layout is the one at the time of the attach. The store sets it.
	Layout Layout `json:"layout,omitzero"`
	Pause  Pause  `json:"pause,omitzero"`
	// Remote is set if the child is in another cluster. The link then has no layout.
	Remote *RemoteLink `json:"remote,omitempty"`
}

// Start is the first record of a partition that a child gets.
type Start struct {
	Offset  base.Offset `json:"offset"`
	Lineage uint64      `json:"lineage,omitempty"` // of the assignment under which Offset was read
}

// Layout decides which partition of a child gets a record.
type Layout struct {
	Partitions int32 `json:"partitions"`        // of the child
	Aligned    bool  `json:"aligned,omitempty"` // the parent has as many
}

// LayoutOf returns the layout that fits two topics.
func LayoutOf(parent, child Topic) Layout {
	return Layout{child.Partitions, child.Partitions == parent.Partitions}
}

// Pause has the user that stopped a link, and the reason. The zero value means that the link runs.
type Pause struct {
	Paused bool   `json:"paused"`
	Reason string `json:"reason,omitempty"`
	By     string `json:"by,omitempty"`
	AtMs   int64  `json:"at_ms,omitempty"`
}

var (
	// ErrFamily means that a change does not fit the parent or the children of a topic.
	ErrFamily = errors.New("fan-out conflict")
	// ErrNotAttached means that a topic is no child of this parent.
	ErrNotAttached = errors.New("no such child")
)

// Start returns the attach point of a partition of the parent.
func (l *Link) Start(partition int32) Start {
	if int(partition) < len(l.Starts) {
		return l.Starts[partition]
	}
	return Start{}
}

// Children returns the links of a parent, oldest first. The caller must not write to the result.
func (s *State) Children(parent string) []Link {
	if e := s.entry(parent); e != nil {
		return e.Children
	}
	return nil
}

// Link returns the link between two topics.
func (s *State) Link(parent, child string) (Link, bool) {
	links := s.Children(parent)
	if at := linkIndex(links, child); at >= 0 {
		return links[at], true
	}
	return Link{}, false
}

// Parent returns the name of the parent of a topic, or "".
func (s *State) Parent(child string) string {
	if e := s.entry(child); e != nil {
		return e.Parent
	}
	return ""
}

func linkIndex(links []Link, child string) int {
	return slices.IndexFunc(links, func(l Link) bool { return l.Child == child })
}

// check returns an error that wraps ErrInvalid if no parent can have the link.
func (l *Link) check() error {
	switch {
	case !validID(base.Incarnation(l.Epoch)):
		return fmt.Errorf("%w link: epoch %q is not 16 hexadecimal digits", ErrInvalid, l.Epoch)
	case l.DelayMs < 0 || l.DelayMs > DelayMsMax:
		return fmt.Errorf("%w link: delay of %d ms, allowed are 0 to %d",
			ErrInvalid, l.DelayMs, int64(DelayMsMax))
	case slices.ContainsFunc(l.Starts, func(s Start) bool { return s.Offset < 0 }):
		return fmt.Errorf("%w link: a negative attach point", ErrInvalid)
	case len(l.Pause.Reason) > PauseReasonMax:
		return fmt.Errorf("%w link: the reason has more than %d bytes", ErrInvalid, PauseReasonMax)
	}
	return cmp.Or(ValidateName(l.Child), l.Remote.check())
}

// fits returns an error if the parent would remove records before the child is sure to have them
// (RET-09).
func (l *Link) fits(parent *Topic) error {
	if l.Remote != nil && parent.RetentionMs != 0 && parent.RetentionMs < RemoteRetentionMsMin {
		return fmt.Errorf("%w: the remote child %s needs a retention of 24 hours or more in %s",
			ErrFamily, l.Child, parent.Name)
	}
	needs := l.DelayMs + DelayMarginMs
	if l.DelayMs == 0 || parent.RetentionMs == 0 || parent.RetentionMs >= needs {
		return nil
	}
	return fmt.Errorf("%w: the delay of %s needs a retention of %d ms or more in %s, not %d ms",
		ErrFamily, l.Child, needs, parent.Name, parent.RetentionMs)
}

// checkLinks checks that parents and children name each other in a state that was read.
func (s *State) checkLinks() error {
	for _, e := range s.entries {
		if _, ok := s.Link(e.Parent, e.Name); e.Parent != "" && (!ok || len(e.Children) > 0) {
			return fmt.Errorf("topic %s is not a proper child of %s", e.Name, e.Parent)
		}
		for _, l := range e.Children {
			if err := l.check(); err != nil {
				return fmt.Errorf("topic %s: %w", e.Name, err)
			}
			stub := l.Remote != nil && s.entry(l.Child) == nil
			if !stub && (s.Parent(l.Child) != e.Name || l.Layout.Partitions < 1) {
				return fmt.Errorf("topic %s is not a proper parent of %s", e.Name, l.Child)
			}
		}
	}
	return nil
}
