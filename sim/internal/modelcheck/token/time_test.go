package token

import (
	"testing"

	"narad/internal/testsize"
	"narad/sim/internal/modelcheck"
)

// worst returns the longest time, in 250 ms ticks, that a record waits while a consumer is parked.
func worst(t *testing.T, w World) int {
	ticks := 0
	w.Timed, w.Bound, w.Worst = true, 99, &ticks
	if result := modelcheck.All(&w, 8_000_000); !result.Complete || result.Violation != "" {
		t.Error(result)
	}
	return ticks
}

// For each kind of fault, one occurrence delays a record by at most the given ticks.
func TestFaults(t *testing.T) {
	for name, test := range map[string]struct {
		fault Fault
		ticks int
	}{
		"a message is lost silently": {Lose, refresh},
		"a message is late":          {Delay, refresh},
		"an owner drops a token":     {Drop, refresh},
		"a machine vanishes":         {Vanish, hold},
		"a connection breaks":        {Break, 0},
		"an owner restarts":          {Restart, 0},
		"a process dies":             {Die, 0},
	} {
		t.Run(name, func(t *testing.T) {
			w := World{Owners: 1, Home: []int{0, 1}, At: []int{0}, Faults: 1, Fault: test.fault}
			if soak() {
				w.Owners, w.Home = 2, []int{1, 2}
			}
			if ticks := worst(t, w); ticks != test.ticks {
				t.Error(ticks, "ticks")
			}
		})
	}
}

// Faults that both ends detect cause no delay, even when there are two.
func TestTwoFaults(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	w := World{Owners: 1, Home: []int{1, 2}, At: []int{0}, Faults: 2, Fault: Break | Restart | Die}
	if ticks := worst(t, w); ticks > 0 {
		t.Error(ticks, "ticks")
	}
}

// Disabling a fault-handling rule makes a record wait longer.
func TestRulesForFaults(t *testing.T) {
	one := World{Owners: 1, Home: []int{1}, At: []int{0}, Faults: 1}
	two := World{Owners: 1, Home: []int{1, 2}, At: []int{0}, Faults: 1}
	for name, test := range map[string]struct {
		off            Rule
		world          World
		fault          Fault
		hit            Kind
		ticks, without int
	}{
		// The response to A1a's probe is lost, with a record that B1 has leased.
		"CancelCalls": {CancelCalls, one, Lose, Response, 2, lease},
		// A probe is late. A1a parks. The probe gets the record, and nobody waits for its response.
		"GiveBack": {GiveBack, one, Delay, Probe, 0, lease},
		// A1a probes B1, which is silent. The record is at B2.
		"GoOn": {GoOn, World{Owners: 2, Home: []int{2}, At: []int{1}, Faults: 1}, Lose, Probe, 0, budget},
		// A registration is lost.
		"DoubtAfterFailure": {DoubtAfterFailure, one, Lose, Register, budget, refresh},
		// B1 restarts.
		"BelongToLink": {BelongToLink, two, Restart, None, 0, refresh},
		// A1 has been notified, has registered again, and vanishes. A2 waits for two holds.
		"LapsedToBack": {LapsedToBack, two, Vanish, None, hold, 2 * hold},
	} {
		t.Run(name, func(t *testing.T) {
			w := test.world
			w.Fault, w.Hit = test.fault, test.hit
			with := worst(t, w)
			w.Off = test.off
			if without := worst(t, w); with != test.ticks || without != test.without {
				t.Errorf("%d ticks, and without the rule %d", with, without)
			}
		})
	}
}

// BUG-72: B1 runs an older release and rejects claims. A rejected claim is retried as a probe, and
// the hold runs to its deadline. Without the retry, the record is never delivered.
func TestOldOwner(t *testing.T) {
	w := World{Owners: 1, Home: []int{1, 2}, At: []int{0, 0}, Old: 1}
	if ticks := worst(t, w); ticks != hold {
		t.Error(ticks, "ticks")
	}
	w.Off, w.Timed, w.Bound = RetryPlain, true, hold
	if result := modelcheck.All(&w, 1_000_000); result.Violation != "a record waits too long" {
		t.Error(result)
	}
}
