package partition

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"narad/engine/ending"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/segment"
)

// A partition records the messages that it settles without an ack (package ending, MSG-10). Whoever
// is about to do so first saves a doubt about them:
//
//	a death      Unknown ─► store the dead letter ─► Dead ─► settle
//	a deletion   Deleting ─► settle, and save that ─► Deleted, or Acked again if it was refused
//	a redrive    Unknown ─► store the copy ─► ack, unless the message is a dead letter
//
// A corrupt record is skipped under the lease table's lock, so its doubt is saved right afterwards.
// An expired message needs no doubt, because its record is gone.
//
// A topic from an earlier release starts with [ending.Untold], as does a partition whose file is
// damaged. It replaces that with a baseline, in which all that is settled by then is Unknown.

var errNoDoubt = fmt.Errorf("%w: the partition cannot record what becomes of its messages",
	private.ErrUnavailable)

// doubtError returns the error of an action that has done nothing, because its doubt could not be
// saved.
func doubtError(err error) error {
	if err == nil || IsTransient(err) || errors.Is(err, private.ErrElsewhere) {
		return err
	}
	return errNoDoubt
}

// endingsState is what a partition has in memory about its endings. queueState.mu guards it.
type endingsState struct {
	// editing serializes the changes to the stored endings. It is held across I/O, and comes before
	// openMu.
	editing  *env.Mutex
	deleting map[int64]*sharedDoubt
	unsavedEndings
}

// unsavedEndings is what the current lease table has yet to tell the stored endings.
type unsavedEndings struct {
	needsBaseline, hasBaseline bool
	baseline                   ending.Set // used only if the stored endings turn out to be untold
	doubts                     ending.Set
	requested                  bool // a job will save them
}

// resetEndings prepares for a new lease table. It requires p.queue.mu.
func (p *Partition) resetEndings() {
	q := p.queue
	if q.endings == nil {
		q.endings = &endingsState{editing: p.shared.env.NewMutex()}
	}
	q.endings.unsavedEndings = unsavedEndings{needsBaseline: !p.info.RecordsEndings}
}

// readEndingsFile returns the endings in the partition's directory.
func (p *Partition) readEndingsFile(dir vfs.Dir) (ending.Set, error) {
	s, err := ending.Read(dir, p.identity())
	missing := errors.Is(err, fs.ErrNotExist)
	switch {
	case missing && p.info.RecordsEndings:
		return "", nil
	case missing || errors.Is(err, statefile.ErrDamaged):
		return ending.Untold, nil
	}
	return s, err
}

// clampEndings forgets the offsets that a log has lost from its end, before it reuses them. It
// requires p.queue.openMu.
func (p *Partition) clampEndings(dir vfs.Dir, hw int64) error {
	s, err := p.readEndingsFile(dir)
	if err != nil || s.Cut(hw) == s {
		return err
	}
	p.queue.naming.Lock()
	defer p.queue.naming.Unlock()
	return s.Cut(hw).Write(dir, p.identity())
}

// isAssumed reports whether a directory without the file has the endings s.
func (p *Partition) isAssumed(s ending.Set) bool {
	if p.info.RecordsEndings {
		return s == ""
	}
	return s.IsUntold()
}

// endings returns the endings of the messages that were settled before the call, except for those
// whose records are gone. The partition must be open. It may wait for the disk.
func (p *Partition) endings() (ending.Set, error) {
	// Take the doubts first: they leave memory only once they are stored.
	p.queue.mu.Lock()
	doubts := p.queue.endings.doubts
	p.queue.mu.Unlock()
	s, _, err := p.durability.loadEndings()
	if err == nil && s.IsUntold() && p.editEndings(nil) == nil {
		s, _, err = p.durability.loadEndings()
	}
	return withDoubts(s, doubts), err
}

// endingsIn is like endings for the offsets [from, to), whether or not the log has them.
func (p *Partition) endingsIn(log *segment.Log, from, to int64) (ending.Set, error) {
	s, err := p.endings()
	s = s.With(ending.Range{To: log.Oldest(), Kind: ending.Removed})
	s = s.With(ending.Range{From: log.HighWatermark(), To: ending.End, Kind: ending.Unknown})
	return s.Slice(from, to), err
}

func withDoubts(s, doubts ending.Set) ending.Set {
	return s.Where(isInconclusive, slices.Collect(doubts.Ranges())...)
}

// isInconclusive reports whether a doubt may replace an ending.
func isInconclusive(k ending.Kind) bool { return k == ending.Acked || k == ending.Deleting }

// editEndings durably applies edit, which may be nil, together with the unsaved endings. It does
// nothing before the partition may take its baseline. The partition must be open, and none of its
// locks be held.
func (p *Partition) editEndings(edit func(ending.Set) ending.Set) error {
	q := p.queue
	q.endings.editing.Lock()
	defer q.endings.editing.Unlock()
	stored, store, err := p.durability.loadEndings()
	if err != nil || (stored.IsUntold() && !p.shared.recordsEndings()) {
		return err
	}

	var unsaved unsavedEndings
	var oldest int64
	q.mu.Lock()
	table := q.table
	if q.holder == p && p.log != nil {
		if stored.IsUntold() {
			p.takeBaseline()
		}
		unsaved, oldest = q.endings.unsavedEndings, p.log.Oldest()
	} else {
		err = segment.ErrClosed
	}
	q.mu.Unlock()
	if err != nil {
		return err
	}

	s := stored
	if s.IsUntold() {
		s = unsaved.baseline
	}
	if s = withDoubts(s, unsaved.doubts); edit != nil {
		s = edit(s)
	}
	if s != stored {
		s = s.With(ending.Range{To: oldest, Kind: ending.Removed}).Bounded(ending.MaxRanges)
		if err := store(s); err != nil {
			return err
		}
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	if q.table == table {
		// The baseline would lack the endings that are stored from now on.
		q.endings.needsBaseline, q.endings.hasBaseline, q.endings.baseline = false, false, ""
		if q.endings.doubts == unsaved.doubts {
			q.endings.doubts = ""
		}
	}
	return nil
}

// recordsEndings reports whether a partition may take its baseline. While a member's record is
// below metastore.OldestPeerLevel, a peer at that level redrives without a doubt, and its acks
// would be taken for a worker's.
func (sh *Shared) recordsEndings() bool {
	return sh.meta.State().Knows(metastore.OldestPeerLevel) == nil
}

// doubt durably records that messages may be about to be settled without an ack.
func (p *Partition) doubt(offsets []int64) error {
	return p.editEndings(func(s ending.Set) ending.Set {
		return s.Where(isInconclusive, ending.At(ending.Unknown, offsets...)...)
	})
}

// conclude replaces the doubt about some messages with their ending, unless it cannot be saved.
func (p *Partition) conclude(kind ending.Kind, offsets []int64) {
	_ = p.editEndings(func(s ending.Set) ending.Set { return s.With(ending.At(kind, offsets...)...) })
}

// doubtLater is like doubt, for a caller that cannot wait. It requires p.queue.mu.
func (p *Partition) doubtLater(offsets ...int64) {
	unsaved := p.queue.endings
	unsaved.doubts = unsaved.doubts.With(ending.At(ending.Unknown, offsets...)...).Bounded(ending.MaxRanges)
	p.requestEndings()
}

// requestEndings has the unsaved endings saved in the background. After a failure they wait for the
// next edit. It requires p.queue.mu.
func (p *Partition) requestEndings() {
	q := p.queue
	if q.endings.requested {
		return
	}
	q.endings.requested = true
	p.durability.savePool().NewJob(func() {
		q.mu.Lock()
		q.endings.requested = false
		q.mu.Unlock()
		_ = p.editEndings(nil)
	}).Request()
}

// startEndings takes the baseline of a topic from an earlier release as soon as that is allowed, so
// that the very next ack is known as one. It requires p.queue.mu.
func (p *Partition) startEndings() {
	if p.queue.endings.needsBaseline && p.shared.recordsEndings() {
		p.queue.endings.needsBaseline = false
		p.takeBaseline()
		p.requestEndings()
	}
}

// takeBaseline notes what may have been settled without a record, unless that has been done. A
// message counts as open only if it is in memory, and nothing may be about to settle it. It
// requires p.queue.mu and an open lease table.
func (p *Partition) takeBaseline() {
	q := p.queue
	if q.endings.hasBaseline {
		return
	}
	settled := q.table.Snapshot(nil)
	below, unknown := settled.Committed+1, settled.Ahead
	var open []int64
	if t := q.tracker; t != nil {
		below = max(below, t.ledger.Mark())
		for e := range t.ledger.Entries(0) {
			if _, leased := q.table.Lookup(e.Offset); !leased && e.Dying == 0 {
				open = append(open, e.Offset)
			}
		}
	}
	unknown = append(unknown, slices.Sorted(maps.Keys(q.endings.deleting))...)
	s := ending.Set("").With(ending.Range{To: below, Kind: ending.Unknown})
	s = s.With(ending.At(ending.Acked, open...)...).With(ending.At(ending.Unknown, unknown...)...)
	q.endings.hasBaseline, q.endings.baseline = true, s
}
