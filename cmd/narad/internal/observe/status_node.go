package observe

import (
	"fmt"
	"time"

	"narad/engine"
)

// nodeStatus describes the node itself.
func (o *Observer) nodeStatus(now time.Time, totals *totalStatus) *nodeStatus {
	v := &o.vitals
	n := &nodeStatus{
		Name: o.config.Node, Version: o.config.Version, UptimeS: now.Sub(o.config.Started).Seconds(), Backlog: v.backlog.Load(),
		IntervalS: o.config.CommitInterval.Seconds(), Rates: o.rates.status(), Problems: []problem{},
	}
	if cause := v.walCause.Load(); cause != nil && v.walFailed.Load() {
		n.WALFailed = *cause
	}
	cache, disk := o.unpersisted()
	n.CacheS, n.DiskS = cache.Seconds(), disk.Seconds()
	if o.config.Raft != nil {
		n.Metastore = o.config.Raft().State
	}
	v.space.Lock()
	n.Available, n.Total = v.space.available, v.space.total
	v.space.Unlock()
	v.tree.Lock()
	n.DataBytes = v.tree.bytes
	v.tree.Unlock()
	for _, t := range v.current() {
		if t.Refused != "" {
			n.Problems = append(n.Problems, problem{true, "A topic cannot be served. " + t.Refused})
		}
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if p.Open {
				n.OpenLogs++
			}
			if p.Refused != "" && t.Refused == "" {
				n.Problems = append(n.Problems, problem{true, fmt.Sprintf("Partition %d of topic %s cannot be served. %s", p.Partition, t.Topic.Name, p.Refused)})
			}
		}
	}
	n.Full = v.diskFull.Load()
	n.check(totals)
	n.checkSpills(v.spillLogs())
	return n
}

// Thresholds for the page's warnings. docs/operations/observability.md has similar alerts.
const (
	backlogProblem = 50_000  // messages
	spaceProblem   = 1 << 30 // bytes
)

// check lists the problems that an operator should look at.
func (n *nodeStatus) check(totals *totalStatus) {
	report := func(severe bool, text string, args ...any) {
		n.Problems = append(n.Problems, problem{severe, fmt.Sprintf(text, args...)})
	}
	if n.WALFailed != "" {
		report(true, "The WAL has failed: every produce gets 500 until this process is restarted. %s", n.WALFailed)
	}
	if n.Full {
		report(true, "The disk is nearly full: every produce gets 503 until space is freed.")
	} else if n.Total > 0 && (n.Available < spaceProblem || n.Available < n.Total/20) {
		report(n.Available < spaceProblem/4, "The disk is nearly full.")
	}
	if n.Backlog > backlogProblem {
		report(false, "Messages are backing up in the WAL: partitions are not keeping up.")
	}
	if n.DiskS > 3*n.IntervalS+1 {
		report(false, "Consumer state on disk is %.0f s behind: a power loss would undo the acks from that period.", n.DiskS)
	}
	if n := totals.failingLedgers; n > 0 {
		report(true, "Ledgers that cannot be written: %d. A crash would undo their recent acks. The log gives the reason.", n)
	}
	if totals.Missed > 0 {
		report(false, "Retention has removed %d unconsumed messages.", totals.Missed)
	}
}

// maxSpillsShown limits how many spill logs the page names.
const maxSpillsShown = 5

// checkSpills lists the unavailable partitions.
func (n *nodeStatus) checkSpills(spills []engine.SpillLog) {
	for i, p := range spills {
		if i == maxSpillsShown {
			n.Problems = append(n.Problems, problem{true, fmt.Sprintf("%d more partitions are unavailable.", len(spills)-i)})
			return
		}
		text := fmt.Sprintf("Partition %d of %s is unavailable. %d spilled to %s", p.Partition, p.Topic, p.Messages, p.Dir)
		if p.Topic == "" {
			text = fmt.Sprintf("%d accepted messages cannot be read by this version. They are kept in %s", p.Messages, p.Dir)
		}
		if p.SinceMs > 0 {
			text += " since " + time.UnixMilli(p.SinceMs).UTC().Format(time.RFC3339)
		}
		if p.Err != nil {
			text += ": " + p.Err.Error()
		}
		n.Problems = append(n.Problems, problem{true, text + "."})
	}
}

// status returns the samples of the node.
func (r *rates) status() rateStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	return rateStatus{
		StepS: rateStep.Seconds(), Accepted: r.in.samples(), Stored: r.stored.samples(), Delivered: r.out.samples(), Acked: r.acked.samples(),
		SyncMs: r.syncing.samples(), Batch: r.batch.samples(), Backlog: r.backlog.samples(), Lag: r.lag.samples(), Late: r.late.samples(),
	}
}
