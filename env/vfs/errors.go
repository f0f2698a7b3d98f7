package vfs

import (
	"errors"
	"syscall"
)

// IsFixed reports whether err means that a directory cannot be renamed or removed because it is a
// mount point (EBUSY) or, for a rename, is in a lower layer of an overlay file system (EXDEV).
func IsFixed(err error) bool {
	return errors.Is(err, syscall.EBUSY) || errors.Is(err, syscall.EXDEV)
}

// IsOutOfFiles reports whether err means that the process (EMFILE) or the system (ENFILE) is out of
// file descriptors.
func IsOutOfFiles(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// IsIOError reports whether err means that the disk has failed a call (EIO).
func IsIOError(err error) bool { return errors.Is(err, syscall.EIO) }
