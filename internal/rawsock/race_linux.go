//go:build race

package rawsock

import "syscall"

// Read calls [syscall.Read].
func Read(fd int, p []byte) (int, error) { return syscall.Read(fd, p) }

// Write calls [syscall.Write].
func Write(fd int, p []byte) (int, error) { return syscall.Write(fd, p) }
