package worker

import (
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// ownGroup gives a command a session and a process group. Without a terminal, it gets no Ctrl-C,
// and a prompt fails instead of stopping it for good.
//
// Pdeathsig covers the time until tieToWorker. It fires when the starting thread exits, which in Go
// takes a goroutine that ends while locked to it. The worker has none.
func ownGroup() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
}

// tieToWorker has the kernel kill leader's process group when the worker dies, or untie is called.
//
// Pdeathsig reaches only the command, and would leave a shell script's children running. But a pipe
// can signal a process group when its other end closes; see F_SETOWN and F_SETSIG in fcntl(2). The
// worker holds both ends and arms both, so it does not matter which one its death closes first. If
// a sandbox refuses any of this, Pdeathsig remains.
func tieToWorker(leader *os.Process) (untie func()) {
	var ends [2]int
	if unix.Pipe2(ends[:], unix.O_CLOEXEC) != nil {
		return func() {}
	}
	for _, fd := range ends {
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETOWN, -leader.Pid)
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETSIG, int(unix.SIGKILL))
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETFL, unix.O_ASYNC)
	}
	return func() {
		unix.Close(ends[0])
		unix.Close(ends[1])
	}
}

// signalOtherGroups signals the processes in leader's session that have left its group, as
// timeout(1) does.
func signalOtherGroups(leader *os.Process, s syscall.Signal) {
	entries, _ := os.ReadDir("/proc") // a container may have none
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		session, _ := unix.Getsid(pid) // these fail if it has exited
		group, _ := unix.Getpgid(pid)
		if session == leader.Pid && group != leader.Pid {
			_ = unix.Kill(pid, s)
		}
	}
}
