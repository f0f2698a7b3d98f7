package torture

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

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

// failDisk makes the disk fail for a while under load.
func (r *run) failDisk() {
	r.diskFailed.Store(true)
	// The process may be paused. An error only means that it has exited.
	r.current.process.Thaw()
	began := r.clock()
	duration := 100*time.Millisecond + r.below(time.Second)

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
	r.declare(history.Stall, began)
}

// awaitProduce checks that a server accepts messages again after its disk was full, without a
// restart.
func (r *run) awaitProduce() {
	err := await("a produce to succeed", testcluster.Timeout, func() error {
		_, err := r.traffic.Send(history.Partition{Topic: topicName(0)})
		return err
	})
	if err != nil {
		r.traffic.Object("AVL-02", "after disk space was freed: %v", err)
	}
}
