package load

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// TreeReads returns what the given processes and all their descendants have read, including those
// that have exited.
func TreeReads(pids ...int) (sum Reads) {
	for _, p := range processTree(pids) {
		if io, err := p.IO(); err == nil {
			sum.Calls += int64(io.RChar)
			sum.Disk += int64(io.ReadBytes)
		}
	}
	return sum
}

// Evict removes the contents of the files below dir from the page cache, so that the next reader
// has to wait for the disk. Their names and inodes stay cached.
func Evict(dir string) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		// The kernel keeps the pages that it has yet to write.
		return errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
	})
}
