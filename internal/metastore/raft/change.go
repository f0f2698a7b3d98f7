package raft

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"

	"narad/internal/metastore"
)

// smallEntry is the size in bytes up to which a change may use the last free space.
const smallEntry = 4 << 10

// errOpen means that an entry may be in a log.
var errOpen = errors.New("the fate of the entry is not known")

// Confirm implements [metastore.Store]. It writes nothing and does not wait for other changes.
func (s *Store) Confirm() error { return s.withLeader(attempt.confirm) }

// confirm waits until the replica shows all that is committed now (R1).
func (a attempt) confirm() error {
	ask := a.askVersion
	if a.reign.leader == a.id {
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

// turn is the right to make the next change. The leader gives turns in the order of the requests.
type turn struct {
	version uint64 // of the newest state
	// propose returns nil when the leader has applied the entry. Errors: errAgain, errOpen, a
	// refusal.
	propose func(entry []byte) error
	end     func()
}

func (a attempt) takeTurn() (turn, error) {
	if a.reign.leader == a.id {
		return a.ownTurn()
	}
	return a.askTurn()
}

// proposal is one change, over all its attempts.
type proposal struct {
	plan   metastore.Plan
	author uint64 // random; it is in the entry
	entry  []byte
	after  uint64 // version against which the entry was planned
	open   bool   // the entry may have been applied, or may still be
}

// commit makes the change of a plan, or returns the reason for a refusal.
func (s *Store) commit(plan metastore.Plan) error {
	p := &proposal{plan: plan, author: rand.Uint64()}
	err := s.withLeader(p.try)
	if err != nil && p.open {
		return fmt.Errorf("%w: %v", metastore.ErrUncertain, err)
	}
	return err
}

func (p *proposal) try(a attempt) error {
	// A replica that lags catches up here, where it keeps no other node waiting.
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
		p.open = true
		return a.awaitVersion(p.after + 1)
	case errOpen:
		p.open = true
		return errAgain
	default:
		return err
	}
}

// prepare makes the entry for the newest state. done means that there is nothing to propose.
func (p *proposal) prepare(s *Store) (done bool, err error) {
	now := s.State()
	if p.open {
		switch author, known := s.authors.of(p.after + 1); {
		case now.Sequence() == p.after:
			return false, nil // the same entry again: at most one copy is applied (R2)
		case !known:
			return true, errOpen
		case author == p.author:
			return true, nil
		}
		p.open = false
	}
	c, err := p.plan(now)
	if err != nil || c.IsNone() {
		return true, err
	}
	next, err := now.Apply(c)
	if err != nil {
		return true, err
	}
	p.after = now.Sequence()
	p.entry, err = encode(p.after, p.author, c)
	grows := next.Topics() > now.Topics() || len(p.entry) > smallEntry
	if err == nil && grows && s.config.CheckSpace != nil {
		err = s.config.CheckSpace()
	}
	return err != nil, err
}

func encode(after, author uint64, c metastore.Change) ([]byte, error) {
	change, err := c.Encode()
	if err != nil {
		return nil, err
	}
	// json.Marshal would escape characters in documents.
	return fmt.Appendf(nil, `{"after":%d,"author":%d,"change":%s}`, after, author, change), nil
}

// authorship names the proposal that led to a version.
type authorship struct{ version, author uint64 }

// authors remembers the newest changes of the replica. A proposal that has lost its leader finds
// its outcome here.
type authors struct {
	mu     sync.Mutex // guards newest
	newest [1024]authorship
}

func (a *authors) note(all []authorship) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, one := range all {
		a.newest[one.version%uint64(len(a.newest))] = one
	}
}

func (a *authors) of(version uint64) (author uint64, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	one := a.newest[version%uint64(len(a.newest))]
	return one.author, one.version == version
}
