package partition

import (
	"slices"
	"sync"
	"sync/atomic"

	"narad/committer"
	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/base"
	"narad/segment"
)

// queueState holds a partition's lease table and its locks. Like directories and committer state,
// queue states are keyed by topic name and partition number, not by incarnation (LOG-19).
//
// After a purge, a consume that still holds the closed log of the old incarnation can therefore
// reach the lease table of the new one. That is harmless, because all it can do is reserve an
// offset and release it again: every read from its log fails with ErrClosed, and a retired
// partition ignores the outcome of earlier reads.
type queueState struct {
	// openMu keeps a lease table from being created from a directory that is being removed (COM-50,
	// COM-51, REC-12, where it is called the create fence). A task that creates a table holds it
	// from reading the state files until the table is stored. A task that drops one holds it from
	// before the directory is marked stale until the committer has forgotten the table. It also
	// serializes opening the log. It is held across I/O, so each partition has its own, and one
	// slow disk does not block other partitions.
	openMu *env.Mutex
	// naming serializes changes to the partition's directory entries by the log and the committer.
	// It covers both the change and the sync that makes it durable (segment.Options.Naming). Its
	// holder blocks only on file system calls.
	naming *env.Mutex

	// mu guards the fields below, the lease table's contents, and the open logs of this key's
	// partitions.
	mu      sync.Mutex
	table   *inflight.Table
	tracker *tracker   // the lease table's ledger; nil in a plain topic
	holder  *Partition // the partition that the lease table was created for
	dirID   vfs.ID     // the directory that the lease table was seeded from
	taken   uint64     // table version last snapshotted by the committer
	stored  uint64     // table version known to be in the files
	durable int64      // the durable frontier plus one; 0 until this table has made one durable
	acks    *ackStages // nil until syncedAcks asks for them

	endings *endingsState // nil until the first lease table, and then never replaced

	dropped *segment.Log // a failed log that may still be closing; see awaitDropped

	resting atomic.Pointer[tracker] // the tracker, while it rests (tracked_rest.go); set under mu

	owner *Partition // the current incarnation's partition, or nil; guarded by queueStates.mu
}

// queueStates holds the queue states of a node.
type queueStates struct {
	mu    sync.Mutex // guards the fields below
	byKey map[base.Key]*queueState
	// vacant lists the keys without an owner. Their removal is deferred to sweep, because a
	// successor may still take them over.
	vacant []base.Key
}

// take makes p the owner of the queue state of its key, and creates the state if needed.
func (s *queueStates) take(p *Partition) *queueState {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.byKey[p.key]
	if q == nil {
		sh := p.shared
		q = &queueState{openMu: sh.env.NewMutex(), naming: sh.env.NewMutex()}
		s.byKey[p.key] = q
	}
	q.owner = p
	return q
}

// leave ends p's ownership of its queue state, unless a successor has taken it over.
func (s *queueStates) leave(p *Partition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.queue.owner == p {
		p.queue.owner = nil
		s.vacant = append(s.vacant, p.key)
	}
}

// sweep removes the queue states that still have no owner, so that deleted topics do not leak
// memory (PUMP-13, INV-32). A call that still refers to a removed state never finds a lease table
// in it.
func (s *queueStates) sweep() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range s.vacant {
		if q := s.byKey[key]; q != nil && q.owner == nil {
			delete(s.byKey, key)
		}
	}
	s.vacant = nil
}

// at returns the queue state of a key, or nil if there is none.
func (s *queueStates) at(key base.Key) *queueState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byKey[key]
}

// clear removes the lease table and its tracker, which the caller must close. It requires q.mu.
func (q *queueState) clear() (*inflight.Table, *tracker) {
	table, tracker := q.table, q.tracker
	q.table, q.tracker, q.holder = nil, nil, nil
	q.durable = 0
	q.acks = nil
	q.resting.Store(nil)
	return table, tracker
}

// drop removes a closed partition's lease table and makes the committer forget it, after which none
// of its state is written (COM-38, COM-39). It requires openMu, and must run before another
// directory takes the name.
func (p *Partition) drop(why event.Drop) *inflight.Table {
	sh := p.shared
	p.queue.mu.Lock()
	table, tracker := p.queue.clear()
	if table != nil && sh.listening() {
		sh.emit(event.LeaseTableDropped{Key: p.key, Incarnation: p.info.ID, Why: why})
	}
	p.queue.mu.Unlock()
	// An error can be ignored. The partition's next owner has its own copy of the ledger, so the
	// only cost is that more messages are repeated if this copy is reingested.
	_ = tracker.close(why == event.DropLeft)
	// Forget waits for the committer, which takes p.queue.mu, so the lock must not be held.
	sh.committer.Forget(p.key)
	return table
}

// consumerState gives the committer a snapshot of the live lease table (COM-37). It returns false
// if the table belongs to an incarnation that has been deleted or replaced.
func (sh *Shared) consumerState(k base.Key, dst []int64) (committer.State, uint64, bool) {
	t, err := sh.host.Topic(k.Topic)
	if err != nil {
		return committer.State{}, 0, false
	}
	parts := t.Partitions()
	if int(k.Partition) >= len(parts) {
		return committer.State{}, 0, false
	}

	p := parts[k.Partition]
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if p.queue.table == nil || p.queue.holder != p {
		return committer.State{}, p.identity(), false
	}
	s := p.queue.table.Snapshot(dst)
	p.queue.taken = p.queue.table.Version()
	if acks := p.queue.acks; acks != nil {
		acks.taken = inflight.State{Committed: s.Committed, Ahead: slices.Clone(s.Ahead)}
	}
	if sh.detailed() {
		sh.emit(event.ConsumerSnapshot{Key: p.key, State: s})
	}
	state := committer.State{Committed: s.Committed, Ahead: s.Ahead, Dir: p.queue.dirID}
	return state, p.identity(), true
}

// naming gives the committer the lock for a partition's directory entries.
func (sh *Shared) naming(k base.Key) *env.Mutex {
	if q := sh.queueStates.at(k); q != nil {
		return q.naming
	}
	return sh.env.NewMutex() // the partition is gone, and no other task uses its directory
}

// windowWritten records which version of a lease table is in its files.
func (sh *Shared) windowWritten(v committer.WindowWritten) {
	if v.Err != nil {
		return
	}
	q := sh.queueStates.at(v.Key)
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if v.Stored == v.Ahead {
		q.stored = q.taken
	}
	if acks := q.acks; acks != nil {
		acks.written = acks.taken
		acks.written.Ahead = acks.taken.Ahead[:min(v.Stored, len(acks.taken.Ahead))]
	}
}

// emitLate emits event.ReportedLate if the partition was retired, and its lease table dropped,
// between an update of the table and the notification of the committer.
func (p *Partition) emitLate() {
	sh := p.shared
	if !sh.listening() || p.Phase() != event.Retired {
		return
	}
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if p.queue.holder != p {
		sh.emit(event.ReportedLate{Key: p.key})
	}
}

// QueueStates returns the number of queue states in memory.
func (sh *Shared) QueueStates() int {
	sh.queueStates.mu.Lock()
	defer sh.queueStates.mu.Unlock()
	return len(sh.queueStates.byKey)
}

// SweepQueueStates frees the queue states of partitions that have ended without a successor.
func (sh *Shared) SweepQueueStates() { sh.queueStates.sweep() }
