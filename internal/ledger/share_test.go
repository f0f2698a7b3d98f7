package ledger

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/inflight"
)

func TestDivide(t *testing.T) {
	const budget, idle = 40_000, 4000
	for name, others := range map[string]Demand{"empty": {}, "full": {Waiting: budget / idle}} {
		shares := Divide(append(slices.Repeat([]Demand{others}, idle), Demand{Traffic: 2000}), budget)
		require.GreaterOrEqual(t, shares[idle].Capacity, MaxCapacity, name)
	}

	total := 0
	for _, s := range Divide(slices.Repeat([]Demand{{Waiting: 5000, Traffic: 5000}}, 100), budget) {
		total += s.Capacity
		require.Zero(t, s.Overflow)
	}
	require.Equal(t, budget, total)

	shares := Divide([]Demand{{Waiting: 1000}, {Waiting: 9000, SpillFails: true}, {SpillFails: true}}, budget)
	require.Equal(t, 2*budget-1000, shares[1].Overflow+shares[2].Overflow)
}

// RTY-07: a ledger that is full of delayed messages still loads the due ones from its runs.
func TestFullLedgerLoadsDueEntries(t *testing.T) {
	s := State{Mark: 100, Runs: []Run{{ID: 1, Count: 5, Low: 50, High: 55}}}
	for offset := range int64(2 * MinCapacity) {
		s.Entries = append(s.Entries, Entry{Offset: offset, DueMs: 1000})
	}
	l := New(Options{}, s, inflight.State{Committed: -1})
	r, needed := l.NextRefill(200, false)
	require.True(t, needed)
	require.False(t, r.FromLog())
	_, hasRoom := l.RefillTo(150)
	require.False(t, hasRoom, "L6")
}

// A run below the frontier is never read, so it may be damaged.
func TestSettledRunIsDropped(t *testing.T) {
	l := New(Options{}, State{Mark: 9, Runs: []Run{{ID: 1, Count: 5, High: 5}}}, inflight.State{Committed: 4})
	require.False(t, l.Uses(1))
}
