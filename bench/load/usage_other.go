//go:build !linux

package load

import "errors"

var errNeedsLinux = errors.New("load: measuring a process needs Linux")

// UsageOf returns the usage of a running process. It fails on this system.
func UsageOf(int) (Usage, error) { return Usage{}, errNeedsLinux }

// ResetPeak lowers a process's [Usage.Peak] to its present resident size. It fails on this system.
func ResetPeak(int) error { return errNeedsLinux }
