package storetest

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"narad/env"
	"narad/env/vfs"
)

// File is an open file or directory of an [OS]. Its methods are those of [os.File].
type File struct {
	os     *OS
	name   string // as the caller gave it
	at     string // within os.root
	flag   int
	closed bool

	file   vfs.File // nil for a directory
	offset int64

	dir    vfs.Dir    // nil for a file
	listed bool       // unread has been filled
	unread []vfs.Info // the entries that Readdir has yet to return
}

func (f *File) has(flag int) bool { return f.flag&flag == flag }
func (f *File) canRead() bool     { return !f.has(os.O_WRONLY) }
func (f *File) canWrite() bool    { return f.has(os.O_WRONLY) || f.has(os.O_RDWR) }

// open opens or creates at, as f's flags demand.
func (f *File) open(at string) (err error) {
	f.at = at
	exclusive := f.has(os.O_CREATE | os.O_EXCL)
	switch {
	case at == rootName && exclusive:
		return syscall.EEXIST
	case at == rootName:
		return f.openDir()
	case f.has(os.O_CREATE):
		if f.file, err = f.os.root.Create(at); exclusive || !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	f.file, err = f.os.root.Open(at)
	if errors.Is(err, syscall.EISDIR) {
		return f.openDir()
	}
	if err == nil && f.has(os.O_TRUNC) {
		if err = f.file.Truncate(0); err != nil {
			f.file.Close()
		}
	}
	return err
}

func (f *File) openDir() (err error) {
	if f.canWrite() || f.has(os.O_CREATE) || f.has(os.O_TRUNC) {
		return syscall.EISDIR
	}
	f.dir, err = f.os.env.FS().OpenRoot(f.at, false)
	return err
}

// call runs do unless f is closed, and returns its error as package os would.
func (f *File) call(op string, do func() error) error {
	switch {
	case f == nil:
		return fs.ErrInvalid
	case f.closed:
		return pathError(op, f.name, fs.ErrClosed)
	}
	return pathError(op, f.name, do())
}

// offsetLock returns the lock that a call holds while it depends on an offset. Other tasks run
// during a file call, and two appends must not find the same end. So all handles of a file share
// the lock.
func (f *File) offsetLock() *env.Mutex {
	id := f.id()
	if f.os.offsets[id] == nil {
		f.os.offsets[id] = f.os.env.NewMutex()
	}
	return f.os.offsets[id]
}

// callAtOffset is like call, for a do that uses f.offset.
func (f *File) callAtOffset(op string, do func() error) error {
	return f.call(op, func() error {
		lock := f.offsetLock()
		lock.Lock()
		defer lock.Unlock()
		return do()
	})
}

func (f *File) id() vfs.ID {
	if f.dir != nil {
		return f.dir.ID()
	}
	return f.file.ID()
}

func (f *File) size() (int64, error) {
	if f.dir != nil {
		return 0, nil
	}
	return f.file.Size()
}

// Name is [os.File.Name].
func (f *File) Name() string { return f.name }

// Read is [os.File.Read].
func (f *File) Read(b []byte) (n int, err error) {
	err = f.callAtOffset("read", func() (err error) {
		n, err = f.read(b, f.offset)
		if f.offset += int64(n); n > 0 {
			return nil // the next call meets the end of the file, or the unreadable page
		}
		return err
	})
	return n, err
}

// ReadAt is [os.File.ReadAt].
func (f *File) ReadAt(b []byte, off int64) (n int, err error) {
	err = f.call("read", func() (err error) {
		n, err = f.read(b, off)
		return err
	})
	return n, err
}

func (f *File) read(b []byte, off int64) (int, error) {
	switch {
	case len(b) == 0:
		return 0, nil
	case f.dir != nil:
		return 0, syscall.EISDIR
	case !f.canRead():
		return 0, syscall.EBADF
	}
	return f.file.ReadAt(b, off)
}

// Write is [os.File.Write].
func (f *File) Write(b []byte) (n int, err error) {
	err = f.callAtOffset("write", func() (err error) {
		off := f.offset
		if f.has(os.O_APPEND) {
			if off, err = f.size(); err != nil {
				return err
			}
		}
		if n, err = f.write(b, off); n > 0 {
			f.offset = off + int64(n)
		}
		return err
	})
	return n, err
}

// WriteString is [os.File.WriteString].
func (f *File) WriteString(s string) (int, error) { return f.Write([]byte(s)) }

var errWriteAtInAppendMode = errors.New("invalid use of WriteAt on file opened with O_APPEND")

// WriteAt is [os.File.WriteAt].
func (f *File) WriteAt(b []byte, off int64) (n int, err error) {
	err = f.call("write", func() (err error) {
		if f.has(os.O_APPEND) {
			return errWriteAtInAppendMode
		}
		n, err = f.write(b, off)
		return err
	})
	return n, err
}

func (f *File) write(b []byte, off int64) (int, error) {
	switch {
	case !f.canWrite():
		return 0, syscall.EBADF
	case len(b) == 0:
		return 0, nil
	}
	n, err := f.file.WriteAt(b, off)
	if err == nil && f.has(os.O_SYNC) {
		err = f.file.Sync()
	}
	return n, err
}

// Seek is [os.File.Seek]. In a directory, any seek returns to the first entry.
func (f *File) Seek(offset int64, whence int) (int64, error) {
	err := f.callAtOffset("seek", func() (err error) {
		var from int64
		switch whence {
		case io.SeekStart:
		case io.SeekCurrent:
			from = f.offset
		case io.SeekEnd:
			if from, err = f.size(); err != nil {
				return err
			}
		default:
			return syscall.EINVAL
		}
		if offset += from; offset < 0 {
			return syscall.EINVAL
		}
		f.offset, f.listed = offset, false
		return nil
	})
	if err != nil {
		return 0, err
	}
	return offset, nil
}

// Truncate is [os.File.Truncate].
func (f *File) Truncate(size int64) error {
	return f.call("truncate", func() error {
		if size < 0 || !f.canWrite() {
			return syscall.EINVAL
		}
		return f.file.Truncate(size)
	})
}

// Sync is [os.File.Sync]. It makes a file's contents durable but not its name, and a directory's
// names but not their contents.
func (f *File) Sync() error {
	return f.call("sync", func() error {
		if f.dir != nil {
			return f.dir.Sync()
		}
		return f.file.Sync()
	})
}

// Close is [os.File.Close]. It makes nothing durable.
func (f *File) Close() error {
	return f.call("close", func() error {
		if f.closed = true; f.dir != nil {
			return f.dir.Close()
		}
		return f.file.Close()
	})
}

// Stat is [os.File.Stat]. The time of modification is known only while the file has the name with
// which it was opened.
func (f *File) Stat() (fs.FileInfo, error) {
	var info vfs.Info
	err := f.call("stat", func() (err error) {
		info = vfs.Info{Name: filepath.Base(f.name), Dir: f.dir != nil}
		if named, err := f.os.stat(f.at); err == nil && named.ID == f.id() {
			info.MTime = named.MTime
		}
		info.Size, err = f.size()
		return err
	})
	if err != nil {
		return nil, err
	}
	return fileInfo{info}, nil
}

// ReadDir is [os.File.ReadDir]. The entries are ordered by name.
func (f *File) ReadDir(n int) ([]fs.DirEntry, error) {
	return nextEntries(f, n, fs.FileInfoToDirEntry)
}

// Readdir is [os.File.Readdir]. The entries are ordered by name.
func (f *File) Readdir(n int) ([]fs.FileInfo, error) {
	return nextEntries(f, n, func(info fs.FileInfo) fs.FileInfo { return info })
}

// Readdirnames is [os.File.Readdirnames]. The names are in order.
func (f *File) Readdirnames(n int) ([]string, error) { return nextEntries(f, n, fs.FileInfo.Name) }

// nextEntries returns up to n more entries of a directory, or all unless n is positive.
func nextEntries[E any](f *File, n int, convert func(fs.FileInfo) E) (entries []E, err error) {
	err = f.callAtOffset("readdirent", func() (err error) {
		if f.dir == nil {
			return syscall.ENOTDIR
		}
		if !f.listed {
			if f.unread, err = f.dir.List(); err != nil {
				return err
			}
			f.listed = true
		}
		if n > 0 && len(f.unread) == 0 {
			return io.EOF
		}
		for len(f.unread) > 0 && (n <= 0 || len(entries) < n) {
			entries, f.unread = append(entries, convert(fileInfo{f.unread[0]})), f.unread[1:]
		}
		return nil
	})
	return entries, err
}

// fileInfo implements [fs.FileInfo].
type fileInfo struct{ info vfs.Info }

func (i fileInfo) Name() string       { return i.info.Name }
func (i fileInfo) Size() int64        { return i.info.Size }
func (i fileInfo) ModTime() time.Time { return time.Unix(0, i.info.MTime).UTC() }
func (i fileInfo) IsDir() bool        { return i.info.Dir }
func (i fileInfo) Sys() any           { return nil }

func (i fileInfo) Mode() fs.FileMode {
	if i.info.Dir {
		return fs.ModeDir | vfs.DirMode
	}
	return vfs.FileMode
}
