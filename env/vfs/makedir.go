package vfs

import (
	"errors"
	"io/fs"
)

// LostFound is the directory that a file system creates in its root. An otherwise empty mount point
// may contain it.
const LostFound = "lost+found"

// MakeDir creates a directory unless it exists. Its name is durable after the next Sync of dir.
func MakeDir(dir Dir, name string) error {
	err := dir.Mkdir(name)
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	existing, err := dir.OpenDir(name) // fails if it is a file
	if err != nil {
		return err
	}
	return existing.Close()
}

// IsEmptyDir reports whether a directory is empty, ignoring [LostFound].
func IsEmptyDir(dir Dir, name string) (bool, error) {
	sub, err := dir.OpenDir(name)
	if err != nil {
		return false, err
	}
	defer sub.Close()
	entries, err := sub.List()
	onlyLostFound := len(entries) == 1 && entries[0].Name == LostFound
	return len(entries) == 0 || onlyLostFound, err
}
