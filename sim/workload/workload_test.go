package workload

import (
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// The default profile passes on a sample of the default seeds; narad-sim runs them all.
func TestNodeProfile(t *testing.T) {
	s := Campaign{First: 1, Seeds: testsize.Pick(3, 11, 60)}.Run(func(r Result) {
		require.NoError(t, r.Err, "seed %d", r.Seed)
		require.True(t, r.EndedEarly || r.Stats.ProcessCrashes > 0, "seed %d has no process crash", r.Seed)
	})
	x := s.Total
	require.Zero(t, s.WithoutProcessCrash)
	require.Zero(t, x.UnknownHistories, "a history check timed out")
	if !testsize.AtLeast(testsize.Long) {
		return // too few seeds to cover every kind of fault
	}
	require.Positive(t, x.Stats.PowerLosses)
	require.Positive(t, x.RecoveryCrashes)
	require.Positive(t, x.GracefulStops)
	require.Positive(t, x.Stats.Losses.SectorsLost)
	for _, cause := range []string{"expired", "nacked", "leased at a crash", "ack undone by a crash"} {
		require.Positive(t, x.Causes[cause], "no redelivery was caused by: %s", cause)
	}
}

// A run is a function of its seed, regardless of concurrent runs and GOMAXPROCS.
func TestSameSeedSameRun(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	s := Campaign{First: 100, Seeds: testsize.Pick(1, 2, 10), Twice: true}.Run(func(Result) {})
	require.Empty(t, s.Diverged)
	first := Run(Options{Seed: 100})
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	require.Equal(t, first.Hash, Run(Options{Seed: 100}).Hash)
	require.NotEqual(t, first.Hash, Run(Options{Seed: 101}).Hash)
}

// A run's recorded choices reproduce it.
func TestReplayFromChoices(t *testing.T) {
	first := Run(Options{Seed: 7, Record: true})
	require.NotEmpty(t, first.Choices)
	again := Run(Options{Seed: 7, Choices: first.Choices})
	require.Equal(t, first.Hash, again.Hash)
	require.Equal(t, first.Acked, again.Acked)
}

// The event log is readable and does not affect the run.
func TestEventLog(t *testing.T) {
	var log strings.Builder
	quiet := firstRun(t, Options{Profile: SparseProfile}, func(r Result) bool {
		return r.Acked > 10 && r.Stats.ProcessCrashes > 0
	})
	loud := Run(Options{Profile: SparseProfile, Seed: quiet.Seed, Log: &log})
	require.Equal(t, quiet.Hash, loud.Hash)
	for _, part := range []string{"boot", "process crash", "wal.BatchSynced", "event.Leased", "committer.WindowWritten"} {
		require.Contains(t, log.String(), part)
	}
}
