package broker

import (
	"fmt"

	"narad/internal/metastore"
	"narad/server/broker/auth"
)

// Rights reports whether the user of one request may perform an action on a topic. owner is empty
// if the topic does not exist or has no owner.
type Rights func(action auth.Action, topic, owner string) bool

// Authorize checks that the user may produce to a topic, consume from it or browse it, which
// ownership does not grant. If so, the tenant counts as active, and the call ends if it later loses
// that right.
func (c *Call) Authorize(a auth.Action, topic string) error {
	if c.authorized && c.action == a && c.topic == topic {
		return nil
	}
	if err := c.Require(a, topic, ""); err != nil {
		return err
	}
	c.authorized = true
	c.action = a
	c.topic = topic
	c.b.limits.Activity.Note(c.tenant())
	return nil
}

// Require returns an error unless the user may perform a on the topic. Within [Call.Change] it
// looks the owner up itself, and the check is repeated when the change is applied.
func (c *Call) Require(a auth.Action, topic, owner string) error {
	switch {
	case !c.b.Secured():
		return nil
	case c.Changing():
		return c.requireState(func(s *metastore.State) error { return c.checkIn(s, a, topic) })
	case !c.b.opts.Users.May(c.User(), a, topic, owner):
		return c.forbidden(a, topic)
	}
	return nil
}

// RequireAdmin returns an error unless the user is an admin.
func (c *Call) RequireAdmin() error { return c.Require(auth.Admin, "", "") }

// May is [Call.Require] as a predicate. Its method value is the call's [Rights].
func (c *Call) May(a auth.Action, topic, owner string) bool {
	return c.Require(a, topic, owner) == nil
}

// mayIn reports whether the user may perform a on the topic, given the users and owners in s.
func (c *Call) mayIn(s *metastore.State, a auth.Action, topic string) bool {
	return !c.b.Secured() || auth.MayIn(s, c.User(), a, topic)
}

func (c *Call) isAdminIn(s *metastore.State) bool { return c.mayIn(s, auth.Admin, "") }

// checkIn is like mayIn, but returns the error.
func (c *Call) checkIn(s *metastore.State, a auth.Action, topic string) error {
	if !c.mayIn(s, a, topic) {
		return c.forbidden(a, topic)
	}
	return nil
}

// forbidden returns the error for an action that the user may not perform.
func (c *Call) forbidden(a auth.Action, topic string) error {
	var why string
	switch a {
	case auth.Admin:
		why = "lacks the admin grant"
	case auth.Manage: // the topic may be a parent whose name the user is not allowed to see
		why = "is not the topic's owner and lacks the admin grant"
	case auth.Read:
		why = fmt.Sprintf("has no grant on topic %.255q; any grant, such as read, allows this", topic)
	case auth.Browse:
		why = fmt.Sprintf("lacks the read or the consume grant on topic %.255q", topic)
	default:
		why = fmt.Sprintf("lacks the %s grant on topic %.255q", grantNames[a], topic)
	}
	return Errorf(CodePermissionDenied, "user %q %s", c.User(), why)
}

var grantNames = [...]string{
	auth.Produce: metastore.ActionProduce,
	auth.Consume: metastore.ActionConsume,
	auth.Create:  metastore.ActionCreate,
	auth.Purge:   metastore.ActionPurge,
}
