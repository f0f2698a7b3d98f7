package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"sync/atomic"
	"syscall"
)

// ErrLatched is wrapped by the errors of a [Latch] that has tripped, together with the error of the
// sync that tripped it.
var ErrLatched = errors.New("a directory sync has failed, " +
	"so no file is created, renamed or removed until this process is restarted")

// Latch enforces rule D7 for a directory tree: once a directory sync in it has failed, every
// creation, rename and removal fails, and so does every further sync of that directory.
//
// Existing files can still be opened, read, written and synced, and so can the other directories,
// whose names are not in doubt. Whatever is stored can therefore still be served.
//
// A Latch is safe for concurrent use. The zero value is ready, and must not be copied after use.
type Latch struct {
	// OnTrip, if set, is called once, by the task whose sync has failed, with the result of Err.
	OnTrip func(error)

	err    atomic.Pointer[error]
	failed sync.Map // the IDs of the directories whose sync has failed
}

// Err returns nil until the latch trips, and then an error that wraps [ErrLatched].
func (l *Latch) Err() error {
	if err := l.err.Load(); err != nil {
		return *err
	}
	return nil
}

// Wrap returns a handle that puts d, and every directory opened through it, under the latch. It
// keeps d's optional interfaces. Closing it closes d.
func (l *Latch) Wrap(d Dir) Dir {
	latched := &latchedDir{dir: d, latch: l}
	switch d := d.(type) {
	case Walker:
		return latchedWalker{latched, d}
	case DeviceSyncer:
		return latchedDeviceSyncer{latched, d}
	}
	return latched
}

// trips reports whether a directory sync's error comes from a failing disk. The others are
// ordinary: a closed handle, a directory that was removed, or a resource that has run out.
func trips(err error) bool {
	errno, fromSystem := errors.AsType[syscall.Errno](err)
	removed := errors.Is(err, fs.ErrNotExist) || errno == syscall.ESTALE
	exhausted := IsNoSpace(err) || IsOutOfFiles(err) || errno == syscall.ENOMEM
	return fromSystem && !removed && !exhausted
}

// latchedDir does not embed a Dir, so that each new method of Dir needs a decision here.
type latchedDir struct {
	dir   Dir
	latch *Latch
}

// unwrap returns the directory below d's latch and watch, or d if it has neither.
func unwrap(d Dir) Dir {
	if wrapper, ok := d.(interface{ wrapped() Dir }); ok {
		return unwrap(wrapper.wrapped())
	}
	return d
}

func (d *latchedDir) wrapped() Dir { return d.dir }

// refusal returns an error if the latch has tripped.
func (d *latchedDir) refusal(op, name string) error {
	if err := d.latch.Err(); err != nil {
		return &fs.PathError{Op: op, Path: name, Err: err}
	}
	return nil
}

func (d *latchedDir) OpenDir(name string) (Dir, error) {
	sub, err := d.dir.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return d.latch.Wrap(sub), nil
}

func (d *latchedDir) Mkdir(name string) error {
	if err := d.refusal("mkdir", name); err != nil {
		return err
	}
	return d.dir.Mkdir(name)
}

func (d *latchedDir) Create(name string) (File, error) {
	if err := d.refusal("create", name); err != nil {
		return nil, err
	}
	return d.dir.Create(name)
}

func (d *latchedDir) Rename(source, target string) error {
	if err := d.refusal("rename", source); err != nil {
		return err
	}
	return d.dir.Rename(source, target)
}

func (d *latchedDir) Remove(name string) error {
	if err := d.refusal("remove", name); err != nil {
		return err
	}
	return d.dir.Remove(name)
}

func (d *latchedDir) Sync() error { return d.sync(d.dir.Sync) }

// sync calls do, which syncs the directory, unless such a call has failed before.
func (d *latchedDir) sync(do func() error) error {
	l := d.latch
	if _, failed := l.failed.Load(d.ID()); failed {
		return d.refusal("syncdir", ".")
	}
	err := do()
	if !trips(err) {
		return err
	}

	tripped := fmt.Errorf("%w: %w", ErrLatched, err)
	isFirst := l.err.CompareAndSwap(nil, &tripped)
	l.failed.Store(d.ID(), true) // after l.err, which refusal needs
	if isFirst && l.OnTrip != nil {
		l.OnTrip(tripped)
	}
	return tripped
}

func (d *latchedDir) Open(name string) (File, error)      { return d.dir.Open(name) }
func (d *latchedDir) Stat(name string) (Info, error)      { return d.dir.Stat(name) }
func (d *latchedDir) List() ([]Info, error)               { return d.dir.List() }
func (d *latchedDir) Lock(name string) (io.Closer, error) { return d.dir.Lock(name) }
func (d *latchedDir) Space() (Space, error)               { return SpaceOf(d.dir) }
func (d *latchedDir) ID() ID                              { return d.dir.ID() }
func (d *latchedDir) Close() error                        { return d.dir.Close() }

// No system has both of these optional interfaces.
type (
	latchedWalker struct {
		*latchedDir
		Walker
	}
	latchedDeviceSyncer struct {
		*latchedDir
		device DeviceSyncer
	}
)

func (d latchedDeviceSyncer) SyncToDevice() error { return d.sync(d.device.SyncToDevice) }
func (d latchedDeviceSyncer) FlushDevice() error  { return d.sync(d.device.FlushDevice) }
