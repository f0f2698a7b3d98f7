//go:build unix

package worker

import (
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// signalStatus plus a signal's number is the status with which a shell reports a death by it.
const signalStatus = 128

// signalGroup signals the process group that leader has started, unless it is empty.
func signalGroup(leader *os.Process, s syscall.Signal) { _ = syscall.Kill(-leader.Pid, s) }

// wasTerminated reports whether a process has died of a signal that also stops the worker.
func wasTerminated(state *os.ProcessState) bool {
	s := syscall.Signal(shellStatus(state.Sys().(syscall.WaitStatus)) - signalStatus)
	return s == syscall.SIGTERM || s == syscall.SIGINT || s == syscall.SIGQUIT
}

func shellStatus(status syscall.WaitStatus) int {
	if status.Signaled() {
		return signalStatus + int(status.Signal())
	}
	return status.ExitStatus()
}

// isClosed reports whether w is a pipe, socket or terminal whose other end is gone.
func isClosed(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	fds := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLOUT}}
	_, err := unix.Poll(fds, 0)
	return err == nil && fds[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
}

// RunUnderInit runs this program again as a child, forwards signals to it, and exits with its
// status. It returns only an error.
//
// A container's PID 1 inherits every orphan, and must reap it. The worker itself cannot, because
// waiting for any child would take the statuses of its commands from package exec.
func RunUnderInit() error {
	program, err := os.Executable()
	if err != nil {
		program = os.Args[0] // there may be no /proc
	}
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGHUP)
	child := exec.Command(program, os.Args[1:]...)
	child.Stdin, child.Stdout, child.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := child.Start(); err != nil {
		return err
	}
	go func() {
		for s := range signals {
			_ = child.Process.Signal(s) // it may have exited
		}
	}()

	for {
		var status syscall.WaitStatus
		switch pid, err := syscall.Wait4(-1, &status, 0, nil); {
		case pid == child.Process.Pid:
			os.Exit(shellStatus(status))
		case err != nil && err != syscall.EINTR:
			return os.NewSyscallError("wait4", err)
		}
	}
}
