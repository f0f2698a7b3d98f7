//go:build unix && !linux

package worker

import (
	"os"
	"syscall"
)

// ownGroup gives a command a process group, which also keeps a terminal's Ctrl-C from it.
func ownGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// tieToWorker needs Linux.
func tieToWorker(*os.Process) (untie func()) { return func() {} }
