package daemon

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"narad/env"
	"narad/env/vfs"
)

const (
	watchdogInterval = 250 * time.Millisecond
	// spareFiles is enough descriptors to accept a connection and open a few partitions.
	spareFiles = 16
)

var errOutOfFiles = errors.New("too many open files: raise the file descriptor limit (ulimit -n)")

// watchdog detects a stalled disk and exhausted file descriptors. Neither check touches the disk.
type watchdog struct {
	logger       *slog.Logger
	stallTimeout time.Duration // 0 disables stall detection

	// The results, which any goroutine may read. The fields below belong to the watchdog's loop.
	stalled, outOfFiles atomic.Bool

	progress uint64 // last value of vfs.IOProgress
	// stuckFor counts ticks rather than elapsed time, so that a paused process or VM does not blame
	// its disk when it resumes.
	stuckFor time.Duration
}

// startWatchdog runs the checks until shutdown.
func (n *daemon) startWatchdog() error {
	w := &n.watchdog
	w.logger = n.logger
	w.stallTimeout = n.config.Storage.StallTimeout

	loop := env.OS().NewLoop()
	loop.Every("watchdog", watchdogInterval, func() {
		w.checkDisk(n.host.IOProgress())
		w.checkFiles(vfs.OS{}.CanOpen(spareFiles))
	})
	n.onStop(loop.Stop)
	return nil
}

// checkDisk sets stalled once progress has stood still for stallTimeout.
func (w *watchdog) checkDisk(progress uint64) {
	if progress == w.progress {
		w.stuckFor += watchdogInterval
		timedOut := w.stallTimeout > 0 && w.stuckFor >= w.stallTimeout
		if timedOut && !w.stalled.Load() {
			w.stalled.Store(true)
			w.logger.Error("disk stalled; rejecting writes until it responds",
				"timeout", w.stallTimeout.String())
		}
		return
	}

	// Recovery takes two advances in a row: the first only covers the oldest operations.
	if w.stuckFor == 0 && w.stalled.Load() {
		w.stalled.Store(false)
		w.logger.Info("disk recovered")
	}
	w.progress = progress
	w.stuckFor = 0
}

// checkFiles records whether enough descriptors are left, and logs each change.
func (w *watchdog) checkFiles(enough bool) {
	wasOut := w.outOfFiles.Swap(!enough)
	switch {
	case !enough && !wasOut:
		w.logger.Error(errOutOfFiles.Error(), "limit", vfs.OS{}.OpenFileLimit())
	case enough && wasOut:
		w.logger.Info("file descriptors are available again")
	}
}

// filesErr returns an error while the process is short of file descriptors.
func (w *watchdog) filesErr() error {
	if w.outOfFiles.Load() {
		return errOutOfFiles
	}
	return nil
}
