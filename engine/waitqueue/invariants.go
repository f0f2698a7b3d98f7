package waitqueue

import "narad/internal/invariant"

// checkLocked asserts the invariants after a change to a partition's FIFO.
func (q *Queue) checkLocked(partition int32) {
	f := q.ringOf(partition)
	invariant.Check(f.n-f.live <= f.live+1,
		"waitqueue: marked entries exceed the live ones by at most one (INV-32)")
	invariant.Check(len(f.buf) <= max(smallRing, 4*f.n), "waitqueue: a FIFO's buffer shrinks")
	invariant.Check(q.live == 0 || q.present.Load(),
		"waitqueue: a queue with entries does not appear empty")
	if q.audit.Due(len(q.pinned) + 2*q.live + len(q.tokens)) {
		q.verifyLocked()
	}
}

func (q *Queue) verifyLocked() {
	pinned := 0
	for i := range q.pinned {
		q.pinned[i].verify(int32(i))
		pinned += q.pinned[i].live
	}
	q.shared.verify(Any)
	invariant.Check(q.pinnedLive == pinned && q.live == pinned+q.shared.live,
		"waitqueue: the totals match the FIFOs")
	invariant.Check(q.Holds() == len(q.holds), "waitqueue: the holds are counted")
	for holder, t := range q.tokens { // order-free: assertions
		invariant.Check(t.holder == holder && (t.state == queued || t.state == popped),
			"waitqueue: a token that was spent or has left is forgotten (INV-21)")
	}
}

func (f *ring) verify(partition int32) {
	live := 0
	for i := range f.n {
		e := *f.slot(i)
		invariant.Check(e.partition == partition, "waitqueue: an entry is in its partition's FIFO")
		invariant.Check(e.state == queued || e.state == left,
			"waitqueue: a popped or served entry is in no FIFO")
		if e.state == queued {
			live++
		}
	}
	invariant.Check(live == f.live, "waitqueue: the live entries are counted")
}
