package metastore

import (
	"fmt"
	"sync"
	"time"

	"narad/env"
)

// Quorum is the committed state of a simulated cluster. It outlives the nodes' processes and never
// loses data. Each process has a [Memory] replica of it. It is for simulations and tests only.
type Quorum struct {
	mu       sync.Mutex // guards the fields below
	state    *State
	barriers uint64
}

// NewQuorum returns an empty quorum.
func NewQuorum() *Quorum { return &Quorum{state: &State{}} }

// newest returns the current state and a new barrier number. A change that was planned before the
// barrier and is not yet in the state will never be applied.
func (q *Quorum) newest() (s *State, barrier uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.barriers++
	return q.state, q.barriers
}

// propose applies a change that was planned against a state. It rejects the change if newest has
// been called since barrier, because that caller relies on the state it saw.
func (q *Quorum) propose(planned *State, c Change, barrier uint64) (*State, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.state != planned || barrier != q.barriers {
		return nil, errOvertaken
	}
	next, err := q.state.Apply(c)
	if err == nil {
		q.state = next
	}
	return next, err
}

var errOvertaken = fmt.Errorf("%w: another change came first", ErrNoLeader)

// Fate determines the outcome of one change.
type Fate struct {
	NoLeader bool // the change is rejected and has no effect
	// Lost means that the leader is lost during the change, so its outcome is unknown. The next
	// three fields apply only then.
	Lost    bool
	Applied bool          // the change is applied anyway
	After   time.Duration // delay until it is applied, unless another change comes first
	// delay until this replica reflects changes by a lost leader or other nodes
	Lag   time.Duration
	Takes time.Duration // response latency
}

// Memory is a store for simulations: a replica of a [Quorum] that loses its leader when the
// simulator says so. It uses only its Env, so runs are reproducible.
//
// As in other stores, a change that returns nil is in the quorum and in this replica. A change that
// returns ErrUncertain may still be applied until some node plans the next one. Rejections are
// based on the latest state.
type Memory struct {
	*Replica
	env    *env.Env
	quorum *Quorum
	fate   func() Fate

	change *env.Mutex // held during a change; guards closed
	closed bool
}

var _ Store = (*Memory)(nil)

// Open returns a replica at the latest state. It calls fate once per change. If fate is nil, every
// change succeeds.
func (q *Quorum) Open(e *env.Env, fate func() Fate) *Memory {
	m := &Memory{env: e, quorum: q, fate: fate, change: e.NewMutex()}
	if fate == nil {
		m.fate = func() Fate { return Fate{} }
	}
	m.Replica = NewReplica(m.commit)
	m.Follow()
	return m
}

// Follow catches up with the quorum, as a real replica eventually does when other nodes make
// changes.
func (m *Memory) Follow() {
	q := m.quorum
	q.mu.Lock()
	defer q.mu.Unlock()
	m.Publish(q.state)
}

func (m *Memory) commit(plan Plan) error {
	m.change.Lock()
	defer m.change.Unlock()
	if m.closed {
		return ErrClosed
	}
	f := m.fate()
	if f.NoLeader {
		return ErrNoLeader
	}
	if f.Takes > 0 {
		m.env.Sleep(f.Takes)
	}
	now, barrier := m.quorum.newest()
	m.Follow()
	c, err := plan(now)
	if err != nil || c.IsNone() {
		return err
	}
	if _, err := now.Apply(c); err != nil {
		return err
	}
	if _, err := c.Encode(); err != nil { // other stores would reject it too
		return err
	}
	m.env.Point("metastore: change planned, not proposed")
	if f.Lost {
		m.lose(f, now, c, barrier)
		return ErrUncertain
	}
	if _, err = m.quorum.propose(now, c, barrier); err == nil {
		m.Follow()
	}
	return err
}

// lose plays out a change whose leader is lost. Pending changes are dropped if the process exits.
func (m *Memory) lose(f Fate, planned *State, c Change, barrier uint64) {
	if !f.Applied {
		return
	}
	m.env.Go("metastore: a lost leader's change", func() {
		if f.After > 0 {
			m.env.Sleep(f.After)
		}
		if _, err := m.quorum.propose(planned, c, barrier); err != nil {
			return
		}
		m.env.Point("metastore: change made, not shown")
		if f.Lag > 0 {
			m.env.Sleep(f.Lag)
		}
		m.Follow()
	})
}

// Close implements [Store].
func (m *Memory) Close() error {
	m.change.Lock()
	defer m.change.Unlock()
	m.closed = true
	return nil
}
