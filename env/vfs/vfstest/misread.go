package vfstest

import "narad/env/vfs"

// Misread is a directory in which one read returns a wrong byte, although the file is intact. It is
// not safe for concurrent use.
type Misread struct {
	vfs.Dir
	Name string // the file
	At   int64  // the byte
	Skip int    // how many reads of that byte are right before the wrong one
}

// Open implements [vfs.Dir].
func (m *Misread) Open(name string) (vfs.File, error) {
	f, err := m.Dir.Open(name)
	if err != nil || name != m.Name {
		return f, err
	}
	return misreadFile{f, m}, nil
}

type misreadFile struct {
	vfs.File
	m *Misread
}

func (f misreadFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	if i := f.m.At - off; 0 <= i && i < int64(n) {
		if f.m.Skip == 0 {
			p[i] ^= 0x40
		}
		f.m.Skip--
	}
	return n, err
}
