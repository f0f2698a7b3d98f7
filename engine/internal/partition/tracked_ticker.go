package partition

import (
	"time"

	"narad/engine/event"
	"narad/env"
)

// A journal is late if a write takes lateTicks ticks, or a sync lateIntervals intervals. That is
// reported once per lateReportInterval.
const (
	lateTicks          = 4
	lateIntervals      = 2
	lateReportInterval = time.Minute
)

// ledgerTicker is the task that notices changes which must be written to the journals, and reports
// the journals that are late. It does no I/O.
type ledgerTicker struct {
	trackers     *trackers
	loop         *env.Loop
	lateReportAt env.Instant // the earliest time for the next LedgersLate
}

func (k *ledgerTicker) round() env.Instant {
	sh := k.trackers.shared
	now := sh.env.Now()
	tick := min(sh.opts.TickInterval, sh.opts.CommitInterval)
	awake := k.trackers.inRounds()
	if len(awake) == 0 {
		return env.Forever
	}
	var late event.LedgersLate
	for _, t := range awake {
		unwritten, unsynced, dirty := t.lag(now)
		if dirty && t.journalRetry.due(t) {
			t.p.durability.ledgerChanged(t)
		}
		isLate := unwritten >= lateTicks*tick || unsynced >= lateIntervals*sh.opts.CommitInterval
		if isLate && !t.journalRetry.failing.Load() { // LedgerFailed has reported the others
			late.Partitions++
			late.Unwritten = max(late.Unwritten, unwritten)
			late.Unsynced = max(late.Unsynced, unsynced)
		}
	}
	if late.Partitions > 0 && now >= k.lateReportAt {
		k.lateReportAt = now.Add(lateReportInterval)
		sh.emit(late)
	}
	return now.Add(tick)
}
