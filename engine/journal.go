package engine

import (
	"slices"

	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/ledger"
)

// write brings a tracked partition's journal up to date. It follows the committer's schedule: the
// page cache at every tick, and the disk once per interval.
func (t *tracker) write() error {
	t.writing.Lock()
	defer t.writing.Unlock()
	if t.p.tracker() != t {
		return nil
	}
	return t.writeLocked(t.p.topic.engine.env.Now() >= t.syncAt)
}

// writeLocked writes what has changed, and makes everything durable if sync is set. It requires
// t.writing.
func (t *tracker) writeLocked(sync bool) error {
	p, e := t.p, t.p.topic.engine
	var batch *ledger.Batch
	var checkpoint *ledger.State
	p.queue.mu.Lock()
	switch now, l := e.env.Now(), t.ledger; {
	case !t.rewrite && !l.Changed():
	case t.rewrite || t.journal.NeedsCheckpoint() || l.NeedsCheckpoint():
		checkpoint, t.unsynced = new(l.Checkpoint(now, e.env.Wall().UnixMilli())), true
	default:
		batch, t.unsynced = new(l.Batch(now, e.env.Wall().UnixMilli())), true
	}
	needed := checkpoint != nil || batch != nil || sync && t.unsynced
	if needed && e.detailed() {
		t.emitRead(checkpoint, batch)
	}
	p.queue.mu.Unlock()
	if !needed {
		return nil
	}
	e.env.Point("engine: ledger read, not written")
	dir, err := t.openDir()
	if err == nil {
		defer dir.Close()
		if checkpoint != nil {
			sync, err = true, t.checkpoint(dir, *checkpoint)
		} else {
			err = t.journal.Append(dir, batch, sync)
		}
	}
	if t.rewrite = err != nil; err != nil {
		return err
	}
	if sync {
		t.syncAt = env.Forever
		p.queue.mu.Lock()
		t.unsynced = false
		p.queue.mu.Unlock()
	} else if t.syncAt == env.Forever {
		t.syncAt = t.nextSync()
	}
	if e.detailed() {
		e.emit(event.LedgerWritten{Key: p.key, Incarnation: p.topic.info.ID, Checkpoint: checkpoint != nil, Synced: sync})
	}
	return nil
}

// emitRead requires p.queue.mu.
func (t *tracker) emitRead(checkpoint *ledger.State, batch *ledger.Batch) {
	v := event.LedgerRead{Key: t.p.key, Incarnation: t.p.topic.info.ID, Entries: t.ledger.InMemory()}
	if checkpoint != nil {
		v.Runs = checkpoint.Runs
	} else if batch != nil {
		v.Runs = batch.Runs
	}
	t.p.topic.engine.emit(v)
}

// nextSync returns the partition's next turn to sync, early enough for the tick that notices it to
// be within one interval. Turns are spread over the interval by the partition's identity.
func (t *tracker) nextSync() env.Instant {
	e := t.p.topic.engine
	now, period := e.env.Now(), uint64(max(e.opts.CommitInterval-e.opts.WriteoutInterval, 1))
	return now + env.Instant(period-(uint64(now)+t.journal.Identity%period)%period)
}

// checkpoint replaces the journal, and then removes the runs that nothing needs any more (L3).
func (t *tracker) checkpoint(dir vfs.Dir, s ledger.State) error {
	p := t.p
	p.queue.naming.Lock()
	defer p.queue.naming.Unlock()
	if err := t.journal.Checkpoint(dir, s); err != nil {
		return err
	}
	p.topic.engine.env.Point("engine: ledger checkpointed, runs not removed")
	// A failure leaves garbage for the next checkpoint.
	_ = ledger.RemoveRuns(dir, func(id uint64) bool {
		p.queue.mu.Lock()
		defer p.queue.mu.Unlock()
		moving := p.permit != env.Forever || p.halted() // the target may be copying the run
		return moving || t.ledger.Uses(id) || slices.ContainsFunc(s.Runs, func(r ledger.Run) bool { return r.ID == id })
	})
	return nil
}

// spill moves entries from memory to a new run if there are too many (RTY-13).
func (t *tracker) spill() error {
	t.spilling.Lock()
	defer t.spilling.Unlock()
	var s *ledger.Spill
	if t.onLedger(func(l *ledger.Ledger) { s = l.BeginSpill() }); s == nil {
		return nil
	}
	p, e := t.p, t.p.topic.engine
	run, err := t.writeRun(s)
	e.env.Point("engine: run written, not in the ledger")
	p.queue.mu.Lock() // not onLedger: a tracker that was detached meanwhile may still be flushed
	t.ledger.EndSpill(run)
	p.queue.mu.Unlock()
	p.wake()
	if err == nil {
		e.emit(event.LedgerSpilled{Key: p.key, Entries: len(s.Entries), Merged: len(s.Merge)})
	}
	return p.explainDamage(err)
}

func (t *tracker) writeRun(s *ledger.Spill) (ledger.Run, error) {
	p, space := t.p, t.p.topic.engine.space
	if err := space.acquire(s.Bytes(), true); err != nil {
		return ledger.Run{}, err
	}
	defer space.release(s.Bytes())
	dir, err := t.openDir()
	if err != nil {
		return ledger.Run{}, err
	}
	defer dir.Close()
	return ledger.WriteRun(dir, p.queue.naming, s)
}
