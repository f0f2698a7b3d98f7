package server

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"narad/engine"
	"narad/internal/metastore"
)

// A metadata change is authorized against the state it is applied to. The exchange records every
// check that a handler makes, and the handler passes exchange.guard along with its change, which
// repeats them. TestChangesAreGuarded fails for a route that does not.

// changesMetadata reports whether a route is neither a read nor part of the data plane.
func changesMetadata(pattern string) bool {
	return !strings.HasPrefix(pattern, "GET ") && !slices.Contains(hotPatterns[:], pattern) &&
		pattern != patternRedrive
}

// changing wraps a handler that may change metadata. It catches up with the leader first, because
// handlers also act before they propose: they contact remotes, wait for children, or find nothing
// to change.
func changing(h handler) handler {
	return func(x *exchange) error {
		if x.may(ActionAdmin, "", "") != nil {
			x.inFlight.Pool = x.s.limits.changes
			if err := x.await(&x.inFlight, 1); err != nil {
				return err
			}
		}
		x.changing = true
		if x.s.queue.Stalled() { // a single node would wait for its disk without a timeout
			return engine.ErrDiskStalled
		}
		if err := x.s.catchUp(); err != nil {
			return err
		}
		if err := x.requireCredentials(); err != nil {
			return err
		}
		err := h(x)
		if veto, ok := errors.AsType[*Error](err); ok {
			return veto // drop the context added by lower layers
		}
		return err
	}
}

var errRemoved = &Error{
	Status: http.StatusServiceUnavailable, Text: "this node was removed from the cluster; use another", RetryAfter: 1,
}

// catchUp makes the replica fit to judge a change. That of a removed node never is, because it has
// no schemas.
func (s *Server) catchUp() error {
	err := s.queue.CatchUp()
	if errors.Is(s.queue.Ready(), metastore.ErrMemberRemoved) {
		return errRemoved
	}
	return err
}

// reauthorize catches up again and repeats the checks made so far. A client can delay its body
// until after a revocation, and no guard stops a handler that acts without a proposal.
func (x *exchange) reauthorize() error {
	if err := x.s.catchUp(); err != nil {
		return err
	}
	return x.guard(x.s.users().State())
}

// require checks a condition now, and again when the request's change is applied.
func (x *exchange) require(g metastore.Guard) error {
	err := g(x.s.users().State())
	if err == nil {
		x.guards = append(x.guards, g)
	}
	return err
}

// guard is the [metastore.Guard] for every change that the request makes.
func (x *exchange) guard(s *metastore.State) error { return s.Check(x.guards...) }

// store returns the metastore for the request's changes.
func (x *exchange) store() metastore.Store { return metastore.Guarded(x.s.users(), x.guard) }

// requireCredentials ties the request to the password hash that it authenticates against. Hashes
// are salted, so this also rejects a new user of the same name.
func (x *exchange) requireCredentials() error {
	if x.s.opts.Auth == nil {
		return nil
	}
	verified, _ := x.s.users().User(x.user)
	if _, err := x.s.opts.Auth.Authenticate(x.r); err != nil {
		return err
	}
	return x.require(func(s *metastore.State) error {
		if now, _ := s.User(x.user); !bytes.Equal(now.PasswordHash, verified.PasswordHash) {
			return errCredentials
		}
		return nil
	})
}

// forbidden returns the 403 error for an action that the user may not perform.
func (x *exchange) forbidden(a Action, topic string) error {
	var why string
	switch a {
	case ActionAdmin:
		why = "lacks the admin grant"
	case ActionManage: // the topic may be a parent whose name the user is not allowed to see
		why = "is not the topic's owner and lacks the admin grant"
	case ActionRead:
		why = fmt.Sprintf("has no grant on topic %.255q; any grant, such as consume, allows this", topic)
	default:
		why = fmt.Sprintf("lacks the %s grant on topic %.255q", grantNames[a], topic)
	}
	return denied(fmt.Sprintf("user %q %s", x.user, why))
}

var grantNames = [...]string{
	ActionProduce: "produce", ActionConsume: "consume", ActionCreate: "create", ActionPurge: "purge",
}

func (x *exchange) mayIn(s *metastore.State, a Action, topic string) bool {
	return x.s.opts.Auth == nil || x.s.opts.Auth.MayIn(s, x.user, a, topic)
}

func (x *exchange) requireRight(a Action, topic string) error {
	return x.require(func(s *metastore.State) error {
		if !x.mayIn(s, a, topic) {
			return x.forbidden(a, topic)
		}
		return nil
	})
}

// managed returns a topic if the user may manage it, and ties the request to that incarnation.
func (x *exchange) managed(name string) (metastore.Topic, error) {
	return x.topicFor(ActionManage, name)
}

// topicFor is managed for any action that ownership allows.
func (x *exchange) topicFor(a Action, name string) (metastore.Topic, error) {
	x.named = append(x.named, name)
	t, err := x.s.queue.Topic(name)
	if err != nil {
		return t, err
	}
	return t, x.require(func(s *metastore.State) error {
		switch now, found := s.Topic(name); {
		case !found:
			return metastore.ErrNotFound
		case !x.mayIn(s, a, name):
			return x.forbidden(a, name)
		case now.ID != t.ID:
			return metastore.ErrTopicChanged
		}
		return nil
	})
}

// mayLink rejects a link that would let the user read the parent without a consume grant on it.
func (x *exchange) mayLink(parent, child string) error {
	return x.require(func(s *metastore.State) error {
		if x.mayIn(s, ActionConsume, child) && !x.mayIn(s, ActionConsume, parent) {
			return denied(fmt.Sprintf("user %q may consume %q but lacks the consume grant on %q",
				x.user, child, parent))
		}
		return nil
	})
}
