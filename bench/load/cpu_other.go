//go:build !linux

package load

import "time"

func processCPU(int) (time.Duration, bool) { return 0, false }

// TreeCPU returns the CPU time of the given processes and their descendants, or 0 on systems where
// it is unknown.
func TreeCPU(...int) time.Duration { return 0 }

// OwnCPU returns the CPU time of this process, or 0 on systems where it is unknown.
func OwnCPU() time.Duration { return 0 }
