package engine

import (
	"narad/engine/event"
	"narad/env"
)

// closeIdle closes the partitions that have been unused for Options.IdleAfter. It runs in its own
// task because the sweeper must not block on the disk.
func (e *core) closeIdle() env.Instant {
	since := e.env.Now().Add(-e.opts.IdleAfter)
	for _, t := range e.allTopics() {
		for _, p := range t.partitions() {
			if t.waiting.Present() {
				continue // closing would wake the waiting requests, which would reopen it
			}
			if env.Instant(p.used.Load()) >= since || e.closer.Stopped() {
				continue
			}
			if log, table, _ := p.opened(); log != nil || table != nil {
				p.closeIdle()
			}
		}
	}
	return env.Forever
}

// closeIdle closes an idle partition's log and lease table. It does so only if the files match the
// table exactly: there are no leases, no skipped offsets known only in memory and no acks since the
// last write, and that write is complete and durable. Otherwise the next round retries.
func (p *partition) closeIdle() {
	e := p.topic.engine
	if !p.queue.fence.TryLock() {
		return
	}
	defer p.queue.fence.Unlock()
	p.queue.mu.Lock()
	if !p.phase().HasFiles() || !p.isIdle() {
		p.queue.mu.Unlock()
		return
	}
	log, dir := p.detach()
	hadTable := p.queue.table != nil
	tracker := p.queue.tracker
	if hadTable {
		p.cached.noteTable(p.queue)
		p.queue.clear()
		if e.listening() {
			e.emit(event.LeaseTableDropped{
				Key:         p.key,
				Incarnation: p.topic.info.ID,
				Why:         event.DropIdle,
			})
		}
	}
	p.queue.mu.Unlock()

	e.env.Point("engine: idle partition closed, not forgotten")
	_ = tracker.close(false) // only a flush can fail
	// Without a lease table the committer has nothing to forget.
	if hadTable {
		e.committer.Forget(p.key)
	}
	if log != nil {
		log.Close()
		dir.Close()
	}
}

// isIdle reports whether the partition has been unused for long enough, and closing it would lose
// nothing. It requires p.queue.mu.
func (p *partition) isIdle() bool {
	e := p.topic.engine
	if env.Instant(p.used.Load()).Add(e.opts.IdleAfter) > e.env.Now() || p.committing() {
		return false
	}
	if p.queue.table == nil {
		return true
	}
	if t := p.queue.tracker; t != nil && !t.isIdle() {
		return false
	}
	table := p.queue.table
	if table.Leases() > 0 || table.Skipped() > 0 {
		return false // these exist only in memory
	}
	if p.replica != nil {
		return p.replica.isSaved()
	}
	return table.Version() == p.queue.stored && e.committer.Exact(p.key)
}
