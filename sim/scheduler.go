package sim

import (
	"time"

	"narad/env"
)

// PolicyKind selects how the scheduler picks the next runnable task.
type PolicyKind uint8

const (
	Uniform PolicyKind = iota // uniformly at random
	// highest priority first; priorities are random and change at random steps (PCT)
	Priority
	FIFO  // round-robin; consumes no choices
	Swarm // New picks Uniform or Priority, and sets Starve, at random
)

// Policy configures the scheduler. The zero value schedules uniformly, without starvation.
type Policy struct {
	Kind PolicyKind
	// ChangeGap is the maximum number of steps between priority changes under Priority (default
	// 2,000). The task picked at a change drops to the lowest priority.
	ChangeGap int
	// Starve occasionally keeps a runnable task from running for a while.
	Starve bool
	// Alone lets Starve delay a task even if it is the only runnable one. Time can then pass
	// between any two steps, which widens narrow race windows.
	Alone bool
	// Linger names a point at which tasks are usually delayed, to widen one particular race window.
	Linger string
	// LingerFor is the maximum delay at that point, in true time (default 8 ms).
	LingerFor time.Duration
	// StarveGap is the maximum number of steps between starvations (default 20,000).
	StarveGap int
	// StarveFor is the maximum length of a starvation, in true time (default 2 s).
	StarveFor time.Duration
}

// fairEvery is the interval, in steps, at which Priority runs the longest-waiting task. Without it,
// a task that spins waiting for another could spin forever.
const fairEvery = 1024

// scheduler is a policy and its state.
type scheduler struct {
	Policy
	nextChange int64 // the step of the next change
	nextStarve int64 // the step of the next starvation
	lowest     int64 // the lowest priority so far; each change hands out a lower one
}

// setPolicy fills in p's defaults and installs it.
func (w *World) setPolicy(p Policy) {
	if p.Kind == Swarm {
		drawn := w.Choose(4) // Uniform or Priority, with or without starvation
		p.Kind = PolicyKind(drawn % 2)
		p.Starve = drawn >= 2
	}
	if p.ChangeGap <= 0 {
		p.ChangeGap = 2000
	}
	if p.StarveGap <= 0 {
		p.StarveGap = 20_000
	}
	if p.LingerFor <= 0 {
		p.LingerFor = 8 * time.Millisecond
	}
	if p.StarveFor <= 0 {
		p.StarveFor = 2 * time.Second
	}
	w.sched = scheduler{Policy: p}
	if p.Kind == Priority {
		w.sched.nextChange = int64(w.Choose(p.ChangeGap))
	}
	if p.Starve {
		w.sched.nextStarve = 1 + int64(w.Choose(p.StarveGap))
	}
}

// pick removes the next task to run from the ready queue, which must not be empty. It returns nil
// if the policy starved the only runnable task.
func (w *World) pick() *task {
	n := w.ready.n
	if n == 1 && !w.sched.Starve {
		return w.ready.take(0)
	}
	var t *task
	switch w.sched.Kind {
	case Priority:
		t = w.pickPriority(n)
	case FIFO:
		t = w.ready.take(0)
	default:
		t = w.ready.take(w.Choose(n))
	}

	if w.sched.Starve && w.steps >= w.sched.nextStarve {
		w.sched.nextStarve = w.steps + 1 + int64(w.Choose(w.sched.StarveGap))
		switch {
		case w.ready.n > 0:
			w.starve(t)
			return w.pick()
		case w.sched.Alone:
			w.starve(t)
			return nil
		}
	}
	return t
}

// pickPriority removes the task with the highest priority from the n that are ready. At a change
// point, that task then drops below all others.
func (w *World) pickPriority(n int) *task {
	if w.steps%fairEvery == fairEvery-1 {
		return w.ready.take(0)
	}
	best := 0
	for i := 1; i < n; i++ {
		if (*w.ready.slot(i)).priority > (*w.ready.slot(best)).priority {
			best = i
		}
	}
	t := w.ready.take(best)
	if w.steps >= w.sched.nextChange {
		w.sched.nextChange = w.steps + 1 + int64(w.Choose(w.sched.ChangeGap))
		w.sched.lowest--
		t.priority = w.sched.lowest
	}
	return t
}

// starve delays a runnable task. It borrows the task's timer, which only parked tasks need.
func (w *World) starve(t *task) { w.delay(t, w.Duration(0, w.sched.StarveFor)) }

// linger delays the running task at the Policy.Linger point, with probability 3/4.
func (w *World) linger(t *task, at *place) {
	if !w.Chance(3, 4) {
		w.reschedulePoint(t, at)
		return
	}
	w.holdAt(t, at, w.Duration(0, w.sched.LingerFor))
}

// holdAt keeps the running task at a point for d of true time.
func (w *World) holdAt(t *task, at *place, d time.Duration) {
	at.Lingered++
	w.delay(t, d)
	t.at = at
	w.suspend(t)
	t.at = nil
}

// Linger changes [Policy.Linger] and [Policy.LingerFor] from now on. An empty point disables
// lingering, and a zero duration keeps the current maximum.
func (w *World) Linger(point string, limit time.Duration) {
	if point != "" {
		w.checkPoint(point)
	}
	w.sched.Linger = point
	if limit > 0 {
		w.sched.LingerFor = limit
	}
}

// delay keeps a runnable task out of the ready queue for d of true time.
func (w *World) delay(t *task, d time.Duration) {
	w.stats.Starved++
	if t.proc != nil && t.proc.machine != nil {
		t.proc.machine.starved[t.name] = Starvation{For: d, Until: w.Now().Add(d)}
		t.proc.machine.reportDelay(TaskDelayed, d)
	}
	t.state = stateStarved
	t.timer.kind = timerRelease
	w.timers.arm(&t.timer, w.now+int64(d))
	if w.Logging() {
		w.notef(Line{Kind: StarvationLine, For: d}, "starve %s for %v", t, d)
	}
}

// Starvation is a period in which the scheduler kept a runnable task from running.
type Starvation struct {
	For   time.Duration
	Until env.Instant // in true time
}

// LastStarvation returns the latest starvation of the machine's tasks with a name, if any.
func (m *Machine) LastStarvation(name string) Starvation { return m.starved[name] }

// readyQueue is a ring of runnable tasks in arrival order. Taking the first task preserves that
// order; taking any other moves the first task into its slot.
type readyQueue struct {
	ring []*task // length is a power of two
	head int
	n    int
}

// slot returns the place of the i-th task.
func (q *readyQueue) slot(i int) **task { return &q.ring[(q.head+i)&(len(q.ring)-1)] }

func (q *readyQueue) push(t *task) {
	if q.n == len(q.ring) {
		q.grow()
	}
	*q.slot(q.n) = t
	q.n++
}

func (q *readyQueue) grow() {
	ring := make([]*task, max(16, 2*len(q.ring)))
	for i := range q.n {
		ring[i] = *q.slot(i)
	}
	q.ring, q.head = ring, 0
}

// take removes the i-th task.
func (q *readyQueue) take(i int) *task {
	chosen, first := q.slot(i), q.slot(0)
	t := *chosen
	*chosen = *first
	*first = nil
	q.head++
	q.n--
	return t
}

// filter removes the tasks for which keep returns false, preserving order.
func (q *readyQueue) filter(keep func(*task) bool) {
	n := 0
	for i := range q.n {
		t := *q.slot(i)
		if keep(t) {
			*q.slot(n) = t
			n++
		}
	}
	for i := n; i < q.n; i++ {
		*q.slot(i) = nil
	}
	q.n = n
}
