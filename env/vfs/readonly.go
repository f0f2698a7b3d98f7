package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"syscall"
)

// ErrReadOnly reports an attempt to modify something through [ReadOnly].
var ErrReadOnly = errors.New("opened for reading only")

// ReadOnly returns a read-only view of fs. Every mutating call returns [ErrReadOnly] without
// reaching fs. [OS] files are opened with O_RDONLY, so a read-only disk or another user's files can
// be inspected.
//
// Lock works only on an existing lock file, and otherwise returns fs.ErrNotExist.
func ReadOnly(fs FS) FS { return readOnlyFS{fs} }

type readOnlyFS struct{ fs FS }

func (r readOnlyFS) OpenRoot(path string, create bool) (Dir, error) {
	if create {
		return nil, refuse("mkdir", path)
	}
	d, err := r.fs.OpenRoot(path, false)
	if err != nil {
		return nil, err
	}
	return readOnlyDir{d}, nil
}

func refuse(op, name string) error { return &fs.PathError{Op: op, Path: name, Err: ErrReadOnly} }

// readOnlyDir does not embed a Dir, so that each new method of Dir needs a decision here.
type readOnlyDir struct{ dir Dir }

func (d readOnlyDir) OpenDir(name string) (Dir, error) {
	sub, err := d.dir.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return readOnlyDir{sub}, nil
}

func (d readOnlyDir) Open(name string) (File, error) {
	var f File
	var err error
	if system, ok := d.dir.(reader); ok {
		f, err = system.openToRead(name)
	} else {
		f, err = d.dir.Open(name)
	}
	if err != nil {
		return nil, err
	}
	return readOnlyFile{f}, nil
}

func (d readOnlyDir) Lock(name string) (io.Closer, error) {
	if system, ok := d.dir.(reader); ok {
		return system.lockExisting(name)
	}
	if _, err := d.dir.Stat(name); err != nil {
		return nil, err
	}
	return d.dir.Lock(name)
}

func (d readOnlyDir) Stat(name string) (Info, error)     { return d.dir.Stat(name) }
func (d readOnlyDir) List() ([]Info, error)              { return d.dir.List() }
func (d readOnlyDir) ID() ID                             { return d.dir.ID() }
func (d readOnlyDir) Close() error                       { return d.dir.Close() }
func (d readOnlyDir) Mkdir(name string) error            { return refuse("mkdir", name) }
func (d readOnlyDir) Create(name string) (File, error)   { return nil, refuse("create", name) }
func (d readOnlyDir) Rename(source, target string) error { return refuse("rename", source) }
func (d readOnlyDir) Remove(name string) error           { return refuse("remove", name) }
func (d readOnlyDir) Sync() error                        { return refuse("sync", ".") }

type readOnlyFile struct{ file File }

func (f readOnlyFile) ReadAt(p []byte, off int64) (int, error) { return f.file.ReadAt(p, off) }
func (f readOnlyFile) Size() (int64, error)                    { return f.file.Size() }
func (f readOnlyFile) ID() ID                                  { return f.file.ID() }
func (f readOnlyFile) Close() error                            { return f.file.Close() }
func (f readOnlyFile) WriteAt([]byte, int64) (int, error)      { return 0, ErrReadOnly }
func (f readOnlyFile) Sync() error                             { return ErrReadOnly }
func (f readOnlyFile) Truncate(int64) error                    { return ErrReadOnly }
func (f readOnlyFile) Preallocate(int64) error                 { return ErrReadOnly }

func (f readOnlyFile) ReadDirect(p []byte, off int64) (int, error) { return ReadDirect(f.file, p, off) }

// reader is a [Dir] that can open files and take locks without write permission.
type reader interface {
	openToRead(name string) (File, error)
	lockExisting(name string) (io.Closer, error)
}

// openToRead opens a regular file for reading.
func (d *osDir) openToRead(name string) (File, error) {
	f, err := d.openRegular(name)
	if err != nil {
		return nil, err
	}
	return newFile(f)
}

// openRegular stats the file first, so that it never opens a named pipe or a symbolic link.
func (d *osDir) openRegular(name string) (*os.File, error) {
	if err := d.check("open", name); err != nil {
		return nil, err
	}
	info, err := d.root.Lstat(name)
	if err != nil {
		return nil, escapeIsInvalid(err)
	}
	switch {
	case info.IsDir():
		return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EISDIR}
	case !info.Mode().IsRegular():
		return nil, &fs.PathError{Op: "open", Path: name, Err: errors.New("not a regular file")}
	}
	f, err := d.root.Open(name)
	return f, escapeIsInvalid(err)
}

// lockExisting locks an existing file through a read-only handle.
func (d *osDir) lockExisting(name string) (io.Closer, error) {
	f, err := d.openRegular(name)
	if err != nil {
		return nil, err
	}
	if err := lockFile(f); err != nil {
		f.Close()
		return nil, &fs.PathError{Op: "lock", Path: name, Err: err}
	}
	return f, nil
}
