//go:build unix

package metrics

import "golang.org/x/sys/unix"

// diskSpace returns the bytes available to unprivileged processes on dir's file system, and its
// total size.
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
