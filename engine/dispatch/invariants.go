package dispatch

import (
	"slices"

	"narad/internal/invariant"
	"narad/wal"
)

// verify asserts that the dispatcher's totals and lists agree with its queues. A total that drifts
// loses nothing, but slowly takes away the window or the commit slots. d.mu must be held.
func (d *Dispatcher) verify() {
	var queued, bytes, behind, waiting, inFlight, current, held, running, troubled, hung int
	for _, q := range d.all {
		q.verify()
		n, size := q.load()
		queued, bytes = queued+n, bytes+size
		isCurrent := d.queues[q.dest] == q
		_, isUnplaced := q.dest.(unplaced)
		hasSlot := q.inFlight > 0 && !q.hung
		behind += count(len(q.skipped) > 0)
		waiting += count(q.listed)
		inFlight += count(q.inFlight > 0)
		current += count(isCurrent)
		held += count(isCurrent && isUnplaced)
		running += count(hasSlot)
		troubled += count(hasSlot && q.troubled)
		hung += count(q.hungAt != "")
	}
	for _, n := range d.hungAt { // order-free: a sum
		hung -= n
	}
	invariant.Check(queued == d.queued && bytes == d.bytes && behind == d.behind,
		"dispatch: the totals are those of the queues")
	invariant.Check(waiting == len(d.waiting) && inFlight == len(d.inFlight),
		"dispatch: the lists hold the queues that wait and that commit")
	invariant.Check(current == len(d.queues) && held == d.unplaced,
		"dispatch: every destination's queue is known")
	invariant.Check(running == d.pacing.running && troubled == d.pacing.troubled && hung == 0,
		"dispatch: each commit has a slot or counts as hung")
}

func (q *sendQueue) verify() {
	invariant.Check(q.listed == (q.inFlight == 0 && q.size() > 0) || q.size() == 0,
		"dispatch: a queue with records either waits or commits")
	invariant.Check(q.inFlight <= q.size() && (q.inFlight > 0 || !q.hung),
		"dispatch: a commit in flight has its records")
	invariant.Check(slices.IsSorted(q.skipped[:min(len(q.skipped), 64)]),
		"dispatch: skipped records are reread in order")
}

// checkDrained asserts that a log that is about to be removed is empty, and that nobody may still
// append to it. The append would succeed, and the WAL would let go of the only other copy.
func (s *spillLog) checkDrained(log *wal.Log, readTo uint64) {
	s.d.mu.Lock()
	idle := s.queue.paused && s.writers == 0
	s.d.mu.Unlock()
	invariant.Check(idle, "dispatch: a drained spill log has no writer, and admits none")
	invariant.Check(readTo >= log.Next(), "dispatch: a drained spill log has no unread record")
}

func count(is bool) int {
	if is {
		return 1
	}
	return 0
}
