package quorum

import (
	"slices"

	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
)

// run is a server's main loop. It belongs to the process, so it pauses and dies with it.
func (s *Store) run() {
	defer s.wakeCallers()
	for !s.closed {
		next := min(s.watchLeader(), s.decide(), s.apply())
		s.admit()
		s.wakeCallers()
		s.wake.ParkUntil(next)
	}
}

func (s *Store) node() string { return s.machine.Name() }

// runs reports whether the server can act now. s may be nil.
func (s *Store) runs() bool {
	return s != nil && !s.closed && s.process.Alive() && !s.machine.Paused()
}

// reaches reports whether a request to another server would get a response.
func (s *Store) reaches(other *Store) bool {
	net := s.q.w.Net()
	return s.runs() && other.runs() && !net.Cut(s.node(), other.node()) &&
		!net.Cut(other.node(), s.node())
}

// leads reports whether the server believes it is the leader.
func (s *Store) leads() bool { return s != nil && s.leader == s }

// canCommit reports whether the server could commit an entry.
func (s *Store) canCommit() bool {
	return s.q.leader == s && s.leads() && s.q.majority(s.q.Servers(), s.reaches)
}

// hearsLeader reports whether the latest term's leader is replicating to the server.
func (s *Store) hearsLeader() bool {
	_, listed := s.in(s.q.Servers())
	return listed && s.q.leader.leads() && s.q.leader.reaches(s)
}

// follow sets the server's view of the leader.
func (s *Store) follow(leader *Store) {
	if s.leader != nil {
		s.ledAt = s.q.w.Now()
	}
	s.leader = leader
	s.giveUp = env.Forever
	if leader != nil {
		s.term = s.q.term
		if s.goal == 0 {
			s.goal = s.q.last()
		}
	}
	s.q.wakeAll()
}

// watchLeader discovers the leader, times it out or starts an election. It returns when to run
// next.
func (s *Store) watchLeader() env.Instant {
	q := s.q
	if q.Leader() == "" {
		q.outage = q.w.Now()
	}

	timerRuns := s.giveUp != env.Forever
	switch {
	case s.canCommit() || (q.leader != s && s.hearsLeader()): // in touch with a leader, or is one
		s.stored = q.last()
		s.giveUp = env.Forever
		if s.leader != q.leader || s.term != q.term {
			s.follow(q.leader)
		}
	case q.term == 0 && s.electable():
		q.elect(s) // no test waits for the first election
	case !timerRuns && s.leads(): // it has just lost its majority
		s.giveUp = q.w.Now().Add(lease)
	case !timerRuns && (s.leader != nil || s.electable()):
		s.giveUp = q.after(sim.Range{Min: heartbeatTimeout, Max: 3 * heartbeatTimeout})
	case q.w.Now() < s.giveUp:
		// Keep waiting.
	case s.electable():
		q.elect(s)
	default:
		s.follow(nil)
	}
	return s.giveUp
}

// electable reports whether the server would win an election: it is a voter with a complete log,
// and a majority can be reached and has no leader.
func (s *Store) electable() bool {
	server, _ := s.in(s.q.Servers())
	if !server.Voter || s.stored != s.q.last() {
		return false
	}
	grantsVote := func(v *Store) bool { return s.reaches(v) && !v.hearsLeader() }
	return s.q.majority(s.q.Servers(), grantsVote)
}

// elect starts a term. The winner's log may hold proposals from the previous one.
func (q *Quorum) elect(winner *Store) {
	q.leader = winner
	q.term++
	q.w.Notef(sim.MetadataLine, "metastore: %s leads term %d", winner.node(), q.term)
	winner.follow(winner)
	for _, p := range q.pending {
		if q.w.Chance(1, 2) {
			q.tryCommit(p)
		}
	}
	q.pending = nil
}

// decide commits or rejects the proposals that have reached the leader, and returns when the next
// one arrives.
func (s *Store) decide() env.Instant {
	q := s.q
	next := env.Forever
	if !s.canCommit() {
		return next
	}
	q.pending = slices.DeleteFunc(q.pending, func(p *proposal) (decided bool) {
		if q.w.Now() < p.arrives {
			next = min(next, p.arrives)
			return false
		}
		if q.w.Net().Cut(p.from, s.node()) {
			return false
		}
		q.tryCommit(p)
		return true
	})
	return next
}

// apply applies some or all stored entries once the lag has elapsed. It returns when to run next.
func (s *Store) apply() env.Instant {
	q := s.q
	if s.applied == s.stored {
		return env.Forever
	}
	if s.applyAt == 0 {
		if s.leader == nil {
			return env.Forever // it never learns that the entries are committed
		}
		s.applyAt = q.after(q.Lag)
	}
	if at := max(s.applyAt, s.stalled); q.w.Now() < at {
		return at
	}
	s.applied = s.stored - q.w.Choose(s.stored-s.applied)
	s.applyAt = 0
	// Like the real store, never go back: a removed node may have fetched a newer state.
	if state := q.log[s.applied].state; state.Sequence() >= s.Version() {
		q.w.Logf("metastore: %s shows version %d", s.node(), state.Sequence())
		s.Publish(state)
	}
	q.wakeAll()
	return env.Forever
}

// admit moves each reachable non-voter one step closer to becoming a voter.
func (s *Store) admit() {
	q := s.q
	for _, v := range q.volumes {
		server, listed := v.in(q.Servers())
		if server.Voter || !s.canCommit() || !s.reaches(v.store) {
			continue
		}
		member, _ := q.State().Member(server.Node)
		recorded := member.Volume == v.id
		leaving := member.Removed || (member.Draining && !listed)
		if recorded && leaving {
			continue
		}
		// A server starts as a non-voter, and votes once its member record names its volume.
		if !listed || recorded {
			server.Voter = listed
			s.configure(server.Node, server)
		}
	}
}

// configure replaces a node's server with at most one other. It does nothing and returns false if
// the new configuration would have no reachable majority.
func (s *Store) configure(node string, by ...metastore.Server) bool {
	q := s.q
	servers := slices.DeleteFunc(slices.Clone(q.Servers()), func(x metastore.Server) bool {
		return x.Node == node
	})
	servers = sorted(append(servers, by...))
	if !q.majority(servers, s.reaches) {
		return false
	}
	q.commit(entry{q.State(), servers})
	return true
}
