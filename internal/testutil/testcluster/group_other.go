//go:build unix && !linux

package testcluster

import "syscall"

// ownGroup gives the server its own process group, so that Ctrl-C in a terminal does not reach it.
func ownGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
