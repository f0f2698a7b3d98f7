package dispatch

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/env"
	"narad/segment"
)

// WAL-23, CFG-10: how long records linger before a commit starts.
func TestPacing(t *testing.T) {
	// Arrival time of the oldest record. It is also the current time, unless a case overrides it.
	const came = env.Instant(time.Second)
	ms := func(n int) env.Instant { return came.Add(time.Duration(n) * time.Millisecond) }
	awaited := gathered{awaited: true, records: 2, oldest: came, latency: 10 * time.Millisecond}
	quiet := gathered{records: 1, oldest: came, latency: 10 * time.Millisecond}
	with := func(g gathered, records int) gathered { g.records = records; return g }
	slow, unknown, large, full := awaited, awaited, quiet, quiet
	slow.latency, unknown.latency, large.bytes, full.full = time.Second, 0, 512<<10, true
	busy := afterCommits(busyCommits, came)
	for name, c := range map[string]struct {
		p      pacing
		g      gathered
		queued int
		now    env.Instant
		want   env.Instant
	}{
		"no slot is free":                  {pacing{running: 16}, awaited, 0, came, env.Forever},
		"no slot is free, quiet":           {pacing{running: 16}, quiet, 0, came, env.Forever},
		"awaited, nothing runs":            {pacing{}, awaited, 0, came, always},
		"awaited: twice the latency":       {pacing{running: 1}, awaited, 0, came, ms(20)},
		"awaited: at most 50 ms":           {pacing{running: 1}, slow, 0, came, ms(50)},
		"awaited, latency not known":       {pacing{running: 1}, unknown, 0, came, ms(0)},
		"awaited, nearly enough":           {pacing{running: 1}, with(awaited, 63), 0, came, ms(20)},
		"awaited, enough":                  {pacing{running: 1}, with(awaited, 64), 0, came, always},
		"busy":                             {busy, awaited, 8, came, ms(15)},
		"alone, the disk keeps up":         {pacing{running: 7}, with(awaited, 1), 31, came, always},
		"alone, many records wait":         {busy, with(awaited, 1), 32, came, ms(15)},
		"busy, enough":                     {busy, with(awaited, 64), 8, came, always},
		"a client sends one after another": {busy, awaited, 7, came, always},
		"busy a while ago":                 {busy, awaited, 8, ms(10), always},
		"quiet, the first ever":            {pacing{ended: always}, quiet, 0, came, always},
		"quiet, soon after a commit":       {pacing{ended: came}, quiet, 1, ms(49), ms(20)},
		"quiet, a trickle on a fast disk":  {pacing{ended: came}, gathered{records: 1, oldest: came}, 1, came, ms(1)},
		"quiet, the first after a pause":   {pacing{ended: came}, quiet, 0, ms(50), always},
		"quiet, one runs":                  {pacing{running: 1, ended: always}, quiet, 2, ms(49), ms(40)},
		"quiet, nearly enough":             {pacing{running: 1}, with(quiet, 255), 255, came, ms(40)},
		"quiet, enough":                    {pacing{running: 1}, with(quiet, 256), 0, came, always},
		"quiet, large ones":                {pacing{running: 1}, large, 0, came, always},
		"quiet, no more can come":          {pacing{running: 1}, full, 0, came, always},
		"quiet, two run":                   {pacing{running: 2}, with(quiet, 256), 256, came, ms(40)},
	} {
		require.Equal(t, c.want, c.p.dueAt(c.g, backlog{records: c.queued}, c.now), name)
	}
}

func afterCommits(n int, at env.Instant) (p pacing) {
	for range n {
		p.begin(at)
	}
	p.running, p.ended = 0, at
	return p
}

// WAL-23: with many destinations, the linger grows with the backlog.
func TestLingerUnderLoad(t *testing.T) {
	const ms = env.Instant(time.Millisecond)
	for name, c := range map[string]struct {
		commits   int // begun at 0
		all       backlog
		now, want env.Instant
	}{
		"loaded":                 {64, backlog{32, 8}, 20 * ms, 16 * ms},
		"a longer backlog":       {64, backlog{80, 8}, 20 * ms, 40 * ms},
		"the longest":            {64, backlog{5000, 100}, 20 * ms, 50 * ms},
		"most records are alone": {64, backlog{31, 16}, 0, always},
		"few destinations":       {64, backlog{80, 7}, 20 * ms, always},
		"a burst":                {63, backlog{80, 8}, 20 * ms, always},
		"the load is over":       {64, backlog{80, 8}, 100 * ms, always},
	} {
		p := afterCommits(c.commits, 0)
		require.Equal(t, c.want, p.dueAt(gathered{awaited: true, records: 2}, c.all, c.now), name)
	}
}

// WAL-23, CFG-10: while a slot is free, nothing lingers for more than 50 ms.
func TestLingerIsBounded(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		upTo := func(n int, name string) int { return rapid.IntRange(0, n).Draw(t, name) }
		p := afterCommits(upTo(100, "commits"), 0)
		p.running = upTo(commitSlots-1, "running")
		g := gathered{
			awaited: rapid.Bool().Draw(t, "awaited"), records: 1 + upTo(300, "records"),
			latency: time.Duration(upTo(1000, "latency")) * time.Millisecond,
		}
		all := backlog{g.records + upTo(10_000, "others"), 1 + upTo(300, "queues")}
		require.LessOrEqual(t, p.dueAt(g, all, 0), env.Instant(50*time.Millisecond))
	})
}

// Busy mode starts at the eighth commit, and considers only the last eight.
func TestBusy(t *testing.T) {
	p := pacing{}
	for i := range 20 {
		now := env.Instant(i) * env.Instant(time.Millisecond)
		require.Equal(t, i >= 8, p.isBusy(8, now), i)
		p.begin(now)
		p.running--
	}
	require.False(t, p.isBusy(8, env.Instant(22*time.Millisecond)))
}

// WAL-23: records that no consumer is waiting for linger, unless no more can join them.
func TestFullQueueDoesNotLinger(t *testing.T) {
	for _, c := range []struct {
		targets, each int
		lingers       bool
	}{{1, 4, true}, {1, 5, false}, {4, 4, false}} {
		withRig(t, func(r *rig) {
			r.steadyDisk()
			r.d.opts.Window = 16
			r.send(r.target(to(9)).at, "the first after a pause")
			r.env.Sleep(5 * time.Millisecond)
			began := collect[CallBegan](r)
			for i := range int32(c.targets) {
				r.target(to(i)).awaited = false
				r.sendMany(to(i), "x", c.each)
			}
			r.env.Sleep(3 * quietStep)
			require.Equal(t, c.lingers, len(*began) == 0, "%+v", c)
		})
	}
}

// The dispatcher ignores Durable only while no consumer is waiting for any queued record.
func TestPolling(t *testing.T) {
	for awaited := range int32(3) {
		withRig(t, func(r *rig) {
			for i := range int32(2) {
				d := r.target(to(i))
				d.awaited, d.failing = i == awaited, errBroken
				r.send(d.at, "x")
			}
			r.env.Sleep(time.Second + pollInterval/2)
			require.Equal(t, awaited == 2, r.d.Polling())
		})
	}
}

// Partitions that are failing, spilling or rerouted leave some slots to the others.
func TestTroubledSlots(t *testing.T) {
	const n, slow = 40, 900 * time.Millisecond
	for _, trouble := range []string{"failing", "spilling", "rerouted"} {
		withRig(t, func(r *rig) {
			r.steadyDisk()
			r.target(to(n)).takes = slow
			for i := range int32(n) {
				if d := r.target(to(i)); trouble == "rerouted" {
					d.reach, r.partitions = Dead, n+1
				} else {
					d.failing = errBroken
					r.send(d.at, "x")
				}
			}
			r.env.Sleep(time.Second)
			if trouble == "spilling" {
				r.env.Sleep(2 * SpillAfter)
				r.d.opts.WithSpace = func(_ []segment.Record, write func() error) error {
					r.env.Sleep(slow)
					return write()
				}
			}
			for i := range int32(n) {
				r.targets[to(i)].takes = slow
				r.send(to(i), "x")
			}
			r.env.Sleep(slow * 2 / 3)
			require.Equal(t, troubledSlots, r.d.State().Running, trouble)
		})
	}
}
