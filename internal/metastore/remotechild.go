package metastore

import (
	"fmt"
	"slices"

	"narad/internal/base"
	"narad/internal/phrase"
)

// A remote child is a link that reserves a topic name. It has no entry and no partitions, so the
// engine never sees it.

const (
	opAttachRemote   = "attach-remote"
	opSetRemoteChild = "set-remote-child" // only the link's child, epoch, pause and remote are set
)

// Remote child limits.
const (
	MaxRemoteChildren    = 16 // per parent
	MaxLanes             = 8
	MaxSkips             = 4000
	MinRemoteRetentionMs = 24 * 3_600_000 // the parent's retention
)

// RemoteLink holds the link fields specific to a remote child. It is immutable once in a state.
type RemoteLink struct {
	Name      string `json:"name"`      // the remote's name
	Topic     string `json:"topic"`     // in the other cluster
	TargetID  string `json:"target_id"` // the incarnation of that topic
	From      string `json:"from"`      // the rule that chose the attach points
	Lanes     int    `json:"lanes"`
	Skips     []Skip `json:"skips,omitempty"` // oldest first
	CreatedAt int64  `json:"created_at"`      // Unix seconds
	CreatedBy string `json:"created_by,omitempty"`
}

// Skip identifies a parent record that a child drops if the other cluster rejects it.
type Skip struct {
	Partition int32       `json:"partition"`
	Offset    base.Offset `json:"offset"`
}

// RemoteChildren returns all remote children. It is linear in the number of parents.
func (s *State) RemoteChildren() (all []ParentLink) {
	for e := range s.index.parents.Values() {
		for _, l := range e.Children {
			if l.Remote != nil {
				all = append(all, ParentLink{e.Name, e.ID, l})
			}
		}
	}
	return all
}

// RemoteChild returns the remote child with this name.
func (s *State) RemoteChild(name string) (ParentLink, bool) {
	c, _ := s.index.folded.Get(foldName(name))
	l, found := s.Link(c.parent, name)
	if !found {
		return ParentLink{}, false
	}
	return ParentLink{c.parent, s.entry(c.parent).ID, l}, true
}

// AttachRemote returns a change that adds a remote child. Errors: ErrNotFound, ErrRemoteNotFound,
// ErrInvalid, ErrLinkConflict.
func AttachRemote(link ParentLink) Change { return Change{Op: opAttachRemote, ParentLink: &link} }

// EditRemoteChild returns a plan that calls edit to modify a link's pause and remote fields.
// Errors: ErrNotAttached, ErrInvalid.
func EditRemoteChild(link ParentLink, edit func(*Pause, *RemoteLink)) Plan {
	return func(s *State) (Change, error) {
		now, found := s.RemoteChild(link.Child)
		if !found || now.Epoch != link.Epoch || now.ParentID != link.ParentID {
			return Change{}, ErrNotAttached
		}
		l := Link{Child: now.Child, Epoch: now.Epoch, Pause: now.Pause, Remote: new(*now.Remote)}
		l.Remote.Skips = slices.Clone(l.Remote.Skips)
		edit(&l.Pause, l.Remote)
		return Change{Op: opSetRemoteChild, ParentLink: &ParentLink{Parent: now.Parent, Link: l}}, nil
	}
}

func (s *State) attachRemote(c *Change) error {
	t := c.ParentLink
	if t == nil || t.Remote == nil {
		return errNoLink
	}
	if err := s.checkParent(t); err != nil {
		return err
	}
	if s.Remote(t.Remote.Name) == nil {
		return ErrRemoteNotFound
	}
	if existing, taken := s.Clash(t.Child); taken {
		return phrase.Errorf("%w: the topic %v exists, and a remote child needs a new name",
			ErrLinkConflict, phrase.Topic(existing))
	}
	siblings := 0
	for _, l := range s.Children(t.Parent) {
		if l.Remote == nil {
			continue
		}
		if l.Remote.Name == t.Remote.Name && l.Remote.Topic == t.Remote.Topic {
			return phrase.Errorf("%w: %v copies to that topic already", ErrLinkConflict, phrase.Topic(l.Child))
		}
		siblings++
	}
	if siblings >= MaxRemoteChildren {
		return phrase.Errorf("%w: %v has %d remote children already",
			ErrLinkConflict, phrase.Topic(t.Parent), siblings)
	}
	parent := s.editEntry(t.Parent)
	parent.Children = append(parent.Children, t.Link)
	return nil
}

func (s *State) setRemoteChild(c *Change) error {
	l, err := s.editLink(c)
	if err != nil {
		return err
	}
	if l.Remote == nil || c.ParentLink.Remote == nil {
		return errNoLink
	}
	l.Pause, l.Remote = c.ParentLink.Pause, c.ParentLink.Remote
	return l.check()
}

// check validates r. A nil r, meaning a local child, is valid.
func (r *RemoteLink) check() error {
	switch {
	case r == nil:
		return nil
	case r.Lanes < 1 || r.Lanes > MaxLanes:
		return fmt.Errorf("%w link: %d lanes, must be 1 to %d", ErrInvalid, r.Lanes, MaxLanes)
	case len(r.Skips) > MaxSkips:
		return fmt.Errorf("%w link: more than %d skipped records", ErrInvalid, MaxSkips)
	}
	return ValidateName(r.Topic)
}

// restart resets a link for a parent whose offsets restart at 0.
func (l *Link) restart() {
	l.Starts = nil
	if l.Remote != nil {
		l.Remote = new(*l.Remote) // earlier states share it
		l.Remote.Skips = nil
	}
}
