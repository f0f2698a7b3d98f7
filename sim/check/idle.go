package check

import (
	"maps"
	"slices"
	"time"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/sim/model"
)

// untidy handles directories that could not be removed. The engine must retry until it succeeds or
// the process ends (INV-32).
func (n *Node) untidy(v engine.Event) {
	switch v := v.(type) {
	case event.TidyFailed:
		n.cycle.messes[v.Name] = n.now()
	case event.StaleRemoved:
		delete(n.cycle.messes, v.Stale)
	case event.Tidied:
		delete(n.cycle.messes, v.Name)
	default:
		return
	}
	n.cycle.tidiedAt = n.now()
}

// tidyPause is the engine's pause after a failed attempt.
const tidyPause = time.Second

// Tidied checks that the engine still tries to remove the directories that could not be removed.
func (n *Node) Tidied() {
	if !n.serving || n.closing || n.World.Now() < n.pausedUntil.Add(5*time.Second) {
		return
	}
	rested := time.Duration(n.now() - n.cycle.tidiedAt)
	// they are tried one after the other
	limit := 8*time.Second + n.slack() + 2*time.Second*time.Duration(len(n.cycle.messes))
	for _, name := range slices.Sorted(maps.Keys(n.cycle.messes)) {
		if _, topic := n.cycle.absent[name]; topic {
			// the directory had to be moved to its place, and a success of that is not reported
			continue
		}
		if since := time.Duration(n.now() - n.cycle.messes[name]); since > limit {
			n.fail(model.Violate("INV-32", "topics/%s could not be removed %v ago, and was not tried again", name, since))
		}
		if rested > tidyPause+n.slack()+tidyPause/1_000_000*driftPPM {
			n.fail(model.Violate("INV-32", "all is at rest, topics/%s could not be removed, and nothing was tried for %v", name, rested))
		}
	}
}

// LastIdled returns the partition that was closed last because it was unused.
func (n *Node) LastIdled() engine.Key { return n.idled }

// Idle checks that unused partitions are closed (INV-32). since is the true time of the last
// request of any client; after is the configured time. A lease table may be closed only when its
// files are durable and consumer.offset is up to date. Both take at most 60 s more:
// consumer.offset is written within 30 s, and synced within 30 s after that if it did not change. A
// partition with leases, or with skipped offsets that exist only in memory, stays open.
func (n *Node) Idle(since env.Instant, after time.Duration) {
	if !n.serving || n.closing {
		return
	}
	limit := after + after/4 + 2*committer.OffsetFileEvery + n.Interval + n.tick + 2*n.slack() + 5*time.Second
	for _, topic := range n.topics {
		for _, queue := range n.waiters[topic].live { // order-free: any parked request is enough
			if len(queue) > 0 {
				return // a partition with parked requests is not closed
			}
		}
	}
	for _, p := range n.order {
		_, open := p.model.Committed()
		if p.gone || !open && p.openLogs == 0 || p.model.Leases() > 0 || p.model.Skips() > 0 {
			continue
		}
		from := max(int64(since), p.movedAt, p.expiredAt, n.waitedAt, int64(n.booted), int64(n.pausedUntil))
		if unused := time.Duration(n.now() - from); unused > limit+limit/1_000_000*driftPPM {
			n.failPart(p, model.Violate("INV-32", "the partition was not used for %v and is not closed (lease table open: %t, logs open: %d); the limit is %v",
				unused, open, p.openLogs, after))
		}
	}
}
