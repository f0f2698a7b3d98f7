//go:build linux || darwin || freebsd

package vfs

import (
	"errors"

	"golang.org/x/sys/unix"
)

// Space implements [SpaceReporter].
func (d *osDir) Space() (s Space, err error) {
	err = control(d.self, "statfs", func(fd uintptr) error {
		var f unix.Statfs_t
		err := retry(func() error { return unix.Fstatfs(int(fd), &f) })
		if err == nil {
			s, err = spaceIn(&f)
		}
		return err
	})
	return s, err
}

// maxSpace caps the bytes and inodes of a file system that claims to be endless, so that callers
// can compute with them.
const maxSpace = 1 << 60

// spaceIn converts the result of statfs.
func spaceIn(f *unix.Statfs_t) (Space, error) {
	unit := blockUnit(f)
	if f.Blocks == 0 || unit <= 0 { // as from a FUSE file system that does not implement statfs
		return Space{}, errors.ErrUnsupported
	}
	bytes := func(blocks uint64) int64 { return int64(min(blocks, uint64(maxSpace/unit))) * unit }
	return Space{
		Free:       bytes(uint64(max(f.Bavail, 0))), // negative on FreeBSD once root's share is in use
		Total:      bytes(f.Blocks),
		FreeInodes: int64(min(max(f.Ffree, 0), maxSpace)),
		Inodes:     int64(min(f.Files, maxSpace)),
	}, nil
}
