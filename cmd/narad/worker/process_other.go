//go:build unix && !linux

package worker

import (
	"os"
	"syscall"
)

// ownGroup gives a command a session and a process group. Without a terminal, it gets no Ctrl-C,
// and a prompt fails instead of stopping it for good.
func ownGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }

// tieToWorker needs Linux.
func tieToWorker(*os.Process) (untie func()) { return func() {} }

// signalOtherGroups needs Linux.
func signalOtherGroups(*os.Process, syscall.Signal) {}
