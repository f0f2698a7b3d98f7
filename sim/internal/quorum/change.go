package quorum

import (
	"slices"

	"narad/env"
	"narad/internal/metastore"
)

// proposal is a change on its way to the leader.
type proposal struct {
	from          string
	arrives       env.Instant
	planned, next *metastore.State
	encoded       []byte
	index         int  // of its entry; 0 until it is committed
	overtaken     bool // another change came first
}

// settle commits a proposal if the state is still the one that it was planned for.
func (q *Quorum) settle(p *proposal) {
	if p.overtaken = p.planned != q.State(); p.overtaken {
		q.stir()
		return
	}
	q.w.Logf("metastore: version %d by %s: %s", p.next.Sequence(), p.from, p.encoded)
	q.commit(entry{p.next, q.Servers()})
	p.index = q.last()
}

// propose plans a change against the newest state, until no other change comes between.
func (s *Store) propose(plan metastore.Plan) error {
	for {
		if err := s.confirm(); err != nil {
			return err
		}
		p := &proposal{from: s.node(), planned: s.State()}
		change, err := plan(p.planned)
		if err != nil || change.IsNone() {
			return err
		}
		if p.next, err = p.planned.Apply(change); err != nil {
			return err
		}
		if p.encoded, err = change.Encode(); err != nil {
			return err
		}
		s.process.Env().Point("metastore: change planned, not proposed")
		if err := s.send(p); err != nil || !p.overtaken {
			return err
		}
	}
}

// confirm waits until the replica shows all that a leader with a majority has committed.
func (s *Store) confirm() error {
	until := s.q.w.Now().Add(patience)
	if s.leader == nil {
		until = s.ledAt.Add(patience)
	}
	if s.await(until, func() bool { return s.reaches(s.leader) && s.leader.commands() }) {
		last := s.q.last()
		s.travel()
		if s.await(s.q.w.Now().Add(patience), func() bool { return s.applied >= last }) {
			return nil
		}
	}
	if s.closed {
		return metastore.ErrClosed
	}
	return metastore.ErrNoLeader
}

// send returns nil when the replica shows the proposal, or the proposal was overtaken.
func (s *Store) send(p *proposal) error {
	q, leader := s.q, s.leader
	if leader != q.leader {
		return metastore.ErrNoLeader
	}
	p.arrives = q.after(q.Trip)
	q.pending = append(q.pending, p)
	leader.wake.Unpark()
	answered := func() bool {
		return s.reaches(leader) && (p.overtaken || p.index > 0 && s.applied >= p.index)
	}
	s.await(q.w.Now().Add(patience), func() bool { return answered() || s.leader != leader })
	if !answered() {
		return metastore.ErrUncertain
	}
	return nil
}

// travel lets the time of one question to the leader pass.
func (s *Store) travel() { s.q.w.Env().NewWaiter().ParkUntil(s.q.after(s.q.Trip)) }

// await reports whether a condition came true before the store closed and the time was over.
func (s *Store) await(until env.Instant, condition func() bool) bool {
	waiter := s.q.w.Env().NewWaiter()
	s.callers = append(s.callers, waiter)
	for !s.closed && !condition() && waiter.ParkUntil(until) {
	}
	s.callers = slices.DeleteFunc(s.callers, func(w *env.Waiter) bool { return w == waiter })
	return !s.closed && condition()
}

func (s *Store) wakeCallers() {
	for _, caller := range s.callers {
		caller.Unpark()
	}
}
