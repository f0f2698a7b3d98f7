package env_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
)

func TestSemaphoreServesWaitersInOrder(t *testing.T) {
	s := env.OS().NewSemaphore(1)
	s.Acquire()
	s.AcquireWith(func(first *env.Event) bool {
		s.AcquireWith(func(second *env.Event) bool {
			s.Release()
			require.True(t, first.IsSet())
			require.False(t, second.IsSet())
			require.False(t, s.TryAcquire())
			s.SetLimit(2)
			require.True(t, second.IsSet())
			return true
		})
		return true
	})
	s.SetLimit(1)
	s.Release()
	require.False(t, s.TryAcquire(), "one permit is still held")
}

func TestSemaphoreLosesNoPermitToATaskThatGivesUp(t *testing.T) {
	s := env.OS().NewSemaphore(1)
	giveUp := func(*env.Event) bool { return false }
	require.False(t, s.AcquireWith(giveUp)) // after the grant
	require.True(t, s.TryAcquire())
	require.False(t, s.AcquireWith(giveUp)) // before it
	s.Release()
	require.Zero(t, s.Held())
	require.Panics(t, s.Release)
}
