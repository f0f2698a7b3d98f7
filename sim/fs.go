package sim

import (
	"cmp"
	"io"
	"io/fs"
	"syscall"

	"narad/env/vfs"
	"narad/sim/disk"
)

// noDisk is the file system of the outer world.
type noDisk struct{}

func (noDisk) OpenRoot(path string, create bool) (vfs.Dir, error) {
	return nil, &fs.PathError{Op: "open", Path: path, Err: ErrNoDisk}
}

// fileSystem is a process's view of its machine's disk. It wraps package disk, adding latency,
// fault injection and interruption by crashes. Its handles die with the process.
type fileSystem struct{ p *Process }

// OpenRoot implements vfs.FS.
func (f *fileSystem) OpenRoot(path string, create bool) (vfs.Dir, error) {
	op := OpOpen
	if create {
		op = OpCreate
	}
	var inner vfs.Dir
	kind := f.p.w.kindOf(path)
	err := f.p.do(op, Target{f.p.machine.disk.Root(), path}, path, kind, func() (err error) {
		inner, err = disk.FS(f.p.machine.disk).OpenRoot(path, create)
		return err
	})
	if err != nil {
		f.p.discard(inner)
		return nil, err
	}
	return (&dir{f.p, path, kind, inner}).onPlatform(), nil
}

// dir is a process's directory handle.
type dir struct {
	p     *Process
	path  string // as opened, for logs and fault plans
	kind  *fileKind
	inner vfs.Dir
}

// at returns the path of a name in the directory.
func (d *dir) at(name string) string { return d.path + "/" + name }

// named runs a call on a name in the directory.
func (d *dir) named(op Op, name string, apply func() error) error {
	path := d.at(name)
	return d.p.do(op, Target{d.ino(), name}, path, d.p.w.kindOf(path), apply)
}

// OpenDir implements vfs.Dir.
func (d *dir) OpenDir(name string) (vfs.Dir, error) {
	var inner vfs.Dir
	path := d.at(name)
	kind := d.p.w.kindOf(path)
	err := d.p.do(OpOpen, Target{d.ino(), name}, path, kind, func() (err error) {
		inner, err = d.inner.OpenDir(name)
		return err
	})
	if err != nil {
		return nil, err
	}
	return (&dir{d.p, path, kind, inner}).onPlatform(), nil
}

// Mkdir implements vfs.Dir.
func (d *dir) Mkdir(name string) error {
	return d.named(OpCreate, name, func() error {
		return d.changed(OpCreate, name, d.inner.Mkdir(name))
	})
}

// Create implements vfs.Dir.
func (d *dir) Create(name string) (vfs.File, error) {
	return d.open(OpCreate, name, func(name string) (vfs.File, error) {
		f, err := d.inner.Create(name)
		return f, d.reportName(name, d.changed(OpCreate, name, err))
	})
}

// reportName calls Machine.OnName unless the operation failed with err, which it returns.
func (d *dir) reportName(name string, err error) error {
	if onName := d.p.machine.OnName; err == nil && onName != nil {
		onName(d.at(name))
	}
	return err
}

// Open implements vfs.Dir.
func (d *dir) Open(name string) (vfs.File, error) {
	return d.open(OpOpen, name, d.inner.Open)
}

func (d *dir) open(op Op, name string, open func(string) (vfs.File, error)) (vfs.File, error) {
	var inner vfs.File
	path := d.at(name)
	kind := d.p.w.kindOf(path)
	err := d.p.do(op, Target{d.ino(), name}, path, kind, func() (err error) {
		inner, err = open(name)
		return err
	})
	if err != nil {
		d.p.discard(inner)
		return nil, err
	}
	return (&file{d.p, path, kind, inner}).onPlatform(), nil
}

// Stat implements vfs.Dir.
func (d *dir) Stat(name string) (info vfs.Info, err error) {
	err = d.named(OpOpen, name, func() (err error) {
		info, err = d.inner.Stat(name)
		return err
	})
	return info, err
}

// List implements vfs.Dir.
func (d *dir) List() (infos []vfs.Info, err error) {
	err = d.p.do(OpOpen, Target{Handle: d.ino()}, d.path, d.kind, func() (err error) {
		infos, err = d.inner.List()
		return err
	})
	return infos, err
}

// Rename implements vfs.Dir.
func (d *dir) Rename(source, target string) error {
	return d.named(OpRename, target, func() error {
		if err := cmp.Or(d.busy(OpRename, source), d.busy(OpRename, target)); err != nil {
			return err
		}
		return d.reportName(target, d.rename(source, target))
	})
}

// Remove implements vfs.Dir.
func (d *dir) Remove(name string) error {
	return d.named(OpRemove, name, func() error {
		if err := d.busy(OpRemove, name); err != nil {
			return err
		}
		err := d.changed(OpRemove, name, d.inner.Remove(name))
		if onRemove := d.p.machine.OnRemove; err == nil && onRemove != nil {
			onRemove(d.at(name))
		}
		return err
	})
}

// busy fails as Linux does if name is the machine's mount point.
func (d *dir) busy(op Op, name string) error {
	if d.at(name) != d.p.machine.config.MountPoint {
		return nil
	}
	if _, err := d.inner.Stat(name); err != nil {
		return nil
	}
	return &fs.PathError{Op: op.String(), Path: d.at(name), Err: syscall.EBUSY}
}

// Sync implements vfs.Dir.
func (d *dir) Sync() error { return d.sync(d.inner) }

// sync is a call that syncs the directory, and has its effect through to.
func (d *dir) sync(to interface{ Sync() error }) error {
	a, err := d.p.enter(OpSyncDir, Target{Handle: d.ino()}, d.path, d.kind, 0)
	if err != nil {
		return err
	}
	d.p.syncs(d.ino())
	if onSyncDir := d.p.machine.OnSyncDir; onSyncDir != nil {
		onSyncDir(d.path)
	}
	return a.sync(to)
}

// Lock implements vfs.Dir.
func (d *dir) Lock(name string) (io.Closer, error) {
	var inner io.Closer
	err := d.named(OpCreate, name, func() (err error) {
		inner, err = d.inner.Lock(name)
		return err
	})
	if err != nil {
		d.p.discard(inner)
		return nil, err
	}
	return &lock{d.p, inner}, nil
}

// ID implements vfs.Dir.
func (d *dir) ID() vfs.ID { return d.inner.ID() }

// ino returns the directory's inode number.
func (d *dir) ino() disk.Ino { return disk.Ino(d.inner.ID().Inode) }

// Close implements vfs.Dir.
func (d *dir) Close() error { return d.p.release(d.inner) }

// release closes a handle. Closing takes no time and never faults.
func (p *Process) release(c io.Closer) error {
	if p.dead || p.w.isUnwinding() {
		return ErrDead
	}
	return c.Close()
}

// discard closes the handle, if any, of a call that failed.
func (p *Process) discard(c io.Closer) {
	if c != nil {
		p.release(c)
	}
}

// lock is a process's hold on a file lock.
type lock struct {
	p     *Process
	inner io.Closer
}

// Close implements io.Closer.
func (l *lock) Close() error { return l.p.release(l.inner) }

// file is a process's file handle.
type file struct {
	p     *Process
	path  string // as opened, for logs and fault plans
	kind  *fileKind
	inner vfs.File
}

// ReadAt implements vfs.File.
func (f *file) ReadAt(b []byte, off int64) (int, error) { return f.read(b, off, false) }

// ReadDirect implements vfs.DirectReader.
func (f *file) ReadDirect(b []byte, off int64) (int, error) { return f.read(b, off, true) }

func (f *file) read(b []byte, off int64, direct bool) (n int, err error) {
	a, err := f.p.enter(OpRead, f.target(), f.path, f.kind, len(b))
	if err != nil {
		return 0, err
	}
	m := f.p.machine
	// A plan that fails the reads of some files stands for a failing disk, whose other files are in
	// the page cache.
	diskFails := m.faults.directReads || m.faults.plan.draw(OpRead, a.choice) == FailEIO
	if direct && diskFails && a.t != nil && a.fault == NoFault {
		a.fault = FailEIO
	}
	if a.t != nil && odds(part(a.choice, partEvict), m.config.Evict) {
		m.disk.Evict(f.ino())
	}
	if a.fault == BitRot && len(b) > 0 {
		bit := int64(part(a.choice, partPosition)) % (8 * int64(len(b)))
		m.disk.FlipBit(f.ino(), off*8+bit)
	}

	early := a.early()
	if early {
		n, err = f.inner.ReadAt(b, off)
	}
	if dead := a.wait(pendingOp{}); dead != nil {
		return 0, dead
	}
	if a.failing() {
		return 0, a.fail(a.errno())
	}
	if !early {
		n, err = f.inner.ReadAt(b, off)
	}
	if bad, found := m.disk.Unreadable(f.ino(), off, off+int64(n)); found {
		n, err = int(bad-off), a.fail(a.unreadableErrno(direct))
		clear(b[n:])
	}
	a.p.w.stats.BytesRead += int64(n)
	a.transferred(n)
	if a.p.w.Logging() {
		a.log(err != nil, "[%d,+%d) %d %v", off, len(b), n, outcome(err))
	}
	return n, err
}

// WriteAt implements vfs.File.
func (f *file) WriteAt(b []byte, off int64) (n int, err error) {
	a, err := f.p.enter(OpWrite, f.target(), f.path, f.kind, len(b))
	if err != nil {
		return 0, err
	}
	n, err = f.write(&a, b, off)
	a.transferred(n)
	a.noteResult(err)
	f.changed(OpWrite, err)
	if a.p.w.Logging() {
		a.log(err != nil, "[%d,+%d) %d %v", off, len(b), n, outcome(err))
	}
	if tr := a.p.w.options.Trace; tr != nil && tr.Write != nil && n > 0 {
		tr.Write(Write{f.p.machine, disk.Ino(f.inner.ID().Inode), f.path, off, b[:n]})
	}
	if m := f.p.machine; a.t != nil && odds(part(a.choice, partWriteback), m.config.Writeback) && !f.p.dead {
		m.disk.Background(m.w)
	}
	return n, err
}

// write applies b before the call's latency, after it, or split across it.
func (f *file) write(a *fsAccess, b []byte, off int64) (int, error) {
	if f.splitsUnreadable(off) || f.splitsUnreadable(off+int64(len(b))) {
		if dead := a.wait(pendingOp{}); dead != nil {
			return 0, dead
		}
		return 0, a.fail(syscall.EIO)
	}
	if a.failing() {
		n := 0
		if a.fault != FailNoSpace {
			n, _ = f.inner.WriteAt(b[:a.writePrefix(off, len(b))], off)
		}
		if dead := a.wait(pendingOp{}); dead != nil {
			return 0, dead
		}
		return n, a.fail(a.errno())
	}
	if a.fault == LostWrite || a.fault == Misdirected {
		return f.writeNowhere(a, b, off)
	}

	// Other tasks can see the first part while this one waits, and a crash may cut the rest short.
	first := 0
	if a.early() {
		first = a.writePrefix(off, len(b))
		if n, err := f.inner.WriteAt(b[:first], off); err != nil {
			return n, err
		}
	}
	rest := b[first:]
	pending := pendingOp{kind: OpWrite, file: f.inner, data: rest, off: off + int64(first)}
	if dead := a.wait(pending); dead != nil {
		return 0, dead
	}
	if first > 0 && len(rest) == 0 {
		return first, nil
	}
	n, err := f.inner.WriteAt(rest, off+int64(first))
	return first + n, err
}

// splitsUnreadable reports whether a position is inside an unreadable page. A change that begins or
// ends there fails, because the system has to read the rest of the page.
func (f *file) splitsUnreadable(at int64) bool {
	page := at - at%pageSize
	_, found := f.p.machine.disk.Unreadable(f.ino(), page, at)
	return found
}

// writeNowhere acknowledges a write that the disk loses or misdirects. A misdirected write lands in
// the same file or, half the time, in a random one.
func (f *file) writeNowhere(a *fsAccess, b []byte, off int64) (int, error) {
	if dead := a.wait(pendingOp{}); dead != nil {
		return 0, dead
	}

	d := f.p.machine.disk
	var err error
	if a.fault == LostWrite {
		err = d.LoseWrite(f.ino(), b, off)
	} else {
		victim, size := f.ino(), int64(0)
		if part(a.choice, partFaultA)&1 == 1 {
			victim, size = d.FileAt(part(a.choice, partFaultB))
		} else {
			size, _ = f.inner.Size()
		}
		sectors := size/vfs.SectorSize + 1
		sector := int64(part(a.choice, partPosition)) % sectors
		err = d.MisdirectWrite(f.ino(), b, off, victim, sector*vfs.SectorSize)
	}
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

// Sync implements vfs.File.
func (f *file) Sync() error { return f.sync(f.inner) }

// sync is a call that syncs the file, and has its effect through to.
func (f *file) sync(to interface{ Sync() error }) error {
	a, err := f.p.enter(OpSync, f.target(), f.path, f.kind, 0)
	if err != nil {
		return err
	}
	if m := f.p.machine; m.OnSync != nil && a.t != nil && a.t.proc == f.p {
		m.OnSync(f.path, m.disk.UnsyncedSectors(f.ino()))
	}
	f.p.syncs(f.ino())
	if a.fault != SyncLost && a.fault != SyncVisible {
		return a.sync(to)
	}
	if dead := a.wait(pendingOp{}); dead != nil {
		return dead
	}
	f.p.machine.disk.SyncFails(f.ino(), a.fault == SyncVisible)
	return a.fail(a.errno())
}

// Truncate implements vfs.File.
func (f *file) Truncate(size int64) error {
	err := f.p.do(OpResize, f.target(), f.path, f.kind, func() error {
		if f.splitsUnreadable(size) {
			return &fs.PathError{Op: OpResize.String(), Path: f.path, Err: syscall.EIO}
		}
		return f.inner.Truncate(size)
	})
	f.changed(OpResize, err)
	return err
}

// Preallocate implements vfs.File.
func (f *file) Preallocate(size int64) error {
	return f.p.do(OpResize, f.target(), f.path, f.kind, func() error { return f.inner.Preallocate(size) })
}

// Size implements vfs.File.
func (f *file) Size() (int64, error) {
	if f.p.dead || f.p.w.isUnwinding() {
		return 0, &fs.PathError{Op: "stat", Path: f.path, Err: ErrDead}
	}
	return f.inner.Size()
}

// ID implements vfs.File.
func (f *file) ID() vfs.ID { return f.inner.ID() }

// Close implements vfs.File.
func (f *file) Close() error { return f.p.release(f.inner) }

// ino returns the file's inode number.
func (f *file) ino() disk.Ino { return disk.Ino(f.inner.ID().Inode) }

func (f *file) target() Target { return Target{Handle: f.ino()} }

// Space implements [vfs.SpaceReporter]. It takes no time and never faults.
func (d *dir) Space() (vfs.Space, error) { return vfs.SpaceOf(d.inner) }
