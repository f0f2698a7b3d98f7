package vfs

import (
	"errors"
	"io"
	"strconv"

	"golang.org/x/sys/unix"
)

// ReadDirect implements DirectReader.
func (f *osFile) ReadDirect(p []byte, off int64) (n int, err error) {
	err = control(f.f, "read", func(fd uintptr) error {
		return retry(func() error { return readDirect(int(fd), p, off, &n) })
	})
	return n, orEOF(n, len(p), err)
}

// ReadDirect implements DirectReader.
func (f *handle) ReadDirect(p []byte, off int64) (n int, err error) {
	err = f.call("read", func(fd int) error { return readDirect(fd, p, off, &n) })
	return n, orEOF(n, len(p), err)
}

func (f *osFile) dropCache() {
	_ = control(f.f, "drop cache", func(fd uintptr) error { return dropCache(int(fd)) })
}

func (f *handle) dropCache() { _ = f.call("drop cache", dropCache) }

func dropCache(fd int) error { return unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED) }

func orEOF(n, want int, err error) error {
	if err == nil && n < want {
		return io.EOF
	}
	return err
}

// maxDirectRead bounds the buffer of readDirect.
const maxDirectRead = 1 << 20

// readDirect fills p[*done:] up to the end of the file, advancing *done. It opens the file again,
// because O_DIRECT on fd itself would affect the other users of fd.
func readDirect(fd int, p []byte, off int64, done *int) error {
	if off < 0 {
		return errNegative
	}
	const flags = unix.O_RDONLY | unix.O_DIRECT | unix.O_CLOEXEC
	direct, err := unix.Open("/proc/self/fd/"+strconv.Itoa(fd), flags, 0)
	if err != nil {
		return unsupportedIfRefused(err)
	}
	defer unix.Close(direct)

	// O_DIRECT needs a position, a length and an address that are multiples of the page size.
	const prot, private = unix.PROT_READ | unix.PROT_WRITE, unix.MAP_ANON | unix.MAP_PRIVATE
	buf, err := unix.Mmap(-1, 0, maxDirectRead, prot, private)
	if err != nil {
		return err
	}
	defer unix.Munmap(buf)

	end := pageOf(off + int64(len(p)) + PageSize - 1)
	for *done < len(p) {
		at := off + int64(*done)
		from := pageOf(at)
		n, err := unix.Pread(direct, buf[:min(end-from, maxDirectRead)], from)
		if err != nil {
			return unsupportedIfRefused(err)
		}
		if int64(n) <= at-from {
			return nil // the end of the file
		}
		*done += copy(p[*done:], buf[at-from:n])
	}
	return nil
}

// unsupportedIfRefused recognizes a file system without O_DIRECT, and a system without /proc.
func unsupportedIfRefused(err error) error {
	if err == unix.EINVAL || err == unix.ENOENT || err == unix.EACCES {
		return errors.ErrUnsupported
	}
	return err
}
