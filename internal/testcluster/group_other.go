//go:build !linux

package testcluster

import "syscall"

// ownGroup puts the server into a process group of its own, so that Ctrl-C in a terminal does not
// end it.
func ownGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
