package torture

import (
	"errors"
	"fmt"
	"syscall"
	"time"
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
		r.say("killing")
	}
	return nil
}

// killOnce lets the load run, kills the server and starts another one. Most lives are short. Some
// are long enough that an undone old ack would be noticed.
func (r *run) killOnce(n int) error {
	lasts := 100*time.Millisecond + time.Duration(r.rng.Int64N(int64(900*time.Millisecond)))
	if n%4 == 2 {
		lasts = r.Window + 500*time.Millisecond + time.Duration(r.rng.Int64N(int64(time.Second)))
	}
	stopped, err := r.live(lasts)
	if err != nil {
		return err
	}
	if r.disk != nil && r.rng.IntN(2) == 0 {
		stopped += r.trouble()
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

// end ends the current life by SIGKILL or, if the configuration allows it, by SIGTERM.
func (r *run) end(stopped time.Duration) error {
	p := r.now().process
	if p.Ended() {
		return fmt.Errorf("torture: life %d ended by itself:\n%s", r.now().number, p.Log())
	}
	d := death{at: r.clock(), stopped: stopped}
	if r.Stops && r.rng.IntN(3) == 0 {
		code, err := r.terminate()
		if err != nil {
			return err
		}
		d.graceful = code == 0
		r.stopped++
	} else {
		if err := p.Kill(); err != nil {
			return err
		}
		r.killed++
	}
	r.died(d)
	if lines := p.ErrorLines(r.troubled.Load()); len(lines) > 0 {
		return fmt.Errorf("torture: life %d logged errors: %s", r.now().number, lines[:min(len(lines), 5)])
	}
	r.troubled.Store(false)
	return nil
}

// terminate stops the current life by SIGTERM. The exit status may report an error only if the disk
// failed.
func (r *run) terminate() (code int, err error) {
	p := r.now().process
	r.stopping.Store(true)
	defer r.stopping.Store(false)
	if err := errors.Join(p.Signal(syscall.SIGTERM), p.Signal(syscall.SIGCONT)); err != nil {
		return 0, fmt.Errorf("torture: %w", err) // it may have stood still
	}
	code, err = p.Wait()
	if err == nil && code != 0 && !r.troubled.Load() {
		err = fmt.Errorf("torture: the graceful stop ended with %d:\n%s", code, p.Log())
	}
	return code, err
}

// live lets the server run for a time. Sometimes it pauses the process meanwhile, and returns for
// how long.
func (r *run) live(lasts time.Duration) (stopped time.Duration, err error) {
	if !r.Pauses || r.rng.IntN(5) > 0 {
		time.Sleep(lasts)
		return 0, nil
	}
	before := time.Duration(r.rng.Int64N(int64(lasts)))
	time.Sleep(before)
	p, began := r.now().process, time.Now()
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return 0, fmt.Errorf("torture: %w", err)
	}
	time.Sleep(time.Duration(r.rng.Int64N(int64(500 * time.Millisecond))))
	r.pauses++
	if r.rng.IntN(2) == 0 {
		return time.Since(began), nil // the process is killed while it is paused
	}
	if err := p.Signal(syscall.SIGCONT); err != nil {
		return 0, fmt.Errorf("torture: %w", err)
	}
	stopped = time.Since(began)
	time.Sleep(lasts - before)
	return stopped, nil
}

func (r *run) killStarting() error {
	p, err := r.start()
	if err != nil {
		return err
	}
	time.Sleep(time.Duration(r.rng.Int64N(int64(40 * time.Millisecond))))
	r.starting++
	return p.Kill()
}

// died records the end of the current life.
func (r *run) died(d death) {
	d.over = r.clock()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.deaths = append(r.history.deaths, d)
}
