//go:build linux || darwin || freebsd || netbsd

package vfs

import (
	"errors"
	"io/fs"
	"math"
	"os"

	"golang.org/x/sys/unix"
)

// onlyDirectory makes open fail immediately on anything else, so that a named pipe cannot block it.
const onlyDirectory = os.O_RDONLY | unix.O_DIRECTORY

// OpenFileLimit returns the process's current soft limit on open files, or 0 if it is unknown.
func (OS) OpenFileLimit() int {
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil {
		return 0
	}
	return int(min(uint64(limit.Cur), math.MaxInt32)) // some systems report infinity
}

// CanOpen reports whether the process has at least n unused file descriptors. It inspects the
// descriptor table instead of opening files, which could take the last ones from real work.
func (o OS) CanOpen(n int) bool {
	limit := o.OpenFileLimit()
	for fd := limit - 1; fd >= 0 && n > 0; fd-- { // the kernel allocates the highest ones last
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); err != nil {
			n--
		}
	}
	return limit == 0 || n <= 0
}

// openNoFollow opens the regular file at name.
func (d *osDir) openNoFollow(name string) (*os.File, error) {
	var f *os.File
	err := d.atParent(name, func(parent *os.File, base string) (err error) {
		f, err = openIn(parent, base, name)
		return err
	})
	if err != nil {
		return nil, renamed(err, name)
	}
	return onlyRegular(f, name)
}

// openFlags are the flags for opening an existing file. O_NONBLOCK keeps a named pipe from blocking
// the call, and has no effect on a regular file.
const openFlags = unix.O_RDWR | unix.O_NOFOLLOW | unix.O_NONBLOCK | unix.O_CLOEXEC

// openIn opens an entry of a directory, of any type.
func openIn(parent *os.File, base, name string) (f *os.File, err error) {
	err = control(parent, "open", func(fd uintptr) error {
		return retry(func() error {
			n, err := unix.Openat(int(fd), base, openFlags, 0)
			if err == nil {
				f = os.NewFile(uintptr(n), name)
			}
			return err
		})
	})
	return f, err
}

// onlyRegular closes f and returns an error unless f is a regular file.
func onlyRegular(f *os.File, name string) (*os.File, error) {
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = &fs.PathError{Op: "open", Path: name, Err: fs.ErrInvalid}
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// rename implements Rename. It avoids os.Root.Rename, which will not replace an empty directory.
func (d *osDir) rename(source, target string) error {
	err := d.atParent(source, func(from *os.File, oldName string) error {
		return d.atParent(target, func(to *os.File, newName string) error {
			return renameAt(from, oldName, to, newName)
		})
	})
	if err == nil {
		return nil
	}
	return &os.LinkError{Op: "rename", Old: source, New: target, Err: cause(escapeIsInvalid(err))}
}

// renameAt is renameat(2) between two open directories.
func renameAt(from *os.File, oldName string, to *os.File, newName string) error {
	return control(from, "rename", func(fromFD uintptr) error {
		return control(to, "rename", func(toFD uintptr) error {
			return retry(func() error {
				return unix.Renameat(int(fromFD), oldName, int(toFD), newName)
			})
		})
	})
}

// lockFile locks the whole file. The lock belongs to this open file, not to the process.
func lockFile(f *os.File) error {
	err := control(f, "lock", func(fd uintptr) error {
		return retry(func() error { return unix.Flock(int(fd), unix.LOCK_EX|unix.LOCK_NB) })
	})
	if errors.Is(err, unix.EWOULDBLOCK) {
		return ErrLocked
	}
	return cause(err)
}

// unlockFile releases the lock. Closing f is not enough while another goroutine starts a process,
// because the child shares all open files until it calls exec.
func unlockFile(f *os.File) {
	// This fails only if f is already closed.
	_ = control(f, "unlock", func(fd uintptr) error { return unix.Flock(int(fd), unix.LOCK_UN) })
}

// retry retries fn on EINTR.
func retry(fn func() error) error {
	for {
		if err := fn(); err != unix.EINTR {
			return err
		}
	}
}

// cause unwraps any PathErrors around the system error.
func cause(err error) error {
	for {
		perr, ok := err.(*fs.PathError)
		if !ok {
			return err
		}
		err = perr.Err
	}
}

// renamed returns err with name as its path, in place of the directory the call was relative to.
func renamed(err error, name string) error {
	return &fs.PathError{Op: "open", Path: name, Err: cause(err)}
}
