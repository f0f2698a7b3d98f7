package quorum

import (
	"slices"
	"time"

	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
)

// Fault overrides the outcome of one change, to reach timings that partitions and crashes rarely
// produce. The zero value is no fault.
type Fault struct {
	NoLeader bool // the change fails with ErrNoLeader and has no effect
	// Uncertain makes the change fail with ErrUncertain. The other fields apply only then.
	Uncertain bool
	Commits   bool          // the change commits anyway, unless another one is proposed first
	After     time.Duration // delay until it commits
	Lag       time.Duration // further delay until the proposer's replica applies it
}

// proposal is a change on its way to the leader.
type proposal struct {
	from          string
	arrives       env.Instant
	planned, next *metastore.State
	encoded       []byte
	index         int  // its log index; 0 until committed
	overtaken     bool // another change came first
	injected      bool // abandoned by its proposer because of a Fault
}

// tryCommit commits a proposal if the state is still the one it was planned against.
func (q *Quorum) tryCommit(p *proposal) {
	p.overtaken = p.planned != q.State()
	if p.overtaken {
		q.wakeAll()
		return
	}
	q.w.Notef(sim.MetadataLine, "metastore: version %d by %s: %s",
		p.next.Sequence(), p.from, p.encoded)
	q.commit(entry{p.next, q.Servers()})
	p.index = q.last()
}

// propose plans and commits a change, replanning whenever another change overtakes it.
func (s *Store) propose(plan metastore.Plan) error {
	var fault Fault
	if s.q.Inject != nil {
		fault = s.q.Inject()
	}
	if fault.NoLeader {
		return metastore.ErrNoLeader
	}
	// As after an election, an earlier uncertain change has committed by now or never will.
	s.q.pending = slices.DeleteFunc(s.q.pending, func(p *proposal) bool { return p.injected })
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
		if fault.Uncertain {
			s.abandon(p, fault)
			return metastore.ErrUncertain
		}
		if err := s.send(p); err != nil || !p.overtaken {
			return err
		}
	}
}

// confirm waits until the replica has applied everything committed by a leader with a quorum.
func (s *Store) confirm() error {
	until := s.q.w.Now().Add(changeTimeout)
	if s.leader == nil {
		until = s.ledAt.Add(changeTimeout)
	}
	hasLeader := func() bool { return s.reaches(s.leader) && s.leader.canCommit() }
	if s.await(until, hasLeader) {
		last := s.q.last()
		s.roundTrip()
		caughtUp := func() bool { return s.applied >= last }
		if s.await(s.q.w.Now().Add(changeTimeout), caughtUp) {
			return nil
		}
	}
	if s.closed {
		return metastore.ErrClosed
	}
	return metastore.ErrNoLeader
}

// send submits a proposal, and returns nil once it is applied locally or overtaken.
func (s *Store) send(p *proposal) error {
	q, leader := s.q, s.leader
	if leader != q.leader {
		return metastore.ErrNoLeader
	}
	p.arrives = q.after(q.Trip)
	q.pending = append(q.pending, p)
	leader.wake.Unpark()
	responded := func() bool {
		applied := p.index > 0 && s.applied >= p.index
		return s.reaches(leader) && (p.overtaken || applied)
	}
	s.await(q.w.Now().Add(changeTimeout), func() bool { return responded() || s.leader != leader })
	if !responded() {
		return metastore.ErrUncertain
	}
	return nil
}

// abandon submits a proposal as the fault says, without waiting for the result.
func (s *Store) abandon(p *proposal, f Fault) {
	if f.Commits {
		p.arrives = s.q.w.Now().Add(f.After)
		p.injected = true
		s.q.pending = append(s.q.pending, p)
		s.q.Stall(s.machine, f.After+f.Lag)
	}
}

// roundTrip sleeps for one round trip to the leader.
func (s *Store) roundTrip() { s.q.w.Env().NewWaiter().ParkUntil(s.q.after(s.q.Trip)) }

// await waits for a condition, and returns false if the deadline passes or the store closes first.
func (s *Store) await(until env.Instant, condition func() bool) bool {
	waiter := s.q.w.Env().NewWaiter()
	s.callers = append(s.callers, waiter)
	for !s.closed && !condition() {
		if woken := waiter.ParkUntil(until); !woken {
			break
		}
	}
	s.callers = slices.DeleteFunc(s.callers, func(w *env.Waiter) bool { return w == waiter })
	return !s.closed && condition()
}

func (s *Store) wakeCallers() {
	for _, caller := range s.callers {
		caller.Unpark()
	}
}
