package partition

import (
	"errors"
	"math"
	"math/bits"
	"slices"

	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/segment"
)

// errLedgerChanged reports that a checkpoint has replaced files while they were read.
var errLedgerChanged = errors.New("the ledger has changed")

// settledState is consumer state that no crash can undo: it has been synced in an ordinary
// partition, or committed by the group in a replicated one. It is valid only for the log in its
// field, because a reopened log may have lost records and reused their offsets.
type settledState struct {
	log  *segment.Log
	acks inflight.State
	end  ledger.End // of the journal; zero if there is none. A replica has only the mark

	// For a replica only.
	below   int64 // the state applies to no offset from here on
	journal []byte
	cursors []topicdir.Cursor
}

// ackStages tracks snapshots of a lease table on their way through the committer: the last one that
// it has taken, the last that it has written to the page cache, and the last that it has synced.
type ackStages struct{ taken, written, synced inflight.State }

// syncedEnd returns how much of the journal this tracker has made durable. If that is nothing, it
// asks for a checkpoint, because there may be no further ack to cause one.
func (t *tracker) syncedEnd() ledger.End {
	q := t.p.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if t.synced == (ledger.End{}) {
		t.cleanupAt = min(t.cleanupAt, t.p.shared.env.Now())
		q.rouse()
	}
	return t.synced
}

// syncedAcks returns the state that consumer.ahead is known to hold durably. Tracking starts with
// the first call for a lease table, so that call returns an empty state, and asks the committer to
// write the table.
func (p *Partition) syncedAcks() inflight.State {
	q, acks := p.queue, inflight.State{Committed: -1}
	q.mu.Lock()
	first := q.holder == p && q.acks == nil
	if first {
		q.acks = &ackStages{taken: acks, written: acks, synced: acks}
	} else if q.holder == p {
		acks = q.acks.synced
	}
	q.mu.Unlock()
	if first {
		p.shared.committer.Dirty(p.key)
	}
	return acks
}

// settled returns the applied state, or the leader's after a trim. It requires openMu.
func (r *replica) settled() (settledState, error) {
	log, applied, err := r.open()
	if err != nil {
		return settledState{}, err
	}
	if applied.borrowed.log == log && r.p.shared.env.Now() < applied.borrowedUntil {
		r.p.progress.Add(1) // a pass with the applied state must follow
		return applied.borrowed, nil
	}
	applied.borrowed = settledState{}
	s, err := r.settledBy(applied)
	s.log = log
	return s, err
}

// settledBy returns an applied state, without the log. It requires openMu.
func (r *replica) settledBy(applied *appliedState) (_ settledState, err error) {
	s := settledState{below: math.MaxInt64, acks: applied.acks, journal: applied.journal.Bytes()}
	s.end.Mark = applied.journal.Mark()
	if applied.hasCursors {
		err = r.inDir(func(dir vfs.Dir) error {
			file, err := r.readCursors(dir, applied)
			if err == nil {
				s.cursors = file.Cursors
			}
			return err
		})
	}
	return s, err
}

// reach returns the offset from which nothing is settled.
func (s settledState) reach() int64 {
	last := s.acks.Committed
	if n := len(s.acks.Ahead); n > 0 {
		last = s.acks.Ahead[n-1]
	}
	return max(last+1, s.end.Mark)
}

// copied is like [Partition.durablyCopied], but also works on a follower.
func (s settledState) copied(p *Partition, state *metastore.State) int64 {
	if p.replica == nil {
		return p.durablyCopied(state)
	}
	copied := s.below
	for _, l := range state.Children(p.key.Topic) {
		i := slices.IndexFunc(s.cursors, func(c topicdir.Cursor) bool { return c.Epoch == l.Epoch })
		if i < 0 {
			return 0
		}
		copied = min(copied, s.cursors[i].Next)
	}
	return copied
}

// openSet holds the offsets that would be open after a restart from a settledState (ledger L1, L2).
// Compaction must keep their records.
type openSet struct {
	mark    int64            // the offsets from here on are open, except those in ahead
	ahead   []int64          // ascending
	words   map[int64]uint64 // the open offsets below mark: bit offset%64 of word offset/64
	indexes []int64          // the keys of words, ascending
	entries int              // how many were read
}

// readOpen reads the ledger of s with its runs, unless no segment needs it.
func (rc *Reclaimer) readOpen(p *Partition, s settledState, segments []segment.Usage) (openSet, error) {
	if len(segments) == 0 {
		s.end.Mark = 0
	}
	return s.readOpen(p)
}

// readOpen reads the ledger of s with its runs.
func (s settledState) readOpen(p *Partition) (openSet, error) {
	open := openSet{mark: s.acks.Committed + 1, ahead: s.acks.Ahead}
	if s.end.Mark <= open.mark {
		return open, nil
	}
	dir, err := p.shared.root.OpenDir(p.path())
	if err != nil {
		return open, err
	}
	defer dir.Close()
	var stored ledger.State
	if p.replica != nil {
		stored, _, err = ledger.Decode(p.identity(), s.journal)
	} else {
		stored, err = s.end.ReadPrefix(dir, p.identity())
	}
	if err == nil {
		err = open.addLedger(dir, stored)
	}
	if _, damaged := errors.AsType[*ledger.DamageError](err); damaged {
		return open, errLedgerChanged // a refill that needs the entries reports real damage
	}
	return open, err
}

func (o *openSet) addLedger(dir vfs.Dir, stored ledger.State) error {
	o.words = map[int64]uint64{}
	for e, err := range stored.All(dir) {
		if err != nil {
			return err
		}
		o.entries++
		if e.Offset < o.mark || o.isAckedAhead(e.Offset) {
			continue
		}
		if o.words[e.Offset/64] == 0 {
			o.indexes = append(o.indexes, e.Offset/64)
		}
		o.words[e.Offset/64] |= 1 << (e.Offset % 64)
	}
	slices.Sort(o.indexes)
	o.mark = max(o.mark, stored.Mark)
	return nil
}

func (o *openSet) isAckedAhead(offset int64) bool {
	_, acked := slices.BinarySearch(o.ahead, offset)
	return acked
}

func (o *openSet) has(offset int64) bool {
	if offset >= o.mark {
		return !o.isAckedAhead(offset)
	}
	return o.words[offset/64]&(1<<(offset%64)) != 0
}

// count returns how many of a segment's offsets are open.
func (o *openSet) count(u segment.Usage) (n int64) {
	for _, i := range between(o.indexes, u.Base/64, u.End/64+1) {
		below := func(offset int64) uint64 { return 1<<max(offset-i*64, 0) - 1 }
		n += int64(bits.OnesCount64(o.words[i] & below(u.End) &^ below(u.Base)))
	}
	if from := max(u.Base, o.mark); from < u.End {
		n += u.End - from - int64(len(between(o.ahead, from, u.End)))
	}
	return n
}

// between returns the part of a sorted slice that lies in [from, to).
func between(sorted []int64, from, to int64) []int64 {
	i, _ := slices.BinarySearch(sorted, from)
	j, _ := slices.BinarySearch(sorted, to)
	return sorted[i:j]
}
