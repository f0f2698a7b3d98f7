package campaign

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/invariant"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/model"
	"narad/sim/shrink"
	"narad/sim/workload"
)

// planted is Run with an artificial failure, which needs only a crash and a few acks.
func planted(o workload.Options) workload.Result {
	r := workload.Run(o)
	if r.Err == nil && r.Stats.ProcessCrashes > 0 && r.Acked >= 3 {
		r.Err = model.Violate("INV-00", "a crash, and %d acks", r.Acked)
	}
	return r
}

// A failing run shrinks substantially, keeps its fingerprint, and replays from its plan. The factor
// varies by seed; see docs/internals/simulator.md.
func TestShrinkFailingRun(t *testing.T) {
	testsize.Require(t, testsize.Long)
	// This profile has the same clients and crashes in every run. Without limits, it takes minutes.
	o := workload.Options{Profile: workload.LongProfile, Record: true, Limits: &workload.Limits{
		Operations: 10_000, Strikes: 6, Traffic: 8 * time.Second, Producers: 2, Consumers: 2,
		Topics: 1, Partitions: 4, Size: 200, ScriptsBelow: 1,
	}}
	first := planted(o)
	require.Error(t, first.Err)

	c := NewCase(o, workload.Result{})
	small, res, err := shrinkWith(context.Background(), c, shrink.Options{Runs: 1000}, planted)
	require.NoError(t, err)
	require.Equal(t, Fingerprint(first.Err), small.Fingerprint)
	require.LessOrEqual(t, 3*len(res.Input.Choices), len(first.Choices))

	var file bytes.Buffer
	require.NoError(t, small.Write(&file))
	read, err := ReadCase(&file)
	require.NoError(t, err)
	require.Equal(t, small, read)
	again := planted(read.Options())
	require.Equal(t, small.Hash, fmt.Sprintf("%016x", again.Hash))
	require.Equal(t, small.Error, again.Err.Error())
	require.LessOrEqual(t, 5*again.Operations, first.Operations)
	require.LessOrEqual(t, again.Faults(), 3)
}

// passingCase returns a small run without a violation.
func passingCase() Case {
	return NewCase(workload.Options{Profile: workload.SparseProfile}, workload.Result{})
}

func TestShrinkPassingRun(t *testing.T) {
	_, _, err := Shrink(context.Background(), passingCase(), shrink.Options{})
	require.ErrorIs(t, err, shrink.ErrPasses)
}

// Applying the limits that a run reached does not change it. Shrinking starts from these limits.
func TestNonBindingLimits(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for seed := uint64(1); seed <= testsize.Pick[uint64](1, 2, 20); seed++ {
		r := workload.Run(workload.Options{Seed: seed, Profile: workload.NodeProfile})
		l := boundsToLimits(limitsToBounds(r.Used))
		again := workload.Run(workload.Options{Seed: seed, Profile: workload.NodeProfile, Limits: l})
		require.Equal(t, r.Operations, again.Operations, "seed %d", seed)
		require.Equal(t, r.Tried, again.Tried, "seed %d", seed)
		require.Equal(t, r.Stats.Steps, again.Stats.Steps, "seed %d", seed)
	}
}

// The rule and the check distinguish violations. Numbers distinguish no failures.
func TestFingerprint(t *testing.T) {
	same := func(a, b error) { require.Equal(t, Fingerprint(a), Fingerprint(b)) }
	other := func(a, b error) { require.NotEqual(t, Fingerprint(a), Fingerprint(b)) }
	a := fmt.Errorf("n1: %w", model.Violate("INV-07", "offset %d is wrong", model.Offset(5)))
	same(a, model.Violate("INV-07", "offset %d is missing", 77))
	other(a, model.Violate("INV-06", "offset %d is wrong", 5))
	other(a, &model.Violation{Invariant: "INV-07", Check: "check/other"})
	require.Equal(t, []int64{5}, CauseOf(a).Subject.Offsets)
	same(&sim.PanicError{Value: "index 3 out of 2", Task: "a"}, &sim.PanicError{Value: "index 7 out of 5", Task: "b"})
	same(fmt.Errorf("%w at 3s: tasks", sim.ErrTime), fmt.Errorf("%w at 9s", sim.ErrTime))
	require.Equal(t, Assertion, CauseOf(&sim.PanicError{Value: invariant.Violation("wal: x")}).Kind)
	require.Empty(t, Fingerprint(nil))
	require.Equal(t, "deadlock", Fingerprint(&sim.DeadlockError{}))
}

func TestReadCaseRejectsInvalidPlans(t *testing.T) {
	for text, why := range map[string]string{ // order-free: each on its own
		`{`:                               "invalid plan",
		`{"version":2,"profile":"node"}`:  "version 2",
		`{"version":1,"profile":"other"}`: "unknown profile",
		`{"version":1,"profile":"node","surprise":1}`:     "surprise",
		`{"version":1,"profile":"node","choices":"%%"}`:   "invalid plan",
		`{"version":1,"profile":"node","choices":"AAAA"}`: "invalid plan",
	} {
		_, err := ReadCase(strings.NewReader(text))
		require.ErrorContains(t, err, why, text)
	}
}

func TestChoicesRoundTrip(t *testing.T) {
	for _, c := range []Choices{nil, {}, {0}, {0, 0, 0}, {1, 0, 0, 1<<32 - 1}, make(Choices, 100_000)} {
		b, err := c.MarshalJSON()
		require.NoError(t, err)
		require.Less(t, len(b), 300)
		var again Choices
		require.NoError(t, again.UnmarshalJSON(b))
		require.Equal(t, c, again)
	}
	_, err := unpackChoices([]byte{0, 0xff, 0xff, 0xff, 0xff, 0x7f})
	require.ErrorIs(t, err, errChoices)
}

func TestNeighboursOfPassingRun(t *testing.T) {
	_, err := Neighbours(passingCase(), shrink.NeighbourOptions{})
	require.ErrorIs(t, err, shrink.ErrPasses)
}

// Candidates that hang or panic are discarded, and the smallest failing run is still reported.
func TestShrinkSurvivesBrokenCandidates(t *testing.T) {
	run := func(o workload.Options) workload.Result {
		r := workload.Result{Operations: 100, Err: model.Violate("INV-00", "planted"), Clustered: true}
		if o.Limits != nil {
			r.Operations = o.Limits.Operations
		}
		switch {
		case r.Operations < 20:
			panic("invalid plan")
		case r.Operations < 50:
			o.Hang("")
			<-t.Context().Done()
		}
		r.Used.Operations = r.Operations
		return r
	}
	small, _, err := shrinkWith(t.Context(), Case{}, shrink.Options{Runs: 50}, run)
	require.NoError(t, err)
	require.Equal(t, 50, small.Limits.Operations)

	interrupted, cancel := context.WithCancel(t.Context())
	cancel()
	same, _, err := shrinkWith(interrupted, Case{}, shrink.Options{}, run)
	require.NoError(t, err)
	require.Equal(t, "INV-00 (campaign/shrink_test)", same.Fingerprint)
}
