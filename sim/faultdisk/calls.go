//go:build linux

package faultdisk

import (
	"github.com/hanwen/go-fuse/v2/fuse"
)

// faulty forwards each call to the underlying directory, unless a fault is injected.
type faulty struct {
	fuse.RawFileSystem
	disk *Disk
}

func (f *faulty) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (
	fuse.ReadResult, fuse.Status,
) {
	if s := f.disk.injectFault(Read, false); !s.Ok() {
		return nil, s
	}
	return f.RawFileSystem.Read(cancel, in, buf)
}

// Writev handles all writes. Only extending a file needs space: a full disk still allows
// overwrites.
func (f *faulty) Writev(cancel <-chan struct{}, in *fuse.WriteIn, data [][]byte) (
	uint32, fuse.Status,
) {
	end := in.Offset
	for _, piece := range data {
		end += uint64(len(piece))
	}
	grows := f.disk.isFull() && f.size(cancel, in) < end
	if s := f.disk.injectFault(Write, grows); !s.Ok() {
		return 0, s
	}
	return f.RawFileSystem.Writev(cancel, in, data)
}

// size returns the size of the file that a write goes to, or 0 if it is unknown.
func (f *faulty) size(cancel <-chan struct{}, in *fuse.WriteIn) uint64 {
	ask := fuse.GetAttrIn{InHeader: in.InHeader}
	var out fuse.AttrOut
	if !f.RawFileSystem.GetAttr(cancel, &ask, &out).Ok() {
		return 0
	}
	return out.Size
}

func (f *faulty) Fallocate(cancel <-chan struct{}, in *fuse.FallocateIn) fuse.Status {
	if s := f.disk.injectFault(Write, true); !s.Ok() {
		return s
	}
	return f.RawFileSystem.Fallocate(cancel, in)
}

func (f *faulty) SetAttr(cancel <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	if _, resized := in.GetSize(); resized {
		if s := f.disk.injectFault(Write, false); !s.Ok() {
			return s
		}
	}
	return f.RawFileSystem.SetAttr(cancel, in, out)
}

func (f *faulty) Fsync(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	if s := f.disk.injectFault(Sync, false); !s.Ok() {
		return s
	}
	return f.RawFileSystem.Fsync(cancel, in)
}

func (f *faulty) FsyncDir(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	if s := f.disk.injectFault(Sync, false); !s.Ok() {
		return s
	}
	return f.RawFileSystem.FsyncDir(cancel, in)
}

func (f *faulty) Create(
	cancel <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut,
) fuse.Status {
	if s := f.disk.injectFault(Create, true); !s.Ok() {
		return s
	}
	return f.RawFileSystem.Create(cancel, in, name, out)
}

func (f *faulty) Mkdir(
	cancel <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut,
) fuse.Status {
	if s := f.disk.injectFault(Create, true); !s.Ok() {
		return s
	}
	return f.RawFileSystem.Mkdir(cancel, in, name, out)
}

func (f *faulty) Rename(cancel <-chan struct{}, in *fuse.RenameIn, from, to string) fuse.Status {
	if s := f.disk.injectFault(Rename, false); !s.Ok() {
		return s
	}
	return f.RawFileSystem.Rename(cancel, in, from, to)
}

func (f *faulty) Unlink(cancel <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	if s := f.disk.injectFault(Remove, false); !s.Ok() {
		return s
	}
	return f.RawFileSystem.Unlink(cancel, in, name)
}

func (f *faulty) Rmdir(cancel <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	if s := f.disk.injectFault(Remove, false); !s.Ok() {
		return s
	}
	return f.RawFileSystem.Rmdir(cancel, in, name)
}

// StatFs reports no free space while the disk is full.
func (f *faulty) StatFs(cancel <-chan struct{}, in *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	s := f.RawFileSystem.StatFs(cancel, in, out)
	if f.disk.isFull() {
		out.Bfree, out.Bavail = 0, 0
	}
	return s
}
