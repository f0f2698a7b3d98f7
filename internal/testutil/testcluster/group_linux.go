package testcluster

import "syscall"

// ownGroup gives the server its own process group, so that Ctrl-C in a terminal does not reach it.
// The server is killed when this process exits.
func ownGroup() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
