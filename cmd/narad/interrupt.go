package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/signal"
	"syscall"
	"time"

	"narad/server/backup"
)

// cleanupTimeout bounds the cleanup after an interrupt.
const cleanupTimeout = 10 * time.Second

// errInterrupted is returned by a command that was interrupted before it finished.
var errInterrupted = backup.ErrInterrupted

// untilInterrupt returns a context that is cancelled by the first SIGINT, SIGTERM or SIGHUP, so
// that the command can clean up. A second signal kills the process.
func untilInterrupt(parent context.Context) (context.Context, context.CancelFunc) {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // ignored under nohup(1)
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(parent, signals...)
	context.AfterFunc(ctx, stop) // restores the default handling for the second signal
	return ctx, stop
}

// cleanupContext returns a context for cleanup that survives an interrupt.
func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
}

// catchSIGPIPE turns SIGPIPE into a write error, so that a command can still release a message it
// failed to print.
func catchSIGPIPE() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

// isBrokenPipe reports whether err is a broken output pipe, as opposed to a broken network
// connection.
func isBrokenPipe(err error) bool {
	var write *fs.PathError
	return errors.As(err, &write) && errors.Is(write, syscall.EPIPE)
}
