package env_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
)

// scripted is a backend that runs a callback at the exact instant a wait times out, a race that a
// real clock almost never hits.
type scripted struct {
	env.Backend
	atDeadline func()
	unparked   int
}

func (s *scripted) Park(*env.Waiter, env.Instant) bool {
	s.atDeadline()
	return false
}

func (s *scripted) Unpark(*env.Waiter) { s.unparked++ }

func TestEventSetAtDeadline(t *testing.T) {
	s := &scripted{}
	v := env.Simulated(s, nil).NewEvent()
	s.atDeadline = v.Set
	require.True(t, v.WaitUntil(100))
}

func TestEventDropsTimedOutWaiters(t *testing.T) {
	s := &scripted{atDeadline: func() {}}
	v := env.Simulated(s, nil).NewEvent()
	require.False(t, v.WaitUntil(100))
	v.Set()
	require.Zero(t, s.unparked)
}
