//go:build darwin || freebsd

package vfs

import "golang.org/x/sys/unix"

// blockUnit returns the size of the blocks that statfs counts.
func blockUnit(f *unix.Statfs_t) int64 { return int64(f.Bsize) }
