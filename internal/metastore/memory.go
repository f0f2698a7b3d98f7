package metastore

import (
	"fmt"
	"sync"
	"time"

	"narad/env"
)

// Quorum is the state that the voters of a simulated cluster have agreed on. It outlives the
// processes of the nodes and loses nothing. Each process has a [Memory] that is a replica of it. It
// lives in memory, so it is only for simulations and tests.
type Quorum struct {
	mu       sync.Mutex // guards the fields below
	state    *State
	barriers uint64
}

// NewQuorum returns an empty quorum.
func NewQuorum() *Quorum { return &Quorum{state: &State{}} }

// newest returns the current state and the number of a new barrier. A change that was planned
// before the barrier, and is not in the state yet, is never applied.
func (q *Quorum) newest() (s *State, barrier uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.barriers++
	return q.state, q.barriers
}

// propose applies a change that was planned against a state. It refuses the change if newest was
// called after barrier, because that caller relies on its state.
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

// Fate decides what happens to one change.
type Fate struct {
	NoLeader bool // the change is refused, and nothing happens
	// the leader is lost during the change, so its outcome is unknown. The next fields matter only
	// then
	Lost    bool
	Applied bool          // the change is applied nevertheless
	After   time.Duration // delay until then, unless another change comes first
	// delay until this replica shows changes of a lost leader or of other nodes
	Lag   time.Duration
	Takes time.Duration // delay of the answer
}

// Memory is a store for simulations. It is a replica of a [Quorum] whose leader is lost when the
// simulated world decides so. It uses only its environment, so a simulated run can be repeated.
//
// As in other stores, a change that returns nil is in the quorum and in this replica. A change that
// returns ErrUncertain may still be applied until any node plans the next one. Refusals are based
// on the newest state.
type Memory struct {
	*Replica
	env    *env.Env
	quorum *Quorum
	fate   func() Fate

	change *env.Mutex // held during a change; guards closed
	closed bool
}

var _ Store = (*Memory)(nil)

// Open returns a replica with the newest state. It calls fate once for each change. A nil fate
// means that all changes succeed.
func (q *Quorum) Open(e *env.Env, fate func() Fate) *Memory {
	m := &Memory{env: e, quorum: q, fate: fate, change: e.NewMutex()}
	if fate == nil {
		m.fate = func() Fate { return Fate{} }
	}
	m.Replica = NewReplica(m.commit)
	m.Follow()
	return m
}

// Follow shows the newest state of the quorum. A real replica does so after a while, when other
// nodes make changes.
func (m *Memory) Follow() {
	q := m.quorum
	q.mu.Lock()
	defer q.mu.Unlock()
	m.Show(q.state)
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
	if _, err := c.Encode(); err != nil { // other stores would refuse it too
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

// lose decides the outcome of a change whose leader is lost. If the process ends, changes that were
// still to be applied are lost with it.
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
