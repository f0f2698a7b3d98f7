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

	stalled, outOfFiles atomic.Bool

	progress uint64 // last value of vfs.IOProgress
	// stuckFor counts ticks rather than elapsed time, so that a paused process or VM does not blame
	// its disk when it resumes.
	stuckFor time.Duration
}

func (n *daemon) startWatchdog() error {
	w := &n.watchdog
	w.logger, w.stallTimeout = n.logger, n.config.Storage.StallTimeout
	loop := env.OS().NewLoop()
	loop.Every("watchdog", watchdogInterval, func() {
		w.checkDisk(n.host.IOProgress())
		w.checkFiles(vfs.OS{}.CanOpen(spareFiles))
	})
	n.onClose("", func() error { loop.Stop(); return nil })
	return nil
}

func (w *watchdog) checkDisk(progress uint64) {
	if progress == w.progress {
		w.stuckFor += watchdogInterval
		if w.stallTimeout > 0 && w.stuckFor >= w.stallTimeout && !w.stalled.Swap(true) {
			w.logger.Error("disk stalled; rejecting writes until it responds", "timeout", w.stallTimeout.String())
		}
		return
	}
	// Recovery takes two advances in a row: the first only covers the oldest operations.
	if w.stuckFor == 0 && w.stalled.Swap(false) {
		w.logger.Info("disk recovered")
	}
	w.progress, w.stuckFor = progress, 0
}

func (w *watchdog) checkFiles(enough bool) {
	switch was := w.outOfFiles.Swap(!enough); {
	case !enough && !was:
		w.logger.Error(errOutOfFiles.Error(), "limit", vfs.OS{}.OpenFileLimit())
	case enough && was:
		w.logger.Info("file descriptors are available again")
	}
}

func (w *watchdog) filesErr() error {
	if w.outOfFiles.Load() {
		return errOutOfFiles
	}
	return nil
}
