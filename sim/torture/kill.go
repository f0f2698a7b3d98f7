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
	duration := 100*time.Millisecond + r.below(900*time.Millisecond)
	if n%4 == 2 {
		duration = r.Window + 500*time.Millisecond + r.below(time.Second)
	}
	if err := r.live(duration); err != nil {
		return err
	}
	if r.disk != nil && r.rng.IntN(2) == 0 {
		r.failDisk()
	}

	if err := r.end(); err != nil {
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
func (r *run) end() (err error) {
	p := r.current.process
	switch {
	case p.Ended():
		return fmt.Errorf("torture: the server exited unexpectedly:\n%s", p.Log())
	case r.Stops && r.rng.IntN(3) == 0:
		r.report.Stops++
		err = r.terminate()
	default:
		r.report.Kills++
		err = r.kill(p)
	}
	defer r.diskFailed.Store(false)
	return errors.Join(err, r.checkLog())
}

// checkLog returns an error if the current process has logged one that its disk does not explain.
func (r *run) checkLog() error {
	if lines := r.current.process.ErrorLines(r.diskFailed.Load()); len(lines) > 0 {
		return fmt.Errorf("torture: the server logged errors: %s", lines[:min(len(lines), 5)])
	}
	return nil
}

// terminate stops the current process with SIGTERM. It may only exit with an error if the disk
// failed, and that counts as a crash.
func (r *run) terminate() error {
	p, from := r.current.process, r.clock()
	r.current.ending.Store(true)
	// SIGCONT follows, because the process may be paused.
	if err := errors.Join(p.Signal(syscall.SIGTERM), p.Thaw()); err != nil {
		return fmt.Errorf("torture: %w", err)
	}
	switch code, err := p.Wait(); {
	case err != nil:
		return err
	case code == 0:
		r.declare(history.Stop, from)
	case r.diskFailed.Load():
		r.declare(history.Crash, from)
	default:
		return fmt.Errorf("torture: graceful stop exited with status %d:\n%s", code, p.Log())
	}
	return nil
}

// live lets the server run for the given duration, sometimes pausing it.
func (r *run) live(duration time.Duration) error {
	if !r.Pauses || r.rng.IntN(5) > 0 {
		time.Sleep(duration)
		return nil
	}
	before := r.below(duration)
	time.Sleep(before)

	p, began := r.current.process, r.clock()
	if err := p.Freeze(); err != nil {
		return fmt.Errorf("torture: %w", err)
	}
	time.Sleep(r.below(500 * time.Millisecond))
	r.report.Pauses++
	if r.rng.IntN(2) == 0 { // the process is killed while it is paused
		r.declare(history.Pause, began)
		return nil
	}
	if err := p.Thaw(); err != nil {
		return fmt.Errorf("torture: %w", err)
	}
	r.declare(history.Pause, began)
	time.Sleep(duration - before)
	return nil
}

// killStarting starts a server and kills it without waiting for it to be ready. That is a crash all
// the same, which may end the leases that its predecessor has saved.
func (r *run) killStarting() error {
	p, err := r.start()
	if err != nil {
		return err
	}
	time.Sleep(r.below(40 * time.Millisecond))
	r.starting++
	return r.kill(p)
}

func (r *run) kill(p *testcluster.Process) error {
	defer r.declare(history.Crash, r.clock())
	return p.Kill()
}

// declare records a fault of the single node that ends now.
func (r *run) declare(kind history.FaultKind, from time.Duration) {
	r.traffic.Declare(history.Fault{Kind: kind, Start: from, End: r.clock()})
}
