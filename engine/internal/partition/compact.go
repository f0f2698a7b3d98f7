package partition

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/env"
	"narad/internal/metastore"
	"narad/segment"
)

// A segment cannot be removed while it or an earlier one has an open message, or while a sender or
// deduplication may still need one of its records (reclaim.go, retention_keep.go). The reclaimer
// compacts such a segment instead: it replaces each settled record with a tombstone. A tombstone
// has no payload, but keeps everything that is read to recognize a resent record or a duplicate
// (compact_ids.go). So a record can be compacted once these conditions hold (RCL-06):
//
//   - the topic deletes acked messages, or the segment has outlived the retention,
//   - no crash can bring the message back (compact_settled.go),
//   - the saved cursor of every child has passed it, and
//   - no move is copying the files, and no backup holds them.
//
// Each replica compacts its own files, based on the state that it has applied. Consumer state can
// still end up older than the log, as after the repair of a ledger, and then shows a compacted
// message as open. Every reader therefore takes a tombstone as proof that its message is settled,
// and copied to all children (RCL-08).

const (
	// compactAfter is how many rounds compaction waits once a segment is sealed and consumers have
	// passed it. Most segments can be removed within that time, which is cheaper.
	compactAfter = 2
	// compactBytes is the size below which a log is not compacted. Compaction needs a sealed
	// segment, but segments are never merged, so sealing early could create very many. A log of n
	// segments is therefore sealed early only when its active segment has n times this size. The
	// number of segments then grows with the square root of the traffic.
	compactBytes = 32 << 10
	// compactTurn is the time after which a partition begins no further segment in a round.
	compactTurn = time.Second
	// restPerOpen is the wait before the next pass for each ledger entry that a pass has read.
	// Every pass reads the whole ledger, so passes over a large one must be rare.
	restPerOpen = 10 * time.Microsecond
	// restIfExpired is the least wait between two passes over expired segments. Those are in no
	// hurry, and a backlog that is being consumed can mostly be removed instead.
	restIfExpired = 15 * time.Second
)

// compactState is what the reclaimer remembers about the compaction of a partition.
type compactState struct {
	seen   compactInputs
	done   bool        // nothing is left to do until the inputs change, or until idsAt
	lags   bool        // the last pass has run out of time
	nextAt env.Instant // no pass begins earlier

	ids   idRelease
	idsAt env.Instant // when its next step is due

	history    [compactAfter]logPosition // of the last passes, oldest first
	end        int64                     // the high watermark in the last pass
	quietSince env.Instant               // when that last changed
	sealedAt   env.Instant               // when the active segment last changed
}

// compactInputs changes whenever there may be more to compact.
type compactInputs struct {
	progress uint32 // see Partition.progress
	children int
	segments int
	windowMs int64
	below    int64 // see Partition.compactableBelow
}

// logPosition says how far a log and its consumers have got.
type logPosition struct {
	active int64 // the base of the active segment
	reach  int64 // see settledState.reach
}

// passed reports whether, at this position, a segment was sealed and consumers had got through
// seven eighths of it. Waiting for that avoids rewriting a backlog just before it is consumed.
func (at logPosition) passed(u segment.Usage) bool {
	return u.End <= at.active && at.reach >= u.End-(u.End-u.Base)/8
}

// compactUnit is compactBytes, scaled down for small segments.
func (sh *Shared) compactUnit() int64 {
	return min(compactBytes, cmp.Or(sh.opts.SegmentBytes/4, compactBytes))
}

// segmentBytes returns the size of the log's segments. Compaction writes a new file before it frees
// the old one. If the topic may be compacted, a segment must therefore fit in the headroom, the
// space that messages never use. Otherwise a disk that a backlog has filled could never be
// compacted.
func (p *Partition) segmentBytes() int64 {
	const smallest = 1 << 20
	sh := p.shared
	headroom, hasFloor := sh.space.Headroom()
	t := p.topic.Settings()
	if mayCompact := t.DeleteAcked || (t.RetentionMs > 0 && !t.Expires()); !hasFloor || !mayCompact {
		return sh.opts.SegmentBytes
	}
	limit := max(headroom, smallest)
	return min(cmp.Or(sh.opts.SegmentBytes, limit), limit)
}

// compactRound shares the answers of other nodes among all partitions in a round. If a node does
// not respond, only the first partition then waits for the timeout.
type compactRound struct {
	shared   *Shared
	noQuorum bool
	senders  *survey // nil until it is needed
	pin      private.DiskPin
}

func (r *compactRound) confirm() bool {
	r.noQuorum = r.noQuorum || !r.shared.confirmSettings()
	return !r.noQuorum
}

func (r *compactRound) survey() (survey, private.DiskPin) {
	if r.senders == nil {
		r.senders = new(survey)
		*r.senders, r.pin = r.shared.survey()
	}
	return *r.senders, r.pin
}

// compactAll gives each partition that has files here one pass, if it needs one.
func (rc *Reclaimer) compactAll() {
	sh := rc.shared
	round := &compactRound{shared: sh}
	for t := range sh.host.Topics() {
		for _, p := range t.Partitions() {
			if p.compactableBelow(t.Settings()) == 0 || p.emptied.Load() || sh.gate.IsClosed() {
				continue
			}
			if c := rc.dueCompaction(p); c != nil {
				pin, err := rc.compact(p, c, round)
				rc.noteCompaction(p, c, pin, err)
			}
		}
	}
}

// dueCompaction returns the partition's state if it needs a pass, or else nil. It does no I/O.
func (rc *Reclaimer) dueCompaction(p *Partition) *compactState {
	sh, r := rc.shared, p.replica
	follows := r != nil && r.held.Load() && !p.Here() // its size is unknown until it has been opened
	if !follows && !p.Phase().HasFiles() {
		return nil
	}
	v := p.View()
	state := sh.meta.State()
	windowMs, _ := dedupReach(state, p.key.Topic)
	t := p.topic.Settings()
	inputs := compactInputs{
		progress: p.progress.Load(), children: len(state.Children(p.key.Topic)),
		segments: v.Segments, windowMs: windowMs, below: p.compactableBelow(t),
	}

	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if v.Bytes < sh.compactUnit() || (!follows && !mayHaveGarbage(t, &v)) {
		if p.reclaimed != nil {
			p.reclaimed.compactPin, p.reclaimed.wasHeld = private.DiskPin{}, false
		}
		return nil
	}
	c := &p.reclaimInfo().compaction
	if now := sh.env.Now(); now < c.nextAt || (c.done && c.seen == inputs && now < c.idsAt) {
		return nil
	}
	c.seen, c.done = inputs, false
	return c
}

// mayHaveGarbage reports whether a partition that this node owns is worth a pass. A closed
// partition that deletes acked messages is not if they were acked in order, and consumers are still
// in its oldest segment.
func mayHaveGarbage(t *metastore.Topic, v *private.PartitionView) bool {
	if !t.DeleteAcked {
		return v.ConsumerKnown && openIn(v) < v.HighWatermark-v.Oldest
	}
	ackedInOrder := openIn(v) >= v.HighWatermark-(v.Committed+1)
	onlyBegun := ackedInOrder && v.Committed+1 < v.OldestEnd
	return v.PinnedBytes > 0 && (v.Open || !onlyBegun)
}

// compact makes one pass over a partition. It returns a pin if something other than the consumers
// keeps it from freeing payloads.
func (rc *Reclaimer) compact(p *Partition, c *compactState, round *compactRound) (pin private.DiskPin, err error) {
	sh := rc.shared
	if p.isMoving(sh.meta.State()) {
		return private.DiskPin{By: private.PinMove}, nil
	}
	s, err := p.durability.readSettled()
	if err != nil {
		return pin, err
	}
	defer func() {
		if s.log.Err() != nil {
			p.dropLog(s.log)
		}
	}()
	copied := s.copied(p, sh.meta.State())
	t := p.topic.Settings()
	var sealWaits bool
	var sealErr error
	if t.DeleteAcked { // otherwise retention seals a segment when it begins to expire
		sealWaits, sealErr = c.sealIfDue(p, s.log, min(s.reach(), copied)) // may fail on a full disk
	}
	segments := s.log.Usage()
	if len(segments) == 0 {
		return pin, sealErr
	}
	current := logPosition{active: segments[len(segments)-1].Base, reach: s.reach()}
	then := c.advance(sh, current)

	if copied < then.reach {
		pin.By = private.PinChild
	}
	if rc.isHeld(p) {
		return private.DiskPin{By: cmp.Or(pin.By, private.PinBackup)}, sealErr
	}
	c.idsAt = c.ids.advance(p, s, round)
	hasOldIDs := func(u segment.Usage) bool { return u.KeptIDs && u.End <= c.ids.below }
	ripe := slices.DeleteFunc(segments, func(u segment.Usage) bool {
		// An expired segment does not wait for consumers that have stopped in the middle of it.
		stoppedIn := !t.DeleteAcked && then == current && u.Base < current.reach
		allowed := u.End <= min(copied, p.compactableBelow(t))
		return !(then.passed(u) || stoppedIn) || !allowed || (u.CompactAt < 0 && !hasOldIDs(u))
	})
	open, err := rc.readOpen(p, s, ripe)
	if err != nil {
		return pin, err
	}
	c.nextAt = sh.env.Now().Add(time.Duration(open.entries) * restPerOpen)

	due := slices.DeleteFunc(ripe, func(u segment.Usage) bool {
		return open.count(u) > u.CompactAt && !hasOldIDs(u)
	})
	if len(due) > 0 && !round.confirm() {
		return private.DiskPin{By: private.PinQuorum}, nil
	}
	until := max(c.nextAt, sh.env.Now().Add(compactTurn))
	err = sealErr
	for _, u := range slices.Backward(due) { // after a restart, the older ones are mostly compacted
		if sh.env.Now() > until || sh.gate.IsClosed() {
			break
		}
		// A segment that fails does not keep the others from being compacted.
		err = cmp.Or(err, rc.compactSegment(p, s, open, u, &c.ids))
	}
	if !t.DeleteAcked && len(due) == 0 {
		c.nextAt = max(c.nextAt, sh.env.Now().Add(restIfExpired))
	}
	c.lags = sh.env.Now() > until
	c.done = len(due) == 0 && then == current && !sealWaits && err == nil
	return pin, err
}

// advance records the position in this pass, and returns the one compactAfter passes ago.
func (c *compactState) advance(sh *Shared, current logPosition) (then logPosition) {
	then = c.history[0]
	if c.history[compactAfter-1].active != current.active {
		c.sealedAt = sh.env.Now()
	}
	copy(c.history[:], c.history[1:])
	c.history[compactAfter-1] = current
	return then
}

// sealIfDue seals the active segment so that it can be compacted, if it has offsets below reach and
// is large enough. waits reports that the segment qualifies, but its time has not come yet.
func (c *compactState) sealIfDue(p *Partition, log *segment.Log, reach int64) (waits bool, err error) {
	sh := p.shared
	segments, now := log.Usage(), sh.env.Now()
	if len(segments) == 0 {
		return false, nil
	}
	active := segments[len(segments)-1]
	if c.end != active.End {
		c.end, c.quietSince = active.End, now
	}
	if reach <= active.Base || active.Bytes < int64(len(segments))*sh.compactUnit() {
		return false, nil
	}
	quiet, old := now.Sub(c.quietSince) >= sealAfter, now.Sub(c.sealedAt) >= sealEvery
	if !quiet && !old && active.Bytes < p.sealSize() {
		return true, nil
	}
	return false, log.Seal()
}

// isMoving reports whether the target of a move may be copying the partition's files. That never
// applies to a replica, because a fill copies records and not files.
func (p *Partition) isMoving(s *metastore.State) bool {
	return p.replica == nil && p.movePin(s).By != ""
}

func (rc *Reclaimer) compactSegment(p *Partition, s settledState, open openSet, u segment.Usage, ids *idRelease) error {
	sh := rc.shared
	var reserved int64
	saved, err := s.log.Compact(u.Base, segment.Compaction{
		Needed:   open.has,
		Digests:  sh.meta.State().Parent(p.key.Topic) != "", // a parent's origins can collide
		DropIDs:  u.End <= ids.below,
		MinBytes: sh.compactUnit() / 8,
		Reserve: func(bytes int64) error {
			err := sh.space.Borrow(bytes)
			if err == nil {
				reserved = bytes
			}
			return err
		},
		Allowed: func() bool {
			state := sh.meta.State() // a link or a move may have begun meanwhile
			t, _ := state.Topic(p.key.Topic)
			windowMs, _ := dedupReach(state, p.key.Topic)
			wanted := t.ID == p.info.ID && u.End <= p.compactableBelow(&t) && windowMs <= ids.windowMs
			return wanted && !p.isMoving(state) && u.End <= s.copied(p, state)
		},
	})
	sh.space.Release(reserved)
	if saved > 0 {
		sh.emit(event.Compacted{Key: p.key, Base: u.Base, End: u.End, Bytes: saved})
	}
	return err
}

// awaitCompaction waits for a compaction that was allowed to replace a segment before the partition
// was offered to the target of a move. The target could otherwise copy parts of two different files
// under one name. A compaction holds the naming lock for that step, so taking the lock is enough.
func (p *Partition) awaitCompaction() {
	p.queue.mu.Lock()
	mayCompact := p.reclaimed != nil && p.reclaimed.compaction.seen != compactInputs{}
	p.queue.mu.Unlock()
	if mayCompact {
		p.queue.naming.Lock()
		defer p.queue.naming.Unlock()
	}
}

// noteCompaction publishes the outcome of a pass.
func (rc *Reclaimer) noteCompaction(p *Partition, c *compactState, pin private.DiskPin, err error) {
	sh := rc.shared
	awaitsFill := errors.Is(err, routing.ErrReplicaDamaged) || errors.Is(err, routing.ErrNotReady)
	hasFiles := p.Phase().HasFiles() || (p.replica != nil && p.Phase() == event.Elsewhere)
	if IsRefusal(err) && err != errLedgerChanged && !awaitsFill && hasFiles {
		pin = private.DiskPin{By: private.PinError}
		c.nextAt = sh.env.Now().Add(reclaimBackoff)
		sh.emit(event.ReclaimFailed{Key: p.key, Err: err})
	}
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	p.reclaimed.compactPin = pin
	p.reclaimed.wasHeld = pin.By == private.PinBackup || p.reclaimed.wasHeld && c.lags
}
