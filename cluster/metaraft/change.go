package metaraft

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"

	"narad/internal/metastore"
)

// smallEntry is the largest entry, in bytes, that is still accepted when the disk is nearly full.
const smallEntry = 4 << 10

// errUnknownOutcome means that an entry may have reached a log.
var errUnknownOutcome = errors.New("the outcome of the entry is unknown")

// Confirm implements [metastore.Store]. It writes nothing and does not wait for other changes.
func (s *Store) Confirm() error { return s.withLeader(attempt.confirm) }

// confirm waits until the replica has applied everything committed before the call (R1).
func (a attempt) confirm() error {
	ask := a.askVersion
	if a.session.leader == a.id {
		ask = a.confirmedVersion
	}
	version, err := ask()
	if err != nil {
		return err
	}
	return a.awaitVersion(version)
}

func (a attempt) awaitVersion(version uint64) error {
	return a.until(a.ctx, func() bool { return a.store.Version() >= version })
}

// changeLock is the right to make the next change. Callers get it in turn, in request order.
type changeLock struct {
	version uint64 // the leader's latest version
	// propose returns nil once the leader has applied the entry. Otherwise it returns errRetry,
	// errUnknownOutcome or the reason the entry was rejected.
	propose func(entry []byte) error
	end     func()
}

func (a attempt) takeTurn() (changeLock, error) {
	if a.session.leader == a.id {
		return a.ownTurn()
	}
	return a.askTurn()
}

// proposal tracks one change across retries.
type proposal struct {
	plan    metastore.Plan
	author  uint64 // random ID, recorded in the entry
	entry   []byte
	after   uint64 // version against which the entry was planned
	inDoubt bool   // the entry may have been applied, or may still be
}

// commit plans a change and replicates it, or returns the reason it was rejected.
func (s *Store) commit(plan metastore.Plan) error {
	p := &proposal{plan: plan, author: rand.Uint64()}
	err := s.withLeader(p.try)
	if err != nil && p.inDoubt {
		return fmt.Errorf("%w: %v", metastore.ErrUncertain, err)
	}
	return err
}

// try makes one attempt at the change. It returns errRetry if withLeader should call it again.
func (p *proposal) try(a attempt) error {
	// Catch up before taking a turn, so that a lagging replica does not block other nodes.
	if err := a.confirm(); err != nil {
		return err
	}
	t, err := a.takeTurn()
	if err != nil {
		return err
	}
	defer t.end()
	if err := a.awaitVersion(t.version); err != nil {
		return err
	}
	if done, err := p.prepare(a.store); done {
		return err
	}
	switch err := t.propose(p.entry); err {
	case nil:
		// If the wait for the local replica (R3) fails, the next attempt must not plan again.
		p.inDoubt = true
		return a.awaitVersion(p.after + 1)
	case errUnknownOutcome:
		p.inDoubt = true
		return errRetry
	default:
		return err
	}
}

// prepare builds the entry against the latest state. done means there is nothing to propose.
func (p *proposal) prepare(s *Store) (done bool, err error) {
	now := s.State()
	if p.inDoubt {
		// The entry can only have become version p.after+1 (R2), so that version's author decides.
		author, known := s.recentChanges.of(p.after + 1)
		switch {
		case now.Sequence() == p.after:
			return false, nil // resend the same entry: at most one copy is applied (R2)
		case !known:
			return true, errUnknownOutcome
		case author == p.author:
			return true, nil
		}
		p.inDoubt = false // another change took the version, so the entry can never be applied
	}

	c, err := p.plan(now)
	switch {
	case err == nil && c.IsNone():
		return true, nil
	case s.isRemovedFollower(now):
		return true, fmt.Errorf("%w: this node was removed from the cluster; use another",
			metastore.ErrNoLeader)
	case err != nil:
		return true, err
	}
	next, err := now.Apply(c)
	if err != nil {
		return true, err
	}
	p.after = now.Sequence()
	p.entry, err = encode(p.after, p.author, c)
	if err != nil {
		return true, err
	}

	grows := next.Topics() > now.Topics() || len(p.entry) > smallEntry
	if grows && s.config.CheckSpace != nil {
		if err := s.config.CheckSpace(); err != nil {
			return true, err
		}
	}
	return false, nil
}

// isRemovedFollower reports whether state may be the partial copy, without schemas, that a removed
// node fetches from a member. No change may be planned or refused on that basis. A removed leader
// still has the whole log.
func (s *Store) isRemovedFollower(state *metastore.State) bool {
	self := s.Self()
	m, _ := state.Member(self.Node)
	leader, _ := s.Leader()
	return m.Removed && m.Volume == self.Volume && leader != self.Node
}

// encode returns the JSON form of a [command].
func encode(after, author uint64, c metastore.Change) ([]byte, error) {
	change, err := c.Encode()
	if err != nil {
		return nil, err
	}
	// json.Marshal would escape characters in documents.
	return fmt.Appendf(nil, `{"after":%d,"author":%d,"change":%s}`, after, author, change), nil
}

// authorship records which proposal produced a version.
type authorship struct{ version, author uint64 }

// recentChanges is a ring buffer of the replica's recent changes, in which a proposal looks up its
// outcome after losing the leader.
type recentChanges struct {
	mu     sync.Mutex // guards newest
	newest [1024]authorship
}

func (r *recentChanges) note(all []authorship) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, one := range all {
		r.newest[one.version%uint64(len(r.newest))] = one
	}
}

// of returns the author of a version. known is false if the version has left the buffer, or arrived
// in a snapshot.
func (r *recentChanges) of(version uint64) (author uint64, known bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	one := r.newest[version%uint64(len(r.newest))]
	return one.author, one.version == version
}
