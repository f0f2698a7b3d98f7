package ledger

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"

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

// Each newcomer fills its share and gives nothing back. Even parts alone would add up without bound.
func TestDueSharesStayBounded(t *testing.T) {
	const budget = 1 << 20
	var demands []Demand
	held := 0
	for range 100 {
		demands = append(demands, Demand{Fair: true})
		due := dueShare(demands, budget)
		demands[len(demands)-1].Due = due
		held += due
	}
	require.Less(t, held, 2*budget+len(demands)*minDue)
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

// RTY-07, L6: which refill a ledger with a lookahead of 8 and one due run asks for.
func TestNextRefill(t *testing.T) {
	const older, readyMs, newer, mark = 10, 50, 60, 200
	for name, c := range map[string]struct {
		ready, delayed, runMs, backlog int64
		eager, fromLog                 bool
		limit                          int // 0 for no refill
	}{
		"full":                  {delayed: 128, runMs: older, limit: 1},
		"full, with one ready":  {ready: 1, delayed: 127, runMs: older},
		"newer run":             {ready: 1, runMs: newer},
		"newer run, eager":      {ready: 1, runMs: newer, eager: true, limit: 8},
		"older run":             {ready: 1, runMs: older, limit: 8},
		"older run, long queue": {ready: 8, runMs: older},
		"log may be older":      {runMs: older, backlog: 3, fromLog: true, limit: 3},
	} {
		run := Run{Count: 9, Low: 150, High: mark, NextMs: c.runMs}
		s := State{Mark: mark, ClockMs: 100, Runs: []Run{run}}
		for offset := range c.ready {
			s.Entries = append(s.Entries, Entry{Offset: offset, DueMs: readyMs})
		}
		for i := range c.delayed {
			s.Entries = append(s.Entries, Entry{Offset: c.ready + i, DueMs: 1000})
		}
		r, needed := New(Options{Capacity: 64}, s, noAcks).NextRefill(mark+c.backlog, c.eager)
		require.Equal(t, c.limit > 0, needed, name)
		if needed {
			require.Equal(t, c.limit, r.Limit, name)
			require.Equal(t, c.fromLog, r.FromLog(), name)
		}
	}
}

func TestQuietUntil(t *testing.T) {
	l, _, _ := withRun(t, noFaults)
	require.Zero(t, l.QuietUntil(3), "a run that is due")
	l = New(Options{}, State{Mark: 1, Runs: []Run{{Count: 1, High: 1, NextMs: 7, LastMs: 7}}}, noAcks)
	require.EqualValues(t, 7*time.Millisecond, l.QuietUntil(1), "a run that is not")

	l = New(Options{}, State{}, noAcks)
	require.Equal(t, env.Forever, l.QuietUntil(0))
	require.Zero(t, l.QuietUntil(1), "a record")
	deliver := func() {
		l.Intake(Refill{From: l.Mark()}, []Arrival{{}})
		offset, _ := l.Take()
		l.Settle(offset)
	}
	deliver()
	require.Empty(t, l.Batch(0, 0).Settled, "no batch had the entry")
	require.Zero(t, l.QuietUntil(1), "recent traffic")
	deliver()
	l.Intake(Refill{From: l.Mark()}, []Arrival{{DelayMs: 1000}})
	for l.Demand().Traffic > 0 {
	}
	due := l.QuietUntil(3)
	l.CatchUp(due.Add(time.Hour))
	require.Zero(t, l.Available(), "a reader must leave the message to a caller that wakes consumers")
	require.True(t, l.Advance(due))
	require.Equal(t, env.Forever, l.QuietUntil(3), "it waits for a consumer")
}
