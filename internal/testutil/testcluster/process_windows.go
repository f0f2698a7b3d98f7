package testcluster

import (
	"errors"
	"os/exec"
	"syscall"
)

// Windows has no signals with which to stop or freeze a server, so Run and Build fail.
var errUnsupported = errors.New("controlling real servers needs Linux or macOS; try WSL")

func ownGroup() *syscall.SysProcAttr { return nil }

// Freeze fails.
func (*Process) Freeze() error { return errUnsupported }

// Thaw fails.
func (*Process) Thaw() error { return errUnsupported }

// SignalGroup fails.
func (*Process) SignalGroup(syscall.Signal) error { return errUnsupported }

// SetUser makes cmd fail.
func SetUser(cmd *exec.Cmd, _ uint32) { cmd.Err = errUnsupported }
