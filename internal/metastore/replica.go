package metastore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"narad/internal/base"
)

// Plan inspects the latest state and returns the change to make, an empty Change to make none, or
// an error to reject the request. It may be called again with a newer state.
type Plan func(*State) (Change, error)

// Propose commits a plan's change, one plan at a time. Once it returns nil, reads see the new
// state.
type Propose func(Plan) error

// Replica is the part of a [Store] that all implementations share. It serves reads from an
// immutable state and plans changes against the latest one. Each implementation decides how to
// commit them.
type Replica struct {
	// state is durable and immutable, so readers need no lock.
	state atomic.Pointer[State]
	proposer

	mu       sync.Mutex // guards watchers
	watchers []*func()  // copy-on-write
}

// proposer implements the methods of a [Store] that make changes. It is separate from Replica so
// that [Intercept] can route them through another function.
type proposer struct{ propose Propose }

// NewReplica returns a replica with an empty state.
func NewReplica(propose Propose) *Replica {
	r := &Replica{proposer: proposer{propose}}
	r.state.Store(&State{})
	return r
}

// State returns the state that reads use.
func (r *Replica) State() *State { return r.state.Load() }

// Publish replaces the state that reads use. Only the code that applies changes may call it.
func (r *Replica) Publish(s *State) {
	if r.state.Swap(s) == s {
		return
	}
	r.mu.Lock()
	watchers := r.watchers
	r.mu.Unlock()
	for _, fn := range watchers {
		(*fn)()
	}
}

// Watch implements [Store].
func (r *Replica) Watch(fn func()) (cancel func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.watchers = append(slices.Clip(r.watchers), &fn)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		isMine := func(w *func()) bool { return w == &fn }
		r.watchers = slices.DeleteFunc(slices.Clone(r.watchers), isMine)
	}
}

// Propose implements [Store].
func (r proposer) Propose(plan Plan) error { return r.propose(plan) }

// Confirm implements [Store] with an empty plan, which like any plan sees the latest state.
func (r *Replica) Confirm() error { return r.propose(Change{}.always) }

// Get implements [Store].
func (r *Replica) Get(name string) (Topic, bool) { return r.State().Topic(name) }

// List implements [Store].
func (r *Replica) List(after string, limit int) []Topic {
	topics := []Topic{}
	for t := range r.State().TopicsAfter(after) {
		if limit > 0 && len(topics) == limit {
			break
		}
		topics = append(topics, *t)
	}
	return topics
}

// Version implements [Store]. It counts changes since the store was created, across restarts.
func (r *Replica) Version() uint64 { return r.State().sequence }

// Schemas implements [Store].
func (r *Replica) Schemas(name string) []Schema {
	e := r.State().entry(name)
	if e == nil {
		return nil
	}
	return append([]Schema(nil), e.Schemas...)
}

// User implements [Store].
func (r *Replica) User(name string) (User, bool) { return r.State().User(name) }

// User returns a copy of the user with this name.
func (s *State) User(name string) (User, bool) {
	if u := s.user(name); u != nil {
		return User(*u).clone(), true
	}
	return User{}, false
}

// PasswordHash returns a user's password hash, or nil if the user does not exist. Unlike
// [State.User] it copies nothing, so the result must not be modified.
func (s *State) PasswordHash(name string) []byte {
	if u := s.user(name); u != nil {
		return u.PasswordHash
	}
	return nil
}

// HasPassword reports whether hash is that of one of a user's valid passwords.
func (s *State) HasPassword(name string, hash []byte) bool {
	u := s.user(name)
	return u != nil && (*User)(u).HasPassword(hash)
}

// Users implements [Store].
func (r *Replica) Users() []User {
	s := r.State()
	users := make([]User, 0, s.users.Len())
	for u := range s.users.Values() {
		users = append(users, User(*u).clone())
	}
	return users
}

// Create implements [Store].
func (r proposer) Create(t Topic) error { return r.CreateWithSchema(t, nil) }

// CreateWithSchema implements [Store].
func (r proposer) CreateWithSchema(t Topic, document json.RawMessage) error {
	c := Change{Op: opCreate, Topic: &t}
	var err error
	if document != nil {
		c.Schema, err = compactDocument(document)
	}
	if err == nil {
		err = r.propose(c.always)
	}
	return annotate("create topic", t.Name, err)
}

// Update implements [Store].
func (r proposer) Update(name string, id base.Incarnation, fn func(*Topic) error) (Topic, error) {
	return r.UpdateWithSchema(name, id, fn, nil)
}

// UpdateWithSchema implements [Store].
func (r proposer) UpdateWithSchema(
	name string, id base.Incarnation, fn func(*Topic) error, next *NextSchema,
) (Topic, error) {
	var after Topic
	var refused error // fn's error, returned unwrapped
	err := r.propose(func(s *State) (Change, error) {
		now := s.entry(name)
		switch {
		case now == nil:
			return Change{}, ErrNotFound
		case now.ID != id:
			return Change{}, ErrOtherIncarnation
		}
		after = now.Topic
		refused = fn(&after)
		if refused != nil {
			return Change{}, refused
		}
		if after == now.Topic && next == nil {
			return Change{}, nil
		}
		if err := now.checkChange(&after); err != nil {
			return Change{}, err
		}
		proposed := after // the change is immutable, and this plan may run again
		avoid := after.Partitions > now.Partitions && s.hasTargetsToAvoid(now.Parent)
		return Change{Op: opUpdate, Topic: &proposed, AvoidTargets: avoid}.with(next, now)
	})
	if err == nil {
		return after, nil
	}
	if refused != nil {
		return Topic{}, refused
	}
	return Topic{}, annotate("update topic", name, err)
}

// with adds a schema version to an update of the topic now, unless next is nil.
func (c Change) with(next *NextSchema, now *entry) (_ Change, err error) {
	if next == nil {
		return c, nil
	}
	c.Base = next.Base
	c.Schema, err = compactDocument(next.Document)
	if *c.Topic == now.Topic {
		c.Op = opSchema
	}
	return c, err
}

// Replace implements [Store].
func (r proposer) Replace(id base.Incarnation, t Topic) error {
	return annotate("replace topic", t.Name, r.propose(func(s *State) (Change, error) {
		if now := s.entry(t.Name); now != nil && now.ID != id {
			return Change{}, ErrOtherIncarnation
		}
		return Change{Op: opReplace, Topic: &t, Tombstone: true}, nil
	}))
}

// Delete implements [Store].
func (r proposer) Delete(name string, id base.Incarnation) error {
	c := Change{Op: opDelete, Topic: &Topic{Name: name, ID: id}, Tombstone: true}
	return annotate("delete topic", name, r.propose(c.always))
}

// AppendSchema implements [Store].
func (r proposer) AppendSchema(name string, id base.Incarnation, base int, document json.RawMessage) (int, error) {
	document, err := compactDocument(document)
	if err == nil {
		c := Change{Op: opSchema, Topic: &Topic{Name: name, ID: id}, Base: base, Schema: document}
		err = r.propose(c.always)
	}
	if err != nil {
		return 0, annotate("append a schema to topic", name, err)
	}
	return base + 1, nil
}

// CreateUser implements [Store].
func (r proposer) CreateUser(u User) error {
	record := userRecord(u.clone())
	record.AccessKeys, record.OldPasswordHash = nil, nil
	c := Change{Op: opCreateUser, User: &record}
	return annotate("create user", u.Name, r.propose(c.always))
}

// SetPassword implements [Store].
func (r proposer) SetPassword(name string, hash []byte, atMs int64) error {
	user := &userRecord{Name: name, PasswordHash: bytes.Clone(hash), UpdatedAtMs: atMs}
	c := Change{Op: opSetPassword, User: user}
	return annotate("set password of user", name, r.propose(c.always))
}

// SetGrants implements [Store].
func (r proposer) SetGrants(name string, grants []Grant, atMs int64) error {
	return annotate("set grants of user", name, r.propose(setGrants(name, grants, atMs).always))
}

// DeleteUser implements [Store].
func (r proposer) DeleteUser(name string) error {
	c := Change{Op: opDeleteUser, User: &userRecord{Name: name}}
	return annotate("delete user", name, r.propose(c.always))
}

// always is the plan that proposes c for any state.
func (c Change) always(*State) (Change, error) { return c, nil }

// annotate adds the operation and name to an error. A *CaseClashError already has the name.
func annotate(what, name string, err error) error {
	var clash *CaseClashError
	if err == nil || errors.As(err, &clash) {
		return err
	}
	return fmt.Errorf("%s %q: %w", what, name, err)
}
