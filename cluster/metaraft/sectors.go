package metaraft

import (
	"errors"
	"io"
	"path/filepath"

	"narad/env"
	"narad/env/vfs"
)

// patientFile reads a file so that a bad sector arrives as corruption, as it does in the engine.
// A read that meets one waits about 20 s for the verdict of a [vfs.SectorWatch]. An error that
// passes, and that of a disk that fails as a whole, is returned.
//
// It is not safe for concurrent use.
type patientFile struct {
	plain io.ReaderAt
	path  string
	env   *env.Env

	// These are opened after the first I/O error.
	dir     vfs.Dir
	watched vfs.File
}

func readPatiently(f io.ReaderAt, path string) *patientFile {
	return &patientFile{plain: f, path: path, env: env.OS()}
}

func (f *patientFile) ReadAt(b []byte, off int64) (int, error) {
	if f.watched == nil {
		n, err := f.plain.ReadAt(b, off)
		if !vfs.IsIOError(err) || f.watch() != nil {
			return n, err
		}
	}
	return f.watched.ReadAt(b, off)
}

func (f *patientFile) watch() error {
	dir, err := f.env.FS().OpenRoot(filepath.Dir(f.path), false)
	if err != nil {
		return err
	}
	watch := f.env.NewSectorWatch()
	watch.Await()
	dir = watch.Wrap(dir)
	watched, err := dir.Open(filepath.Base(f.path))
	if err != nil {
		return errors.Join(err, dir.Close())
	}
	f.dir, f.watched = dir, watched
	return nil
}

// close leaves the plain file open.
func (f *patientFile) close() error {
	if f == nil || f.watched == nil {
		return nil
	}
	return errors.Join(f.watched.Close(), f.dir.Close())
}
