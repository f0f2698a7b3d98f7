package quorum

import (
	"errors"
	"slices"

	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
)

// Store is one process's metastore. Its instants are in true time.
type Store struct {
	*metastore.Replica
	*volume
	q       *Quorum
	process *sim.Process
	wake    *env.Waiter   // wakes run
	callers []*env.Waiter // changes that are waiting

	leader  *Store // as this server sees it
	term    uint64
	giveUp  env.Instant // election timeout
	applyAt env.Instant // end of the current lag, or 0
	goal    int         // the replica has caught up when it has applied this entry
	ledAt   env.Instant // when it last had a leader, or started
	closed  bool
}

var _ metastore.Replicated = (*Store)(nil)

// Open starts the server for a machine's disk in its current process. The machine's name serves as
// the node's ID and address.
func (q *Quorum) Open(m *sim.Machine) *Store {
	s := &Store{volume: q.volumeOf(m), q: q, process: m.Process(), giveUp: env.Forever}
	s.store = s
	s.wake = q.w.Env().NewWaiter()
	s.Replica = metastore.NewReplica(s.propose)
	s.Publish(q.log[s.applied].state)
	s.ledAt = q.w.Now()
	if q.last() == 0 {
		q.bootstrap(m)
	}
	s.process.WatchReach(s.wake)
	s.process.Env().Go("metastore", s.run)
	q.wakeAll()
	return s
}

// Self implements [metastore.Replicated].
func (s *Store) Self() metastore.Server {
	server, _ := s.in(s.q.log[s.stored].servers)
	return server
}

// Leader implements [metastore.Replicated].
func (s *Store) Leader() (node string, term uint64) {
	if s.leader == nil {
		return "", s.term
	}
	return s.leader.node(), s.term
}

// Servers implements [metastore.Replicated].
func (s *Store) Servers() []metastore.Server { return slices.Clone(s.q.log[s.stored].servers) }

// RemoveServer implements [metastore.Replicated].
func (s *Store) RemoveServer(node string) error {
	if !s.leads() {
		return metastore.ErrNoLeader
	}
	s.roundTrip()
	if !s.canCommit() || !s.configure(node) {
		return metastore.ErrUncertain
	}
	if node == s.node() {
		s.follow(nil)
	}
	return nil
}

// TransferLeadership implements [metastore.Replicated].
func (s *Store) TransferLeadership() error {
	if !s.leads() {
		return nil
	}
	s.roundTrip()
	var err error
	for _, v := range s.q.volumes {
		if server, _ := v.in(s.q.Servers()); !server.Voter || v == s.volume {
			continue
		}
		if s.canCommit() && s.reaches(v.store) && s.q.majority(s.q.Servers(), v.store.reaches) {
			v.stored = s.q.last()
			s.q.elect(v.store)
			s.follow(v.store)
			return nil
		}
		err = errors.New("no other voter can take the leadership")
	}
	return err
}

// Ready implements [metastore.Replicated].
func (s *Store) Ready() error {
	switch {
	case s.closed:
		return metastore.ErrClosed
	case s.leader == nil:
		return metastore.ErrNoLeader
	case s.applied < s.goal:
		return errors.New("the replica has not caught up")
	case !s.voteIsKnown():
		return errors.New("not all members know that this volume votes")
	}
	return nil
}

// voteIsKnown reports whether this server and all live members have applied the entry that made it
// a voter. Once true, it stays true for the volume.
func (s *Store) voteIsKnown() bool {
	lacksVote := func(v *volume) bool {
		member, _ := s.State().Member(v.machine.Name())
		live := member.Volume == v.id && member.Alive()
		return (v == s.volume || live) && v.applied < s.voteAt
	}
	if !s.known && s.voteAt > 0 {
		s.known = !slices.ContainsFunc(s.q.volumes, lacksVote)
	}
	return s.known
}

// Close implements [metastore.Store].
func (s *Store) Close() error {
	s.closed = true
	s.follow(nil)
	return nil
}
