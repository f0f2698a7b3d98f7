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

// signalEcho is how long after the first signal further ones are ignored. timeout(1) and some
// supervisors send the same signal twice: to the process and to its group.
const signalEcho = 200 * time.Millisecond

// untilSignal returns a context that ends with the first SIGINT or SIGTERM, or with SIGHUP if the
// process has a terminal. A second signal ends the process at once.
func (a *app) untilSignal(logger *slog.Logger) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	hangups := make(chan os.Signal, 2)
	if !signal.Ignored(syscall.SIGHUP) { // nohup(1) makes the process ignore it
		signal.Notify(hangups, syscall.SIGHUP)
	}
	done := make(chan struct{})
	go func() {
		for hasTerminal := isAtTerminal(); ; {
			select {
			case <-hangups:
				if hasTerminal {
					signals <- syscall.SIGHUP
					return
				}
				logger.Info("SIGHUP has no effect because the server reads its configuration " +
					"only at the start")
			case <-done:
				return
			}
		}
	}()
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

// stopOnSignal calls stop after the first signal and ends the process after the second one.
func (a *app) stopOnSignal(signals <-chan os.Signal, done <-chan struct{}, stop func()) {
	select {
	case <-signals:
		stop()
	case <-done:
		return
	}
	for echo := time.After(signalEcho); echo != nil; {
		select {
		case <-signals:
		case <-echo:
			echo = nil
		case <-done:
			return
		}
	}
	select {
	case <-signals:
		fmt.Fprintln(a.stderr, "narad: a second signal ended the server at once")
		a.closeLog()
		os.Exit(exitSecond)
	case <-done:
	}
}

// isAtTerminal reports whether the process has a controlling terminal, whose end causes SIGHUP.
// Services and most containers have none.
func isAtTerminal() bool {
	f, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	f.Close()
	return true
}

// logPatience is how long a process waits for the reader of its log before it ends.
const logPatience = time.Second

// closeLog writes the last lines of a server's log.
func (a *app) closeLog() {
	if a.log != nil {
		a.log.Close(logPatience)
	}
}

// forNotes returns the writer for standard error. It ignores errors, so that a command does not
// fail when nobody reads its notes.
func forNotes(f *os.File) io.Writer {
	if term.IsTerminal(int(f.Fd())) {
		return f // newProgress must recognise the terminal
	}
	return notes{f}
}

type notes struct{ to io.Writer }

func (n notes) Write(p []byte) (int, error) {
	_, _ = n.to.Write(p)
	return len(p), nil
}
