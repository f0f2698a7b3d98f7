package metastore

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Member is a cluster node. A single node has no member record.
type Member struct {
	ID string `json:"id"`
	// Volume identifies the data directory. A wiped or restored directory gets a new name.
	Volume  string `json:"volume"`
	Addr    string `json:"addr,omitempty"`     // for other nodes
	APIAddr string `json:"api_addr,omitempty"` // for clients
	// Dead is set while the leader receives no heartbeats. The member keeps its partitions.
	Dead bool `json:"dead,omitempty"`
	// Draining is set while the member is being decommissioned. It gets no new partitions.
	Draining bool `json:"draining,omitempty"`
	// Filling is set from when the member joins until it has its share of partitions.
	Filling bool `json:"filling,omitempty"`
	// Removed is set when the member has left. Only a new volume brings it back.
	Removed bool `json:"removed,omitempty"`
	// Level is the feature level of the member's binary.
	Level int `json:"level"`
}

// Alive reports whether the member is neither marked dead nor removed.
func (m Member) Alive() bool { return !m.Dead && !m.Removed }

// Receives reports whether the member may be assigned partitions.
func (m Member) Receives() bool { return m.Alive() && !m.Draining }

var (
	// ErrMemberNotFound means that no member has this ID.
	ErrMemberNotFound = errors.New("member not found")
	// ErrMemberRemoved means that the member has left the cluster with this volume.
	ErrMemberRemoved = errors.New("the member was removed from the cluster")
	// ErrMemberOwns means that a member cannot be removed because an assignment refers to it.
	ErrMemberOwns = errors.New("the member still owns or receives partitions")
	// ErrNoEmptyVolume means that no empty volume waits to replace the member's.
	ErrNoEmptyVolume = errors.New("no empty volume waits to replace the member's")
)

// MayHoldOnlyCopy reports whether a member's volume may have messages that no other volume has:
// those of its unreplicated partitions, and those that it has accepted for another member's. The
// latter wait in its ingress WAL, which only ordered and replicated topics bypass.
func (s *State) MayHoldOnlyCopy(id string) bool {
	if m, found := s.Member(id); !found || m.Removed {
		return false
	}
	for e := range s.entries.Values() {
		if !e.Replicated() && !e.Ordered {
			return true
		}
	}
	return s.Load(id).Owned > 0
}

// ReplaceAdvice tells the operator what to do about a member that waits with an empty volume.
func ReplaceAdvice(id string) string {
	return fmt.Sprintf("%s has an empty data directory, and its former disk may hold the only copy of "+
		"some messages: mount that disk and restart %[1]s, or if it is lost for good, "+
		"run `narad cluster replace %[1]s` against another node", id)
}

// Members returns all member records, including removed ones, sorted by ID. The caller must not
// modify the result.
func (s *State) Members() []Member { return s.members }

// Member returns a member's record, even if the member was removed.
func (s *State) Member(id string) (Member, bool) {
	if at, found := s.findMember(id); found {
		return s.members[at], true
	}
	return Member{}, false
}

func (s *State) findMember(id string) (int, bool) {
	return slices.BinarySearchFunc(s.members, id, func(m Member, id string) int {
		return strings.Compare(m.ID, id)
	})
}

const opPutMember = "put-member"

// PutMember returns a change that adds or replaces a member record. The first member is assigned
// every existing partition. A member with a new volume takes over its old volume's partitions in a
// new epoch. Errors: ErrInvalid, ErrMemberRemoved, ErrMemberOwns.
func PutMember(m Member) Change { return Change{Op: opPutMember, Member: &m} }

func (s *State) putMember(c *Change) error {
	if c.Member == nil {
		return fmt.Errorf("%w: %s is missing its member", ErrInvalid, c.Op)
	}
	m := *c.Member
	before, found := s.Member(m.ID)
	switch {
	case m.ID == "" || m.Volume == "":
		return fmt.Errorf("%w member: it needs an id and a volume", ErrInvalid)
	case before.Removed && !m.Removed && before.Volume == m.Volume:
		return ErrMemberRemoved
	case m.Removed && s.Involves(m.ID):
		return ErrMemberOwns
	}
	at, _ := s.findMember(m.ID)
	s.members = slices.Clone(s.members)
	if !found {
		s.members = slices.Insert(s.members, at, m)
		return s.assignAll() // has an effect only for the first member
	}
	s.members[at] = m
	if before.Volume != m.Volume {
		s.reassign(func(_ *entry, a *Assignment) { a.replaceVolume(m) })
		s.renewSeats(m)
	} else if before.Dead && !m.Dead {
		s.revive(m.ID)
	}
	return nil
}

// checkMembers validates the members and assignments of a loaded state.
func (s *State) checkMembers() error {
	for i, m := range s.members {
		if m.ID == "" || (i > 0 && s.members[i-1].ID >= m.ID) {
			return fmt.Errorf("member %d is out of order", i)
		}
	}
	for e := range s.entries.Values() {
		needsAssignments := len(s.members) > 0 || e.Replicated()
		if needsAssignments && len(e.Assignments) != int(e.Partitions) {
			return fmt.Errorf("topic %s has %d partitions and %d assignments",
				e.Name, e.Partitions, len(e.Assignments))
		}
		for _, a := range e.Assignments {
			if a.Replicated() != e.Replicated() || (a.Replicated() && s.Group(a.Group) == nil) {
				return fmt.Errorf("topic %s has %d replicas and group %d", e.Name, e.Replicas, a.Group)
			}
			if _, found := s.Member(a.Owner); !found && !a.Replicated() {
				return fmt.Errorf("topic %s: owner %s: %w", e.Name, a.Owner, ErrMemberNotFound)
			}
		}
	}
	return nil
}
