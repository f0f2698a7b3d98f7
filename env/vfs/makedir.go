package vfs

import (
	"errors"
	"io/fs"
)

// LostFound is a directory that the file system itself makes in its root. So a directory that is a
// mount point can be empty and hold it.
const LostFound = "lost+found"

// MakeDir makes a directory whose name the next Sync of dir makes durable. If there is an empty one
// already, MakeDir makes it anew: perhaps the sync of its name failed, and another sync would not
// write the name (D4). A directory with files in it was in use, so its name is durable, and it
// stays.
func MakeDir(dir Dir, name string) error {
	err := dir.Mkdir(name)
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	if empty, err := IsEmptyDir(dir, name); err != nil || !empty {
		return err
	}
	if err := dir.Remove(name); IsFixed(err) { // a mount point, whose name is durable
		return nil
	} else if err != nil {
		return err
	}
	return dir.Mkdir(name)
}

// IsEmptyDir reports whether a directory holds nothing but perhaps [LostFound].
func IsEmptyDir(dir Dir, name string) (bool, error) {
	sub, err := dir.OpenDir(name)
	if err != nil {
		return false, err
	}
	defer sub.Close()
	entries, err := sub.List()
	return len(entries) == 0 || len(entries) == 1 && entries[0].Name == LostFound, err
}
