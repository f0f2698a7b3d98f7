package bench

import (
	"errors"

	"narad/env/vfs"
)

// bareLoop repeatedly writes and syncs one block, the minimum that a durable log must do.
type bareLoop struct {
	file  vfs.File
	block []byte
	size  int64 // size of the prewritten file; 0: the file grows with each write
	at    int64 // offset of the next write
}

// newBareLoop creates the file name in root. If size is not 0, it prewrites that many bytes and the
// loop wraps around at the end.
func newBareLoop(root vfs.Dir, name string, block []byte, size int64) (*bareLoop, error) {
	f, err := root.Create(name)
	if err != nil {
		return nil, err
	}
	if size > 0 {
		_, err = f.WriteAt(make([]byte, size), 0)
		if err = errors.Join(err, f.Sync()); err != nil {
			f.Close()
			return nil, err
		}
	}
	return &bareLoop{file: f, block: block, size: size}, nil
}

func (b *bareLoop) write() error {
	if b.size > 0 && b.at+int64(len(b.block)) > b.size {
		b.at = 0
	}
	if _, err := b.file.WriteAt(b.block, b.at); err != nil {
		return err
	}
	b.at += int64(len(b.block))
	return b.file.Sync()
}

func (b *bareLoop) close() { b.file.Close() }
