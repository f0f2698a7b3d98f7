package metaraft

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

var stressRuns = flag.Int("stress", 0, "number of runs in TestStress; 0 follows the test size")

const stressDuration = 40 * time.Second

// stressConfig makes snapshots frequent and disks occasionally slow. The first node's clock is
// slow, so if it is partitioned while leader it believes for seconds that it still leads.
func stressConfig(i int, cfg *Config) {
	cfg.SnapshotThreshold, cfg.SnapshotInterval, cfg.TrailingLogs = 20, 2*time.Second, 5
	cfg.commitEvery = 200 * time.Millisecond
	if cfg.timeouts = 800 * time.Millisecond; i == 0 {
		cfg.timeouts = 3500 * time.Millisecond
	}
	hesitate := func() error {
		if rand.IntN(8) == 0 {
			time.Sleep(rand.N(300 * time.Millisecond))
		}
		return nil
	}
	cfg.failWrite, cfg.failLog = hesitate, hesitate
}

// nemesis chooses the faults for one stress run.
type nemesis struct {
	*cluster
	backups [3]func()
	trace   []string
}

// strike injects one fault.
func (w *nemesis) strike() {
	one := w.leader()
	if one < 0 || rand.IntN(2) == 0 {
		one = rand.IntN(3)
	}
	other := (one + 1 + rand.IntN(2)) % 3
	faults := []struct {
		name  string
		cause func()
	}{
		{"cut off", func() { w.isolate(one) }},
		{"mute", func() { w.partition(func(from, _ int) bool { return from != one }) }},
		{"one link cut", func() { w.partition(func(from, to int) bool { return from+to != one+other }) }},
		{"connections reset", w.reset},
		{"crashed", func() { w.crash(one) }},
		{"stopped", func() { w.stop(one) }},
		{"all crashed", func() { w.crash(0, 1, 2) }},
		{"wiped", func() { w.lose(one, other, func() { w.wipe(one) }) }},
		{"restored", func() { w.lose(one, other, func() { w.restore(one) }) }},
	}
	f := faults[rand.IntN(len(faults))]
	w.trace = append(w.trace, fmt.Sprint(f.name, " ", one, other))
	f.cause()
}

func (w *nemesis) restore(i int) {
	w.backups[i]()
	require.NoError(w.t, MarkRestored(w.dir(i)))
}

// lose replaces a volume, often while one node lags and the third is down. As in a rolling
// replacement, it first waits for the previously replaced volume to become ready.
func (w *nemesis) lose(one, lags int, replace func()) {
	for _, s := range w.running() {
		if !s.admitted.Load() {
			w.await(s.Ready)
		}
	}
	if rand.IntN(2) == 0 {
		w.crash(lags)
		time.Sleep(rand.N(3 * time.Second))
		w.crash(3 - one - lags)
	}
	replace()
	w.start(one, lags)
}

// stress runs clients against a cluster under faults and returns their history. It fails if the
// cluster does not heal or the replicas end up different.
func stress(t *testing.T, plant func(*client)) *clientHistory {
	h := newHistory()
	withMachines(t, func(t *testing.T, c *cluster) {
		c.tune = stressConfig
		c.start(0, 1, 2)
		w, end := &nemesis{cluster: c}, time.Now().Add(stressDuration)
		defer func() { t.Log(w.trace) }()
		var clients sync.WaitGroup
		minted := &atomic.Int64{}
		for id := range 6 {
			cl := &client{id: id, cluster: c, history: h, known: map[string]int{}, minted: minted}
			if cl.nodes = []int{0, 1, 2}; id < 3 { // so one isolated node cannot block all clients
				cl.nodes = []int{id}
			}
			cl.reads = id == 0
			plant(cl)
			clients.Go(func() { cl.run(end) })
		}
		for i := range w.backups {
			time.Sleep(rand.N(time.Second))
			w.backups[i] = c.backUp(i)
		}
		for time.Now().Before(end) {
			w.strike()
			time.Sleep(rand.N(6 * time.Second))
			c.heal()
			c.start(0, 1, 2)
			time.Sleep(rand.N(4 * time.Second))
		}
		clients.Wait()
		c.agree()
		require.Nil(t, c.stopped.Load())
		h.finish(c.store(0))
	})
	return h
}

// Whatever happens to three nodes, the history is linearizable and the replicas converge. For a
// long run: go test ./cluster/metaraft -run 'TestStress$' -stress 1000 (AVL-13)
func TestStress(t *testing.T) {
	if *stressRuns == 0 {
		testsize.Require(t, testsize.Long) // a run does not replay, so a plain go test skips it
	}
	total := map[string]int{}
	for range cmp.Or(*stressRuns, 6) {
		t.Run("", func(t *testing.T) {
			h := stress(t, func(*client) {})
			require.Equal(t, porcupine.Ok, h.judge())
			for result, n := range h.seen {
				total[result] += n
			}
		})
	}
	t.Log(total)
	for _, result := range []string{"ok", "exists", "absent"} {
		require.NotZero(t, total[result], "%s never happened", result)
	}
}

// Planted client bugs produce a non-linearizable history within a few runs.
func TestStressDetectsPlantedBugs(t *testing.T) {
	testsize.Require(t, testsize.Long)
	for name, plant := range map[string]func(*client){
		"stale reads":                          func(c *client) { c.staleReads = true },
		"in-doubt change reported as rejected": func(c *client) { c.falseRefusal = true },
	} {
		t.Run(name, func(t *testing.T) {
			for range 200 {
				if stress(t, plant).judge() == porcupine.Illegal {
					return
				}
			}
			t.Fatal("the planted bug was not detected")
		})
	}
}
