package broker

import (
	"errors"
	"time"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker/auth"
)

// A metadata change is authorized against the state that it is applied to. The call records every
// check that it passes, and [Call.Guard] repeats them inside the metastore's proposal.

// changeState is the part of a [Call] that only metadata changes use.
type changeState struct {
	entered  bool              // checks are recorded from now on
	admitted bool              // admitChange has succeeded
	guards   []metastore.Guard // the checks passed so far
}

// Change admits the call as a metadata change and runs apply. apply checks the user's rights with
// [Call.Require] or [Call.Managed], and passes [Call.Guard] along with whatever it proposes. The
// methods that change topics do all of this themselves, inside Change or outside.
func (c *Call) Change(apply func() error) error {
	if err := c.admitChange(); err != nil {
		return err
	}
	err := apply()
	if veto, ok := errors.AsType[*Error](err); ok {
		return veto // drop the context that lower layers have added to a guard's error
	}
	return err
}

// Changing reports whether the call is a metadata change.
func (c *Call) Changing() bool { return c.change.entered }

// admitChange waits for the user's turn and catches up with the leader. Guards alone would not do,
// because a change also acts before it proposes: it contacts remotes, waits for children, or finds
// nothing to change.
func (c *Call) admitChange() error {
	if c.change.admitted {
		return nil
	}
	if c.RequireAdmin() != nil {
		c.inFlight.Pool = c.b.limits.Changes
		if err := c.await(&c.inFlight, 1); err != nil {
			return err
		}
	}
	c.change.entered = true

	if c.b.queue.Stalled() { // a single node would wait for its disk without a timeout
		return engine.ErrDiskStalled
	}
	err := c.b.catchUp()
	if errors.Is(err, metastore.ErrNoLeader) { // it also matches the less precise ErrUnavailable
		return &Error{Code: CodeNoLeader, Text: err.Error(), Cause: err}
	}
	if err != nil {
		return err
	}
	if err := c.bindCredential(); err != nil {
		return err
	}
	c.change.admitted = true
	c.acting = true
	return nil
}

var errRemoved = Errorf(CodeUnavailable, "this node was removed from the cluster; use another")

// catchUp waits until the local replica is current. It fails on a removed node, whose replica has
// no schemas.
func (b *Broker) catchUp() error {
	err := b.queue.CatchUp()
	if errors.Is(b.queue.Ready(), metastore.ErrMemberRemoved) {
		return errRemoved
	}
	return err
}

// bindCredential makes the change conditional on the version of the call's credential.
func (c *Call) bindCredential() error {
	if !c.b.Secured() {
		return nil
	}
	// The login may have used a stale replica. If the same password has been set again since, it
	// has a new hash but is still right.
	if c.password != "" && !c.principal.validIn(c.b.state()) {
		p, err := c.verify(c.User(), c.password)
		if err != nil {
			return err
		}
		c.principal = p
	}
	return c.requireState(func(s *metastore.State) error {
		if !c.principal.validIn(s) {
			return ErrCredentials
		}
		return nil
	})
}

// BodyArrived tells a change that the front has read a request body of the given size. It paces the
// change by that size, catches up again and repeats the checks made so far. A client can delay its
// body until after a revocation, and no guard stops a change that acts without a proposal. For any
// other call it does nothing.
func (c *Call) BodyArrived(size int) error {
	if !c.Changing() {
		return nil
	}
	c.paceChange(time.Duration(size) * changeByteCost)
	if err := c.b.catchUp(); err != nil {
		return err
	}
	return c.Guard(c.b.state())
}

// requireState checks a condition now, and again when the change is applied.
func (c *Call) requireState(g metastore.Guard) error {
	if err := g(c.b.state()); err != nil {
		return err
	}
	c.change.guards = append(c.change.guards, g)
	return nil
}

// Guard is the [metastore.Guard] for every change that the call makes.
func (c *Call) Guard(s *metastore.State) error { return s.Check(c.change.guards...) }

// Store returns the metastore with [Call.Guard] on every change.
func (c *Call) Store() metastore.Store { return metastore.Guarded(c.b.queue.Metastore(), c.Guard) }

// Managed returns a topic if the user may manage it, and ties the change to that incarnation.
func (c *Call) Managed(name string) (metastore.Topic, error) {
	return c.topicToChange(auth.Manage, name)
}

// topicToChange is [Call.Managed] for any action that ownership allows.
func (c *Call) topicToChange(a auth.Action, name string) (metastore.Topic, error) {
	if err := c.admitChange(); err != nil {
		return metastore.Topic{}, err
	}
	t, err := c.b.queue.Topic(name)
	if err != nil {
		return t, err
	}
	return t, c.requireState(func(s *metastore.State) error {
		now, found := s.Topic(name)
		switch {
		case !found:
			return metastore.ErrNotFound
		case !c.mayIn(s, a, name):
			return c.forbidden(a, name)
		case now.ID != t.ID:
			return metastore.ErrTopicChanged
		}
		return nil
	})
}
