package model

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// serving returns a partition with n records and a lease table.
func serving(t *testing.T, n int64) *Partition {
	p := NewPartition(time.Second)
	require.NoError(t, p.Advance(n))
	require.NoError(t, p.OpenTable(&Snapshot{Committed: -1}))
	return p
}

const second = int64(time.Second)

func lease(t *testing.T, p *Partition, offset, nonce, now int64) {
	t.Helper()
	_, err := p.Reserve(offset, Lease{nonce, now + second}, now, 0, p.HW, 1024, 1024)
	require.NoError(t, err)
}

func violates(t *testing.T, invariant string, err error) {
	t.Helper()
	var v *Violation
	require.True(t, errors.As(err, &v), "want a violation of %s, got %v", invariant, err)
	require.Equal(t, invariant, v.Invariant, v.Detail)
}

// Each invariant can be violated.
func TestViolations(t *testing.T) {
	for name, c := range map[string]struct {
		invariant string
		do        func(t *testing.T) error
	}{
		"high watermark falls": {"INV-04", func(t *testing.T) error { return serving(t, 5).Advance(4) }},
		"lease above the high watermark": {"INV-04", func(t *testing.T) error {
			_, err := serving(t, 5).Reserve(5, Lease{1, second}, 0, 0, 6, 9, 9)
			return err
		}},
		"lease below the floor": {"INV-04", func(t *testing.T) error {
			_, err := serving(t, 5).Reserve(0, Lease{1, second}, 0, 1, 5, 9, 9)
			return err
		}},
		"two live leases": {"INV-05", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			_, err := p.Reserve(0, Lease{2, second}, 0, 0, 5, 9, 9)
			return err
		}},
		"a nonce is reused": {"INV-05", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			_, err := p.Reserve(1, Lease{1, second}, 0, 0, 5, 9, 9)
			return err
		}},
		"a nonce is reused after a crash": {"INV-05", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			p.Crash(true)
			require.NoError(t, p.OpenTable(&Snapshot{Committed: -1}))
			_, err := p.Reserve(0, Lease{1, second}, 0, 0, 5, 9, 9)
			return err
		}},
		"a lease of the wrong length": {"INV-05", func(t *testing.T) error {
			_, err := serving(t, 5).Reserve(0, Lease{1, second + 1}, 0, 0, 5, 9, 9)
			return err
		}},
		"not the lowest offset": {"INV-16", func(t *testing.T) error {
			_, err := serving(t, 5).Reserve(1, Lease{1, second}, 0, 0, 5, 9, 9)
			return err
		}},
		"beyond the in-flight cap": {"INV-16", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			_, err := p.Reserve(1, Lease{2, second}, 0, 0, 5, 1, 9)
			return err
		}},
		"beyond the acked-ahead cap": {"INV-16", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			lease(t, p, 1, 2, 0)
			require.NoError(t, p.Ack(1, 2, -1, 1))
			_, err := p.Reserve(2, Lease{3, second}, 0, 0, 5, 9, 1)
			return err
		}},
		"settled offset leased": {"INV-07", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			require.NoError(t, p.Ack(0, 1, 0, 1))
			_, err := p.Reserve(0, Lease{2, second}, 0, 0, 5, 9, 9)
			return err
		}},
		"frontier over a hole": {"INV-07", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			lease(t, p, 1, 2, 0)
			return p.Ack(1, 2, 1, 1)
		}},
		"ack without a lease": {"INV-06", func(t *testing.T) error { return serving(t, 5).Ack(0, 1, 0, 0) }},
		"ack with another nonce": {"INV-06", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			return p.Ack(0, 2, 0, 0)
		}},
		"ack at the expiry": {"INV-06", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			return p.Ack(0, 1, 0, second)
		}},
		"live handle refused": {"INV-06", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			return p.Refuse(0, 1, second-1)
		}},
		"extend to the wrong time": {"INV-06", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			return p.Extend(0, 1, second+2, 1)
		}},
		"a purge too early": {"INV-06", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			return p.Expire(1, second-1)
		}},
		"a purge too late": {"INV-06", func(t *testing.T) error {
			p := serving(t, 5)
			lease(t, p, 0, 1, 0)
			return p.Expire(0, second)
		}},
		"released without a lease": {"INV-18", func(t *testing.T) error { return serving(t, 5).End(0, 1, 0, GivenBack) }},
		"recovered past an ack": {"INV-11", func(t *testing.T) error {
			p := serving(t, 5)
			p.Crash(false)
			return p.OpenTable(&Snapshot{Committed: 0})
		}},
		"recovered acked-ahead past an ack": {"INV-11", func(t *testing.T) error {
			p := serving(t, 5)
			p.Crash(false)
			return p.OpenTable(&Snapshot{Committed: -1, Ahead: []int64{3}})
		}},
		"recovered frontier above the log": {"INV-11", func(t *testing.T) error {
			return NewPartition(0).OpenTable(&Snapshot{Committed: 0})
		}},
		"the page cache's state lost by a process crash": {"INV-11", func(t *testing.T) error {
			p := acked(t)
			p.WroteWindow()
			p.Crash(false)
			return p.OpenTable(&Snapshot{Committed: -1})
		}},
		"the disk's state lost by a power loss": {"INV-11", func(t *testing.T) error {
			p := acked(t)
			p.WroteWindow()
			p.WroteOut()
			p.Crash(true)
			return p.OpenTable(&Snapshot{Committed: -1})
		}},
		"acks lost by a graceful stop": {"INV-10", func(t *testing.T) error {
			p := acked(t)
			p.Stop()
			return p.OpenTable(&Snapshot{Committed: -1})
		}},
		"committer took another state": {"INV-07", func(t *testing.T) error {
			return acked(t).Take(&Snapshot{Committed: -1})
		}},
	} {
		t.Run(name, func(t *testing.T) { violates(t, c.invariant, c.do(t)) })
	}
}

// acked returns a partition whose offset 0 is acked and was read by the committer.
func acked(t *testing.T) *Partition {
	p := serving(t, 5)
	lease(t, p, 0, 1, 0)
	require.NoError(t, p.Ack(0, 1, 0, 1))
	require.NoError(t, p.Take(&Snapshot{Committed: 0}))
	return p
}

// A crash may undo acks that were not persisted, and the redelivery is attributed to it.
func TestCrashWindowsAllow(t *testing.T) {
	p := acked(t)
	p.WroteWindow()
	p.Crash(true) // the window was in the page cache only
	require.NoError(t, p.OpenTable(&Snapshot{Committed: -1}))
	why, err := p.Reserve(0, Lease{2, second}, 0, 0, 5, 9, 9)
	require.NoError(t, err)
	require.Equal(t, CrashedAcked, why)
}

// DEL-03, ORD-01: a redelivery needs a cause. Given one, it is legal even after a newer message was
// delivered and settled, because order is not guaranteed.
func TestCausesOfRedelivery(t *testing.T) {
	p := serving(t, 5)
	next := int64(100)
	lease(t, p, 0, 1, 0)
	lease(t, p, 1, 2, 0)
	require.NoError(t, p.Ack(1, 2, -1, 0)) // the newer message is settled
	require.NoError(t, p.End(0, 1, 0, GivenBack))
	again := func() Ending {
		next++
		why, err := p.Reserve(0, Lease{next, second}, 0, 0, 5, 9, 9)
		require.NoError(t, err)
		return why
	}
	require.Equal(t, GivenBack, again())
	require.NoError(t, p.End(0, next, 0, Nacked))
	require.Equal(t, Nacked, again())
	require.NoError(t, p.End(0, next, 0, GivenBack))
	require.Equal(t, GivenBack, again())
	require.NoError(t, p.Expire(1, second))
	require.Equal(t, Expired, again())
	p.Crash(false)
	require.NoError(t, p.OpenTable(&Snapshot{Committed: -1}))
	require.Equal(t, CrashedLeased, again())
}

// INV-23: an overdue lease is detected, but not too early.
func TestOverdue(t *testing.T) {
	p := serving(t, 5)
	lease(t, p, 0, 1, 0)
	_, late := p.Overdue(second+10, 10)
	require.False(t, late)
	o, late := p.Overdue(second+11, 10)
	require.True(t, late)
	require.Zero(t, o)
}

// INV-10, INV-13: if the state overflows a slot, a graceful stop keeps as many of the lowest
// offsets as fit.
func TestStopAfterOverflow(t *testing.T) {
	stopped := func() *Partition {
		p := serving(t, 5)
		for o := range int64(4) {
			lease(t, p, o, o+1, 0)
		}
		for _, o := range []int64{1, 2, 3} {
			require.NoError(t, p.Ack(o, o+1, -1, 1))
		}
		require.NoError(t, p.Take(&Snapshot{Committed: -1, Ahead: []int64{1, 2, 3}}))
		p.Truncate(2)
		p.WroteWindow()
		p.Stop()
		return p
	}
	require.NoError(t, stopped().OpenTable(&Snapshot{Committed: -1, Ahead: []int64{1, 2}}))
	violates(t, "INV-10", stopped().OpenTable(&Snapshot{Committed: -1, Ahead: []int64{1, 3}}))
}
