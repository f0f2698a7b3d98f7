package vfs

import "errors"

// PageSize is the unit, in bytes, in which a file system reads from its disk. One bad sector makes
// its whole page unreadable.
const PageSize = 4096

// DirectReader is optionally implemented by a [File] that can bypass the page cache.
type DirectReader interface {
	// ReadDirect is like ReadAt, but takes the bytes from the disk even if they are cached.
	// Unsynced changes to them are written first (rule D1). The error wraps errors.ErrUnsupported
	// if the file system cannot do that.
	ReadDirect(p []byte, off int64) (int, error)
}

// ReadDirect reads from the disk instead of the page cache; see [DirectReader]. If f cannot do
// that, the error wraps errors.ErrUnsupported.
func ReadDirect(f File, p []byte, off int64) (int, error) {
	if d, ok := f.(DirectReader); ok {
		return d.ReadDirect(p, off)
	}
	return 0, errors.ErrUnsupported
}

// DropCache evicts the clean pages of f from the page cache, if the system can do that.
func DropCache(f File) {
	if d, ok := f.(interface{ dropCache() }); ok {
		d.dropCache()
	}
}

func (f *sectorFile) dropCache() { DropCache(f.file) }

// readUncached is ReadDirect where that is possible, and otherwise ReadAt.
func readUncached(f File, p []byte, off int64) (int, error) {
	n, err := ReadDirect(f, p, off)
	if errors.Is(err, errors.ErrUnsupported) {
		return f.ReadAt(p, off)
	}
	return n, err
}

// pageOf returns the position of the page that holds a byte.
func pageOf(at int64) int64 { return at - at%PageSize }
