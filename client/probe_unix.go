//go:build unix

package client

import "syscall"

// canProbe reports whether isQuiet works on this system.
const canProbe = true

// isQuiet reports, without blocking, whether a socket is open and has nothing to read. It may
// consume a byte, so a socket that is not quiet must be closed.
func isQuiet(socket syscall.RawConn) bool {
	var readErr error
	err := socket.Read(func(fd uintptr) (done bool) {
		var b [1]byte
		_, readErr = syscall.Read(int(fd), b[:])
		return true
	})
	return err == nil && readErr == syscall.EAGAIN
}
