package storetest

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	"narad/env"
	"narad/env/vfs"
)

// OS has the file functions of package os, for a store that was written against those. They have
// the results and the errors of Linux, so [os.IsNotExist] and [errors.Is] work as usual.
//
// Nothing is durable until it is synced: a file's contents by [File.Sync] or [os.O_SYNC], and a
// name by opening its directory and syncing that. This includes the names that MkdirAll creates.
//
// The working directory is the root of the disk, and paths are cleaned as by [path.Clean]. There
// are no links, and permissions are ignored. There are no file locks either: only one process runs
// at a time, so let the store's lock succeed.
//
// Any task of the boot may use an OS and its files.
type OS struct {
	env     *env.Env
	root    vfs.Dir               // nil until the first call
	offsets map[vfs.ID]*env.Mutex // see File.offsetLock
}

// NewOS returns the files of one boot. Call it once, with the Env that [T.CrashLoop] passes.
func NewOS(e *env.Env) *OS { return &OS{env: e, offsets: map[vfs.ID]*env.Mutex{}} }

// rootName is the name of the root directory, which the methods of a [vfs.Dir] do not accept.
const rootName = "."

// resolve returns the name of a path within o.root, which it opens if necessary.
func (o *OS) resolve(name string) (at string, err error) {
	if name == "" {
		return "", syscall.ENOENT
	}
	if o.root == nil {
		root, err := o.env.FS().OpenRoot("/", false)
		if err != nil {
			return "", err
		}
		o.root = root
	}
	return cleanPath(path.Clean("/" + filepath.ToSlash(name))), nil
}

// call runs do on a path's name within o.root, and returns its error as package os would.
func (o *OS) call(op, name string, do func(at string) error) error {
	at, err := o.resolve(name)
	if err == nil {
		err = do(at)
	}
	return pathError(op, name, err)
}

// pathError gives an error the caller's own path. [os.IsNotExist] and its like look through only
// one wrapper, so it replaces that of the disk.
func pathError(op, name string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	return &fs.PathError{Op: op, Path: name, Err: causeOf(err)}
}

func causeOf(err error) error {
	if wrapper, ok := errors.AsType[*fs.PathError](err); ok {
		return wrapper.Err
	}
	return err
}

// Open is [os.Open]. It opens directories too.
func (o *OS) Open(name string) (*File, error) { return o.OpenFile(name, os.O_RDONLY, 0) }

// Create is [os.Create].
func (o *OS) Create(name string) (*File, error) {
	return o.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0)
}

// CreateTemp is [os.CreateTemp], with names that depend only on the run's seed. If dir is "", it
// uses the root directory.
func (o *OS) CreateTemp(dir, pattern string) (*File, error) {
	prefix, suffix := pattern, ""
	if i := strings.LastIndexByte(pattern, '*'); i >= 0 {
		prefix, suffix = pattern[:i], pattern[i+1:]
	}
	for {
		name := filepath.Join(dir, fmt.Sprintf("%s%d%s", prefix, uint32(o.env.Uint64()), suffix))
		f, err := o.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0)
		if !errors.Is(err, fs.ErrExist) {
			return f, err
		}
	}
}

// OpenFile is [os.OpenFile]. It ignores any flags other than those of package os.
func (o *OS) OpenFile(name string, flag int, _ fs.FileMode) (*File, error) {
	f := &File{os: o, name: name, flag: flag}
	if err := o.call("open", name, f.open); err != nil {
		return nil, err
	}
	return f, nil
}

// ReadFile is [os.ReadFile].
func (o *OS) ReadFile(name string) ([]byte, error) {
	f, err := o.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}

// WriteFile is [os.WriteFile], and so syncs nothing.
func (o *OS) WriteFile(name string, data []byte, _ fs.FileMode) error {
	f, err := o.Create(name)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.Write(data)
	return err
}

// Truncate is [os.Truncate].
func (o *OS) Truncate(name string, size int64) error {
	f, err := o.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return pathError("truncate", name, err)
	}
	defer f.Close()
	return f.Truncate(size)
}

// ReadDir is [os.ReadDir].
func (o *OS) ReadDir(name string) ([]fs.DirEntry, error) {
	f, err := o.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if f.dir == nil {
		return nil, pathError("open", name, syscall.ENOTDIR)
	}
	return f.ReadDir(-1)
}

// Stat is [os.Stat]. A directory's size is 0.
func (o *OS) Stat(name string) (fs.FileInfo, error) {
	var info vfs.Info
	err := o.call("stat", name, func(at string) (err error) {
		info, err = o.stat(at)
		return err
	})
	if err != nil {
		return nil, err
	}
	info.Name = filepath.Base(name)
	return fileInfo{info}, nil
}

func (o *OS) stat(at string) (vfs.Info, error) {
	if at == rootName {
		return vfs.Info{Dir: true, ID: o.root.ID()}, nil
	}
	return o.root.Stat(at)
}

// Mkdir is [os.Mkdir].
func (o *OS) Mkdir(name string, _ fs.FileMode) error {
	return o.call("mkdir", name, func(at string) error {
		if at == rootName {
			return syscall.EEXIST
		}
		return o.root.Mkdir(at)
	})
}

// MkdirAll is [os.MkdirAll].
func (o *OS) MkdirAll(name string, perm fs.FileMode) error {
	err := o.Mkdir(name, perm)
	if name != "" && errors.Is(err, fs.ErrNotExist) {
		if err := o.MkdirAll(filepath.Dir(filepath.Clean(name)), perm); err != nil {
			return err
		}
		err = o.Mkdir(name, perm)
	}
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	info, err := o.Stat(name)
	if err == nil && !info.IsDir() {
		err = syscall.ENOTDIR
	}
	return pathError("mkdir", name, err)
}

// Remove is [os.Remove].
func (o *OS) Remove(name string) error {
	return o.call("remove", name, func(at string) error { return o.root.Remove(at) })
}

// RemoveAll is [os.RemoveAll].
func (o *OS) RemoveAll(name string) error {
	if name == "" {
		return nil
	}
	return o.call("unlinkat", name, func(at string) error { return vfs.RemoveAll(o.root, at) })
}

// Rename is [os.Rename].
func (o *OS) Rename(oldpath, newpath string) error {
	if err := o.rename(oldpath, newpath); err != nil {
		return &os.LinkError{Op: "rename", Old: oldpath, New: newpath, Err: causeOf(err)}
	}
	return nil
}

func (o *OS) rename(oldpath, newpath string) error {
	source, err := o.resolve(oldpath)
	if err != nil {
		return err
	}
	target, err := o.resolve(newpath)
	if err != nil {
		return err
	}
	// Unlike the system call, package os does not replace an empty directory. It lets a directory
	// be renamed to another spelling of its name.
	if info, err := o.stat(target); err == nil && info.Dir {
		if _, err := o.stat(source); err != nil || source == target && oldpath != newpath {
			return err
		}
		return syscall.EEXIST
	}
	return o.root.Rename(source, target)
}
