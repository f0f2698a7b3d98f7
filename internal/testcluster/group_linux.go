package testcluster

import "syscall"

// ownGroup puts the server into a process group of its own, so that Ctrl-C in a terminal does not
// end it. The server dies together with this process.
func ownGroup() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
