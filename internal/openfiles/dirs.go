package openfiles

import (
	"errors"
	"io"
	"io/fs"
	"sync/atomic"

	"narad/env/vfs"
)

// dirHandles is the number of descriptors that an open OS directory uses.
const dirHandles = 2

// Dirs opens the directories of partition logs. A log needs its directory only rarely, to create,
// read or remove a segment. Dirs is safe for concurrent use.
type Dirs struct {
	root vfs.Dir
	left atomic.Int64 // directories that may still be kept open
}

// NewDirs returns a Dirs for directories below root, which must outlive them.
func NewDirs(root vfs.Dir, b Budget) *Dirs {
	d := &Dirs{root: root}
	d.left.Store(int64(b.Dirs / dirHandles))
	return d
}

// Open opens a directory. Once the budget is exhausted, the result holds no descriptor and reopens
// the path on every call, so the caller must close the directory before renaming it. If the path
// resolves to a different directory, calls fail with [vfs.ErrElsewhere].
func (d *Dirs) Open(path string) (vfs.Dir, error) {
	dir, err := d.root.OpenDir(path)
	if err != nil {
		return nil, err
	}
	if d.left.Add(-1) >= 0 {
		return &pinnedDir{Dir: dir, dirs: d}, nil
	}
	d.left.Add(1) // the budget is exhausted
	defer dir.Close()
	return &byPath{root: d.root, path: path, id: dir.ID()}, nil
}

// pinnedDir is a directory that counts against the budget until it is closed.
type pinnedDir struct {
	vfs.Dir
	dirs   *Dirs
	closed atomic.Bool
}

func (p *pinnedDir) Close() error {
	if !p.closed.Swap(true) {
		p.dirs.left.Add(1)
	}
	return p.Dir.Close()
}

// byPath is a directory that is open only for the duration of each call.
type byPath struct {
	root   vfs.Dir
	path   string
	id     vfs.ID
	closed atomic.Bool
}

// with opens the directory for one call, and checks that the path still leads to it.
func (d *byPath) with(call func(vfs.Dir) error) error {
	if d.closed.Load() {
		return &fs.PathError{Op: "open", Path: d.path, Err: fs.ErrClosed}
	}
	dir, err := d.root.OpenDir(d.path)
	if err == nil {
		defer dir.Close()
	}
	// A missing directory must not look like a missing file: a log would count that file as lost.
	replaced := err == nil && dir.ID() != d.id
	if replaced || errors.Is(err, fs.ErrNotExist) {
		return &fs.PathError{Op: "open", Path: d.path, Err: vfs.ErrElsewhere}
	}
	if err != nil {
		return err
	}
	return call(dir)
}

// get is with for a method of vfs.Dir that takes a name and returns a value.
func get[T any](d *byPath, call func(vfs.Dir, string) (T, error), name string) (v T, err error) {
	err = d.with(func(dir vfs.Dir) error {
		v, err = call(dir, name)
		return err
	})
	return v, err
}

// Open uses the root's fast path if it has one. On failure the slow path determines the error.
func (d *byPath) Open(name string) (vfs.File, error) {
	if w, ok := d.root.(vfs.Walker); ok && !d.closed.Load() {
		if f, id, err := w.OpenWithin(d.path, name); err == nil {
			if id == d.id {
				return f, nil
			}
			f.Close()
		}
	}
	return get(d, vfs.Dir.Open, name)
}

func (d *byPath) OpenDir(name string) (vfs.Dir, error) { return get(d, vfs.Dir.OpenDir, name) }
func (d *byPath) Create(name string) (vfs.File, error) { return get(d, vfs.Dir.Create, name) }
func (d *byPath) Stat(name string) (vfs.Info, error)   { return get(d, vfs.Dir.Stat, name) }
func (d *byPath) Lock(name string) (io.Closer, error)  { return get(d, vfs.Dir.Lock, name) }

func (d *byPath) Mkdir(name string) error {
	return d.with(func(dir vfs.Dir) error { return dir.Mkdir(name) })
}

func (d *byPath) Remove(name string) error {
	return d.with(func(dir vfs.Dir) error { return dir.Remove(name) })
}

func (d *byPath) Rename(source, target string) error {
	return d.with(func(dir vfs.Dir) error { return dir.Rename(source, target) })
}

func (d *byPath) List() ([]vfs.Info, error) {
	return get(d, func(dir vfs.Dir, _ string) ([]vfs.Info, error) { return dir.List() }, "")
}

func (d *byPath) Sync() error { return d.with(vfs.Dir.Sync) }
func (d *byPath) ID() vfs.ID  { return d.id }

func (d *byPath) Close() error {
	if d.closed.Swap(true) {
		return &fs.PathError{Op: "close", Path: d.path, Err: fs.ErrClosed}
	}
	return nil
}
