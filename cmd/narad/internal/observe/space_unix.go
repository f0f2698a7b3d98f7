//go:build unix

package observe

import "golang.org/x/sys/unix"

// diskSpace returns the free bytes for an ordinary process on the file system of dir, and the size
// of that file system.
func diskSpace(dir string) (available, total uint64, err error) {
	var s unix.Statfs_t
	for {
		err = unix.Statfs(dir, &s)
		if err != unix.EINTR {
			break
		}
	}
	return uint64(s.Bavail) * uint64(s.Bsize), uint64(s.Blocks) * uint64(s.Bsize), err
}
