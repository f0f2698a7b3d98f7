package worker

import (
	"errors"
	"io"
	"os"
	"syscall"
)

// ownGroup keeps a console's Ctrl-C from a command.
func ownGroup() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
}

// signalGroup kills the command itself, unless it has exited. Windows has no signals.
func signalGroup(leader *os.Process, _ syscall.Signal) { _ = leader.Kill() }

func signalOtherGroups(*os.Process, syscall.Signal) {}
func tieToWorker(*os.Process) (untie func())        { return func() {} }
func wasTerminated(*os.ProcessState) bool           { return false }
func isClosed(io.Writer) bool                       { return false }

// RunUnderInit is never needed, because Windows has no PID 1.
func RunUnderInit() error { return errors.ErrUnsupported }
