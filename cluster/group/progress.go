package group

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"narad/cluster/transport/wire"
	"narad/env/vfs"
	frames "narad/internal/record"
)

// progressName is the name of a file, in the WAL's directory, that records how far the WAL had been
// written and each group committed.
//
// From the WAL alone, a restart cannot tell that records are missing at its end. Nor can it tell a
// last record that was synced and later damaged from a torn write, which is harmless. This file
// can, because it is written after each sync of the WAL. The file itself is never synced, so a
// power loss may leave it stale or invalid. It then detects fewer losses or none, which is not an
// error.
const progressName = frames.WALEndName

// maxProgressBytes bounds the size of that file.
const maxProgressBytes = 4 << 10

// progress is the contents of that file; see [frames.AppendWALEnd].
type progress struct {
	Next    uint64 // the WAL's records below this one were durable
	Commits [Count]commitPoint
}

// commitPoint says that a replica's log was committed up to an index.
type commitPoint struct{ ID, Lineage, Index uint64 }

// Fields encodes or decodes only Commits. Next is part of the enclosing frame.
func (m *progress) Fields(c *wire.Codec) {
	for i := range m.Commits {
		p := &m.Commits[i]
		wire.Int(c, &p.ID)
		wire.Int(c, &p.Lineage)
		counter(c, &p.Index)
	}
}

// parseProgress returns the zero value if b is invalid.
func parseProgress(b []byte) (p progress) {
	next, payload := frames.ParseWALEnd(b)
	if next == 0 || wire.Decode(payload, &p) != nil {
		return progress{}
	}
	p.Next = next
	return p
}

// progressFile is the open file. Only the write task uses it.
type progressFile struct {
	file           vfs.File
	saved          progress
	payload, frame []byte // scratch space
}

// open reads or creates the file in the data directory root. next is where the recovered WAL ends.
// If the file says that the WAL had been longer, open returns an error wrapping errLogLost.
func (f *progressFile) open(root vfs.Dir, next uint64) error {
	dir, err := root.OpenDir(DirName)
	if err != nil {
		return err
	}
	defer dir.Close()
	file, err := dir.Open(progressName)
	if errors.Is(err, fs.ErrNotExist) {
		file, err = dir.Create(progressName)
	}
	if err != nil {
		return err
	}

	b := make([]byte, maxProgressBytes)
	size, err := file.ReadAt(b, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		file.Close()
		return err
	}
	p := parseProgress(b[:size])
	if next < p.Next {
		file.Close()
		return fmt.Errorf("%w: records %d to %d are missing at its end", errLogLost, next, p.Next-1)
	}
	f.file, f.saved = file, p
	return nil
}

// save overwrites the file, unless it already has p.
func (f *progressFile) save(p progress) {
	if p == f.saved {
		return
	}
	f.saved = p
	f.payload = wire.Append(f.payload[:0], &f.saved)
	f.frame = frames.AppendWALEnd(f.frame[:0], p.Next, f.payload)
	_, _ = f.file.WriteAt(f.frame, 0) // a failure does no more harm than a power loss
}

// saveProgress updates the file. The write task calls it without the mutex.
func (n *Node) saveProgress() {
	s := &n.store
	if s.wal == nil {
		return
	}
	p := progress{Next: s.wal.Next()}
	n.mu.Lock()
	for i, g := range n.groups {
		p.Commits[i] = g.commit
	}
	n.commitsUnsaved = false
	n.mu.Unlock()
	s.progress.save(p)
}
