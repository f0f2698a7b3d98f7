package repair

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path"
	"slices"

	"narad/committer"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/record"
	"narad/internal/statefile"
	"narad/segment"
	"narad/wal"
)

// files makes durable changes to a data directory. Paths are relative to it.
type files struct{ root vfs.Dir }

func (f files) in(at string, do func(vfs.Dir) error) error {
	dir, err := f.root.OpenDir(at)
	if err != nil {
		return err
	}
	defer dir.Close()
	return do(dir)
}

func (f files) list(at string) (entries []vfs.Info, err error) {
	err = f.in(at, func(dir vfs.Dir) error {
		entries, err = dir.List()
		return err
	})
	return entries, err
}

func (f files) write(file string, b []byte) error {
	return f.in(path.Dir(file), func(dir vfs.Dir) error { return vfs.ReplaceFile(dir, path.Base(file), b) })
}

func (f files) remove(file string) error {
	if err := f.root.Remove(file); err != nil {
		return err
	}
	return f.in(path.Dir(file), vfs.Dir.Sync)
}

func (f files) createDirs(parent string, names []string) error {
	return f.in(parent, func(dir vfs.Dir) error {
		for _, name := range names {
			if err := dir.Mkdir(name); err != nil {
				return err
			}
		}
		return dir.Sync()
	})
}

// editMark changes the clean mark, if there is a usable one. Removing the mark would also hide the
// losses of other logs, which the operator has not accepted.
func (f files) editMark(edit func(*statefile.CleanMark)) error {
	m, err := statefile.ReadCleanMark(f.root, func(error) {})
	if m == nil {
		return err
	}
	edit(m)
	return statefile.WriteCleanMark(f.root, *m)
}

// acceptLog removes all that says which records a partition should have. The node rebuilds it.
func (f files) acceptLog(dir string, id base.Incarnation, partition int32) error {
	entries, err := f.list(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		_, isIndex := segment.ParseIndexName(e.Name)
		if isIndex || e.Name == segment.ActiveIndexFile || e.Name == segment.BoundsFile {
			if err := f.remove(path.Join(dir, e.Name)); err != nil {
				return err
			}
		}
	}
	err = f.editMark(func(m *statefile.CleanMark) {
		for i, end := range m.Partitions {
			if end.ID == id && end.Partition == partition {
				m.Partitions[i].HighWatermark = 0
			}
		}
	})
	if err != nil {
		return err
	}
	return f.in(dir, func(dir vfs.Dir) error { return clamp(dir, topicdir.Identity(id, partition)) })
}

// clamp moves a partition's consumer state and ledger back to the end of its log. The node would do
// so on opening it, but until then they would still prove the loss.
func clamp(dir vfs.Dir, identity uint64) error {
	end, err := logEnd(dir)
	if _, refused := errors.AsType[*segment.DamageError](err); refused {
		return nil // the end is unknown, and the next report says why
	} else if err != nil {
		return err
	}

	acks, found, err := committer.Recover(dir, identity, end)
	if err == nil && found.Clamped {
		err = committer.Reseed(dir, identity, acks)
	}
	if err != nil {
		return err
	}

	state, _, err := ledger.Read(dir, identity)
	if err != nil || state.Mark <= end {
		return nil // a damaged or unreadable ledger has a repair of its own
	}
	journal := ledger.Journal{Identity: identity}
	return journal.Checkpoint(dir, state.Cut(end))
}

// logEnd returns the end offset that the node finds in a log without bounds.
func logEnd(dir vfs.Dir) (int64, error) {
	entries, err := dir.List()
	if err != nil {
		return 0, err
	}
	for _, e := range slices.Backward(entries) {
		first, isSegment := segment.ParseFileName(e.Name)
		if !isSegment || e.Dir {
			continue
		}
		file, err := dir.Open(e.Name)
		if err != nil {
			return 0, err
		}
		defer file.Close()
		o := segment.PlanOptions{Name: e.Name, Size: e.Size, Base: first, Limit: math.MaxInt64}
		plan, err := segment.PlanFile(file, o, func(int64, record.FrameHeader) {})
		return plan.Next, err
	}
	return 0, nil
}

// acceptExtent lets the WAL or spill log in dir start anywhere, and end before record next.
func (f files) acceptExtent(dir string, next uint64) error {
	return f.editMark(func(m *statefile.CleanMark) {
		if dir == statefile.WALDir {
			m.WALStart, m.WALNext = 0, min(m.WALNext, next)
		}
		m.SpillLogs = slices.DeleteFunc(m.SpillLogs, func(s statefile.SpillEnd) bool {
			return path.Join(statefile.SpillDir, s.Log) == dir
		})
	})
}

func (f files) forgetMissingSpillLogs() error {
	return f.editMark(func(m *statefile.CleanMark) {
		m.SpillLogs = slices.DeleteFunc(m.SpillLogs, func(s statefile.SpillEnd) bool {
			_, err := f.root.Stat(path.Join(statefile.SpillDir, s.Log))
			return errors.Is(err, fs.ErrNotExist)
		})
	})
}

// createWAL starts an empty WAL in place of one that is gone.
func (f files) createWAL() error {
	for _, dir := range []string{statefile.IngressDir, statefile.WALDir} {
		if err := f.root.Mkdir(dir); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	if err := errors.Join(f.in(statefile.IngressDir, vfs.Dir.Sync), f.root.Sync()); err != nil {
		return err
	}
	if err := f.createSegment(statefile.WALDir, 1); err != nil {
		return err
	}
	return f.acceptExtent(statefile.WALDir, 1)
}

// createSegment creates an empty segment, which package wal takes as consent to skip its records.
func (f files) createSegment(dir string, first uint64) error {
	file, err := f.root.Create(path.Join(dir, wal.SegmentName(first)))
	if err != nil {
		return err
	}
	if err := errors.Join(file.Sync(), file.Close()); err != nil {
		return err
	}
	return f.in(dir, vfs.Dir.Sync)
}

// rewind repairs a log that ends before its checkpoint. The checkpoint may be the file that is
// wrong, so any remaining records are dispatched again. Partitions drop those that they have.
func (f files) rewind(dir string, checkpoint uint64) error {
	entries, err := f.list(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if _, isSegment := wal.ParseSegmentName(e.Name); isSegment {
			return f.remove(dir + "/checkpoint")
		}
	}
	return f.createSegment(dir, checkpoint)
}

// keepTail moves the bytes of a WAL segment from position at onward into a .lost file.
func (f files) keepTail(name string, at int64) error {
	file, err := f.root.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	size, err := file.Size()
	if err != nil {
		return err
	}
	tail, err := io.ReadAll(io.NewSectionReader(file, at, size-at))
	if err != nil {
		return err
	}
	if err := f.write(fmt.Sprintf("%s-%d.lost", name, at), tail); err != nil {
		return err
	}
	if err := file.Truncate(at); err != nil {
		return err
	}
	return file.Sync()
}
