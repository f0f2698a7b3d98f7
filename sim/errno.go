package sim

import (
	"errors"
	"slices"
	"syscall"
)

// The lists of errors are the simulator's own, so that a run notices one that package vfs does not
// know.
var (
	fullErrors = []error{syscall.ENOSPC, syscall.EDQUOT}
	ioErrors   = slices.Concat(sectorErrors, outageErrors)
	// changeErrors adds that of a file system that has turned read-only after an error.
	changeErrors = append(slices.Clone(ioErrors), syscall.EROFS)
)

// DiskErrors returns every error with which a fault can fail a file call.
func DiskErrors() []error { return slices.Concat(changeErrors, fullErrors) }

// IsIOError reports whether err is one of the [DiskErrors], other than that of a full disk.
func IsIOError(err error) bool { return isAny(err, changeErrors) }

// IsDiskError reports whether err is one of the [DiskErrors].
func IsDiskError(err error) bool { return IsIOError(err) || isAny(err, fullErrors) }

func isAny(err error, list []error) bool {
	return slices.ContainsFunc(list, func(e error) bool { return errors.Is(err, e) })
}

// errno returns the error of a call that its fault makes fail.
func (a *fsAccess) errno() error {
	list := changeErrors
	switch f := a.fault; {
	case f == FailNoSpace || f == ShortWrite || (f == FailRetryable && a.op == OpSyncDir):
		list = fullErrors
	case a.op == OpRead || a.op == OpOpen:
		list = ioErrors
	}
	if !a.p.machine.config.VariedErrors {
		return list[0]
	}
	return list[part(a.choice, partErrno)%uint32(len(list))]
}

// unreadableErrno returns the error of a read of a bad sector. The page cache turns the device's
// status into EIO, and a direct read gets it as it is.
func (a *fsAccess) unreadableErrno(direct bool) error {
	if !direct {
		return syscall.EIO
	}
	return sectorErrors[part(a.choice, partErrno)%uint32(len(sectorErrors))]
}
