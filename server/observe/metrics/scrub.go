package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"narad/engine/private"
)

var (
	descScrubEnded = describe("scrub_last_completed_timestamp_seconds",
		"When the last scrub of this node ended, as Unix time; 0 if none has.")
	descScrubOverdue = describe("scrub_overdue_seconds",
		"How long ago the next scrub was due to begin, until it is complete; otherwise 0.")
	descScrubBytes  = describe("scrub_last_read_bytes", "Bytes that the last scrub has read.")
	descScrubUnread = describe("scrub_unread_partitions",
		"Partitions that the last scrub could not read because of errors that may pass.")
	descScrubDamaged = describe("scrub_damaged_partitions",
		"Partitions in which a scrub has found damage, by what has become of it. "+
			"One that was repaired counts until the next scrub begins.", "state")
)

var scrubStates = []private.ScrubState{
	private.ScrubLost, private.ScrubSettled, private.ScrubWaiting, private.ScrubNoIntactCopy,
	private.ScrubRepaired,
}

// Scrub describes the node's scrub. It is zero before Watch, and does no I/O.
func (m *Metrics) Scrub() private.ScrubStatus {
	if e := m.engine.Load(); e != nil {
		return e.Scrubber().Status()
	}
	return private.ScrubStatus{}
}

func (c *vitalsCollector) collectScrub(to chan<- prometheus.Metric) {
	s := c.m.Scrub()
	var last private.ScrubPass
	if s.Last != nil {
		last = *s.Last
	}
	gauge(to, descScrubEnded, float64(last.EndedMs)/1000)
	gauge(to, descScrubOverdue, float64(s.OverdueSeconds))
	gauge(to, descScrubBytes, float64(last.Bytes))
	gauge(to, descScrubUnread, float64(last.Unread))
	counts := map[private.ScrubState]int{}
	for _, f := range s.Findings {
		counts[f.State]++
	}
	for _, state := range scrubStates {
		gauge(to, descScrubDamaged, float64(counts[state]), string(state))
	}
}
