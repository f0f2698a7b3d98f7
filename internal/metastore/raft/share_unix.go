//go:build unix

package raft

import (
	"errors"
	"os"

	"narad/env/vfs"

	"golang.org/x/sys/unix"
)

// share takes the lock of bbolt for reading, until the file is closed. The error is vfs.ErrLocked
// if another process has the file open for writing.
func share(f *os.File) error {
	err := unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return vfs.ErrLocked
	}
	return err
}

// unlock releases the lock of a file. Closing the file is not enough while it is mapped.
func unlock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_UN) }
