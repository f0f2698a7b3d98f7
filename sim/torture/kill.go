package torture

import (
	"errors"
	"fmt"
	"syscall"
	"time"

	"narad/internal/testutil/testcluster"
	"narad/sim/history"
)

// killAll kills the server repeatedly.
func (r *run) killAll() error {
	for n := range r.Kills {
		if r.ctx.Err() != nil {
			return nil
		}
		if err := r.killOnce(n); err != nil {
			return err
		}
		r.reportProgress("killing")
	}
	return nil
}

// killOnce lets the load run, kills the server and starts a new one. Most processes are
// short-lived, but some run long enough to expose the loss of an old ack.
func (r *run) killOnce(n int) error {
	duration := 100*time.Millisecond + below(r.rng, 900*time.Millisecond)
	if n%4 == 2 {
		duration = r.Window + 500*time.Millisecond + below(r.rng, time.Second)
	}
	stopped, err := r.live(duration)
	if err != nil {
		return err
	}
	if r.disk != nil && r.rng.IntN(2) == 0 {
		stopped += r.failDisk()
	}

	if err := r.end(stopped); err != nil {
		return err
	}
	for r.rng.IntN(3) == 0 { // some recoveries are killed as well
		if err := r.killStarting(); err != nil {
			return err
		}
	}
	return r.boot()
}

// end terminates the current process with SIGKILL or, if Stops is set, sometimes with SIGTERM.
func (r *run) end(stopped time.Duration) error {
	p := r.now().process
	if p.Ended() {
		return fmt.Errorf("torture: process %d exited unexpectedly:\n%s", r.now().number, p.Log())
	}

	d := death{at: r.clock(), stopped: stopped, diskFailed: r.diskFailed.Load()}
	if r.Stops && r.rng.IntN(3) == 0 {
		code, err := r.terminate()
		if err != nil {
			return err
		}
		d.asked, d.graceful = true, code == 0
		r.stopped++
	} else {
		if err := p.Kill(); err != nil {
			return err
		}
		r.killed++
	}
	r.died(d)

	if lines := p.ErrorLines(r.diskFailed.Load()); len(lines) > 0 {
		return fmt.Errorf("torture: process %d logged errors: %s",
			r.now().number, lines[:min(len(lines), 5)])
	}
	r.diskFailed.Store(false)
	return nil
}

// terminate stops the current process with SIGTERM. It may only exit with an error if the disk
// failed.
func (r *run) terminate() (code int, err error) {
	p := r.now().process
	r.stopping.Store(true)
	defer r.stopping.Store(false)
	// SIGCONT follows, because the process may be paused.
	if err := errors.Join(p.Signal(syscall.SIGTERM), p.Thaw()); err != nil {
		return 0, fmt.Errorf("torture: %w", err)
	}
	code, err = p.Wait()
	if err == nil && code != 0 && !r.diskFailed.Load() {
		err = fmt.Errorf("torture: graceful stop exited with status %d:\n%s", code, p.Log())
	}
	return code, err
}

// live lets the server run for the given duration, sometimes pausing it. It returns the time spent
// paused.
func (r *run) live(duration time.Duration) (stopped time.Duration, err error) {
	if !r.Pauses || r.rng.IntN(5) > 0 {
		time.Sleep(duration)
		return 0, nil
	}
	before := below(r.rng, duration)
	time.Sleep(before)

	p := r.now().process
	began := r.clock()
	if err := p.Freeze(); err != nil {
		return 0, fmt.Errorf("torture: %w", err)
	}
	time.Sleep(below(r.rng, 500*time.Millisecond))
	r.pauses++
	if r.rng.IntN(2) == 0 {
		return r.noteLocalFault(history.Pause, began), nil // the process is killed while it is paused
	}
	if err := p.Thaw(); err != nil {
		return 0, fmt.Errorf("torture: %w", err)
	}
	stopped = r.noteLocalFault(history.Pause, began)
	time.Sleep(duration - before)
	return stopped, nil
}

// killStarting starts a server and kills it without waiting for it to be ready.
func (r *run) killStarting() error {
	p, err := r.start()
	if err != nil {
		return err
	}
	time.Sleep(below(r.rng, 40*time.Millisecond))
	r.starting++
	return r.killUnused(p)
}

// killUnused kills a process that has had no request. That is a crash all the same, which may end
// the leases that its predecessor has saved.
func (r *run) killUnused(p *testcluster.Process) error {
	defer r.noteLocalFault(history.Crash, r.clock())
	return p.Kill()
}

// noteLocalFault records a fault of the single node that ends now, and returns its length.
func (r *run) noteLocalFault(kind history.FaultKind, from time.Duration) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := history.Fault{Kind: kind, Start: from, End: r.clock()}
	r.seen.faults = append(r.seen.faults, f)
	return f.End - f.Start
}

// died records the current process's exit.
func (r *run) died(d death) {
	kind := history.Crash
	if d.graceful {
		kind = history.Stop
	}
	d.over = d.at + r.noteLocalFault(kind, d.at)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.seen.deaths = append(r.seen.deaths, d)
}
