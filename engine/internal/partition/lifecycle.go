package partition

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"narad/committer"
	"narad/engine/event"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/base"
	"narad/internal/statefile"
	"narad/segment"
)

// Resume restarts the background work that the previous process left unfinished. It is for a
// partition that is Serving from the start. Serve does the same for one that arrives later.
func (p *Partition) Resume() {
	p.resync()
	p.shared.trackers.wantIfBusy(p)
}

// resync makes the committer sync a consumer.ahead left by an unclean shutdown. Its last writes may
// only be in the page cache, so a later power loss could otherwise roll back further than the
// documented windows allow.
func (p *Partition) resync() {
	sh := p.shared
	if !sh.unclean {
		return
	}
	// If Stat fails the file may still exist, and the committer retries until it knows. A corrupt
	// partition must not prevent startup.
	if _, err := sh.root.Stat(p.path() + "/" + committer.AheadFile); !errors.Is(err, fs.ErrNotExist) {
		sh.committer.Resync(p.key)
	}
}

// checkLogEnd returns an error if the partition log at path is shorter than when it was closed.
func checkLogEnd(dir vfs.Dir, path string, hw, end base.Offset) error {
	if hw >= end {
		return nil
	}
	file, size := newestSegment(dir)
	return &topicdir.CorruptError{File: path + "/" + file, Offset: size, Cause: fmt.Errorf(
		"the log ended before offset %d when it was closed but now ends before %d; restore it, "+
			`or stop the node and run "narad repair" to continue without the missing records`,
		end, hw)}
}

// newestSegment returns the name and size of a partition's last segment file, on a best-effort
// basis.
func newestSegment(dir vfs.Dir) (name string, size int64) {
	entries, _ := dir.List()
	for _, f := range entries {
		if _, ok := segment.ParseFileName(f.Name); ok {
			name, size = f.Name, f.Size
		}
	}
	return name, size
}

// checkEnd returns an error if a newly opened log is shorter than when it was closed.
func (p *Partition) checkEnd(dir vfs.Dir, hw int64) error {
	p.queue.mu.Lock()
	end := p.end
	p.queue.mu.Unlock()
	return checkLogEnd(dir, p.path(), hw, end)
}

// ExpectEnd records where the log ended at the last graceful shutdown, according to the clean mark.
// If the log turns out to be shorter, it has lost records, and opening it fails.
func (p *Partition) ExpectEnd(end statefile.LogEnd) {
	p.hadJournal.Store(end.Ledger)
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	p.end = end.HighWatermark
}

// LogEnd describes a closed partition for the clean mark.
func (p *Partition) LogEnd() statefile.LogEnd {
	p.queue.mu.Lock()
	end := p.end
	p.queue.mu.Unlock()
	if p.replica != nil {
		// Buffered records could not be written. The Raft log will replay them.
		end -= int64(p.replica.buffer.Len())
	}
	return statefile.LogEnd{
		ID: p.info.ID, Partition: p.index, HighWatermark: end, Ledger: end > 0 && p.hasJournal(),
	}
}

// ApplySettings passes the topic's new settings to an open lease table and its ledger. A table that
// is being created reads them itself.
func (p *Partition) ApplySettings() {
	limits := p.leases()
	if p.topic.Settings().Fair && p.Phase().HasFiles() {
		defer p.readAhead()
	}
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	p.countLeases()
	if p.queue.table == nil || p.queue.holder != p {
		return
	}
	// Attach the ledger before changing the limits. A new ledger adopts the live leases with the
	// table's visibility timeout, and that must be the old timeout, because their consumers still
	// renew them at the old pace (LIM-07).
	p.queue.trackIfDue()
	p.queue.table.SetLimits(limits)
	if p.queue.tracker != nil {
		p.queue.tracker.ledger.SetPolicy(p.policy())
		p.queue.rouse()
	}
	p.emitLimits(limits)
}

// JoinThrottle tells the topic's throttle about a new partition, which the topic must list by now.
func (p *Partition) JoinThrottle() {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	p.countLeases()
}

func (p *Partition) emitLimits(caps inflight.Options) {
	s := p.topic.Settings()
	p.shared.emit(event.LimitsSet{
		Key:           p.key,
		MaxInFlight:   caps.MaxInFlight,
		MaxAckedAhead: caps.MaxAckedAhead,
		Limits:        s.Limits,
	})
}

// Retirement ends the partitions of an incarnation. Its caller renames their directory between
// CloseLogs and DropConsumerState.
type Retirement struct{ parts []*Partition }

// BeginRetirement keeps the partitions, and their successors, from being opened until End (COM-50,
// COM-51). parts must be in partition order.
func BeginRetirement(parts []*Partition) Retirement {
	for _, p := range parts {
		p.queue.openMu.Lock()
	}
	return Retirement{parts}
}

// CloseLogs closes the logs for good. Later calls on the partitions fail with [ErrRetired].
func (r Retirement) CloseLogs() (err error) {
	for _, p := range r.parts {
		err = errors.Join(err, p.shut(event.Retired))
	}
	return err
}

// DropConsumerState drops the lease tables, and makes the committer forget them (COM-38).
func (r Retirement) DropConsumerState() {
	for _, p := range r.parts {
		p.drop(event.DropRetired)
		p.shared.queueStates.leave(p)
	}
}

// End lets the successors open.
func (r Retirement) End() {
	for _, p := range slices.Backward(r.parts) {
		p.queue.openMu.Unlock()
	}
}
