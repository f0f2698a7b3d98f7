package partition

import (
	"fmt"
	"math"
	"slices"
	"time"

	"narad/engine/internal/entry"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/env"
)

// This file is the leader's side of a produce: it assigns offsets to records as they are proposed.

var errQuorumFull = fmt.Errorf("%w on a node that must store a copy", private.ErrDiskFull)

// Sequence implements [routing.Replica].
func (g *replicaGroup) Sequence(b []byte) error {
	x, err := entry.Parse(b)
	if err != nil || x.Kind != entry.Records {
		return err
	}
	sh := g.shared
	r, err := g.find(x.At, x.Version)
	switch {
	case err == ErrRetired:
		return private.ErrTopicChanged
	case err != nil:
		return err
	case sh.space.Full() && !isDeletion(x):
		return private.ErrDiskFull
	}

	q := r.p.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	t := r.tenure.Load()
	if t == nil {
		return routing.ErrNotReady
	}
	if t.term.QuorumFull() && !isDeletion(x) {
		return errQuorumFull
	}
	t.stampMs = max(t.stampMs, sh.env.Wall().UnixMilli())
	entry.Place(b, t.next, t.stampMs)
	t.next += int64(x.ID)
	return nil
}

// isDeletion reports whether x has only a deletion record (operator_ids.go). Like an ack, such a
// record may use the disk space below the free-space floor, because deleting messages is a way out
// of a full disk.
func isDeletion(x entry.Entry) bool {
	if x.ID != 1 {
		return false
	}
	records, err := x.AppendRecords(nil)
	return err == nil && records[0].Fields.Deleted() != nil
}

// Awaited implements [routing.Replica]. Topics with durable leases always count as awaited, because
// their clients expect a receive that follows a send to return the message without waiting.
func (g *replicaGroup) Awaited() bool {
	now := g.shared.env.Now()
	return g.waiters.Load() > 0 || slices.ContainsFunc(g.held(), func(r *replica) bool {
		return r.p.topic.Awaited(now) || r.p.topic.Settings().DurableLeases
	})
}

// Hurry asks the groups to apply the committed records of t's partitions without delay. It affects
// only the partitions that this node leads.
func Hurry(t Topic) {
	for _, p := range t.Partitions() {
		if led, behind := p.replica.unapplied(math.MaxInt64); behind {
			led.term.Hurry()
		}
	}
}

// unapplied reports whether the partition is led here, and has proposed records below end that are
// not in its log yet.
func (r *replica) unapplied(end int64) (*tenure, bool) {
	t := r.tenure.Load()
	if t == nil {
		return nil, false
	}
	r.p.queue.mu.Lock()
	defer r.p.queue.mu.Unlock()
	return t, r.p.highWatermark() < min(t.next, end)
}

// AwaitProposed waits until the records that this node has proposed as a leader are visible. It
// returns false if the deadline passes first.
func (sh *Shared) AwaitProposed(until env.Instant) bool {
	for topic := range sh.host.Topics() {
		for _, p := range topic.Partitions() {
			if p.replica != nil && !p.replica.awaitProposed(until, drainPoll) {
				return false
			}
		}
	}
	return true
}

// awaitProposed waits until the records that r has proposed so far are in its log.
func (r *replica) awaitProposed(until env.Instant, poll time.Duration) bool {
	p, sh := r.p, r.p.shared
	t := r.tenure.Load()
	if t == nil {
		return true
	}
	p.queue.mu.Lock()
	end := t.next
	p.queue.mu.Unlock()
	for ; sh.env.Now() < until; sh.env.Sleep(poll) {
		t, behind := r.unapplied(end)
		if !behind {
			return true
		}
		t.term.Hurry()
	}
	return false
}
