//go:build linux

package faultdisk

import (
	"bytes"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// MountObserved is like [Mount], and reports every change and sync to o. Syncs are not forwarded to
// backing, whose contents are therefore not durable. Nothing else may modify backing, because the
// kernel caches its names and attributes. Extended attributes are not supported.
func MountObserved(backing, mountPoint string, o Observer) (*Disk, error) {
	cache := time.Minute
	options := &fs.Options{EntryTimeout: &cache, AttrTimeout: &cache}
	options.DisableXAttrs = true
	return mount(backing, mountPoint, options, func(raw fuse.RawFileSystem) fuse.RawFileSystem {
		return &observed{RawFileSystem: raw, observer: o}
	})
}

// observed reports the calls that it forwards.
type observed struct {
	fuse.RawFileSystem
	observer Observer
	mu       sync.Mutex // makes a call and its report atomic
	inodes   sync.Map   // the kernel's node ID → inode number
}

// inode translates the kernel's node ID into the inode number that a Call uses.
func (o *observed) inode(node uint64) uint64 {
	if ino, ok := o.inodes.Load(node); ok {
		return ino.(uint64)
	}
	return Root // the only node that is never looked up
}

// do runs a call between the observer's two methods. entry, if not nil, receives a new name.
func (o *observed) do(c *Call, entry *fuse.EntryOut, call func() fuse.Status) fuse.Status {
	o.mu.Lock()
	defer o.mu.Unlock()
	if errno := o.observer.Before(c); errno != 0 {
		return fuse.Status(errno)
	}
	if s := call(); !s.Ok() {
		return s
	}
	if entry != nil {
		o.inodes.Store(entry.NodeId, entry.Ino)
		c.File = entry.Ino
	}
	o.observer.After(c)
	return fuse.OK
}

// report shows a call to the observer without forwarding it.
func (o *observed) report(c *Call) fuse.Status {
	return o.do(c, nil, func() fuse.Status { return fuse.OK })
}

// refuse fails a call that cannot be reported, as a file system without that feature would.
func (o *observed) refuse(what string, errno syscall.Errno) fuse.Status {
	o.report(&Call{Kind: CallUnmodeled, Name: what + " was refused as unsupported"})
	return fuse.Status(errno)
}

func (o *observed) Lookup(
	cancel <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut,
) fuse.Status {
	s := o.RawFileSystem.Lookup(cancel, in, name, out)
	if s.Ok() {
		o.inodes.Store(out.NodeId, out.Ino)
	}
	return s
}

// kernelFlags are open flags that the kernel implements above FUSE. The backing file does not need
// them, and O_DIRECT would reject our unaligned buffers.
const kernelFlags = syscall.O_DIRECT | syscall.O_SYNC

func (o *observed) Open(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	in.Flags &^= kernelFlags
	return o.RawFileSystem.Open(cancel, in, out)
}

func (o *observed) Create(
	cancel <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut,
) fuse.Status {
	in.Flags &^= kernelFlags
	c := &Call{Kind: CallCreate, Dir: o.inode(in.NodeId), Name: name, Mode: in.Mode}
	return o.do(c, &out.EntryOut, func() fuse.Status {
		return o.RawFileSystem.Create(cancel, in, name, out)
	})
}

func (o *observed) Mknod(
	cancel <-chan struct{}, in *fuse.MknodIn, name string, out *fuse.EntryOut,
) fuse.Status {
	c := &Call{Kind: CallCreate, Dir: o.inode(in.NodeId), Name: name, Mode: in.Mode}
	if in.Mode&syscall.S_IFMT != syscall.S_IFREG {
		c = &Call{Kind: CallUnmodeled, Name: "sockets, FIFOs and devices are left out of crash states"}
	}
	return o.do(c, out, func() fuse.Status { return o.RawFileSystem.Mknod(cancel, in, name, out) })
}

func (o *observed) Mkdir(
	cancel <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut,
) fuse.Status {
	c := &Call{Kind: CallMkdir, Dir: o.inode(in.NodeId), Name: name, Mode: in.Mode}
	return o.do(c, out, func() fuse.Status { return o.RawFileSystem.Mkdir(cancel, in, name, out) })
}

func (o *observed) Symlink(
	cancel <-chan struct{}, in *fuse.InHeader, target, name string, out *fuse.EntryOut,
) fuse.Status {
	c := &Call{Kind: CallSymlink, Dir: o.inode(in.NodeId), Name: name, Data: []byte(target)}
	return o.do(c, out, func() fuse.Status {
		return o.RawFileSystem.Symlink(cancel, in, target, name, out)
	})
}

func (o *observed) Link(
	cancel <-chan struct{}, in *fuse.LinkIn, name string, out *fuse.EntryOut,
) fuse.Status {
	c := &Call{Kind: CallLink, File: o.inode(in.Oldnodeid), Dir: o.inode(in.NodeId), Name: name}
	return o.do(c, out, func() fuse.Status { return o.RawFileSystem.Link(cancel, in, name, out) })
}

func (o *observed) Rename(cancel <-chan struct{}, in *fuse.RenameIn, from, to string) fuse.Status {
	if in.Flags&^unix.RENAME_NOREPLACE != 0 {
		return o.refuse("renameat2 with RENAME_EXCHANGE or RENAME_WHITEOUT", syscall.EINVAL)
	}
	c := &Call{
		Kind:   CallRename,
		Dir:    o.inode(in.NodeId),
		Name:   from,
		ToDir:  o.inode(in.Newdir),
		ToName: to,
	}
	return o.do(c, nil, func() fuse.Status { return o.RawFileSystem.Rename(cancel, in, from, to) })
}

func (o *observed) Unlink(cancel <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	c := &Call{Kind: CallRemove, Dir: o.inode(in.NodeId), Name: name}
	return o.do(c, nil, func() fuse.Status { return o.RawFileSystem.Unlink(cancel, in, name) })
}

func (o *observed) Rmdir(cancel <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	c := &Call{Kind: CallRemove, Dir: o.inode(in.NodeId), Name: name}
	return o.do(c, nil, func() fuse.Status { return o.RawFileSystem.Rmdir(cancel, in, name) })
}

func (o *observed) Write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	return o.Writev(cancel, in, [][]byte{data})
}

func (o *observed) Writev(
	cancel <-chan struct{}, in *fuse.WriteIn, data [][]byte,
) (n uint32, s fuse.Status) {
	c := &Call{
		Kind: CallWrite,
		File: o.inode(in.NodeId),
		Off:  int64(in.Offset),
		Data: bytes.Join(data, nil),
	}
	s = o.do(c, nil, func() fuse.Status {
		n, s = o.RawFileSystem.Write(cancel, in, c.Data)
		if s.Ok() {
			c.Data = c.Data[:n]
		}
		return s
	})
	return n, s
}

func (o *observed) SetAttr(cancel <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	size, resized := in.GetSize()
	call := func() fuse.Status {
		s := o.RawFileSystem.SetAttr(cancel, in, out)
		if s == fuse.ENOENT && !resized {
			// fchmod and futimens arrive without their descriptor, so the passthrough cannot find a
			// file that was removed. Its attributes no longer matter.
			return o.GetAttr(cancel, &fuse.GetAttrIn{InHeader: in.InHeader}, out)
		}
		return s
	}
	if resized {
		return o.do(&Call{Kind: CallTruncate, File: o.inode(in.NodeId), Size: int64(size)}, nil, call)
	}
	if mode, ok := in.GetMode(); ok {
		return o.do(&Call{Kind: CallChmod, File: o.inode(in.NodeId), Mode: mode}, nil, call)
	}
	return call()
}

func (o *observed) Fallocate(cancel <-chan struct{}, in *fuse.FallocateIn) fuse.Status {
	c := &Call{Kind: CallAllocate, File: o.inode(in.NodeId)}
	switch in.Mode {
	case 0:
		c.Size = int64(in.Offset + in.Length)
	case unix.FALLOC_FL_KEEP_SIZE:
		// Neither the size nor the content changes.
	case unix.FALLOC_FL_ZERO_RANGE, unix.FALLOC_FL_ZERO_RANGE | unix.FALLOC_FL_KEEP_SIZE:
		// Not every backing file system can zero a range, so punch a hole and allocate it.
		step := *in
		step.Mode = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
		if s := o.Fallocate(cancel, &step); !s.Ok() {
			return s
		}
		step.Mode = in.Mode &^ unix.FALLOC_FL_ZERO_RANGE
		return o.Fallocate(cancel, &step)
	case unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE:
		c.Kind = CallZero
		c.Off = int64(in.Offset)
		c.Size = int64(in.Length)
	default:
		return o.refuse("fallocate with an unusual mode", syscall.EOPNOTSUPP)
	}
	return o.do(c, nil, func() fuse.Status { return o.RawFileSystem.Fallocate(cancel, in) })
}

func (o *observed) Fsync(_ <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return o.report(&Call{Kind: CallSync, File: o.inode(in.NodeId)})
}

func (o *observed) FsyncDir(_ <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return o.report(&Call{Kind: CallSyncDir, File: o.inode(in.NodeId)})
}

// CopyFileRange makes the kernel fall back to reads and writes.
func (o *observed) CopyFileRange(<-chan struct{}, *fuse.CopyFileRangeIn) (uint32, fuse.Status) {
	return 0, fuse.ENOSYS
}

func (o *observed) Tmpfile(<-chan struct{}, *fuse.CreateIn, *fuse.CreateOut) fuse.Status {
	return o.refuse("open with O_TMPFILE", syscall.EOPNOTSUPP)
}

func (o *observed) Ioctl(<-chan struct{}, *fuse.IoctlIn, []byte, *fuse.IoctlOut, []byte) fuse.Status {
	return fuse.Status(syscall.ENOTTY)
}
