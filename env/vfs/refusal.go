package vfs

import (
	"errors"
	"syscall"
)

// IsFixed reports whether a directory could not be renamed or removed because it is fixed in its
// place. It is a mount point (EBUSY) or, for a rename, a directory of a lower layer of an overlay
// file system (EXDEV).
func IsFixed(err error) bool { return errors.Is(err, syscall.EBUSY) || errors.Is(err, syscall.EXDEV) }

// IsFull reports whether there is no space left: on the disk (ENOSPC) or for this user (EDQUOT).
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// IsOutOfFiles reports whether the process (EMFILE) or the system (ENFILE) may open no more files.
func IsOutOfFiles(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
