package vfs

import (
	"errors"
	"io/fs"
)

// LostFound is the directory that a file system creates in its root. An otherwise empty mount point
// may contain it.
const LostFound = "lost+found"

// MakeDir creates a directory whose name becomes durable at the next Sync of dir. It recreates an
// existing empty directory, because an earlier sync of that name may have failed and retrying would
// not write it (D4). A non-empty directory has been in use, so its name is durable and it is kept.
func MakeDir(dir Dir, name string) error {
	err := dir.Mkdir(name)
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	if empty, err := IsEmptyDir(dir, name); err != nil || !empty {
		return err
	}
	err = dir.Remove(name)
	if IsFixed(err) {
		return nil // a mount point, whose name is durable
	}
	if err != nil {
		return err
	}
	return dir.Mkdir(name)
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
