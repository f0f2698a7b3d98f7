package statefile

import (
	"errors"
	"io/fs"

	"narad/env/vfs"
)

// ReadCleanMark returns the mark of the last graceful stop, or nil if the last stop was not
// graceful. For a mark that cannot be used it calls damaged and returns nil.
func ReadCleanMark(root vfs.Dir, damaged func(error)) (*CleanMark, error) {
	raw, err := vfs.ReadFile(root, CleanMarkName, MaxCleanMarkSize)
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
	m, err := DecodeCleanMark(raw)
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
	info, serr := root.Stat(CleanMarkName)
	return serr == nil && info.Dir
}

// RemoveCleanMark durably removes the mark before the engine accepts anything: a crash from now on
// is an unclean stop.
func RemoveCleanMark(root vfs.Dir) error {
	err := root.Remove(CleanMarkName)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return root.Sync()
}

// WriteCleanMark durably stores the mark.
func WriteCleanMark(root vfs.Dir, m CleanMark) error {
	b, err := EncodeCleanMark(m)
	if err != nil {
		return err
	}
	return vfs.ReplaceFile(root, CleanMarkName, b)
}
