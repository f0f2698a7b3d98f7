package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"syscall"

	"narad/env/vfs"
)

// OpKind is the kind of a call to a vfs.FS, Dir or File.
type OpKind int

// The calls that a Hook sees. Those from OpCreate on change state or make it durable.
const (
	OpOpenRoot OpKind = iota
	OpOpenDir
	OpOpen
	OpStat
	OpList
	OpRead
	OpSize
	OpCreate
	OpMkdir
	OpRename
	OpRemove
	OpLock
	OpWrite
	OpTruncate
	OpPreallocate
	OpSync
	OpSyncDir
)

var opNames = [...]string{
	"openroot", "opendir", "open", "stat", "list", "read", "size", "create", "mkdir", "rename", "remove", "lock",
	"write", "truncate", "preallocate", "sync", "syncdir",
}

// String returns the name of the call in lower case.
func (k OpKind) String() string { return opNames[k] }

// Changes reports whether the call may change names, contents or the durable state.
func (k OpKind) Changes() bool { return k >= OpCreate }

// Op describes a call that is about to run.
type Op struct {
	N    int // sequence number within the FS, from 1
	Kind OpKind
	Ino  Ino // the file, or the directory that contains Path
	// relative to the opened root; for a file, the path it was opened with
	Path   string
	Target string // rename: the new path
	Off    int64  // read, write
	Len    int64  // read, write: bytes; truncate, preallocate: the size
}

// String describes the call, such as "17 write a/b off=0 len=512".
func (o Op) String() string {
	s := fmt.Sprintf("%d %s %s", o.N, o.Kind, o.Path)
	switch o.Kind {
	case OpRename:
		s += " " + o.Target
	case OpRead, OpWrite:
		s += fmt.Sprintf(" off=%d len=%d", o.Off, o.Len)
	case OpTruncate, OpPreallocate:
		s += fmt.Sprintf(" size=%d", o.Len)
	}
	return s
}

// Hook runs before each call, with no lock held, so it may inspect, clone or corrupt the disk, or
// panic. If it returns an error, the call fails with that error and has no effect, except that a
// [Short] error applies part of a write.
type Hook func(op Op) error

// Short is an error that a Hook returns to make a write store its first N bytes and then fail with
// Err.
type Short struct {
	N   int
	Err error
}

// Error implements error.
func (s *Short) Error() string { return fmt.Sprintf("short write of %d bytes: %v", s.N, s.Err) }

// Unwrap returns Err.
func (s *Short) Unwrap() error { return s.Err }

// FS returns a vfs.FS backed by d. It is safe for concurrent use, and its calls take no time. Paths
// passed to OpenRoot are relative to the disk's root. A crash closes all handles. The hooks run in
// order before every call except Close and ID.
func FS(d *Disk, hooks ...Hook) vfs.FS { return &fsys{disk: d, hooks: hooks} }

type fsys struct {
	disk  *Disk
	hooks []Hook
	mu    sync.Mutex // guards calls
	calls int
}

// before counts a call and runs the hooks.
func (s *fsys) before(op Op) error {
	if len(s.hooks) == 0 {
		return nil
	}
	s.mu.Lock()
	s.calls++
	op.N = s.calls
	s.mu.Unlock()
	for _, h := range s.hooks {
		if err := h(op); err != nil {
			return err
		}
	}
	return nil
}

// OpenRoot implements vfs.FS.
func (s *fsys) OpenRoot(path string, create bool) (vfs.Dir, error) {
	if err := s.before(Op{Kind: OpOpenRoot, Ino: rootIno, Path: path}); err != nil {
		return nil, nameError("open", path, err)
	}
	if path == "" {
		return nil, nameError("open", path, syscall.ENOENT)
	}
	d := s.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	at := rootIno
	for name := range strings.SplitSeq(strings.ReplaceAll(path, "\\", "/"), "/") {
		if name == "" || name == "." {
			continue
		}
		n, err := d.lookup("open", at, name)
		if create && errors.Is(err, fs.ErrNotExist) {
			n, err = d.makeDurable(at, name)
		}
		if err != nil {
			return nil, nameError("open", path, errors.Unwrap(err))
		}
		if !n.dir {
			return nil, nameError("open", path, syscall.ENOTDIR)
		}
		at = n.ino
	}
	return s.pin(at, ""), nil
}

// makeDurable creates a directory whose name is immediately durable.
func (d *Disk) makeDurable(parent Ino, name string) (*inode, error) {
	i, err := d.makeLocked("mkdir", parent, name, true)
	if err != nil {
		return nil, err
	}
	if d.personality == Ordered {
		d.commit(d.stamp)
	} else {
		d.syncNames(parent)
	}
	return d.node(i), nil
}
