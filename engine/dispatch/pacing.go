package dispatch

import (
	"math"
	"time"

	"narad/env"
)

// A commit costs one sync whether it stores one record or a thousand, so records linger in their
// queue to form batches. These constants bound the delay (WAL-23).
const (
	// commitSlots limits concurrent commits.
	commitSlots = 16
	// troubledSlots limits the concurrent commits to troubled partitions (Dispatcher.isTroubled).
	// Such partitions may number thousands and take a second each, so without the limit a healthy
	// partition would wait behind all of them.
	troubledSlots = 12
	// maxLinger is the longest that records linger while a slot is free.
	maxLinger = 50 * time.Millisecond

	// Awaited: consumers are waiting for the destination. The next commit starts immediately if
	// lingerRecords are queued or no commit is running. Otherwise the oldest record lingers for
	// twice the destination's commit latency, up to maxLinger.
	lingerRecords = 64

	// Keeping up: fewer than keptUpSlots commits are running, and fewer than keptUpQueued records
	// are queued in total. A lone record for an awaited destination then starts at once. Its
	// partition is one of many quiet ones, so no other record would join it.
	keptUpSlots  = commitSlots / 2
	keptUpQueued = 32

	// Busy: at least busyQueued records are queued in total, and the last busyCommits commits began
	// within busyWindow. The oldest record of each awaited destination then lingers for busyLinger.
	// A single client that produces, consumes and acks one message at a time starts just as many
	// commits, but never has busyQueued records queued and so never waits.
	busyQueued  = 8
	busyCommits = 8
	busyWindow  = 10 * time.Millisecond
	busyLinger  = 15 * time.Millisecond

	// Quiet: no consumer is waiting for the destination. Every concurrent sync slows the WAL's
	// syncs, and therefore the producers, so records linger for maxLinger. The exceptions are the
	// first record after maxLinger of idleness, and queues that reach quietRecords or quietBytes.
	// While quietSlots commits are running, the oldest record lingers for quietLinger.
	quietRecords = 256
	quietBytes   = 512 << 10
	quietSlots   = 2
	quietLinger  = 250 * time.Millisecond
)

// always is earlier than any clock reading.
const always env.Instant = math.MinInt64

// pacing decides when a queue's next commit starts.
type pacing struct {
	running  int                      // commits in flight that hold a slot
	troubled int                      // those among them that count against troubledSlots
	begun    [busyCommits]env.Instant // ring of recent commit start times
	begins   int                      // total commits started
	ended    env.Instant              // when the last commit ended
}

// gathered summarizes the records waiting in a queue.
type gathered struct {
	awaited        bool // consumers are waiting for the destination
	full           bool // the queue cannot grow
	records, bytes int
	oldest         env.Instant   // when the first record was queued
	latency        time.Duration // the destination's commit latency; 0 if unknown
}

// begin counts a commit that takes a slot.
func (p *pacing) begin(now env.Instant) {
	p.begun[p.begins%busyCommits] = now
	p.begins++
	p.running++
}

// hasSlot reports whether another commit may run.
func (p *pacing) hasSlot() bool { return p.running < commitSlots }

// dueAt returns when a queue's next commit may start, or [env.Forever] if another commit must
// finish first. queued is the number of records in all queues.
func (p *pacing) dueAt(g gathered, queued int, now env.Instant) env.Instant {
	switch {
	case !p.hasSlot():
		return env.Forever
	case !g.awaited:
		return p.quietDueAt(g, now)
	case g.records >= lingerRecords:
		return always
	case g.records == 1 && p.running < keptUpSlots && queued < keptUpQueued:
		return always
	case p.isBusy(queued, now):
		return g.oldest.Add(busyLinger)
	case p.running == 0:
		return always
	}
	return g.oldest.Add(min(maxLinger, 2*g.latency))
}

// isBusy reports whether commits are starting so often that lingering would form larger batches.
func (p *pacing) isBusy(queued int, now env.Instant) bool {
	first := p.begun[p.begins%busyCommits] // oldest of the last busyCommits
	return queued >= busyQueued && p.begins >= busyCommits && now < first.Add(busyWindow)
}

// quietDueAt is dueAt for a destination that no consumer is waiting for.
func (p *pacing) quietDueAt(g gathered, now env.Instant) env.Instant {
	afterPause := p.running == 0 && now >= p.ended.Add(maxLinger)
	switch {
	case p.running >= quietSlots:
		return g.oldest.Add(quietLinger)
	case g.records >= quietRecords, g.bytes >= quietBytes, afterPause, g.full:
		return always
	}
	return g.oldest.Add(maxLinger)
}
