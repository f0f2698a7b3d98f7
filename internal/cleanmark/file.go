package cleanmark

import (
	"errors"
	"io/fs"

	"narad/vfs"
)

// Read returns the mark of the last graceful stop, or nil if the last stop was not
// graceful. For a mark that cannot be used it calls damaged and returns nil.
func Read(root vfs.Dir, damaged func(error)) (*Mark, error) {
	raw, err := vfs.ReadFile(root, Name, SizeMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if isOpaque(root, err) {
		damaged(err)
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	m, err := Decode(raw)
	if err != nil {
		damaged(err)
		return nil, nil
	}
	return &m, nil
}

// isOpaque reports whether the mark cannot be read because it is a directory or another user's
// file, and not because the disk fails.
func isOpaque(root vfs.Dir, err error) bool {
	if err == nil || errors.Is(err, fs.ErrPermission) {
		return err != nil
	}
	info, serr := root.Stat(Name)
	return serr == nil && info.Dir
}

// Remove durably removes the mark before the engine accepts anything: a crash from now on is
// an unclean stop.
func Remove(root vfs.Dir) error {
	err := root.Remove(Name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return root.Sync()
}

// Write durably stores the mark.
func Write(root vfs.Dir, m Mark) error {
	b, err := Encode(m)
	if err != nil {
		return err
	}
	return vfs.ReplaceFile(root, Name, b)
}
