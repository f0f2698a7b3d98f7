//go:build !linux

package vfs

import "syscall"

// See errors_linux.go.
var (
	sectorErrors = []syscall.Errno{syscall.EIO, syscall.EILSEQ, syscall.ETIMEDOUT, syscall.EBADMSG}
	outageErrors = []syscall.Errno{syscall.ENOLINK, syscall.ENODEV, syscall.ENXIO}
)
