package partition_test

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/enginetest"
)

// scattered boots with runs of about 260 entries, and sends n messages with random delays.
func scattered(l *enginetest.Lab, n int) {
	require.NoError(l.T, l.Boot(engine.Options{LedgerEntries: 512}))
	l.CreateTopic(enginetest.TrackedSpec)
	random := rand.New(rand.NewPCG(1, 2))
	messages := enginetest.Delayed(n, time.Hour)
	for i := range messages {
		messages[i].Delay += time.Duration(random.IntN(3600)) * time.Second
	}
	for batch := range slices.Chunk(messages, 260) {
		l.ProduceBatch(batch...)
		l.Sleep(200 * time.Millisecond)
	}
}

// runReads returns the number of times that do reads from a run.
func runReads(l *enginetest.Lab, do func()) (reads int) {
	l.Machine.AimFault(sim.FailRetryable, sim.OpRead, func(path string) bool {
		if strings.HasSuffix(path, ".run") {
			reads++
		}
		return false
	})
	defer l.Machine.ClearFaults()
	do()
	return reads
}

// MSG-01, MSG-03
func TestSearchesDoNotGrowWithTheBacklog(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it sends 25,000 messages
	var lists, deletions []float64       // reads for each message
	for _, n := range []int{2500, 10_000} {
		var all []private.OpenMessage
		enginetest.Run(t, func(l *enginetest.Lab) {
			scattered(l, n)
			lists = append(lists, float64(runReads(l, func() { all = open(l) }))/float64(n))
			require.Len(t, all, n)
			l.Machine.PowerLoss()
			l.MustBoot()
			require.Len(t, open(l), n)
		})
		enginetest.Run(t, func(l *enginetest.Lab) { // the same messages, whose runs no list has regrouped
			scattered(l, n)
			deletions = append(deletions, float64(runReads(l, func() {
				for batch := range slices.Chunk(all, 50) {
					requireAct(l, deletion, nil, batch...)
				}
			}))/float64(n))
			require.Empty(t, open(l))
		})
	}
	require.Less(t, lists[1], 1.5*lists[0])
	require.Less(t, deletions[1], 1.5*deletions[0])
}

func TestListOutlastsAFailedRegrouping(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		const n = 2500
		scattered(l, n)
		runs := func() int { return len(firstPartition(l).Tracker().Ledger().RunsOver(0, math.MaxInt64)) }
		before := runs()
		l.Machine.AimFault(sim.FailRetryable, sim.OpSync, enginetest.HasSuffix(".run"))
		require.Len(t, open(l), n)
		require.Zero(t, l.Machine.Armed())
		files := slices.DeleteFunc(l.PartitionFiles(), func(name string) bool { return !enginetest.HasSuffix(".run")(name) })
		require.Len(t, files, runs())
		require.LessOrEqual(t, runs(), before)
	})
}
