package wal

import (
	"io/fs"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/sim"
)

// sameWait checks one result of groupWait.wait.
func sameWait(t *testing.T, g *groupWait, staged int, full bool, now env.Instant, wait bool) {
	t.Helper()
	_, got := g.wait(staged, full, false, now)
	require.Equal(t, wait, got)
}

func TestGroupWaitWaitsForWokenWriters(t *testing.T) {
	const took = 400 * time.Microsecond
	g := &groupWait{}
	sameWait(t, g, 1, false, 0, false)
	g.committed(took, 3, 2)
	require.False(t, g.isLast(4))
	require.False(t, g.isAlone(1), "others are waited for")
	require.True(t, g.isLast(5))
	until, wait := g.wait(2, false, false, 1000)
	require.True(t, wait)
	require.Equal(t, env.Instant(1000).Add(took/waitShare), until)
	sameWait(t, g, 4, false, 2000, true)
	sameWait(t, g, 5, false, 3000, false)
	require.True(t, g.isAlone(1))
	require.False(t, g.isAlone(2))

	g.committed(took, 5, 0)
	sameWait(t, g, 1, true, 5001, false) // no room for more
	require.Zero(t, g.toSkip, "a full batch is no reason to back off")
	g.committed(took, 1, 0)
	sameWait(t, g, 0, false, 6000, false) // a single writer
}

// Even the first sample cannot make a batch wait for long. The wait is a share of the average sync
// time, which one stalled sync would dominate.
func TestGroupWaitAfterAStall(t *testing.T) {
	g := &groupWait{}
	g.committed(time.Minute, 2, 0)
	until, _ := g.wait(1, false, false, 0)
	require.Equal(t, 10*time.Millisecond, until.Sub(0))
}

// The batch waits, up to a limit, for writers that the relay has not woken yet, and briefly after
// the relay ends. If all writers returned, the next batch is also woken by a relay.
func TestGroupWaitWaitsForARelay(t *testing.T) {
	const took, window = 400 * time.Microsecond, 400 * time.Microsecond / waitShare
	g := &groupWait{}
	start := env.Instant(1000)
	limit := start.Add(maxWaitSyncs * took)
	synced := func(relays bool) {
		g.committed(took, 10, 0)
		until, ok := g.useRelay(start)
		require.Equal(t, limit, until)
		require.Equal(t, relays, ok)
	}
	synced(false)
	sameWait(t, g, 10, false, start, false)
	synced(true)
	for _, now := range []env.Instant{start, start.Add(window), limit - 1} {
		until, wait := g.wait(1, false, true, now)
		require.True(t, wait)
		require.Equal(t, limit, until)
	}
	_, wait := g.wait(1, false, true, limit)
	require.False(t, wait, "writers that late are not awaited")
	g.toSkip = 0
	synced(false) // because not all writers returned

	sameWait(t, g, 10, false, start, false)
	synced(true)
	_, wait = g.wait(2, false, true, start)
	require.True(t, wait)
	awake := start.Add(window / 2)
	until, wait := g.wait(5, false, false, awake)
	require.True(t, wait)
	require.Equal(t, awake.Add(window), until)
	sameWait(t, g, 5, false, awake.Add(window), false)
	g.committed(took, 10, 0)
	sameWait(t, g, 10, false, start, false)
	g.committed(took, 1, 0)
	_, ok := g.useRelay(start)
	require.False(t, ok, "a single writer does not wait")
}

// The wait is extended, up to a limit, while writers arrive faster than syncs could serve them.
func TestGroupWaitWaitsForAStream(t *testing.T) {
	const took, window = 400 * time.Microsecond, 400 * time.Microsecond / waitShare
	g := &groupWait{}
	now := env.Instant(0)
	g.committed(took, 256, 0)
	staged := 0
	for sameWait(t, g, 0, false, now, true); staged < 250; staged += 50 {
		now = now.Add(window)
		sameWait(t, g, staged+50, false, now, true)
	}
	sameWait(t, g, 250, false, now.Add(window), false) // no arrivals in the last window

	g.committed(took, 100, 0)
	sameWait(t, g, 0, false, now, true)
	sameWait(t, g, 40, false, now.Add(window), true)
	// Writers now arrive more slowly than syncs could serve them.
	sameWait(t, g, 41, false, now.Add(2*window), false)

	g = &groupWait{}
	g.committed(took, 1<<20, 0)
	waits := 0
	for staged = 0; waits < 100; waits++ {
		if _, wait := g.wait(staged, false, false, now); !wait {
			break
		}
		now, staged = now.Add(window), staged+1000
	}
	require.Equal(t, maxWaitSyncs*waitShare, waits)
}

// Close waits for a writer that is committing.
func TestCloseWaitsForCommittingWriter(t *testing.T) {
	w := sim.New(sim.Options{Seed: 1})
	m := w.Machine("m", sim.MachineConfig{Latency: sim.Latency{Sync: sim.Range{Min: time.Millisecond, Max: time.Millisecond}}})
	m.Boot(func(e *env.Env) {
		dir, err := e.FS().OpenRoot("wal", true)
		require.NoError(t, err)
		l, err := Open(e, dir, Options{})
		require.NoError(t, err)
		durable := false
		tasks := e.NewGroup()
		tasks.Go("writer", func() {
			_, err := l.Append([]byte("payload"))
			require.NoError(t, err)
			durable = true
		})
		e.Sleep(500 * time.Microsecond)
		require.EqualValues(t, 1, l.Next(), "the sync is under way")
		require.NoError(t, l.Close())
		require.EqualValues(t, 2, l.Next())
		tasks.Wait()
		require.True(t, durable)
	})
	require.NoError(t, w.Run(time.Hour))
}

// The wait backs off when writers do not return, and resumes when most of them do.
func TestGroupWaitBacksOff(t *testing.T) {
	const took = 400 * time.Microsecond
	g := &groupWait{}
	now := env.Instant(0)
	waited := 0
	for range 1000 {
		g.committed(took, 2, 2)
		if until, wait := g.wait(2, false, false, now); wait {
			waited++
			now = until
			sameWait(t, g, 2, false, now, false)
		}
	}
	require.Equal(t, 21, waited, "seven waits with rests of 1, 2, 4 … 64 batches, then one in 65")
	for waited := 0; waited < 20; { // all but one return
		g.committed(took, 3, 2)
		if until, wait := g.wait(2, false, false, now); wait {
			waited++
			now = until
			sameWait(t, g, 4, false, now, true) // most have returned, so the wait is extended once
			sameWait(t, g, 4, false, now.Add(took/waitShare), false)
			require.Zero(t, g.skipped)
		}
	}
}

// groupBatch is how many of group's appends fit in a batch.
const groupBatch = 64

// group runs writers that append again a fixed time after waking, on a disk whose syncs take a
// millisecond. It returns the elapsed time and the number of syncs.
func group(t *testing.T, writers, appends int, again func(i int) time.Duration) (took []time.Duration, syncs int) {
	w := sim.New(sim.Options{Seed: 1})
	sync := sim.Range{Min: time.Millisecond, Max: time.Millisecond}
	m := w.Machine("m", sim.MachineConfig{Latency: sim.Latency{Sync: sync}})
	m.Boot(func(e *env.Env) {
		dir, err := e.FS().OpenRoot("wal", true)
		require.NoError(t, err)
		o := Options{BatchBytes: groupBatch * frameBytes("payload"), OnDurable: func() { syncs++ }}
		o.Event = func(v Event) {
			if v, ok := v.(BatchSynced); ok {
				require.Equal(t, time.Millisecond, v.Took)
				require.LessOrEqual(t, v.Bytes, o.BatchBytes)
			}
		}
		l, err := Open(e, dir, o)
		require.NoError(t, err)
		tasks := e.NewGroup()
		for i := range writers {
			tasks.Go("writer", func() {
				for range appends {
					start := e.Now()
					_, err := l.Append([]byte("payload"))
					require.NoError(t, err)
					took = append(took, e.Now().Sub(start))
					e.Sleep(again(i))
				}
			})
		}
		tasks.Wait()
		closing := e.Now()
		require.NoError(t, l.Close())
		require.Equal(t, closing, e.Now(), "Close does not wait for writers to return")
	})
	require.NoError(t, w.Run(time.Hour))
	require.Len(t, took, writers*appends)
	return took, syncs
}

// Writers that return promptly end up sharing every batch, whichever started first.
func TestGroupsMerge(t *testing.T) {
	for _, writers := range []int{2, 16, 64} {
		took, syncs := group(t, writers, 100, func(i int) time.Duration { return time.Duration(i) * time.Microsecond })
		require.LessOrEqual(t, syncs, 104, "%d writers, 100 appends of each", writers)
		limit := time.Millisecond + time.Duration(writers)*time.Microsecond
		require.LessOrEqual(t, took[len(took)/2], limit, "the wait ends when the last writer is back")
	}
}

// A writer of an earlier batch has yet to run. A second relay would share the state of the first.
func TestOneRelayAtATime(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{})
	defer l.Close()
	slow := r.env.NewWaiter()
	l.relay.Add(slow)
	l.relay.Start(&l.wake, env.Forever)

	// A second writer arrives during the first one's write, so its batch calls for a relay.
	second := r.env.NewGroup()
	defer second.Wait()
	defer slow.Park()
	var once sync.Once
	r.setHook(func(op) (int, error) {
		once.Do(func() {
			second.Go("writer", func() { _, _ = l.Append([]byte("b")) })
			for staged := false; !staged; runtime.Gosched() {
				l.mu.Lock()
				staged, l.groupWait.allBack = l.open.writers.count > 0, true
				l.mu.Unlock()
			}
		})
		return 0, nil
	})
	_, err := l.Append([]byte("a"))
	require.NoError(t, err)
	require.True(t, l.relay.UnderWay())
}

// With more writers than a batch holds, the queue fills and empties again and again. Every append
// completes, and a full batch waits for nobody.
func TestMoreWritersThanABatchHolds(t *testing.T) {
	for _, batches := range []int{2, 3} {
		took, _ := group(t, batches*groupBatch+1, 10, func(int) time.Duration { return 0 })
		require.Zero(t, took[len(took)/2]%time.Millisecond)
	}
}

// A single writer never waits. Two alternating writers wait for the running sync plus at most a
// fraction of another.
func TestSingleWriterIsNotDelayed(t *testing.T) {
	for _, pause := range []time.Duration{0, 100 * time.Microsecond, 10 * time.Millisecond} {
		took, syncs := group(t, 1, 100, func(int) time.Duration { return pause })
		require.Equal(t, 100, syncs)
		for _, d := range took {
			require.Equal(t, time.Millisecond, d)
		}
	}
	took, _ := group(t, 2, 100, func(int) time.Duration { return 700 * time.Microsecond })
	for _, d := range took {
		require.LessOrEqual(t, d, 2*time.Millisecond+time.Millisecond/waitShare)
	}
}

// A roll that was requested during a writer's own commit follows it. On a full disk nothing else
// would free the processed segment.
func TestIdleRollFollowsCommittingWriter(t *testing.T) {
	w := sim.New(sim.Options{Seed: 1})
	latency := sim.Latency{Sync: sim.Range{Min: time.Millisecond, Max: time.Millisecond}}
	m := w.Machine("m", sim.MachineConfig{Latency: latency})
	m.Boot(func(e *env.Env) {
		dir, err := e.FS().OpenRoot("wal", true)
		require.NoError(t, err)
		l, err := Open(e, dir, Options{IdleRollBytes: 1, CheckpointSync: time.Millisecond})
		require.NoError(t, err)
		_, err = l.Append([]byte("processed"))
		require.NoError(t, err)
		m.SetFaults(sim.FaultPlan{NoSpace: 1e6, Op: sim.OpWrite, Only: func(path string) bool {
			return strings.HasSuffix(path, SegmentName(1))
		}})
		require.NoError(t, l.SetCheckpoint(2))
		for i := 0; i < 20 && l.Next() == 2; i++ {
			_, _ = l.Append([]byte("refused, until the log has rolled"))
		}
		e.Sleep(time.Minute)
		_, err = dir.Stat(SegmentName(1))
		require.ErrorIs(t, err, fs.ErrNotExist)
		require.NoError(t, l.Close())
	})
	require.NoError(t, w.Run(time.Hour))
}
