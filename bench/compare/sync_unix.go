//go:build unix

package compare

import "syscall"

func syncDisks() { syscall.Sync() }
