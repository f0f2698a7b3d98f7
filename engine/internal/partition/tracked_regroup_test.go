package partition_test

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/private"
	"narad/sim"
)

// scattered boots with runs of about 260 entries, and sends n messages with random delays.
func (l *lab) scattered(n int) {
	require.NoError(l.t, l.boot(Options{LedgerEntries: 512}))
	l.topic(oneTracked)
	random := rand.New(rand.NewPCG(1, 2))
	messages := delayed(n, time.Hour)
	for i := range messages {
		messages[i].Delay += time.Duration(random.IntN(3600)) * time.Second
	}
	for batch := range slices.Chunk(messages, 260) {
		l.send(batch...)
		l.sleep(200 * time.Millisecond)
	}
}

// runReads returns the number of times that do reads from a run.
func (l *lab) runReads(do func()) (reads int) {
	l.m.AimFault(sim.FailRetryable, sim.OpRead, func(path string) bool {
		if strings.HasSuffix(path, ".run") {
			reads++
		}
		return false
	})
	defer l.m.ClearFaults()
	do()
	return reads
}

// MSG-01, MSG-03
func TestSearchesDoNotGrowWithTheBacklog(t *testing.T) {
	var lists, deletions []float64 // reads for each message
	for _, n := range []int{2500, 10_000} {
		var all []private.OpenMessage
		inWorld(t, func(l *lab) {
			l.scattered(n)
			lists = append(lists, float64(l.runReads(func() { all = l.open() }))/float64(n))
			require.Len(t, all, n)
			l.m.PowerLoss()
			l.mustBoot()
			require.Len(t, l.open(), n)
		})
		inWorld(t, func(l *lab) { // the same messages, whose runs no list has regrouped
			l.scattered(n)
			deletions = append(deletions, float64(l.runReads(func() {
				for batch := range slices.Chunk(all, 50) {
					l.requireAct(deletion, nil, batch...)
				}
			}))/float64(n))
			require.Empty(t, l.open())
		})
	}
	require.Less(t, lists[1], 1.5*lists[0])
	require.Less(t, deletions[1], 1.5*deletions[0])
}

func TestListOutlastsAFailedRegrouping(t *testing.T) {
	inWorld(t, func(l *lab) {
		const n = 2500
		l.scattered(n)
		runs := func() int { return len(l.first().Tracker().Ledger().RunsOver(0, math.MaxInt64)) }
		before := runs()
		l.m.AimFault(sim.FailRetryable, sim.OpSync, named(".run"))
		require.Len(t, l.open(), n)
		require.Zero(t, l.m.Armed())
		files := slices.DeleteFunc(l.partitionFiles(), func(name string) bool { return !named(".run")(name) })
		require.Len(t, files, runs())
		require.LessOrEqual(t, runs(), before)
	})
}
