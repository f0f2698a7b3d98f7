//go:build unix

package metaraft

import (
	"errors"
	"os"

	"narad/env/vfs"

	"golang.org/x/sys/unix"
)

// lockShared takes bbolt's file lock in shared mode until f is closed. It returns vfs.ErrLocked if
// another process has the file open for writing.
func lockShared(f *os.File) error {
	err := unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return vfs.ErrLocked
	}
	return err
}

// unlock releases a file's lock. Closing the file is not enough while it is mapped.
func unlock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_UN) }
