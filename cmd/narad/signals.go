package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/term"
)

// signalDebounce is how long further signals are ignored after the first. timeout(1) and some
// supervisors send the same signal twice: to the process and to its group.
const signalDebounce = 200 * time.Millisecond

// untilSignal returns a context that is cancelled by the first SIGINT, SIGTERM or signal in
// more, or by SIGHUP if the process has a terminal. A second signal exits immediately.
func (a *app) untilSignal(
	logger *slog.Logger, more ...os.Signal,
) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, append(more, os.Interrupt, syscall.SIGTERM)...)
	hangups := make(chan os.Signal, 2)
	if !signal.Ignored(syscall.SIGHUP) { // ignored under nohup(1)
		signal.Notify(hangups, syscall.SIGHUP)
	}

	done := make(chan struct{})
	go forwardHangup(hangups, signals, done, logger)
	// A supervisor stops its nodes by closing their standard input.
	if a.supervised {
		go func() {
			_, _ = io.Copy(io.Discard, a.stdin)
			cancel()
		}()
	}
	go a.stopOnSignal(signals, done, cancel)

	return ctx, func() {
		signal.Stop(signals)
		signal.Stop(hangups)
		close(done)
		cancel()
	}
}

// forwardHangup treats SIGHUP as a signal to stop if the process has a terminal, which it then has
// lost. Without one, the sender presumably expects a reload, and must not stop the server.
func forwardHangup(
	hangups <-chan os.Signal, signals chan<- os.Signal, done <-chan struct{}, logger *slog.Logger,
) {
	hasTerminal := isAtTerminal() // ask now: after a hangup the terminal is gone
	for {
		select {
		case <-hangups:
			if hasTerminal {
				signals <- syscall.SIGHUP
				return
			}
			logger.Info("SIGHUP has no effect: the configuration is only read at startup")
		case <-done:
			return
		}
	}
}

// stopOnSignal calls stop on the first signal and exits on the second.
func (a *app) stopOnSignal(signals <-chan os.Signal, done <-chan struct{}, stop func()) {
	select {
	case <-signals:
		stop()
	case <-done:
		return
	}

	debounce := time.After(signalDebounce)
	for debounce != nil {
		select {
		case <-signals: // a duplicate of the first
		case <-debounce:
			debounce = nil
		case <-done:
			return
		}
	}

	select {
	case <-signals:
		fmt.Fprintln(a.stderr, "narad: received a second signal; exiting immediately")
		a.closeLog()
		os.Exit(exitSecond)
	case <-done:
	}
}

// isAtTerminal reports whether the process has a controlling terminal, and so gets SIGHUP when it
// closes. Services and most containers have none.
func isAtTerminal() bool {
	f, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	f.Close()
	return true
}

// logFlushTimeout is how long an exiting process waits for its log to drain.
const logFlushTimeout = time.Second

// closeLog flushes a server's log.
func (a *app) closeLog() {
	if a.log != nil {
		a.log.Close(logFlushTimeout)
	}
}

// ignoreWriteErrors wraps standard error to ignore write errors, so that a command does not fail
// when nobody is reading its diagnostics.
func ignoreWriteErrors(f *os.File) io.Writer {
	if term.IsTerminal(int(f.Fd())) {
		return f // newProgress must recognise the terminal
	}
	return bestEffortWriter{f}
}

// bestEffortWriter reports every write as successful.
type bestEffortWriter struct{ to io.Writer }

func (w bestEffortWriter) Write(p []byte) (int, error) {
	_, _ = w.to.Write(p)
	return len(p), nil
}
