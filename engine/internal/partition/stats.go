package partition

import (
	"time"

	"narad/committer"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/segment"
)

// cachedState is the last known state of a partition's log and consumer state, captured when they
// were closed or read from their files. Neither changes while closed. The caller provides locking.
type cachedState struct {
	// The small fields are adjacent to save padding.
	log      bool // the four fields from oldest are known
	consumer bool // ahead, and the fields from committed to openAt, are known
	tracked  bool
	ahead    int32 // acks above committed

	oldest    int64
	oldestEnd int64
	hw        int64
	extent    segment.Extent

	committed int64
	open      ledger.Stats
	openAt    env.Instant // when open was counted

	// In a fanout-only topic, the open messages below passed are stranded; see fanout_settle.go.
	passed, stranded int64

	head   int64 // the lowest unsettled offset when LoadStats or loadHead ran
	headMs int64 // its commit time, 0 if not known
}

// noteLog caches the state of an open log.
func (s *cachedState) noteLog(log *segment.Log) {
	s.log = true
	s.oldest = log.Oldest()
	s.oldestEnd = log.OldestEnd()
	s.hw = log.HighWatermark()
	s.extent = log.Extent()
}

// noteTable caches the state of an open lease table. If the log is open, noteLog must come first,
// because the ledger counts its messages up to the high watermark.
func (s *cachedState) noteTable(q *queueState) {
	s.consumer = true
	s.committed = q.table.Committed()
	s.ahead = int32(q.table.AckedAhead())
	s.tracked = q.tracker != nil
	if s.tracked {
		s.openAt = q.holder.shared.env.Now()
		q.tracker.ledger.CatchUp(s.openAt) // it may be resting
		s.open = q.tracker.ledger.Stats(s.hw)
	}
	if s.tracked && q.holder.topic.Settings().FanoutOnly {
		s.stranded = q.tracker.ledger.CountBelow(s.passed)
	}
}

// fill sets the fields of v that describe the log and the consumer state.
func (s *cachedState) fill(v *private.PartitionView) {
	v.LogKnown = s.log
	v.Oldest = s.oldest
	v.OldestEnd = s.oldestEnd
	v.HighWatermark = s.hw
	v.Segments = s.extent.Segments
	v.Bytes = s.extent.Bytes
	v.FirstMs = s.extent.FirstMs
	v.ConsumerKnown = s.consumer
	v.Committed = s.committed
	v.AckedAhead = int(s.ahead)
	v.Tracked = s.tracked
	v.Waiting = s.open.Waiting
	v.Delayed = s.open.Delayed
	v.Retrying = s.open.Retrying
	v.Dying = s.open.Dying
}

// noteFiles caches consumer state read from disk. headMs is the commit time of head, the lowest
// unsettled offset, or 0 if that record is unreadable.
func (s *cachedState) noteFiles(state committer.State, head, headMs int64) {
	s.head = head
	s.headMs = headMs
	s.consumer = true
	s.committed = state.Committed
	s.ahead = int32(len(state.Ahead))
}

// committedAt returns the commit time of offset if noteFiles cached it.
func (s *cachedState) committedAt(offset int64) (ms int64, ok bool) {
	return s.headMs, s.headMs != 0 && s.head == offset
}

// View combines the live state of whatever is open with the cached state of whatever is closed.
func (p *Partition) View() private.PartitionView {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	v := private.PartitionView{Partition: p.index, Elsewhere: !p.Here(), Open: p.log != nil, Shift: p.shift}
	v.Sealed = p.Phase() == event.Sealed
	if r := p.refusal.Load(); r != nil {
		v.Refused = r.err.Error()
	}
	if p.replica != nil {
		if t := p.replica.tenure.Load(); t != nil {
			v.Term = t.term.Number()
		}
	}

	if current := p.topic.Settings(); withholds(current) {
		v.PausedExpiring = p.expiring.Load()
	}

	s := p.cached
	if p.log != nil {
		s.noteLog(p.log)
	}
	if p.queue.table != nil && p.queue.holder == p {
		s.noteTable(p.queue)
		v.Leases = p.queue.table.Leases()
		v.OldestLeaseMs = p.queue.table.OldestLeaseAge(p.shared.env.Now()).Milliseconds()
		v.Written = p.queue.table.Version() == p.queue.stored
		if t := p.queue.tracker; t != nil {
			v.AtLimit = string(t.ledger.AtLimit(p.highWatermark()))
			v.LedgerFailing = t.journalRetry.failing.Load() || t.spillRetry.failing.Load()
			v.Uncounted = len(t.ledger.UncountedRuns()) > 0
			v.UnwrittenFor, v.UnsyncedFor = t.exposure()
		}
	}
	s.fill(&v)
	if v.Open && v.Lag() > int64(v.Leases+v.AckedAhead) {
		v.WaitingFor = p.limitReached()
	}
	p.fillPin(&v)
	p.fillExempt(&v)
	p.fillStranded(&v, s.stranded)
	if v.Waiting > 0 { // messages keep waiting while the partition is closed
		v.OverdueMs = s.open.OverdueMs + p.shared.env.Now().Sub(s.openAt).Milliseconds()
	}
	return v
}

// LoadStats reads from disk what View does not know, unless another task is using the partition.
func (p *Partition) LoadStats() error {
	if v := p.View(); v.LogKnown && v.ConsumerKnown {
		if t := p.tracker(); t != nil && v.Uncounted {
			t.countRuns()
		}
		return nil
	}
	if !p.queue.openMu.TryLock() {
		return nil // another task is using the partition
	}
	defer p.queue.openMu.Unlock()

	log, _, err := p.opened()
	if err != nil {
		return err
	}
	if log != nil {
		return p.loadConsumerStats(log)
	}

	since := p.shared.env.Now()
	log, err = p.openLogLocked()
	if err != nil {
		return err
	}
	err = p.loadConsumerStats(log)
	p.closeUnused(log, since)
	return err
}

// countRuns counts the failed entries in some of the runs that the ledger was opened with.
func (t *tracker) countRuns() {
	q := t.p.queue
	q.mu.Lock()
	runs := t.ledger.UncountedRuns()
	q.mu.Unlock()

	// A run that cannot be read stays uncounted. The refill that needs it reports the error.
	_ = t.inDir(func(dir vfs.Dir) error {
		var read int64
		for _, r := range runs {
			failed, err := r.CountFailed(dir)
			if err != nil {
				continue
			}
			q.mu.Lock()
			t.ledger.SetFailed(r, failed)
			q.mu.Unlock()
			if read += r.Count - r.Cursor; read >= maxRunEntries {
				break
			}
		}
		return nil
	})
}

// loadConsumerStats reads the consumer state and the ledger into p.cached. It requires
// p.queue.openMu, so that the lease table is not created concurrently.
func (p *Partition) loadConsumerStats(log *segment.Log) error {
	if p.View().ConsumerKnown {
		return nil
	}
	dir, err := p.shared.root.OpenDir(p.path())
	if err != nil {
		return err
	}
	defer dir.Close()
	state, _, err := committer.Recover(dir, p.identity(), log.HighWatermark())
	if err != nil {
		return err
	}
	stored, err := p.readLedger(dir)
	if err != nil {
		return err
	}

	head := max(state.Committed+1, log.Oldest(), stored.Mark)
	var headMs int64
	if rec, err := log.View(head); err == nil { // there may be no record, or it may be unreadable
		headMs = rec.CommittedMs
	}

	var open ledger.Stats
	tracked := p.tracked()
	if tracked {
		l := p.newLedger(stored.State, inflight.State{Committed: state.Committed, Ahead: state.Ahead}, 0, nil)
		l.DropBelow(log.Oldest())
		open = l.Stats(log.HighWatermark())
	}
	// Delays, dying messages and stored leases change the counts as time passes, but only an open
	// ledger keeps them up to date.
	if open.Delayed+open.Dying > 0 || len(stored.Leases) > 0 {
		p.shared.trackers.want(p)
	}

	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	p.cached.noteFiles(state, head, headMs)
	if tracked {
		sh := p.shared.env
		if headMs != 0 { // the ledger does not know the age of the record at its mark
			open.OverdueMs = max(open.OverdueMs, sh.Wall().UnixMilli()-p.shift.Local(headMs))
		}
		p.cached.tracked = true
		p.cached.open = open
		p.cached.openAt = sh.Now()
	}
	return nil
}

func (p *Partition) headAt(offset int64) (ms int64, ok bool) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	return p.cached.committedAt(offset)
}

// Stats has the fields of engine.PartitionStats, which documents them.
type Stats struct {
	Partition                        int32
	Oldest, HighWatermark, Committed int64
	Leases, AckedAhead               int
	Waiting, Delayed, Dying          int64
	Refused                          error
}

// Stats opens the partition and returns its counts.
func (p *Partition) Stats() (Stats, error) {
	for {
		log, err := p.Open()
		if err == nil && p.tracked() {
			err = p.OpenFilled(false)
		}
		if err != nil {
			return Stats{}, err
		}
		if s, ok := p.readStats(log); ok {
			return s, nil
		}
	}
}

// readStats returns false if the lease table has been closed again since it was opened.
func (p *Partition) readStats(log *segment.Log) (Stats, bool) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	table := p.queue.table
	if table == nil {
		return Stats{}, false
	}
	s := Stats{
		Partition:     p.index,
		Oldest:        log.Oldest(),
		HighWatermark: log.HighWatermark(),
		Committed:     table.Committed(),
		Leases:        table.Leases(),
		AckedAhead:    table.AckedAhead(),
	}
	if t := p.queue.tracker; t != nil {
		open := t.ledger.Stats(s.HighWatermark)
		s.Waiting = open.Waiting
		s.Delayed = open.Delayed
		s.Dying = open.Dying
	}
	return s, true
}

// CommittedAt returns the commit time of a record, if that is known without opening the log.
func (p *Partition) CommittedAt(offset int64) (ms int64, ok bool) {
	log, _, err := p.opened()
	if err != nil {
		return 0, false
	}
	if log == nil {
		return p.headAt(offset)
	}
	rec, err := log.View(offset)
	return rec.CommittedMs, err == nil
}

// Status is like View, but opens the log if its figures are not known.
func (p *Partition) Status() (v private.PartitionView, err error) {
	_, _, err = p.opened()
	v = p.View()
	for err == nil && !v.LogKnown {
		_, err = p.OpenLog()
		v = p.View()
	}
	return v, err
}

// OldestReturned is [ledger.Ledger.OldestReturned]. It finds nothing while the ledger is closed.
func (p *Partition) OldestReturned() (offset int64, age time.Duration, found bool) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if t := p.queue.tracker; t != nil && p.queue.holder == p {
		return t.ledger.OldestReturned(p.shared.env.Now())
	}
	return 0, 0, false
}

// Startable is [ledger.Ledger.Startable], or nil if keys hold nothing back in this topic. It opens
// nothing, so while the ledger is closed all records count as unread.
func (p *Partition) Startable() *int64 {
	if t := p.topic.Settings(); !t.Ordered && t.KeyConcurrency == 0 && !t.KeyRate.IsSet() {
		return nil
	}
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if t := p.queue.tracker; t != nil && p.queue.holder == p {
		return new(t.ledger.Startable(p.highWatermark()))
	}
	return new(int64(1))
}
