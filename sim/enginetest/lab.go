package enginetest

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/env"
	"narad/sim"
)

// Lab is a simulated machine on which a test opens engines, one after the other.
type Lab struct {
	T       *testing.T
	World   *sim.World
	Machine *sim.Machine

	Process *sim.Process   // that of the last boot
	Engine  *engine.Core   // a method that may block needs [Lab.Call]
	Events  []engine.Event // of all boots so far

	LimitDivisor int // for the next boot; see [env.Env.Limit]
}

// Run runs script as a task in a simulation without random faults, and fails the test if the
// simulation fails or takes more than an hour of virtual time.
func Run(t *testing.T, script func(l *Lab)) {
	t.Helper()
	RunWith(t, Config{Seed: 1}, script)
}

// RunForHours is like [Run], for scripts that take hours.
func RunForHours(t *testing.T, script func(l *Lab)) {
	t.Helper()
	RunWith(t, Config{Seed: 1, Limit: 100 * time.Hour}, script)
}

// Config describes a simulation.
type Config struct {
	Seed    uint64            // decides the latencies and the order of the tasks
	Machine sim.MachineConfig // its default latency has no stalls
	Limit   time.Duration     // of virtual time; the default is an hour
}

// RunWith is like [Run], in the given simulation.
func RunWith(t *testing.T, c Config, script func(l *Lab)) {
	t.Helper()
	l := newLab(t, sim.New(sim.Options{Seed: c.Seed}), "n1", c.Machine)
	l.World.Go("script", func() {
		script(l)
		l.World.Stop()
	})
	require.NoError(t, l.World.Run(cmp.Or(c.Limit, time.Hour)), "seed %d", c.Seed)
}

func newLab(t *testing.T, w *sim.World, name string, config sim.MachineConfig) *Lab {
	if config.Latency == (sim.Latency{}) {
		config.Latency = sim.DefaultLatency()
		config.Latency.Stalls = 0 // scripts rely on how long things take
	}
	return &Lab{T: t, World: w, Machine: w.Machine(name, config)}
}

// Boot opens the engine in a new process, in the directory "data". It sets o.Env and o.Listener.
func (l *Lab) Boot(o engine.Options) error {
	var err error
	opened := l.World.Env().NewEvent()
	l.Process = l.Machine.Boot(func(e *env.Env) {
		o.Env = e.WithLimitDivisor(l.LimitDivisor)
		o.Listener = func(v engine.Event) { l.Events = append(l.Events, v) }
		l.Engine, err = engine.OpenCore("data", o)
		opened.Set()
	})
	if !opened.WaitUntil(l.World.Now().Add(time.Minute)) {
		return fmt.Errorf("the process died or hung while opening")
	}
	return err
}

// MustBoot opens the engine with the default options.
func (l *Lab) MustBoot() {
	l.T.Helper()
	require.NoError(l.T, l.Boot(engine.Options{}))
}

// Close shuts the engine down gracefully, and waits until its process has ended.
func (l *Lab) Close() {
	l.T.Helper()
	l.Call(func(e *engine.Core) { require.NoError(l.T, e.Close()) })
	l.Process.Wait()
}

// Restarts lists the ways to stop an engine and open it again, by a name for a subtest.
var Restarts = map[string]func(l *Lab){
	"none":     func(*Lab) {},
	"graceful": func(l *Lab) { l.Close(); l.MustBoot() },
	"killed":   func(l *Lab) { l.Machine.CrashProcess(); l.MustBoot() },
	"power":    func(l *Lab) { l.Machine.PowerLoss(); l.MustBoot() },
}

// Call runs fn in the engine's process, and requires that it returns. The script itself runs
// outside that process, so that it survives a crash.
func (l *Lab) Call(fn func(e *engine.Core)) {
	l.T.Helper()
	require.Equal(l.T, sim.Done, l.Process.Call("call", env.Forever, func() { fn(l.Engine) }))
}

// Start runs fn in the process without waiting for it; the returned function waits.
func (l *Lab) Start(fn func(e *engine.Core)) (wait func()) {
	done := l.World.Env().NewEvent()
	l.World.Go("client", func() {
		l.Process.Call("call", env.Forever, func() { fn(l.Engine) })
		done.Set()
	})
	return done.Wait
}

// Sleep lets virtual time pass.
func (l *Lab) Sleep(d time.Duration) { l.World.Env().Sleep(d) }

// Since returns the virtual time that has passed since start.
func (l *Lab) Since(start env.Instant) time.Duration { return l.World.Now().Sub(start) }

// OpenReal opens an engine on real files and clocks, for the tests that need no simulation.
func OpenReal(t *testing.T, dir string) *engine.Core {
	t.Helper()
	e, err := engine.OpenCore(dir, engine.Options{})
	require.NoError(t, err)
	return e
}
