package ledger

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/inflight"
)

func TestWhichChangesAreImplied(t *testing.T) {
	arrive := func(l *Ledger, arrivals ...Arrival) { l.Intake(Refill{From: l.Mark()}, arrivals) }
	for name, c := range map[string]struct {
		change  func(*Ledger) // offsets 0 and 1 are leased
		implied bool
	}{
		"an arrival":           {func(l *Ledger) { arrive(l, Arrival{}) }, true},
		"a release":            {func(l *Ledger) { l.Release(0) }, true},
		"an ack in order":      {func(l *Ledger) { l.Settle(0) }, true},
		"a gap that closes":    {func(l *Ledger) { l.Settle(1); l.Settle(0) }, true},
		"one that closes late": {func(l *Ledger) { l.Settle(1); l.Advance(11e6); l.Settle(0) }, false},
		"an ack ahead":         {func(l *Ledger) { l.Settle(1) }, false},
		"a failure":            {func(l *Ledger) { l.Fail(0, inflight.Retry{}) }, false},
		"a delay":              {func(l *Ledger) { arrive(l, Arrival{DelayMs: 1000}) }, false},
		"a duplicate":          {func(l *Ledger) { arrive(l, Arrival{Duplicate: true}) }, false},
		"retention":            {func(l *Ledger) { l.DropBelow(1) }, false},
		"a journaled ack":      {func(l *Ledger) { l.Checkpoint(0, 0); l.Settle(0) }, false},
		"very many arrivals":   {func(l *Ledger) { arrive(l, make([]Arrival, 4096)...) }, false},
	} {
		l := New(Options{Capacity: MaxCapacity}, State{}, inflight.State{Committed: -1})
		arrive(l, Arrival{}, Arrival{})
		l.Take()
		l.Take()
		c.change(l)
		require.True(t, l.Changed(), name)
		require.Equal(t, c.implied, l.IsImplied(), name)
	}
}

func TestReopeningHidesNoLagOfTheJournal(t *testing.T) {
	l := New(Options{}, State{}, inflight.State{Committed: maxImplied})
	l.Intake(Refill{From: l.Mark()}, []Arrival{{}})
	require.False(t, l.IsImplied())
}
