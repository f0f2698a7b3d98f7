package auth

import (
	"strings"

	"narad/internal/metastore"
)

// Action is an operation that requires permission.
type Action uint8

// The actions. Administrators may do all of them.
const (
	Produce Action = iota // store messages
	Consume               // lease and settle messages
	Browse                // list, search and replay messages, which changes none
	Create                // create a topic of this name
	Read                  // describe a topic
	Manage                // alter, delete, attach, detach
	Purge                 // discard a topic's messages
	Admin                 // manage users, the cluster and remotes; not per topic
)

// granted maps each grantable action to its name in a grant.
var granted = map[Action]string{
	Produce: metastore.ActionProduce,
	Consume: metastore.ActionConsume,
	Create:  metastore.ActionCreate,
	Purge:   metastore.ActionPurge,
}

// May reports whether a user may perform an action on a topic. owner is the topic's owner, or
// empty.
//
//   - An administrator may do everything.
//   - Produce, Consume and Create need a grant for that action with a pattern that matches the name
//     of the topic.
//   - Browse needs a read or a consume grant.
//   - Read needs ownership or any grant with a matching pattern.
//   - Manage needs ownership. Ownership alone permits no Produce, Consume or Browse.
//   - Purge needs ownership, because an owner could delete the topic, or a grant.
//
// May does no I/O.
func (a *Authenticator) May(user string, action Action, topic, owner string) bool {
	account, exists := a.account(user)
	return exists && may(&account.user, action, topic, owner)
}

// MayIn is [Authenticator.May] for the users and topic owners of the given state.
func MayIn(s *metastore.State, user string, action Action, topic string) bool {
	u, exists := s.User(user)
	t, _ := s.Topic(topic)
	return exists && may(&u, action, topic, t.Owner)
}

func may(u *metastore.User, action Action, topic, owner string) bool {
	if IsAdmin(u) {
		return true
	}
	owns := owner != "" && owner == u.Name
	switch action {
	case Produce, Consume, Create:
		return matches(u.Grants, granted[action], topic)
	case Browse:
		return matches(u.Grants, metastore.ActionRead, topic) || matches(u.Grants, granted[Consume], topic)
	case Read:
		return owns || matches(u.Grants, "", topic)
	case Purge:
		return owns || matches(u.Grants, granted[action], topic)
	case Manage:
		return owns
	default:
		return false
	}
}

// IsAdmin reports whether a user may do everything: the root user, or a user with an admin grant.
func IsAdmin(u *metastore.User) bool {
	if u.Root {
		return true
	}
	for i := range u.Grants {
		if u.Grants[i].Action == metastore.ActionAdmin {
			return true
		}
	}
	return false
}

// matches reports whether a grant for an action ("" for any action) has a pattern that matches a
// topic.
func matches(grants []metastore.Grant, action, topic string) bool {
	for i := range grants {
		if action != "" && grants[i].Action != action {
			continue
		}
		for _, pattern := range grants[i].Patterns {
			if matchesPattern(pattern, topic) {
				return true
			}
		}
	}
	return false
}

// matchesPattern reports whether a pattern is a topic's name, or a prefix of it followed by "*".
func matchesPattern(pattern, topic string) bool {
	if start, isPrefix := strings.CutSuffix(pattern, "*"); isPrefix && strings.HasPrefix(topic, start) {
		return true
	}
	return pattern == topic
}
