package compare

import (
	"fmt"
	"slices"
	"time"

	"narad/bench/report"
)

// restartCell holds the samples of one system in one row.
type restartCell []RestartSample

func restartCellOf(samples []RestartSample, s system, row string) restartCell {
	return slices.DeleteFunc(slices.Clone(samples), func(x RestartSample) bool {
		return x.System != s.name || x.Row != row
	})
}

func (c restartCell) values(of func(RestartSample) float64) (list []float64) {
	for _, s := range c {
		list = append(list, of(s))
	}
	return list
}

func (c restartCell) median(of func(RestartSample) float64) float64 {
	return report.Median(c.values(of))
}

// slowdowns returns the first p50 as a multiple of base's, in each round that both have.
func (c restartCell) slowdowns(base restartCell) (list []float64) {
	for _, s := range c {
		if i := slices.IndexFunc(base, func(b RestartSample) bool { return b.Round == s.Round }); i >= 0 {
			list = append(list, float64(s.FirstP50)/float64(base[i].FirstP50))
		}
	}
	return list
}

func (o Options) restartSection(systems []system, samples []RestartSample) report.Section {
	r, cache := o.Restart, "with its files in the page cache, as far as they fit"
	if r.Cold {
		cache = "with none of its files' contents in the page cache"
	}
	s := report.Section{Data: samples}
	s.Title = fmt.Sprintf("A restart with %d queues of %d × %d MiB", o.Queues, r.Partitions, r.StoredMiB)
	s.Table.Columns = []string{
		"restart", "stored", "read", "% of stored", "from disk", "ready", "first p50", "÷ empty",
		"usual p50", "normal after",
	}
	duration := func(ns float64) string { return report.Duration(time.Duration(ns)) }
	for _, row := range []string{withEmptyLogs, afterStop, afterKill} {
		if !slices.ContainsFunc(samples, func(x RestartSample) bool { return x.Row == row }) {
			continue
		}
		s.Table.Add(row, "", "", "", "", "", "", "", "", "")
		for _, sys := range systems {
			c := restartCellOf(samples, sys, row)
			if len(c) == 0 {
				continue
			}
			var stored, share, slowdown string
			if row != withEmptyLogs {
				stored = report.Bytes(c.median(func(x RestartSample) float64 { return float64(x.Stored) }))
				percent := func(x RestartSample) float64 { return 100 * float64(x.Read.Calls) / float64(x.Stored) }
				share = spread(c.values(percent), ratio)
				slowdown = spread(c.slowdowns(restartCellOf(samples, sys, withEmptyLogs)), ratio)
			}
			normal := spread(c.values(func(x RestartSample) float64 { return float64(x.Normal) }), duration)
			if slices.ContainsFunc(c, func(x RestartSample) bool { return x.GaveUp }) {
				normal = "≥ " + normal
			}
			s.Table.Add("· "+sys.name, stored,
				report.Bytes(c.median(func(x RestartSample) float64 { return float64(x.Read.Calls) })), share,
				report.Bytes(c.median(func(x RestartSample) float64 { return float64(x.Read.Disk) })),
				duration(c.median(func(x RestartSample) float64 { return float64(x.Ready) })),
				duration(c.median(func(x RestartSample) float64 { return float64(x.FirstP50) })), slowdown,
				duration(c.median(func(x RestartSample) float64 { return float64(x.UsualP50) })), normal)
		}
	}
	s.Notes = []string{
		fmt.Sprintf("Median (range) over the rounds. Rounds: %d. Each system has stored and acked messages "+
			"of %d KiB, and writes 1/%d as much again before the kill of each later round. It starts %s. "+
			"Once it is ready, a fleet sends %d messages of 1 KiB per second. RabbitMQ and PostgreSQL "+
			"have shared clients without TLS instead, and delete what is acked.",
			o.Rounds, r.MessageKiB, topUpDivisor, cache, r.Rate),
		"“read” is what the server's read calls returned until every queue had delivered, from sockets " +
			"too. “from disk” is what the disk delivered in that time, including read-ahead.",
		fmt.Sprintf("“first p50” is of the messages that were due in the load's first %[1]v, and “÷ empty” "+
			"divides it by that with empty logs in the same round. “usual p50” is of the last %[1]v with "+
			"empty logs. The latency is normal once the p50 of %d windows of %v in a row is at most %d "+
			"times that. “ready” and “normal after” count from the start of the process; “≥” means that "+
			"in some round the load ended first.",
			o.period(), windowsPerPeriod, o.period()/windowsPerPeriod, normalFactor),
	}
	return s
}
