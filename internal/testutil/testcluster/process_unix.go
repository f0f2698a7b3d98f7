//go:build unix

package testcluster

import (
	"os/exec"
	"syscall"
)

// errUnsupported says why this system cannot run servers as child processes, if it cannot.
var errUnsupported error

// Freeze suspends the process with SIGSTOP.
func (p *Process) Freeze() error { return p.Signal(syscall.SIGSTOP) }

// Thaw lets a frozen process continue.
func (p *Process) Thaw() error { return p.Signal(syscall.SIGCONT) }

// SignalGroup sends s to the process and its children.
func (p *Process) SignalGroup(s syscall.Signal) error { return syscall.Kill(-p.Pid(), s) }

// SetUser makes cmd run with id as its user and group ID, which needs root.
func SetUser(cmd *exec.Cmd, id uint32) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Credential = &syscall.Credential{Uid: id, Gid: id}
}
