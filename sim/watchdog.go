package sim

import (
	"fmt"
	"os"
	"runtime"
	"sync/atomic"
	"time"
)

// watchdog polls the step counter in real time. If the counter stops, a task is blocked outside the
// simulator, most likely on a channel or on a sync.Mutex held by a parked task.
type watchdog struct {
	w       *World
	limit   time.Duration
	last    int64 // World.beat at the previous check
	stopped atomic.Bool
	timer   *time.Timer
}

const defaultWatchdog = 10 * time.Second

// watch starts the watchdog for a run. It returns nil if the watchdog is disabled.
func (w *World) watch() *watchdog {
	limit := w.options.Watchdog
	if limit < 0 {
		return nil
	}
	if limit == 0 {
		limit = defaultWatchdog
	}
	d := &watchdog{w: w, limit: limit, last: w.beat.Add(1)}
	// check uses d.timer, so it must not run before the assignment below.
	ready := make(chan struct{})
	d.timer = time.AfterFunc(limit, func() { <-ready; d.check() })
	close(ready)
	return d
}

func (d *watchdog) stop() {
	if d != nil {
		d.stopped.Store(true)
		d.timer.Stop()
	}
}

// check runs on its own goroutine once per limit, and reports a hang if no step was taken since.
func (d *watchdog) check() {
	if d.stopped.Load() {
		return
	}
	if beat := d.w.beat.Load(); beat != d.last {
		d.last = beat
		d.timer.Reset(d.limit)
		return
	}
	report := d.report()
	if hang := d.w.options.Hang; hang != nil {
		hang(report)
		return
	}
	fmt.Fprintln(os.Stderr, report)
	os.Exit(2)
}

// report reads the world without a lock: the only other user of the world is blocked.
func (d *watchdog) report() string {
	task := "the driver"
	if t := d.w.current; t != nil {
		task = "task " + t.String()
	}
	stacks := make([]byte, 1<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	return fmt.Sprintf("sim: blocked for real for more than %v in %s, seed %#x, step %d, true time %v.\n"+
		"A simulated task must wait only through env. Look for a sync.Mutex that is held across a call that parks.\n\n%s",
		d.limit, task, d.w.options.Seed, d.last, time.Duration(d.w.now), stacks)
}
