package token

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testsize"
	"narad/sim/internal/modelcheck"
)

const (
	waits   = "a record is ready and a consumer is parked, but only a timer will deliver it"
	nobody  = "a record is leased but nobody has it"
	stays   = "a hold remains with no claim in flight"
	tooMany = "more nodes are notified than there are records"
	starves = "one consumer starves while others are served"
	forever = "this can repeat forever"
)

func soak() bool { return testsize.AtLeast(testsize.Soak) }

// Without faults nothing waits for a timer, and every run terminates.
func TestHolds(t *testing.T) {
	worlds := []World{
		{Owners: 1, Home: []int{0, 1, 2}, At: []int{0, 0}},
		{Owners: 1, Home: []int{1, 1}, At: []int{0, 0}, Leaves: 1},
		{Owners: 1, Home: []int{0, 1}, At: []int{0, 0}, Cap: 1, Returns: 1, Extras: 1},
		{Owners: 2, Home: []int{0, 2}, At: []int{0, 1}},
	}
	if soak() {
		worlds = []World{
			{Owners: 1, Home: []int{0, 1, 1, 2, 2}, At: []int{0, 0}},
			{Owners: 1, Home: []int{0, 1, 2}, At: []int{0, 0}, Leaves: 1, Returns: 1},
			{Owners: 1, Home: []int{0, 1, 2}, At: []int{0, 0, 0}, Cap: 1},
			{Owners: 2, Home: []int{0, 2, 3}, At: []int{0, 1}},
			{Owners: 2, Home: []int{0, 2}, At: []int{0, 1}, Leaves: 1, Extras: 1},
		}
	}
	for _, w := range worlds {
		w.Twins = true
		result := modelcheck.Terminates(&w, 4_000_000)
		t.Logf("consumers at %v, records at %v: %v", w.Home, w.At, result)
		if !result.Complete || result.Violation != "" {
			t.Fail()
		}
	}
}

// To keep model and code in sync, every rule must be named by a test of the real code.
func TestEachRuleHasATest(t *testing.T) {
	read := func(pattern string) (text string) {
		names, _ := filepath.Glob(pattern)
		for _, name := range names {
			b, err := os.ReadFile(name)
			require.NoError(t, err)
			text += string(b)
		}
		return text
	}
	tests := read("../../../../cluster/consume/*_test.go") + read("../../../../internal/waitqueue/*_test.go")
	_, block, _ := strings.Cut(read("model.go"), "type Rule ")
	block, _, _ = strings.Cut(block, "\n)")
	rules := regexp.MustCompile(`\n\t(\w+)`).FindAllStringSubmatch(block, -1)
	require.NotEmpty(t, rules)
	for _, rule := range rules {
		require.True(t, strings.Contains(tests, "Rule "+rule[1]), rule[1])
	}
}

// Random walks in a model too large to explore exhaustively.
func TestWalks(t *testing.T) {
	w := World{Owners: 2, Home: []int{0, 2, 2, 3, 3}, At: []int{0, 1, 0},
		Leaves: 3, Returns: 2, Extras: 3}
	walks := 300
	if soak() {
		walks = 30_000
	}
	result := modelcheck.Walk(&w, 1, walks, 400)
	t.Log(result)
	if result.Violation != "" {
		t.Fail()
	}
}

// No consumer starves under a steady stream.
func TestFair(t *testing.T) {
	for _, w := range []World{
		{Owners: 1, Home: []int{0, 1, 2}, At: []int{0}, Fair: 2},
		{Owners: 2, Home: []int{0, 2}, At: []int{0, 1}, Fair: 3},
	} {
		if result := modelcheck.All(&w, 1_000_000); !result.Complete || result.Violation != "" {
			t.Error(result)
		}
	}
}

// Disabling any rule leads to a violation. Each case's comment gives its shortest trace.
func TestRules(t *testing.T) {
	testsize.Require(t, testsize.Default)
	two := World{Owners: 1, Home: []int{1, 2}, At: []int{0, 0}}
	leaves := World{Owners: 1, Home: []int{1, 1}, At: []int{0, 0}, Leaves: 1}
	capped := World{Owners: 1, Home: []int{1, 2}, At: []int{0, 0}, Cap: 1}
	stream := World{Owners: 1, Home: []int{0, 1}, At: []int{0}, Fair: 1}
	times := World{Owners: 1, Home: []int{1, 1}, At: []int{0}, Timed: true, Wait: []int{4, 2}}
	for name, test := range map[string]struct {
		off   Rule
		world World
		wrong string
	}{
		// A1 and A2 have tokens at B1. One record arrives, and both are notified.
		"BUG-50": {GateByHolds, two, tooMany},
		// B1 reserves a record for A1, whose client has left. A1 passes. The record stays reserved.
		"BUG-51": {ReserveByClaim, leaves, nobody},
		// A1's claim ends the hold. The pump runs before the claim reserves, and notifies A2 as well.
		"ReserveFirst": {ReserveFirst, two, tooMany},
		// A1 is notified, claims and gets the record. The hold stays, and counts against the next one.
		"BUG-52": {ClaimEndsHold, two, stays},
		// A2 is notified. A1's probe takes the record and ends A2's hold, and A1 parks. The next
		// record arrives: A1 is notified while A2's claim is still in flight.
		"BUG-53": {ProbeKeepsHold, two, tooMany},
		// A1 is notified after its client has left, and passes. The hold stays.
		"BUG-54": {PassEndsHold, leaves, stays},
		// A1 is notified when nobody is parked there, and passes. Before that arrives, A1b parks and
		// registers. The pass ends the hold, and nobody runs the pump.
		"PumpAfterHold": {PumpAfterHold, leaves, waits},
		// A1 is notified, and the pump gives the same record to B1a. This repeats for every record.
		"LocalWaitsForHold": {LocalWaitsForHold, stream, starves},
		// A1a has the only record. A2 registers and is notified.
		"BUG-68": {CountLeased, two, tooMany},
		// B1 may lease one record, which A1a holds, and a second is waiting. A2 is notified,
		// claims, gets nothing, registers and is notified again, looping at network speed.
		"CountCap": {CountCap, func() World { w := capped; w.Loose = true; return w }(), forever},
		// As above, but A2 is not notified. A1a acks, and nobody runs the pump.
		"AckPumps": {AckPumps, capped, waits},
		// B1a gets the record, asks again and parks. The record is nacked.
		"ReleasePumps": {ReleasePumps, World{Owners: 1, Home: []int{0}, At: []int{0}, Returns: 1}, waits},

		// A1 registers twice.
		"BUG-57": {ReplaceToken, World{Owners: 1, Home: []int{1}, At: []int{0}, Extras: 1},
			"a node has two tokens in the queue"},
		// B1a gets a record and parks behind A1. A1 registers again and queues behind B1a, which
		// gets the next record too. This repeats for every record.
		"KeepPlace": {KeepPlace, stream, starves},
		// A1b (waits 500 ms) and A1a (1 s) register. The first registration arrives last, and the
		// token expires while A1a is parked.
		"NeverShorten": {NeverShorten, times, waits},
		// Three consumers are parked at A1. One is woken; A1 registers for the next, which soon
		// leaves. The token expires while the third is parked.
		"LongestTTL": {LongestTTL, World{Owners: 1, Home: []int{1, 1, 1}, At: []int{0, 0},
			Timed: true, Wait: []int{3, 1, 3}}, waits},
		// A1a (1 s) shares A1b's registration (500 ms).
		"BUG-63": {ShareOnlyIfLong, times, waits},
		// B1's clock is ahead. The token expires on arrival.
		"BUG-56, ahead": {DurationNotTime, two, waits},
		// B2's clock is behind. A1 dies, and its token remains.
		"BUG-56, behind": {DurationNotTime, World{Owners: 2, Home: []int{2}, At: []int{1},
			Timed: true, Wait: []int{3}, Faults: 1, Fault: Vanish, Bound: 99},
			"a token of a dead node remains"},
		// The last client of A1 leaves, and A1 removes its token. A1a parks and registers. The
		// removal arrives last.
		"BUG-70": {LetLapse, leaves, waits},
		// A record arrives between A1's probe and its registration.
		"BUG-67": {RegisterPumps, two, waits},

		// A2a is notified, but A1's probe takes the record. A2a parks again, without a token.
		"RegisterOnPark": {RegisterOnPark, two, waits},
		// A1a is notified by B1, but B1a takes the record. During A1a's failed claim, B2 stores a
		// record and notifies A1, which passes because nobody is parked. A1a then parks without a
		// token at B2.
		"RegisterOnPark, two owners": {RegisterOnPark,
			World{Owners: 2, Home: []int{0, 2}, At: []int{0, 1}}, waits},
		// A1a and A1b are parked. A1a is notified and gets a record. A1b has no token.
		"RenewOnNotify": {RenewOnNotify, leaves, waits},
		// Like RegisterOnPark: A2a assumes that its token is still valid.
		"BUG-59": {ForgetSpent, two, waits},
		// A1a is notified by B1, and registers again at B2, too.
		"BUG-60": {ForgetOnlyThat, World{Owners: 2, Home: []int{2}, At: []int{0, 1}, Fair: 1},
			"one record costs more than one registration"},
		// B1's response to the registration arrives after the notification that spent the token.
		"MarkWhenSent": {MarkWhenSent, two, waits},
		// A1a is woken, and its client leaves.
		"BUG-61": {PassOn, leaves, stays},
		// A1a leaves. Its probe arrives, and gets a record.
		"GiveBack": {GiveBack, leaves, nobody},
	} {
		t.Run(name, func(t *testing.T) {
			if test.off == LongestTTL {
				testsize.Require(t, testsize.Soak) // its trace is long
			}
			search := modelcheck.Terminates[State]
			if test.world.Timed || test.world.Fair > 0 { // these models never terminate
				search = modelcheck.All[State]
			}
			test.world.Off = test.off
			without := search(&test.world, 1_000_000)
			t.Log(without)
			test.world.Off = 0
			with := search(&test.world, 3*without.States+100)
			if without.Violation != test.wrong {
				t.Error("want:", test.wrong)
			}
			if with.Violation != "" || !with.Complete && with.Depth <= without.Depth {
				t.Error("with all rules:", with)
			}
		})
	}
}

// Without WindowInTTL a consumer cannot share and registers. That costs only a message.
func TestWindowInTTLIsOptional(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	for _, wait := range [][]int{{4, 2}, {4, 4}, {2, 4}} {
		w := World{Owners: 1, Home: []int{1, 1}, At: []int{0}, Timed: true, Wait: wait, Off: WindowInTTL}
		if result := modelcheck.All(&w, 1_000_000); !result.Complete || result.Violation != "" {
			t.Error(result)
		}
	}
}
