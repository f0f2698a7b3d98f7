package metastore

import (
	"errors"
	"fmt"
	"slices"
)

// stored is a state as it is written and read: in lists that are sorted by name, number or ID. It
// is the payload of a snapshot.
type stored struct {
	Topics  []*entry      `json:"topics"`
	Users   []*userRecord `json:"users"`
	Members []Member      `json:"members,omitempty"`
	Ends    []End         `json:"ends,omitempty"`
	Remotes []*Remote     `json:"remotes,omitempty"`
	Groups  []*Group      `json:"groups,omitempty"`

	Tombstones []topicTombstone `json:"tombstones,omitempty"`
}

func (s *State) stored() *stored {
	return &stored{
		Topics: slices.Collect(s.entries.Values()), Users: slices.Collect(s.users.Values()),
		Members: s.members, Ends: s.ends, Remotes: s.remotes, Groups: s.groups,

		Tombstones: slices.Collect(s.tombstones.byID.Values()),
	}
}

// state validates what has been read, and returns it as the state with the given sequence.
func (p *stored) state(sequence uint64) (*State, error) {
	s := &State{
		sequence: sequence, members: p.Members, ends: p.Ends, remotes: p.Remotes, groups: p.Groups,
	}
	if err := s.loadUsers(p.Users); err != nil {
		return nil, err
	}
	if err := s.loadTopics(p.Topics); err != nil {
		return nil, err
	}
	err := errors.Join(s.checkMembers(), s.checkGroups(), s.checkLinks(), s.checkRemotes())
	if err != nil {
		return nil, err
	}
	if err := s.tombstones.load(p.Tombstones); err != nil {
		return nil, err
	}
	if err := s.checkRetry(p.Topics...); err != nil { // relies on valid fan-out links
		return nil, err
	}
	return s, nil
}

func (s *State) loadUsers(users []*userRecord) error {
	for i, u := range users {
		if u == nil || (i > 0 && users[i-1].Name >= u.Name) {
			return fmt.Errorf("user %d is out of order", i)
		}
		if err := u.check(); err != nil {
			return fmt.Errorf("user %d: %w", i, err)
		}
		s.users = s.users.With(u.Name, u)
	}
	return nil
}

// loadTopics adds the topics to a state that has none, and has its users.
func (s *State) loadTopics(entries []*entry) error {
	none := s.entries
	folded := make(map[string]string, len(entries))
	for i, e := range entries {
		if e == nil || (i > 0 && entries[i-1].Name >= e.Name) {
			return fmt.Errorf("topic %d is out of order", i)
		}
		if err := errors.Join(e.Topic.check(), checkHistory(e.Schemas)); err != nil {
			return fmt.Errorf("topic %d: %w", i, err)
		}
		if e.Owner != "" && s.user(e.Owner) == nil {
			return fmt.Errorf("topic %d: owner %s: %w", i, e.Owner, ErrUserNotFound)
		}
		if existing, clash := folded[foldName(e.Name)]; clash {
			return &CaseClashError{e.Name, existing}
		}
		folded[foldName(e.Name)] = e.Name
		s.schemas += schemaBytes(e.Schemas)
		s.entries = s.entries.With(e.Name, e)
	}
	s.reindex(none)
	return nil
}
