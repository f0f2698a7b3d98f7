package sim

import (
	"io"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"narad/env"
)

// Options configure a world. The zero value runs seed 0 with uniform scheduling and no step limit.
type Options struct {
	Seed uint64 // seeds the choices
	// Choices, if not nil, are replayed instead of being generated from Seed. Every choice past the
	// end is 0. The slice is retained and must not be modified.
	Choices  []uint32
	Tail     bool      // past the end of Choices, generate from Seed instead of choosing 0
	Record   bool      // keep the choices for World.Choices
	Log      io.Writer // receives a human-readable event log; optional
	Trace    *Trace    // optional
	MaxSteps int64     // end the run with ErrSteps after this many steps; 0: no limit
	MaxBurst int64     // likewise for the steps within one simulated millisecond
	Policy   Policy    // task scheduling
	// Points names the points of code other than Narad's, so that faults can be aimed at them.
	Points []string
	// MayFail, if not nil, is asked before a random or armed disk fault is injected, and may veto
	// it by returning false. Stalls cannot be vetoed.
	MayFail func() bool
	// OnIncident, if not nil, is called at the instant of each [Incident]. It must not park.
	OnIncident func(Incident)
	// Tolerate, if not nil, is asked about each failure, and may let the run go on by returning
	// true.
	Tolerate func(error) bool
	// FileKind, if not nil, classifies paths for the per-file counters in Stats.
	FileKind func(path string) string
	// Watchdog is how long a step may take in real time before the watchdog prints all stacks and
	// exits the program. The default is 10 s; a negative value disables it.
	Watchdog time.Duration
	// Hang, if not nil, receives the watchdog's report instead, on the watchdog's goroutine, and
	// the program does not exit.
	Hang func(report string)
}

// defaultEpoch is the wall clock, in unix nanoseconds, at true time 0: 2026-01-01 00:00 UTC.
const defaultEpoch = 1_767_225_600_000_000_000

// World is a simulated environment: a scheduler, a clock, machines and a network. Create one with
// [New]. It is not safe for concurrent use.
type World struct {
	options Options
	entropy entropy
	root    uint64 // seed of all named streams
	hash    uint64 // see Hash

	// Time and scheduling.
	now      int64 // true time in nanoseconds
	epoch    int64 // see SetEpoch
	end      int64 // time limit of the current Run
	sched    scheduler
	ready    readyQueue
	timers   timerHeap
	current  *task        // nil in the driver and outside Run
	idle     []*coroutine // coroutines whose tasks have ended
	probe    probe
	lastTask int64 // id of the newest task
	steps    int64
	burst    struct{ ms, from int64 } // the current millisecond, and the steps before it
	// beat is a copy of steps for the watchdog, the only other goroutine that reads the world.
	beat atomic.Int64

	outer    *Process
	machines []*Machine
	network  Network

	// The state of Run.
	running  bool  // in Run
	stopped  bool  // the driver returns after the current step
	draining bool  // Run is unwinding the remaining tasks
	err      error // the first failure

	// Counters and logging.
	stats    Stats
	points   map[string]*place
	kinds    []*fileKind
	previous int64  // id of the task that ran last
	line     []byte // log line buffer
}

// New returns a world at true time 0 without tasks or machines.
func New(o Options) *World {
	w := &World{options: o, epoch: defaultEpoch, points: map[string]*place{}}
	w.entropy = entropy{state: o.Seed, replay: o.Choices, record: o.Record, tail: o.Tail}
	if o.Choices != nil && len(o.Choices) == 0 {
		w.entropy.replay = []uint32{}
	}
	w.root = uint64(w.draw(1<<32))<<32 | uint64(w.draw(1<<32))
	w.setPolicy(o.Policy)
	w.Linger(o.Policy.Linger, 0) // checks the name
	w.network.init(w)
	w.outer = &Process{w: w, name: "world"}
	w.outer.env = env.Simulated((*backend)(w.outer), noDisk{})
	return w
}

// Env returns the outer world's environment, which has true time and no disk. Its tasks survive
// every crash.
func (w *World) Env() *env.Env { return w.outer.env }

// Go starts a task in the outer world.
func (w *World) Go(name string, fn func()) { w.outer.env.Go(name, fn) }

// Now returns the true time since the start of the world.
func (w *World) Now() env.Instant { return env.Instant(w.now) }

// Steps returns the number of scheduling steps so far.
func (w *World) Steps() int64 { return w.steps }

// Hash returns a hash of every step and choice so far. Identical runs have equal hashes.
func (w *World) Hash() uint64 { return w.hash }

// Choices returns the choices made so far if [Options.Record] is set, and nil otherwise. The caller
// must not modify the slice while the world is in use.
func (w *World) Choices() []uint32 { return w.entropy.made }

// Net returns the network between the machines.
func (w *World) Net() *Network { return &w.network }

// Stop ends the run without an error after the current step.
func (w *World) Stop() { w.stopped = true }

// Fail ends the run with err after the current step. The first error wins.
func (w *World) Fail(err error) {
	if w.draining || w.Tolerates(err) {
		return
	}
	if w.err == nil {
		w.err = err
		if w.Logging() {
			w.Notef(FailureLine, "FAIL %v", err)
		}
	}
	w.stopped = true
}

// Run runs tasks until none is left, Stop or Fail is called, or virtual time has advanced by limit.
// A limit of zero means no limit. Before returning, Run unwinds the remaining tasks and kills every
// process.
//
// It returns the error passed to Fail, a [*PanicError], a [*DeadlockError], an error wrapping
// [ErrSteps] or [ErrTime], or nil. After a nil result, the caller may start more tasks and call Run
// again; after an error, Run keeps returning that error.
func (w *World) Run(limit time.Duration) error {
	if w.running {
		panic("sim: Run inside of Run")
	}
	if w.err != nil {
		return w.err
	}
	w.running = true
	w.stopped = false
	dog := w.watch()
	defer func() {
		if tr := w.options.Trace; tr != nil && tr.End != nil {
			tr.End()
		}
		w.drain()
		dog.stop()
		w.running = false
	}()
	w.end = maxTrue
	if limit != 0 {
		w.end = int64(w.Now().Add(limit))
	}
	w.drive()
	return w.err
}

// drive is the driver's loop. It runs one ready task at a time, and advances time only when none
// is ready.
func (w *World) drive() {
	for !w.stopped {
		if w.ready.n == 0 && w.probeIsDue() {
			w.probeIdleTasks()
			continue
		}
		if w.ready.n == 0 {
			if len(w.timers.items) == 0 {
				if w.tasks() > 0 {
					w.Fail(w.deadlock())
				}
				return
			}
			if at := w.timers.items[0].at; at > w.end {
				w.now = w.end
				w.Fail(w.outOfTime())
				return
			}
			w.advance()
			continue
		}

		if w.exhausted() {
			w.Fail(w.outOfSteps())
			return
		}
		t := w.pick()
		if t == nil {
			continue
		}

		w.steps++
		if t.id != w.previous {
			w.stats.Switches++
			w.previous = t.id
		}
		if w.options.Trace != nil {
			w.traceStep(t)
		}
		w.mix(uint64(w.now)<<16 ^ uint64(t.id))
		w.step(t)
	}
}

// exhausted reports whether the run has reached MaxSteps or MaxBurst.
func (w *World) exhausted() bool {
	if ms := w.now / int64(time.Millisecond); ms != w.burst.ms {
		w.burst.ms, w.burst.from = ms, w.steps
	}
	o := &w.options
	overSteps := o.MaxSteps > 0 && w.steps >= o.MaxSteps
	overBurst := o.MaxBurst > 0 && w.steps-w.burst.from >= o.MaxBurst
	return overSteps || overBurst
}

// advance jumps to the next timer and fires all that are due then.
func (w *World) advance() {
	w.now = w.timers.items[0].at
	for len(w.timers.items) > 0 && w.timers.items[0].at == w.now {
		t := w.timers.pop()
		switch t.kind {
		case timerWake:
			w.wake(t.task)
		case timerRelease:
			w.enqueue(t.task)
		case timerPacket:
			t.session.arrive()
		case timerResume:
			t.m.resume()
		}
	}
}

// tasks counts the tasks that have not ended.
func (w *World) tasks() int {
	n := w.outer.tasks.n
	for _, m := range w.machines {
		if m.process != nil {
			n += m.process.tasks.n
		}
	}
	return n
}

// drain unwinds every task and stops every coroutine.
func (w *World) drain() {
	w.draining = true
	w.current = nil
	for _, m := range w.machines {
		if m.process != nil {
			m.process.die()
		}
	}
	w.killTasks(w.outer)
	for _, c := range w.idle {
		c.stop()
	}
	w.idle = nil
	w.draining = false
}

// RunParallel calls fn(0) through fn(n-1) on up to GOMAXPROCS goroutines and waits for them all.
func RunParallel(n int, fn func(i int)) {
	var next atomic.Int64
	var wait sync.WaitGroup
	for range min(n, runtime.GOMAXPROCS(0)) {
		wait.Go(func() {
			for {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				fn(i)
			}
		})
	}
	wait.Wait()
}

// Tolerates reports whether [Options.Tolerate] lets a run go on despite err.
func (w *World) Tolerates(err error) bool {
	return w.options.Tolerate != nil && w.options.Tolerate(err)
}
