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
		IntervalS: o.config.CommitInterval.Seconds(), Rates: o.rates.status(), Troubles: []trouble{},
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
			n.Troubles = append(n.Troubles, trouble{true, "A topic is refused as a whole. " + t.Refused})
		}
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if p.Open {
				n.OpenLogs++
			}
			if p.Refused != "" && t.Refused == "" {
				n.Troubles = append(n.Troubles, trouble{true, fmt.Sprintf("Partition %d of topic %s is refused. %s", p.Partition, t.Topic.Name, p.Refused)})
			}
		}
	}
	n.Full = v.diskFull.Load()
	n.judge(totals)
	n.judgeParked(v.parkedLogs())
	return n
}

// Limits of the trouble that the page shows. docs/observability.md has similar alerts.
const (
	backlogTrouble = 50_000  // messages
	spaceTrouble   = 1 << 30 // bytes
)

// judge lists the trouble that an operator should look at.
func (n *nodeStatus) judge(totals *totalStatus) {
	say := func(severe bool, text string, args ...any) {
		n.Troubles = append(n.Troubles, trouble{severe, fmt.Sprintf(text, args...)})
	}
	if n.WALFailed != "" {
		say(true, "The ingress log has failed: every produce is answered 500 until this process is restarted. %s", n.WALFailed)
	}
	if n.Full {
		say(true, "The disk is nearly full: every produce is answered 503 until there is room.")
	} else if n.Total > 0 && (n.Available < spaceTrouble || n.Available < n.Total/20) {
		say(n.Available < spaceTrouble/4, "The disk is nearly full.")
	}
	if n.Backlog > backlogTrouble {
		say(false, "Messages wait in the ingress log: partitions cannot take them as fast as they come.")
	}
	if n.DiskS > 3*n.IntervalS+1 {
		say(false, "Consumer state on the disk is %.0f s behind: a power loss would undo the acks of that time.", n.DiskS)
	}
	if totals.Missed > 0 {
		say(false, "Retention has removed %d messages that were not consumed.", totals.Missed)
	}
}

// parkedShown limits how many parked logs the page names.
const parkedShown = 5

// judgeParked names the partitions that take no messages.
func (n *nodeStatus) judgeParked(parked []engine.ParkedLog) {
	for i, p := range parked {
		if i == parkedShown {
			n.Troubles = append(n.Troubles, trouble{true, fmt.Sprintf("%d more partitions take no messages.", len(parked)-i)})
			return
		}
		text := fmt.Sprintf("Partition %d of %s takes no messages. %d wait in %s", p.Partition, p.Topic, p.Messages, p.Dir)
		if p.Topic == "" {
			text = fmt.Sprintf("%d accepted messages cannot be read by this version. They wait in %s", p.Messages, p.Dir)
		}
		if p.SinceMs > 0 {
			text += " since " + time.UnixMilli(p.SinceMs).UTC().Format(time.RFC3339)
		}
		if p.Err != nil {
			text += ": " + p.Err.Error()
		}
		n.Troubles = append(n.Troubles, trouble{true, text + "."})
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
