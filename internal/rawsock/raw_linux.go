//go:build !race

package rawsock

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// Read is like [syscall.Read].
func Read(fd int, p []byte) (int, error) { return call(unix.SYS_RECVFROM, fd, p, 0) }

// Write is like [syscall.Write].
func Write(fd int, p []byte) (int, error) { return call(unix.SYS_SENDTO, fd, p, unix.MSG_NOSIGNAL) }

// call makes a recvfrom or sendto system call without an address.
func call(trap uintptr, fd int, p []byte, flags uintptr) (int, error) {
	n, _, errno := unix.RawSyscall6(trap, uintptr(fd),
		uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)), flags, 0, 0)
	if errno != 0 {
		return -1, errno
	}
	return int(n), nil
}
