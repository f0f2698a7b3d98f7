package compare

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"narad/bench/load"
	"narad/bench/report"
)

// String returns the knee's rate, unrounded.
func (k Knee) String() string {
	rate := humanize.Comma(int64(k.Rate)) + "/s"
	switch {
	case k.Rate == 0:
		return fmt.Sprintf("below %d/s", baseRate)
	case k.AtLeast:
		return "at least " + rate
	}
	return rate
}

// formatLatency formats nanoseconds, which are infinite if no message arrived.
func formatLatency(ns float64) string {
	if math.IsInf(ns, 1) {
		return "∞"
	}
	return report.Duration(time.Duration(ns))
}

// curveSection has a row and a point for each rate that most of a system's rounds reached.
func (o Options) curveSection(w workload, curves []Curve) report.Section {
	s := report.Section{Title: fmt.Sprintf("A sweep of %s on one node", w.name), Data: curves}
	if o.Nodes > 1 {
		s.Title = fmt.Sprintf("A sweep of %s on three nodes, with one copy or three (×3)", w.name)
	}
	s.Table.Columns = []string{"rate", "messages/s", "p50", "p99", "CPU µs", "cores", "client µs", "rounds", ""}
	const x, ms = "messages per second offered", float64(time.Millisecond)
	p50s := report.Plot{Title: w.name + ": p50 until delivery", X: x, Y: "ms", LogX: true, LogY: true}
	p99s := report.Plot{Title: w.name + ": p99 until delivery", X: x, Y: "ms", LogX: true, LogY: true}
	cpus := report.Plot{Title: w.name + ": CPU of the servers", X: x, Y: "µs per message", LogX: true}
	for _, c := range curves {
		s.Table.Add(c.System, "", "", "", "", "", "", "", "")
		for step, rate := range o.sweepRates() {
			acked := valuesAt(c.Rounds, step, load.Result.Messages)
			if 2*len(acked) <= len(c.Rounds) {
				break
			}
			median := func(of func(load.Result) float64) float64 {
				return report.Median(valuesAt(c.Rounds, step, of))
			}
			p50, p99 := medianAt(c.Rounds, step, p50Of), medianAt(c.Rounds, step, p99Of)
			cpu := median(func(r load.Result) float64 { return r.CPU })
			var mark string
			if rate == c.Knee.Rate && !c.Knee.AtLeast {
				mark = "knee"
			}
			s.Table.Add("· "+humanize.Comma(int64(rate))+"/s", report.Median(acked),
				formatLatency(p50), formatLatency(p99), cpu,
				fmt.Sprintf("%.2f", median(func(r load.Result) float64 { return r.CoresUsed })),
				median(func(r load.Result) float64 { return r.ClientCPU }), len(acked), mark)
			p50s.Add(c.System, float64(rate), p50/ms)
			p99s.Add(c.System, float64(rate), p99/ms)
			cpus.Add(c.System, float64(rate), cpu)
		}
	}
	s.Plots = []report.Plot{p50s, p99s, cpus}
	s.Notes = []string{
		fmt.Sprintf("Medians over the rounds. In each, a system gets new servers, and each rate is measured "+
			"for %v after a warm-up of %v, starting with empty queues. A round ends after %d slow rates in "+
			"a row, and counts as slow at all higher ones. p50 and p99 are the time from when a message "+
			"was due until its delivery. CPU µs (per message) and cores are those of the servers; client µs "+
			"is that of the client library and the load generator, on the same machine. CPU µs includes "+
			"the work that the servers finish after a step, which raises it at the lowest rates.",
			o.Duration, o.stepWarmUp(), slowSteps),
	}
	return s
}

// kneeSection has a row for each system.
func (o Options) kneeSection(w workload, curves []Curve) report.Section {
	s := report.Section{Title: "The knees of " + w.name}
	s.Table.Columns = []string{"system", "knee", "by round", "usual p50", "burst/s", "p50 after the burst"}
	var knees []string
	for _, c := range curves {
		var byRound, bursts, afterBurst []float64
		for _, r := range c.Rounds {
			byRound = append(byRound, float64(kneeOf(o.sweepRates(), r).Rate))
			bursts = append(bursts, r.AfterBurst.Spec.Burst.Rate)
			afterBurst = append(afterBurst, p50Of(r.AfterBurst))
		}
		s.Table.Add(c.System, c.Knee, spread(byRound, report.Number),
			formatLatency(medianAt(c.Rounds, 0, p50Of)), report.Median(bursts), spread(afterBurst, formatLatency))
		knees = append(knees, fmt.Sprint(c.System, " ", c.Knee))
	}
	s.Conclusion = fmt.Sprintf("The knees of %s: %s", w.name, strings.Join(knees, "; "))
	s.Notes = []string{
		fmt.Sprintf("A rate is slow if its p50 is at least %v above the usual one, which is that at %d/s, or "+
			"if less than %.0f %% of it is acked. The knee is the last rate before the first slow one, in the "+
			"medians above. “by round” is the median (range) of each round's own knee.",
			kneeMargin, baseRate, 100*sustainedShare),
		fmt.Sprintf("Each round ends with a burst of %v at its highest rate, and then returns to %d/s without "+
			"a pause. “p50 after the burst” is of the %[3]v that begins %[3]v after the burst's end.",
			o.Duration, baseRate, o.period()),
	}
	return s
}
