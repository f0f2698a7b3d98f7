//go:build !linux

package faultdisk

import (
	"errors"
	"syscall"
)

// Disk cannot be mounted on this system. Its methods exist so that callers compile.
type Disk struct{}

// Mount fails.
func Mount(_, _ string) (*Disk, error) { return nil, errors.New("a failing disk needs Linux") }

// Close does nothing.
func (*Disk) Close() error { return nil }

// FailWhile does nothing.
func (*Disk) FailWhile(func(Op) syscall.Errno) {}

// FailOnce does nothing.
func (*Disk) FailOnce(Op, int, syscall.Errno) {}

// Fill does nothing.
func (*Disk) Fill() {}

// Heal does nothing.
func (*Disk) Heal() {}
