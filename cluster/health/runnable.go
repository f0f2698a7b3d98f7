package health

import (
	"time"

	"narad/cluster"
)

// Runnable returns how many jobs of a topic could run at once, given enough workers: those that are
// leased, and the waiting ones that nothing else holds back. It is 0 in a paused or fanout-only
// topic, and leaves out the partitions that are unavailable. stats must have all partitions, in
// order.
func Runnable(stats *cluster.TopicStats) int64 {
	t := &stats.Topic
	if t.DeliveryPaused || t.FanoutOnly {
		return 0
	}
	var leased, startable int64
	for i := range stats.Partitions {
		if p := &stats.Partitions[i]; p.Missing == "" {
			leased += int64(p.Leases)
			startable += startableIn(p, LimitsOf(t))
		}
	}

	if t.Concurrency > 0 {
		startable = min(startable, max(int64(t.Concurrency)-leased, 0))
	}
	if r := t.Rate; r.IsSet() {
		// A rate bounds the starts, and not how many jobs run. A second's worth on top of the
		// leased ones asks for more workers until the rate is used up.
		startable = min(startable, max(int64(r.N)/int64(r.Per/time.Second), 1))
	}
	if (t.Concurrency > 0 || t.Rate.IsSet()) && stats.Partitions[0].Missing != "" {
		startable = 0 // its node grants every lease
	}
	return leased + startable
}

// startableIn returns how many waiting messages a partition's own limits and keys would let start.
func startableIn(p *cluster.PartitionStats, l Limits) int64 {
	b := BacklogOf(&p.PartitionView)
	n := b.Waiting
	if p.Startable != nil {
		n = min(n, *p.Startable)
	}
	if l.InFlight > 0 {
		n = min(n, int64(max(l.InFlight-b.Leased, 0)))
	}
	switch b.Limit(l) {
	case LimitAckedAhead:
		return 0
	case LimitDying: // a few may have been read before the limit was reached
		return min(n, 1)
	}
	return n
}
