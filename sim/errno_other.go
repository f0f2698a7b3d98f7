//go:build !linux

package sim

import "syscall"

// These are the lists of errno_linux.go, with a substitute for each error that only Linux has, so
// that a seed draws the same kind of error on every system.
var (
	sectorErrors = []error{
		syscall.EIO, syscall.EIO, syscall.EILSEQ, syscall.EIO, syscall.ETIMEDOUT,
		syscall.ETIMEDOUT, syscall.EBADMSG, syscall.EBADMSG,
	}
	outageErrors = []error{syscall.ENOLINK, syscall.ENXIO, syscall.ENODEV}
)
