// Package recorder provides a file system that forwards every call to a real one and mirrors each
// change to a simulated disk, the record. At any moment, the record shows what a power loss could
// leave of the real files.
//
// A change and its mirror are applied atomically, so the record sees changes in the same order as
// the real files. A sync takes effect on the record once the real sync has returned, and covers
// everything written before it began. Writes to a file therefore wait while it is being synced
// (which can happen to the WAL checkpoint), and name changes wait while a directory is being
// synced.
//
// This package is not a stable API.
package recorder

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"sync"

	"narad/env/vfs"
	"narad/sim/disk"
)

// FS is the recording file system. It keeps the contents of all files in memory. It is safe for
// concurrent use.
type FS struct {
	below vfs.FS
	place func(string) string
	// Held shared by name changes and exclusively by directory syncs. Taken before mu.
	names sync.RWMutex

	mu   sync.Mutex // makes a change and its mirror atomic; guards the fields below
	disk *disk.Disk
	twin vfs.FS
	// Per-file locks, keyed by real identity, held shared by writes and exclusively by syncs. Taken
	// before mu.
	syncing map[vfs.ID]*sync.RWMutex
}

// New returns a file system that forwards calls to below and mirrors changes to d. Initially d must
// hold the same files as below: none, or the image that the real directory was created from. place
// maps the name of a root directory to its name on d; nil keeps the name.
func New(below vfs.FS, d *disk.Disk, place func(name string) string) *FS {
	if place == nil {
		place = func(name string) string { return name }
	}
	return &FS{below: below, place: place, disk: d, twin: disk.FS(d), syncing: map[vfs.ID]*sync.RWMutex{}}
}

// Cut returns a copy of the record at this moment.
func (r *FS) Cut() *disk.Disk {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.disk.Clone()
}

// syncLock returns the lock that excludes writes to a file while it is being synced.
func (r *FS) syncLock(id vfs.ID) *sync.RWMutex {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.syncing[id]
	if l == nil {
		l = new(sync.RWMutex)
		r.syncing[id] = l
	}
	return l
}

// step atomically applies a change to the real files and then to the record.
func (r *FS) step(onReal, onRecord func() error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := onReal(); err != nil {
		return err
	}
	return onRecord()
}

// rename is step for a name change.
func (r *FS) rename(onReal, onRecord func() error) error {
	r.names.RLock()
	defer r.names.RUnlock()
	return r.step(onReal, onRecord)
}

// OpenRoot implements vfs.FS.
func (r *FS) OpenRoot(name string, create bool) (vfs.Dir, error) {
	d := &dir{rec: r}
	err := r.rename(func() (err error) { d.real, err = r.below.OpenRoot(name, create); return err },
		func() (err error) { d.twin, err = r.twin.OpenRoot(r.place(name), true); return err })
	if err != nil {
		return nil, d.abandon(err)
	}
	return d, nil
}

// OpenFileLimit returns the underlying file system's limit, or 0 if it has none.
func (r *FS) OpenFileLimit() int {
	if l, ok := r.below.(interface{ OpenFileLimit() int }); ok {
		return l.OpenFileLimit()
	}
	return 0
}

type dir struct {
	rec        *FS
	real, twin vfs.Dir
}

func (d *dir) abandon(err error) error {
	if d.real != nil {
		d.real.Close()
	}
	return err
}

// OpenDir implements vfs.Dir.
func (d *dir) OpenDir(name string) (vfs.Dir, error) {
	sub := &dir{rec: d.rec}
	d.rec.mu.Lock()
	defer d.rec.mu.Unlock()
	var err error
	if sub.real, err = d.real.OpenDir(name); err != nil {
		return nil, err
	}
	if sub.twin, err = d.twin.OpenDir(name); err != nil {
		return nil, sub.abandon(err)
	}
	return sub, nil
}

// Create implements vfs.Dir.
func (d *dir) Create(name string) (vfs.File, error) {
	return d.open(func(v vfs.Dir) (vfs.File, error) { return v.Create(name) })
}

// Open implements vfs.Dir.
func (d *dir) Open(name string) (vfs.File, error) {
	return d.open(func(v vfs.Dir) (vfs.File, error) { return v.Open(name) })
}

func (d *dir) open(open func(vfs.Dir) (vfs.File, error)) (vfs.File, error) {
	f := &file{rec: d.rec}
	err := d.rec.rename(func() (err error) { f.real, err = open(d.real); return err }, func() (err error) { f.twin, err = open(d.twin); return err })
	if err != nil {
		if f.real != nil {
			f.real.Close()
		}
		return nil, err
	}
	f.syncing = d.rec.syncLock(f.real.ID())
	return f, nil
}

func (d *dir) change(do func(vfs.Dir) error) error {
	return d.rec.rename(func() error { return do(d.real) }, func() error { return do(d.twin) })
}

// Mkdir implements vfs.Dir.
func (d *dir) Mkdir(name string) error {
	return d.change(func(v vfs.Dir) error { return v.Mkdir(name) })
}

// Rename implements vfs.Dir.
func (d *dir) Rename(source, target string) error {
	return d.change(func(v vfs.Dir) error { return v.Rename(source, target) })
}

// Remove implements vfs.Dir.
func (d *dir) Remove(name string) error {
	return d.change(func(v vfs.Dir) error { return v.Remove(name) })
}

// Stat implements vfs.Dir.
func (d *dir) Stat(name string) (vfs.Info, error) { return d.real.Stat(name) }

// List implements vfs.Dir.
func (d *dir) List() ([]vfs.Info, error) { return d.real.List() }

// ID implements vfs.Dir.
func (d *dir) ID() vfs.ID { return d.real.ID() }

// Sync syncs the real directory, blocking only name changes meanwhile.
func (d *dir) Sync() error {
	d.rec.names.Lock()
	defer d.rec.names.Unlock()
	if err := d.real.Sync(); err != nil {
		return err
	}
	d.rec.mu.Lock()
	defer d.rec.mu.Unlock()
	return d.twin.Sync()
}

// Lock implements vfs.Dir.
func (d *dir) Lock(name string) (io.Closer, error) {
	var l locks
	err := d.rec.rename(func() (err error) { l.real, err = d.real.Lock(name); return err }, func() (err error) { l.twin, err = d.twin.Lock(name); return err })
	if err != nil {
		if l.real != nil {
			l.real.Close()
		}
		return nil, err
	}
	return l, nil
}

// Close implements vfs.Dir.
func (d *dir) Close() error { return closeBoth(d.real, d.twin) }

// closeBoth lets the twin arbitrate between concurrent callers. Otherwise one caller could close
// the twin and another the real handle, and both would fail.
func closeBoth(real, twin io.Closer) error {
	err := twin.Close()
	if errors.Is(err, fs.ErrClosed) {
		return err
	}
	return cmp.Or(real.Close(), err)
}

type locks struct{ real, twin io.Closer }

// Close implements io.Closer.
func (l locks) Close() error { return closeBoth(l.real, l.twin) }

// file does not implement vfs.DeviceSyncer, so every sync is a full sync.
type file struct {
	rec        *FS
	real, twin vfs.File
	syncing    *sync.RWMutex
}

// ReadAt implements vfs.File.
func (f *file) ReadAt(p []byte, off int64) (int, error) { return f.real.ReadAt(p, off) }

// Size implements vfs.File.
func (f *file) Size() (int64, error) { return f.real.Size() }

// ID implements vfs.File.
func (f *file) ID() vfs.ID { return f.real.ID() }

// WriteAt mirrors the bytes that the real write wrote.
func (f *file) WriteAt(p []byte, off int64) (int, error) {
	f.syncing.RLock()
	defer f.syncing.RUnlock()
	f.rec.mu.Lock()
	defer f.rec.mu.Unlock()
	n, err := f.real.WriteAt(p, off)
	if n == 0 {
		return n, err
	}
	_, twinErr := f.twin.WriteAt(p[:n], off)
	return n, cmp.Or(err, twinErr)
}

// Truncate implements vfs.File.
func (f *file) Truncate(size int64) error {
	return f.change(func(v vfs.File) error { return v.Truncate(size) })
}

// Preallocate implements vfs.File.
func (f *file) Preallocate(size int64) error {
	return f.change(func(v vfs.File) error { return v.Preallocate(size) })
}

func (f *file) change(do func(vfs.File) error) error {
	f.syncing.RLock()
	defer f.syncing.RUnlock()
	return f.rec.step(func() error { return do(f.real) }, func() error { return do(f.twin) })
}

// Sync syncs the real file, blocking only writes to this file meanwhile.
func (f *file) Sync() error {
	f.syncing.Lock()
	defer f.syncing.Unlock()
	if err := f.real.Sync(); err != nil {
		return err
	}
	f.rec.mu.Lock()
	defer f.rec.mu.Unlock()
	return f.twin.Sync()
}

// Close implements vfs.File.
func (f *file) Close() error { return closeBoth(f.real, f.twin) }
