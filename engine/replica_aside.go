package engine

import (
	"errors"
	"io/fs"
	"math"
	"slices"

	"narad/engine/event"
	"narad/env/vfs"
	"narad/internal/topicdir"
	"narad/segment"
)

// This file decides what becomes of a copy that waits in discardedDir for a fill (R7). The group
// cannot: it compares logs of entries, and takes each replica's word for what its files hold.

// endFill removes what a partition's directory has until it is complete. The new copy must be
// verified and durable, and begin at oldest. It requires the fence and the naming lock.
func (r *replica) endFill(dir vfs.Dir, oldest int64) error {
	aside, err := dir.OpenDir(discardedDir)
	if errors.Is(err, fs.ErrNotExist) {
		return removeMark(dir, fillMark)
	} else if err != nil {
		return err
	}
	replaced := covers(dir, oldest, aside)
	aside.Close()
	if replaced {
		err = vfs.RemoveAll(dir, discardedDir)
	} else {
		err = r.quarantineSetAside()
	}
	if err != nil {
		return err
	}
	return removeMark(dir, fillMark)
}

// empty is emptyReplica for a partition that may have set an earlier copy aside. Only one fits, so
// the later copy is removed if the earlier covers it, and otherwise the earlier is quarantined. It
// requires the fence and the naming lock.
func (r *replica) empty(dir vfs.Dir, keep bool) error {
	if !keep {
		return emptyReplica(dir, false)
	}
	aside, err := dir.OpenDir(discardedDir)
	if errors.Is(err, fs.ErrNotExist) {
		return emptyReplica(dir, keep)
	} else if err != nil {
		return err
	}
	defer aside.Close()
	switch second, err := isSecondCopy(dir, aside); {
	case err != nil:
		return err
	case !second:
	case covers(aside, 0, dir):
		keep = false
	default:
		if err := r.quarantineSetAside(); err != nil {
			return err
		}
	}
	return emptyReplica(dir, keep)
}

// isSecondCopy reports whether dir has records that are not just the rest of an interrupted move to
// aside. Two copies have a name in common, if only that of their bounds.
func isSecondCopy(dir, aside vfs.Dir) (bool, error) {
	files, err := dir.List()
	if err != nil || !slices.ContainsFunc(files, isUsedSegment) {
		return false, err
	}
	moved, err := aside.List()
	return slices.ContainsFunc(moved, func(m vfs.Info) bool {
		return slices.ContainsFunc(files, func(f vfs.Info) bool { return f.Name == m.Name })
	}), err
}

// covers reports whether the log in dir has the last intact record of the log in other, and thus
// the earlier ones (R1). Offsets below oldest have expired. Length alone proves nothing, because a
// short copy that has led has reused offsets. A read error counts as no: a bad sector must not stop
// the fill that replaces it.
func covers(dir vfs.Dir, oldest int64, other vfs.Dir) bool {
	last, err := segment.PeekLast(other, math.MaxInt64)
	if err != nil || last.Offset < oldest {
		return err == nil
	}
	same, err := segment.PeekLast(dir, last.Offset)
	return err == nil && same == last
}

// quarantineSetAside turns discardedDir into a quarantined copy. It requires the fence.
func (r *replica) quarantineSetAside() error {
	p, e := r.p, r.p.topic.engine
	dir, err := e.root.OpenDir(topicdir.Path(p.key.Topic))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := topicdir.QuarantineWithin(dir, p.index, discardedDir); err != nil {
		return err
	}
	e.emit(event.ReplicaQuarantined{Key: p.key})
	return nil
}
