package torture

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/sim/faultdisk"
	"narad/sim/history"
)

// mountDisk mounts a fault-injecting disk as the server's data directory, if FaultyDisk is set.
func (r *run) mountDisk() (err error) {
	if !r.FaultyDisk {
		return nil
	}
	below := filepath.Join(r.Dir, "below")
	at := filepath.Join(r.Dir, testcluster.DataDir)
	if err := errors.Join(os.Mkdir(below, 0o700), os.Mkdir(at, 0o700)); err != nil {
		return fmt.Errorf("torture: %w", err)
	}
	r.disk, err = faultdisk.Mount(below, at)
	return err
}

// failDisk makes the disk fail for a while under load. It returns the time for which acks may not
// have reached the disk.
func (r *run) failDisk() time.Duration {
	r.diskFailed.Store(true)
	// The process may be paused. An error only means that it has exited.
	r.now().process.Thaw()
	began := r.clock()
	duration := 100*time.Millisecond + below(r.rng, time.Second)

	what := ""
	switch r.rng.IntN(4) {
	case 0:
		what = "full"
		r.disk.Fill()
	case 1:
		what = "no sync succeeds"
		r.disk.FailWhile(func(op faultdisk.Op) syscall.Errno {
			if op == faultdisk.Sync {
				return syscall.EIO
			}
			return 0
		})
	default:
		op := faultdisk.Ops[r.rng.IntN(len(faultdisk.Ops))]
		what = fmt.Sprintf("one %s fails", op)
		r.disk.FailOnce(op, 1+r.rng.IntN(50), syscall.EIO)
	}
	r.diskFaults[what]++
	time.Sleep(duration)
	r.disk.Heal()
	if what == "full" {
		r.awaitProduce()
	}
	return r.noteLocalFault(history.Stall, began)
}

// awaitProduce checks that a server accepts messages again after its disk was full, without a
// restart.
func (r *run) awaitProduce() {
	l := r.now()
	deadline := time.Now().Add(testcluster.Timeout)
	for {
		m, number := r.newMessage(r.rng)
		call := r.clock()
		err := l.client.Produce(context.Background(), m)
		r.noteProduce(l, call, err, number)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			r.mu.Lock()
			r.violations = append(r.violations,
				fmt.Sprintf("produces still fail %v after disk space was freed: %v",
					testcluster.Timeout, err))
			r.mu.Unlock()
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// outcomeOf returns the outcome of a produce.
func outcomeOf(err error) outcome {
	var e *client.Error
	switch {
	case err == nil:
		return ok
	case errors.As(err, &e) && e.Unsent:
		return refused
	}
	return unknown
}
