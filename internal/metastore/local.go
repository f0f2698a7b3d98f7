package metastore

import (
	"fmt"

	"narad/env"
	"narad/env/vfs"
)

// Local is a single node's store, kept in two files in one directory. It is safe for concurrent
// use.
type Local struct {
	*Replica // its state is replaced only while holding change

	env      *env.Env
	dir      vfs.Dir
	store    identity
	recovery Recovery

	change       *env.Mutex // held across a change's I/O; guards the fields below
	journal      vfs.File
	journalSize  int64  // offset of the next entry
	journalStart uint64 // the sequence before the journal's first entry
	snapshotSize int64
	compactMin   int64
	failure      error  // sticky; rejects all further changes
	buf          []byte // reused for each entry
}

var _ Store = (*Local)(nil)

// Recovery reports what opening the store found.
func (l *Local) Recovery() Recovery { return l.recovery }

// Close implements [Store]. Afterwards reads still work, but changes are rejected.
func (l *Local) Close() error {
	l.change.Lock()
	defer l.change.Unlock()
	if l.journal == nil {
		return nil
	}
	err := l.journal.Close()
	l.journal = nil
	return err
}

// commit makes the planned change durable and then visible.
func (l *Local) commit(plan Plan) error {
	l.change.Lock()
	defer l.change.Unlock()
	now := l.State()
	c, err := plan(now)
	if err != nil || c.IsNone() {
		return err
	}
	next, err := now.Apply(c)
	if err != nil {
		return err
	}
	payload, err := c.Encode()
	if err != nil {
		return err
	}
	if l.journal == nil {
		return ErrClosed
	}
	if l.failure != nil {
		return l.failure
	}
	if err := l.appendLocked(now, payload); err != nil {
		l.failure = fmt.Errorf("%w: %w", ErrFailed, err)
		return l.failure
	}
	l.Publish(next)
	return nil
}

// appendLocked writes and syncs the entry for a change to now, first compacting the journal if it
// is long. It then confirms the entry in the journal header, so that later corruption of the entry
// is not mistaken for a torn write.
func (l *Local) appendLocked(now *State, payload []byte) error {
	if l.journalSize >= max(l.compactMin, l.snapshotSize) {
		if err := l.compact(now); err != nil {
			return err
		}
	}
	entry := appendEntry(l.buf[:0], l.store, now.sequence+1, payload)
	l.buf = entry
	if _, err := l.journal.WriteAt(entry, l.journalSize); err != nil {
		return fmt.Errorf("write %s: %w", journalName, err)
	}
	l.env.Point("metastore: change written, not synced")
	if err := l.journal.Sync(); err != nil {
		return fmt.Errorf("sync %s: %w", journalName, err)
	}
	l.journalSize += int64(len(entry))
	return l.confirmLocked(now.sequence + 1)
}

// confirmLocked durably confirms all changes up to last. It leaves the previous change's cell
// intact in case this write is torn.
func (l *Local) confirmLocked(last uint64) error {
	l.env.Point("metastore: change synced, not confirmed")
	cell := header{store: l.store, sequence: l.journalStart}.cell(last)
	at := int64(cellsAt + last%2*cellSize)
	if _, err := l.journal.WriteAt(cell[:], at); err != nil {
		return fmt.Errorf("confirm a change in %s: %w", journalName, err)
	}
	if err := l.journal.Sync(); err != nil {
		return fmt.Errorf("sync header of %s: %w", journalName, err)
	}
	return nil
}
