package server

import (
	"context"
	"errors"
	"net/http"

	"narad/internal/admit"
	"narad/internal/auth"
	"narad/internal/metastore"
	"narad/internal/private"
)

// NewAuth returns an [Auth] backed by a.
func NewAuth(a *auth.Authenticator) Auth { return &userAuth{users: a} }

type userAuth struct {
	users *auth.Authenticator
	s     *Server // set by useAuth, in its own copy
}

var errCredentials = &Error{Status: http.StatusUnauthorized, Text: auth.ErrCredentials.Error()}

// useAuth turns security on.
func (s *Server) useAuth(a Auth) {
	if given, ok := a.(*userAuth); ok {
		a = &userAuth{given.users, s}
	}
	s.opts.Auth = a
	s.polls.parked = map[*exchange]*private.ConsumeRequest{}
	context.AfterFunc(s.stopping, s.users().Watch(s.polls.changed))
}

// Authenticate implements [Auth] using HTTP Basic authentication.
func (a *userAuth) Authenticate(r *http.Request) (string, error) {
	name, password, given := r.BasicAuth()
	if !given {
		return "", errCredentials
	}
	return name, a.s.login(a.users, r, name, password)
}

// login verifies a password. The error does not reveal whether the name or the password was wrong.
func (s *Server) login(users *auth.Authenticator, r *http.Request, name, password string) error {
	c := connOf(r)
	address := s.address(c, r)
	if c != nil {
		c.verifying.Store(true)
	}
	err := users.Verify(r.Context(), name, password, address)
	if c != nil {
		c.verifying.Store(false)
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return errClientLeft
	}
	s.pace(r, admit.Tenant{Name: address, Anonymous: true}, loginCost)
	if errors.Is(err, auth.ErrTooMany) {
		s.limits.refused(auth.LimitFailures)
		return refusalError(&admit.Refusal{Limit: auth.LimitFailures})
	}
	return errCredentials
}

// authActions maps each Action to its equivalent in package auth.
var authActions = [...]auth.Action{
	ActionProduce: auth.Produce, ActionConsume: auth.Consume, ActionCreate: auth.Create, ActionRead: auth.Read,
	ActionManage: auth.Manage, ActionPurge: auth.Purge, ActionAdmin: auth.Admin,
}

// May implements [Auth].
func (a *userAuth) May(user string, action Action, topic, owner string) bool {
	return a.users.May(user, authActions[action], topic, owner)
}

// MayIn implements [Auth].
func (a *userAuth) MayIn(s *metastore.State, user string, action Action, topic string) bool {
	return auth.MayIn(s, user, authActions[action], topic)
}
