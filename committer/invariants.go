package committer

import "narad/internal/invariant"

// checkWindowWrite asserts that p's window may be written. The caller must hold Committer.mu.
func (p *consumerFile) checkWindowWrite() {
	invariant.Check(!p.unflushed, "committer: no window is written before the prime is durable (C3)")
	invariant.Check(!p.abandoned, "committer: nothing is written to an abandoned partition (C4)")
	invariant.Check(!p.gone, "committer: nothing is written after Forget (C5)")
}

// verify asserts that a tick has left no partition unable to make progress.
func (r *schedule) verify() {
	open := 0
	for k, p := range r.files { // order-free: assertions
		invariant.Check(p.key == k && !p.gone, "committer: a forgotten partition is dropped (C5)")
		invariant.Check(p.unsynced || !p.mustRewrite, "committer: a window in doubt is unsynced")
		invariant.Check(p.unsynced || p.written == p.durable,
			"committer: an idle partition's anchor holds its newest record (C2)")
		if p.handle != nil {
			open++
		}
		if p.abandoned {
			continue
		}
		invariant.Check(!p.mustRewrite || p.orphaned || r.isDirty(k, p),
			"committer: a partition that fails stays dirty (C7)")
		invariant.Check(!p.unsynced || p.pending, "committer: an unsynced window awaits a writeout")
		invariant.Check(!p.offsetFileBehind() || p.behind,
			"committer: a stale consumer.offset awaits a write")
	}
	invariant.Check(open == r.open && open <= r.maxOpen,
		"committer: the descriptors are counted and bounded")
}
