package plainhttp

import "sync/atomic"

// maxIdleWorkers limits the goroutines that a loop keeps for reuse.
const maxIdleWorkers = 256

// workers is an unbounded pool of goroutines. Every consume that waits takes a goroutine away from
// the loop, and growing the stack of a new one costs about as much as serving a request.
type workers struct {
	tasks   chan func() // unbuffered, so a send succeeds only if a worker is waiting
	stopped chan struct{}
	idle    atomic.Int32
}

func newWorkers() *workers { return &workers{tasks: make(chan func()), stopped: make(chan struct{})} }

// start is like a go statement. It still works after stop.
func (w *workers) start(task func()) {
	select {
	case w.tasks <- task:
	default:
		go w.work(task)
	}
}

func (w *workers) work(task func()) {
	for task != nil {
		task()
		task = w.next()
	}
}

// next waits for a task. It returns nil if the worker should exit.
func (w *workers) next() func() {
	idle := w.idle.Add(1)
	defer w.idle.Add(-1)
	if idle > maxIdleWorkers {
		return nil
	}
	select {
	case task := <-w.tasks:
		return task
	case <-w.stopped:
		return nil
	}
}

// stop ends the idle workers, and the others once they are idle.
func (w *workers) stop() { close(w.stopped) }
