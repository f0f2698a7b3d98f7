package raft

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
)

var storms = flag.Int("storms", 6, "number of storms of TestStorms")

const stormTime = 40 * time.Second

// stormy makes snapshots frequent and disks slow at times. The clock of the first node is slow: if
// it leads and is cut off, it believes for seconds that it still does.
func stormy(i int, cfg *Config) {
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

// weather chooses the faults of one storm.
type weather struct {
	*cluster
	backups [3]func()
	story   []string
}

// strike causes one fault.
func (w *weather) strike() {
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
	w.story = append(w.story, fmt.Sprint(f.name, " ", one, other))
	f.cause()
}

func (w *weather) restore(i int) {
	w.backups[i]()
	require.NoError(w.t, Restored(w.dir(i)))
}

// lose replaces a volume, often while one node lags and the third is down. As in a rolling
// replacement, the volume before must have been ready.
func (w *weather) lose(one, lags int, replace func()) {
	for _, s := range w.running() {
		if !s.settled.Load() {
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

// storm runs clients on a cluster with faults, and returns their history. It fails if the cluster
// does not heal, or if the replicas differ in the end.
func storm(t *testing.T, plant func(*client)) *history {
	h := newHistory()
	withMachines(t, func(t *testing.T, c *cluster) {
		c.tune = stormy
		c.start(0, 1, 2)
		w, end := &weather{cluster: c}, time.Now().Add(stormTime)
		defer func() { t.Log(w.story) }()
		var clients sync.WaitGroup
		minted := &atomic.Int64{}
		for id := range 6 {
			cl := &client{id: id, cluster: c, history: h, known: map[string]int{}, minted: minted}
			if cl.nodes = []int{0, 1, 2}; id < 3 { // a cut does not make all clients wait at one node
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

// Whatever happens to three nodes, one copy could have given all answers, and all replicas are
// equal in the end. The long run: go test ./internal/metastore/raft -run 'TestStorms$' -storms 1000 AVL-13
func TestStorms(t *testing.T) {
	total := map[string]int{}
	for range *storms {
		t.Run("", func(t *testing.T) {
			h := storm(t, func(*client) {})
			require.Equal(t, porcupine.Ok, h.judge())
			for answer, n := range h.seen {
				total[answer] += n
			}
		})
	}
	t.Log(total)
	for _, answer := range []string{"ok", "exists", "absent"} {
		require.NotZero(t, total[answer], "%s never happened", answer)
	}
}

// The histories of clients that are lied to are called illegal, within a few storms.
func TestStormsSeeBugs(t *testing.T) {
	for name, plant := range map[string]func(*client){
		"a replica's reads pass for the leader's":     func(c *client) { c.staleReads = true },
		"a change that may be made is called refused": func(c *client) { c.falseRefusal = true },
	} {
		t.Run(name, func(t *testing.T) {
			for range 200 {
				if storm(t, plant).judge() == porcupine.Illegal {
					return
				}
			}
			t.Fatal("nobody noticed")
		})
	}
}
