package sim

import (
	"crypto/sha256"
	"encoding/binary"

	"narad/env"
)

// backend implements env for one process.
type backend Process

var _ env.Backend = (*backend)(nil)

// isUnwinding reports whether the running code must have no effect because it is being unwound. A
// killed task still runs its deferred functions, which a real crash would not, so every operation
// with an effect checks this first (K2).
func (w *World) isUnwinding() bool {
	killed := w.current != nil && w.current.killed
	return w.draining || killed
}

// self returns the running task, for an operation that may park. It unwinds a killed task.
func (w *World) self(what string) *task {
	t := w.current
	if t == nil {
		panic("sim: " + what + " outside of a task: run it in World.Go and World.Run")
	}
	if t.killed {
		panic(killSignal{})
	}
	return t
}

// Now returns the process's monotonic time.
func (b *backend) Now() env.Instant {
	p := (*Process)(b)
	return p.instant(p.w.now)
}

// Wall returns the machine's wall-clock time.
func (b *backend) Wall() env.Wall {
	p := (*Process)(b)
	if p.machine == nil {
		return env.Wall(p.w.epoch + p.w.now)
	}
	return p.machine.Wall()
}

// Go starts a task in the process.
func (b *backend) Go(name string, fn func()) {
	p := (*Process)(b)
	if p.dead || p.w.isUnwinding() {
		return
	}
	t := p.w.spawn(p, name, fn)
	if p.w.Logging() {
		p.w.Logf("go %s", t)
	}
}

// Park blocks until waiter has a permit or the process's clock reaches until.
func (b *backend) Park(waiter *env.Waiter, until env.Instant) bool {
	p := (*Process)(b)
	return p.w.park(p, waiter, until, "park")
}

// park blocks the running task until waiter has a permit or p's clock reaches until, and reports
// whether it took a permit. It yields even if it need not block, so that every park is a chance for
// another task to run. what names the blocking call in reports.
func (w *World) park(p *Process, waiter *env.Waiter, until env.Instant, what string) bool {
	t := w.self("Park")
	if waiter.Sim.Idle {
		t.proc.finishChanges(t)
	}
	if w.probe.task == t && w.probeParks(waiter, until) {
		return true
	}
	if waiter.Sim.Permit {
		waiter.Sim.Permit = false
		w.reschedule(t)
		return true
	}
	if waiter.Sim.Task != nil {
		panic("sim: two tasks parked on one waiter: " + waiter.Sim.Task.(*task).String() + " and " + t.String())
	}
	if until != env.Forever {
		if until <= p.instant(w.now) {
			w.reschedule(t)
			return w.takePermit(waiter)
		}
		at := p.trueTime(until)
		if w.fastForward(t, at) {
			return false
		}
		t.timer.kind = timerWake
		w.timers.arm(&t.timer, at)
	}

	waiter.Sim.Task = t
	t.waiter = waiter
	t.granted = false
	t.until = until
	t.what = what
	t.state = stateParked
	w.suspend(t)
	if t.granted {
		return true
	}
	return w.takePermit(waiter)
}

// takePermit handles a permit that arrived exactly at the deadline. Like a select with two ready
// cases, it may go either way.
func (w *World) takePermit(waiter *env.Waiter) bool {
	if !waiter.Sim.Permit || w.Choose(2) == 1 {
		return false
	}
	waiter.Sim.Permit = false
	return true
}

// Unpark gives the waiter a permit.
func (b *backend) Unpark(waiter *env.Waiter) {
	w := (*Process)(b).w
	if w.isUnwinding() {
		return
	}
	w.unpark(waiter)
}

// unpark wakes the task that is parked on waiter, or else leaves a permit for the next one.
func (w *World) unpark(waiter *env.Waiter) {
	if w.probe.task != nil && waiter.Sim.Idle {
		return // it would only look for work, which its own probe will find
	}
	parked := waiter.Sim.Task
	if parked == nil {
		waiter.Sim.Permit = true
		return
	}
	t := parked.(*task)
	w.acts("wakes ", t.name)
	waiter.Sim.Task = nil
	t.waiter = nil
	t.granted = true
	w.timers.disarm(&t.timer)
	w.enqueue(t)
}

// wake unparks a task whose deadline has passed.
func (w *World) wake(t *task) {
	if t.waiter != nil {
		t.waiter.Sim.Task = nil
		t.waiter = nil
	}
	w.enqueue(t)
}

// sleep parks the running task for a duration of true time.
func (w *World) sleep(t *task, d int64, what string) {
	if d <= 0 {
		w.reschedule(t)
		return
	}
	if w.fastForward(t, w.now+d) {
		return
	}
	t.timer.kind = timerWake
	w.timers.arm(&t.timer, w.now+d)
	t.until = env.Forever
	t.what = what
	t.state = stateParked
	w.suspend(t)
}

// reschedule yields, letting the policy run other tasks first.
func (w *World) reschedule(t *task) {
	if w.alone(t) {
		w.stepInPlace(t)
		return
	}
	w.enqueue(t)
	w.suspend(t)
}

// fastForward advances true time directly to the running task's deadline if nothing else can happen
// before then. This saves a round trip through the driver.
func (w *World) fastForward(t *task, at int64) bool {
	if !w.alone(t) || at > w.end {
		return false
	}
	if len(w.timers.items) > 0 && w.timers.items[0].at <= at {
		return false
	}
	w.now = at
	w.stepInPlace(t)
	return true
}

// alone reports whether the running task is the only one that can run, and the run may continue.
func (w *World) alone(t *task) bool {
	if w.ready.n > 0 || w.stopped || w.exhausted() {
		return false
	}
	if w.sched.Starve && w.sched.Alone && w.steps >= w.sched.nextStarve {
		return false // the policy is about to starve the task
	}
	m := t.proc.machine
	return m == nil || m.pausedUntil <= w.now
}

// stepInPlace counts a step of the running task that needed no switch.
func (w *World) stepInPlace(t *task) {
	w.steps++
	w.beat.Store(w.steps)
	if w.options.Trace != nil {
		w.traceStep(t)
	}
	w.mix(uint64(w.now)<<16 ^ uint64(t.id))
}

// Point marks a named location where other tasks may run or an armed crash may fire.
func (b *backend) Point(name string) {
	p := (*Process)(b)
	w := p.w
	if w.current == nil || w.probe.task != nil {
		return
	}
	t := w.self("Point")
	at := w.point(name)
	w.mix(at.hash)
	at.Passed++
	if p.machine != nil {
		t.at = at
		injected := p.strike("point", name)
		t.at = nil
		if injected {
			w.self("Point") // unwinds if the crash killed this process
			return
		}
		if hold := p.machine.Hold; hold != nil {
			if d := hold(name); d > 0 {
				w.holdAt(t, at, d)
				return
			}
		}
		if name == w.sched.Linger {
			w.linger(t, at)
			return
		}
	}
	w.reschedulePoint(t, at)
}

// Seed derives a stream's seed from the run's seed, the machine, its boot count, the stream name,
// and how many times this process has requested that name. It consumes no choice and does not
// affect other streams.
func (b *backend) Seed(name string) [32]byte {
	p := (*Process)(b)
	if p.seeds == nil {
		p.seeds = map[string]uint64{}
	}
	p.seeds[name]++
	key := binary.LittleEndian.AppendUint64(nil, p.w.root)
	key = binary.LittleEndian.AppendUint64(key, uint64(p.boot))
	key = binary.LittleEndian.AppendUint64(key, p.seeds[name])
	key = binary.LittleEndian.AppendUint64(key, uint64(len(p.name)))
	key = append(key, p.name...)
	return sha256.Sum256(append(key, name...))
}
