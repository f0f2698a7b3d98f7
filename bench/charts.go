package bench

import (
	"fmt"
	"strings"

	"narad/bench/report"
)

// intervalPlots draws the median round of each figure, with the range of all rounds, and the limits
// that an interval must keep.
func (q Question) intervalPlots(all []summary) []report.Plot {
	plot := func(title, unit string, log bool) report.Plot {
		return report.Plot{Title: title, X: commitKey, Y: unit, LogX: true, LogY: log}
	}
	times := plot("99th percentiles", "ms", true)
	busy := plot("Time in fsyncs for acks", "%", false)
	rate := plot("Throughput", "messages/s", false)
	risk := plot("Acks at risk", "acks", true)
	syncs := plot("fsyncs", "per second", true)
	busy.Limit = &report.Limit{Name: fmt.Sprintf("at most %.0f%%", 100*maxBusy), Y: 100 * maxBusy}
	if q.Rate > 0 { // otherwise each interval is held to the others
		least, _ := q.wanted(summary{}, all)
		rate.Limit = &report.Limit{Name: "at least " + report.Number(least), Y: least}
	}
	for _, s := range all {
		add := func(p *report.Plot, series string, figure spread, scale float64) {
			p.AddRange(series, report.Milliseconds(s.interval), scale*figure.median, scale*figure.min, scale*figure.max)
		}
		add(&times, "ack on disk", s.toDiskMs, 1)
		add(&times, "produce", s.produceMs, 1)
		add(&busy, "busy", s.busy, 100)
		add(&rate, "acked", s.acked, 1)
		add(&risk, "power loss", s.powerLoss, 1)
		add(&risk, "process crash", s.crash, 1)
		add(&syncs, "all", s.syncs, 1)
		add(&syncs, "for acks", s.stateSyncs, 1)
	}
	return []report.Plot{busy, rate, times, risk, syncs}
}

// busyChart draws each interval's range of busy time beside the limit, as text.
func busyChart(all []summary) []string {
	const width = 60
	top := 2 * maxBusy
	for _, s := range all {
		top = max(top, s.busy.max)
	}
	column := func(share float64) int { return int(share/top*(width-1) + 0.5) }

	lines := []string{fmt.Sprintf("  %-7s %s| limit of %.0f%%", "busy", strings.Repeat(" ", column(maxBusy)), 100*maxBusy)}
	for _, s := range all {
		bar := []byte(strings.Repeat(".", width))
		for i := column(s.busy.min); i <= column(s.busy.max); i++ {
			bar[i] = '#'
		}
		bar[column(maxBusy)] = '|'
		lines = append(lines, fmt.Sprintf("  %-7v %s  %s", s.interval, bar, s.busy.percent()))
	}
	return lines
}
