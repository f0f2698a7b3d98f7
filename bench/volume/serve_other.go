//go:build !linux

package volume

import (
	"errors"
	"syscall"
)

// Serve is supported only on Linux.
func Serve(string, Model, func()) error { return errors.New("a modelled volume needs Linux") }

// ProcAttr returns nil.
func ProcAttr() *syscall.SysProcAttr { return nil }
