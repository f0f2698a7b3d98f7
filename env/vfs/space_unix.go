//go:build linux || darwin || freebsd || netbsd

package vfs

import "golang.org/x/sys/unix"

// Space implements [SpaceReporter].
func (d *osDir) Space() (s Space, err error) {
	err = control(d.self, "statfs", func(fd uintptr) error {
		var f unix.Statfs_t
		err := retry(func() error { return unix.Fstatfs(int(fd), &f) })
		s = Space{
			Free:       int64(f.Bavail) * int64(f.Bsize),
			Total:      int64(f.Blocks) * int64(f.Bsize),
			FreeInodes: int64(f.Ffree),
			Inodes:     int64(f.Files),
		}
		return err
	})
	return s, err
}
