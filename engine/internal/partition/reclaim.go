package partition

import (
	"math"
	"time"

	"narad/committer"
	"narad/engine/event"
	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
	"narad/segment"
)

// The reclaimer frees the disk space of acked messages in topics with DeleteAcked. It removes a
// log's segments oldest first, each as soon as all of these hold:
//
//   - the frontier in a synced consumer.ahead has passed it (RCL-01),
//   - the saved cursor of every child has passed it, and the partition is not moving (RCL-03),
//   - no sender can resend one of its records (reclaim_senders.go),
//   - deduplication does not need it (reclaim_dedup.go), and
//   - no backup holds it (reclaim_hold.go).
//
// The reclaimer has no file of its own. Each process establishes these conditions again, and trusts
// only writes that it has itself made durable. The sweeper starts the reclaimer once there is such
// a topic, or an expired segment that is kept. Segments that have to stay are compacted instead
// (compact.go).
//
// Whatever keeps a segment from being removed is called its pin, and is shown in the partition's
// statistics.

const (
	// Only a sealed segment can be removed, so the reclaimer seals the active one early in two
	// cases: if it is settled, and has been quiet for sealAfter or in use for sealEvery; or if
	// consumers have reached it and it has sealBytes (see sealSize). It does that only if the log
	// has no other segment. See compactBytes for the sealing of other logs.
	sealAfter = 5 * time.Second
	sealEvery = time.Minute
	sealBytes = 4 << 20
	// reclaimBackoff is the wait after a failure.
	reclaimBackoff = 10 * time.Second
)

// reclaimState is what the reclaimer remembers about a partition's open log.
type reclaimState struct {
	log      *segment.Log
	openedAt int64 // the high watermark when the reclaimer first saw log

	end        int64       // the high watermark in the last round
	quietSince env.Instant // when that last changed
	sealedAt   env.Instant // when the reclaimer last sealed log, or first saw it

	last     idempotentRecord // of the segment examined last
	flush    *flush           // in progress, or nil
	flushed  int64            // the last flush has released the offsets below this
	windowMs int64            // the deduplication window that flush and flushed are based on

	// forgetLog keeps the fields below.
	records    int64       // the highest DedupRecords of any repeat that may still arrive
	inherited  bool        // repeats accepted by earlier processes or owners may still arrive
	unfinished bool        // a failed removal may have left files behind
	retryAt    env.Instant // after a failure
}

// forgetLog clears what r knows about its log.
func (r *reclaimState) forgetLog() {
	*r = reclaimState{
		records: r.records, inherited: r.inherited, unfinished: r.unfinished, retryAt: r.retryAt,
	}
}

// reclaimInfo is allocated on first use, so that partitions which do not need it stay small.
// queueState.mu guards cursors, the pins, tombstones, exemptBelow, wasHeld and compaction.seen.
// The reclaimer owns the rest.
type reclaimInfo struct {
	cursors []savedCursor   // the fan-out cursors that this process has last made durable
	pin     private.DiskPin // what stopped the reclaimer in its last round, besides consumers
	state   reclaimState

	compactPin private.DiskPin // like pin, for the last pass of compaction
	compaction compactState
	tombstones segment.Tombstones // as of the last view of the open log

	exemptBelow int64 // the frontier plus one in the last view in which no pin kept payloads
	wasHeld     bool  // compaction has yet to make up for a hold
}

// reclaimInfo requires p.queue.mu.
func (p *Partition) reclaimInfo() *reclaimInfo {
	if p.reclaimed == nil {
		p.reclaimed = &reclaimInfo{}
	}
	return p.reclaimed
}

// reclaiming returns the state that only the reclaimer may use.
func (p *Partition) reclaiming() *reclaimState {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	return &p.reclaimInfo().state
}

// Reclaimer is the task that frees the disk space of acked messages. It is not safe for concurrent
// use.
type Reclaimer struct {
	shared *Shared
	loop   *env.Loop // nil until the first Wake
	holds  holds
}

// NewReclaimer returns a reclaimer that has no task yet.
func NewReclaimer(sh *Shared) *Reclaimer { return &Reclaimer{shared: sh} }

// Wake requests a round, and starts the task if necessary.
func (rc *Reclaimer) Wake() {
	if rc.loop == nil {
		rc.loop = rc.shared.env.NewLoop()
		rc.loop.Start("reclaimer", rc.round)
	}
	rc.loop.Wake()
}

// Stop ends the task. No Wake may follow.
func (rc *Reclaimer) Stop() {
	if rc.loop != nil {
		rc.loop.Stop()
	}
}

func (rc *Reclaimer) round() env.Instant {
	rc.removeSettled()
	rc.compactAll()
	return env.Forever
}

// removeSettled removes the segments that nothing needs any more. It reads all frontiers before it
// surveys the senders, so that each sender's report is newer than the records that it allows to be
// removed.
func (rc *Reclaimer) removeSettled() {
	sh := rc.shared
	type candidate struct {
		p       *Partition
		settled int64
	}
	var candidates []candidate
	for t := range sh.host.Topics() {
		if !t.Settings().DeleteAcked {
			continue
		}
		for _, p := range t.Partitions() {
			if p.emptied.Load() {
				continue
			}
			if sh.gate.IsClosed() || !p.Phase().HasFiles() || sh.env.Now() < p.reclaiming().retryAt {
				continue
			}
			settled, pin, err := rc.prepareReclaim(p)
			if settled > 0 {
				candidates = append(candidates, candidate{p, settled})
			} else {
				rc.noteReclaim(p, pin, err)
			}
		}
	}
	if len(candidates) == 0 {
		return
	}

	s, pin := sh.survey()
	for _, c := range candidates {
		unaffected := pin.By == private.PinNode && !s.hasSenders(c.p.key.Topic)
		if pin.By != "" && !unaffected {
			rc.noteReclaim(c.p, pin, nil)
		} else if !sh.gate.IsClosed() {
			holder, err := rc.reclaim(c.p, s, c.settled)
			rc.noteReclaim(c.p, holder, err)
		}
	}
}

// prepareReclaim seals the active segment if that is due. It then checks whether the oldest segment
// could be removed, as far as this node can tell without asking the senders. If so, it returns the
// offset below which all messages are durably settled. Otherwise it returns 0, with a pin if
// something other than the consumers is the cause.
func (rc *Reclaimer) prepareReclaim(p *Partition) (settled int64, pin private.DiskPin, err error) {
	sh, r := rc.shared, p.reclaiming()
	r.noteLimits(sh.meta.State(), p.key.Topic)
	if r.unfinished {
		if pin = p.movePin(sh.meta.State()); pin.By == "" {
			err = rc.finishRemoval(p)
		}
		r.unfinished = pin.By != "" || err != nil
		return 0, pin, err
	}
	if err := p.LoadStats(); err != nil {
		return 0, pin, err
	}
	// Set the flag before taking the view. A concurrent commit then either shows in the view, or
	// clears the flag afterwards.
	p.emptied.Store(true)
	v := p.View()
	if !v.LogKnown || v.Oldest < v.HighWatermark {
		p.emptied.Store(false)
	}
	consumed := v.LogKnown && v.ConsumerKnown && v.Committed >= v.Oldest
	oldestSettled := v.Committed+1 >= v.OldestEnd
	large := v.Open && v.Segments == 1 && v.Bytes >= p.sealSize()
	if !consumed || (!oldestSettled && !large) {
		return 0, pin, nil // the partition may stay closed, or go idle
	}
	if pin = p.movePin(sh.meta.State()); pin.By != "" {
		return 0, pin, nil
	}

	p.stamp(sh.env.Now()) // it stays open until the segment has gone
	log, err := p.Open()
	if err != nil {
		return 0, pin, err
	}
	end := log.HighWatermark()
	if r.log != log {
		r.forgetLog()
		r.log, r.openedAt, r.sealedAt = log, end, sh.env.Now()
	}
	if r.end != end {
		r.end, r.quietSince = end, sh.env.Now()
	}
	settled = p.durablySettled()

	quiet := sh.env.Now().Sub(r.quietSince) >= sealAfter
	old := sh.env.Now().Sub(r.sealedAt) >= sealEvery // a trickle is neither quiet nor large
	if log.Extent().Segments == 1 && (large || quiet || old) {
		if err := log.Seal(); err != nil {
			return 0, pin, err
		}
		r.sealedAt = sh.env.Now()
	}
	copied := p.durablyCopied(sh.meta.State())
	switch oldestEnd := log.OldestEnd(); {
	case log.Extent().Segments == 1 || settled < oldestEnd:
		return 0, pin, nil
	case copied < oldestEnd:
		return 0, private.DiskPin{By: private.PinChild}, nil
	}
	return settled, pin, nil
}

// finishRemoval deletes the files that a failed removal has left behind. Their segments are no
// longer in the log, so nothing else would come back to them.
func (rc *Reclaimer) finishRemoval(p *Partition) error {
	log, err := p.Open()
	if err == nil {
		_, err = log.RemoveWhile(func(segment.Span) (bool, error) { return false, nil })
	}
	return err
}

// durablySettled returns the offset below which no crash can bring a message back.
func (p *Partition) durablySettled() int64 {
	p.queue.mu.Lock()
	open := p.queue.holder == p
	settled := p.queue.durable
	p.queue.mu.Unlock()
	if !open {
		return 0
	}
	if settled == 0 && p.replica == nil {
		// The frontier that was read from the files may be only in the page cache, and there may be
		// no further ack to cause a sync. So ask the committer for one.
		p.shared.committer.Dirty(p.key)
	}
	return settled
}

// writtenOut records a frontier that the committer has synced. Dropping a lease table waits for the
// committer's syncs, so v is never attributed to a later table.
func (sh *Shared) writtenOut(v committer.WrittenOut) {
	q := sh.queueStates.at(v.Key)
	if q == nil || v.Err != nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.table != nil {
		q.durable = v.Committed + 1
	}
	if q.acks != nil {
		q.acks.synced = q.acks.written
		q.holder.progress.Add(1)
	}
}

// durablyCopied returns the offset below which no child will read the log again.
func (p *Partition) durablyCopied(s *metastore.State) int64 {
	copied := int64(math.MaxInt64)
	for _, l := range s.Children(p.key.Topic) {
		c, _ := p.savedCursor(l) // without a saved cursor, c.next is 0
		copied = min(copied, c.next)
	}
	return copied
}

// movePin returns a pin if a target may be copying the partition.
func (p *Partition) movePin(s *metastore.State) private.DiskPin {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if p.permit != env.Forever || p.halted() || s.Placement(p.key.Topic).Of(p.index).Target != "" {
		return private.DiskPin{By: private.PinMove}
	}
	return private.DiskPin{}
}

// reclaim removes the segments below settled that nothing needs, and returns the pin of the next
// segment.
func (rc *Reclaimer) reclaim(p *Partition, s survey, settled int64) (pin private.DiskPin, err error) {
	sh, r := rc.shared, p.reclaiming()
	if t, _ := s.state.Topic(p.key.Topic); t.ID != p.info.ID || !t.DeleteAcked {
		return pin, nil
	}
	r.advanceFlush(p.key.Topic, s, min(settled, p.durablyCopied(s.state)))

	removed, err := r.log.RemoveWhile(func(span segment.Span) (unneeded bool, err error) {
		if span.End > settled {
			return false, nil
		}
		pin, err = rc.pinOf(p, s, span, settled)
		return pin.By == "", err
	})
	r.unfinished = removed.Segments > 0 && err != nil
	if removed.Segments > 0 && err == nil {
		sh.emit(event.Reclaimed{
			Key:         p.key,
			Incarnation: p.info.ID,
			Segments:    removed.Segments,
			Records:     removed.Records,
			Bytes:       removed.Bytes,
			Oldest:      removed.Oldest,
		})
	}
	return pin, err
}

// pinOf returns what still needs a settled segment, if anything does.
func (rc *Reclaimer) pinOf(p *Partition, s survey, span segment.Span, settled int64) (private.DiskPin, error) {
	state := rc.shared.meta.State() // a link or a move may have begun since the survey
	if pin := p.movePin(state); pin.By != "" {
		return pin, nil
	}
	copied := p.durablyCopied(state)
	if copied < span.End {
		return private.DiskPin{By: private.PinChild}, nil
	}
	if pin := s.resender(p.key.Topic, span.Sources); pin.By != "" {
		return pin, nil
	}
	if needed, err := p.reclaiming().dedupNeeds(p, s, span, min(settled, copied)); needed || err != nil {
		return private.DiskPin{By: private.PinDedup}, err
	}
	if rc.isHeld(p) {
		return private.DiskPin{By: private.PinBackup}, nil
	}
	return private.DiskPin{}, nil
}

// noteReclaim publishes the outcome of a round.
func (rc *Reclaimer) noteReclaim(p *Partition, pin private.DiskPin, err error) {
	sh, r := rc.shared, p.reclaiming()
	if IsRefusal(err) && p.Phase().HasFiles() {
		pin = private.DiskPin{By: private.PinError}
		r.retryAt = sh.env.Now().Add(reclaimBackoff)
		sh.emit(event.ReclaimFailed{Key: p.key, Err: err})
		if r.log != nil && r.log.Err() != nil {
			p.dropLog(r.log)
		}
	}
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	p.reclaimed.pin = pin
	if r.log != p.log {
		r.forgetLog() // it has been closed
	}
}

// fillPin adds to a view the estimated size of the acked messages that are still on disk, and the
// pin that keeps them there. Both come from the same snapshot, so a view never has one without the
// other (RCL-07). It requires p.queue.mu.
func (p *Partition) fillPin(v *private.PartitionView) {
	stored := v.HighWatermark - v.Oldest
	if !p.topic.Settings().DeleteAcked || !v.ConsumerKnown || stored == 0 {
		return
	}
	var tombstones segment.Tombstones
	if info := p.reclaimed; info != nil {
		if p.log != nil {
			info.tombstones = p.log.Tombstones()
		}
		tombstones = info.tombstones
	}
	open := openIn(v)
	whole := stored - tombstones.Count
	acked := float64(v.Bytes-tombstones.Bytes) * float64(max(whole-open, 0)) / float64(max(whole, 1))
	v.PinnedBytes = tombstones.Bytes + int64(acked)
	switch {
	case v.PinnedBytes == 0:
	case p.reclaimed != nil && p.reclaimed.compactPin.By != "": // it holds payloads
		v.Pin = p.reclaimed.compactPin
	case p.reclaimed != nil && p.reclaimed.pin.By != "":
		v.Pin = p.reclaimed.pin
	case v.Committed+1 < v.OldestEnd:
		v.Pin.By = private.PinUnacked
	default:
		v.Pin.By = private.PinPending
	}
}

// openIn returns the number of messages that are not settled.
func openIn(v *private.PartitionView) int64 {
	if v.Tracked {
		return v.Waiting + v.Delayed + v.Dying + int64(v.Leases)
	}
	return v.HighWatermark - max(v.Committed+1, v.Oldest) - int64(v.AckedAhead)
}
