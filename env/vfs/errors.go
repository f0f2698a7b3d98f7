package vfs

import (
	"errors"
	"slices"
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

// IsIOError reports whether err means that the disk, or the way to it, has failed a call. That is
// not always EIO: Linux passes the device's own status on to a direct read and to a sync.
func IsIOError(err error) bool { return mayBeBadSector(err) || isAny(err, outageErrors) }

// mayBeBadSector reports whether err is an I/O error that a single bad sector can cause.
func mayBeBadSector(err error) bool { return isAny(err, sectorErrors) }

func isAny(err error, list []syscall.Errno) bool {
	return err != nil && slices.ContainsFunc(list, func(e syscall.Errno) bool {
		return errors.Is(err, e)
	})
}
