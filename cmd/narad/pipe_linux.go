package main

import (
	"io"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// hasUnread reports whether w is a pipe that still holds some of what was written to it. The error
// is EPIPE if nobody is left to read that.
func hasUnread(w io.Writer) (bool, error) {
	f, ok := w.(*os.File)
	if !ok {
		return false, nil
	}
	if info, err := f.Stat(); err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		return false, nil
	}
	// This comes first, because a reader may take the rest and exit between the two calls.
	fds := []unix.PollFd{{Fd: int32(f.Fd())}}
	_, err := unix.Poll(fds, 0)
	isClosed := err == nil && fds[0].Revents&unix.POLLERR != 0

	n, err := unix.IoctlGetUint32(int(f.Fd()), unix.TIOCINQ) // FIONREAD
	switch {
	case err != nil || n == 0:
		return false, nil
	case isClosed:
		return true, &os.PathError{Op: "write", Path: f.Name(), Err: syscall.EPIPE}
	}
	return true, nil
}
