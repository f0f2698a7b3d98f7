package vfs

import (
	"errors"
	"syscall"
)

// ErrNoSpace is wrapped by the error of an operation that ran out of disk space.
var ErrNoSpace error = syscall.ENOSPC

// IsNoSpace reports whether err means that the disk or a quota is full.
func IsNoSpace(err error) bool {
	return errors.Is(err, ErrNoSpace) || errors.Is(err, syscall.EDQUOT)
}

// Space is a file system's capacity and free space, in bytes.
type Space struct {
	Free  int64 // available to unprivileged processes
	Total int64
	// FreeInodes and Inodes count files. Both are 0 if the file system has no such limit.
	FreeInodes, Inodes int64
}

// SpaceReporter is an optional interface of a [Dir] whose file system reports its free space.
type SpaceReporter interface {
	// Space returns the space of the file system that holds the directory. It ignores quotas.
	Space() (Space, error)
}

// SpaceOf returns the space of the file system that holds d. If it is unknown, the error wraps
// errors.ErrUnsupported.
func SpaceOf(d Dir) (Space, error) {
	if t, ok := d.(SpaceReporter); ok {
		return t.Space()
	}
	return Space{}, errors.ErrUnsupported
}
