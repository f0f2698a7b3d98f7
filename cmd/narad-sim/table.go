package main

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"narad/sim/campaign"
	"narad/sim/workload"
)

// table formats a campaign's statistics.
func table(s campaign.Summary, c campaign.Campaign) string {
	var b strings.Builder
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	row := func(name, format string, args ...any) {
		fmt.Fprintf(t, "%s\t%s\n", name, fmt.Sprintf(format, args...))
	}
	x := s.Total

	row("seeds", "%d from %d on, profile %s", s.Seeds, c.First, c.Profile)
	if c.Sample {
		row("", "%d of them sample the other profiles", c.Runs()-c.Seeds)
	}
	if s.Extra > 0 {
		row("", "%d of them were added to reach the goals", s.Extra)
	}
	if c.Twice {
		row("run twice", "%d with equal trace hashes, %d diverged%s",
			s.Seeds-len(s.Diverged), len(s.Diverged), seeds(s.Diverged))
	}

	row("simulated time", "%v in %v: %.0f times real time; %.0f times per core for runs under an hour",
		s.Total.Simulated.Round(time.Second), s.Real.Round(time.Millisecond),
		s.Total.Simulated.Seconds()/s.Real.Seconds(), s.ShortRatio())
	row("speed", "%.0f seeds a minute, %d at a time; median run %v of simulated time",
		float64(s.Seeds)/s.Real.Minutes(), workers(c), s.Median().Round(100*time.Millisecond))
	row("scheduler", "%d steps, %.2f million a second, %d starvations",
		x.Stats.Steps, float64(x.Stats.Steps)/s.Real.Seconds()/1e6, x.Stats.Starved)

	row("process crashes", "%d; seeds without one: %d", x.Stats.ProcessCrashes, s.WithoutProcessCrash)
	row("lying disks", "%d seeds ended early", s.EndedEarly)
	row("power losses", "%d", x.Stats.PowerLosses)
	row("crashes in recovery", "%d", x.RecoveryCrashes)
	row("graceful stops", "%d", x.GracefulStops)
	row("disk", "%d calls, %d stalls, %d unsynced sectors lost, %d writes torn, "+
		"%d directory entries lost, %d writes cut by a crash",
		x.Stats.DiskOps, x.Stats.Stalls, x.Stats.Losses.SectorsLost, x.Stats.Losses.TornWrites,
		x.Stats.Losses.NamesLost, x.Stats.PartialWrites)

	row("messages", "%d attempted, %d accepted, %d acked", x.Tried, x.Accepted, x.Acked)
	row("engine", "%d commits, %d leases, %d deliveries seen by clients; %d quiescence checks",
		x.Commits, x.Leases, x.Delivered, x.QuiescenceChecks)
	row("redeliveries", "%s", counts(x.Causes))
	row("corrupt records", "%d skipped", x.Corrupt)
	t.Flush()
	return b.String()
}

// seeds lists the seeds of failures as a suffix for their count, or returns "" if there are none.
func seeds(failures []workload.Result) string {
	if len(failures) == 0 {
		return ""
	}
	var list []string
	for _, f := range failures {
		list = append(list, fmt.Sprint(f.Seed))
	}
	return ": seeds " + strings.Join(list, " ")
}

// counts formats m as "key count" pairs, sorted by key.
func counts(m map[string]int) string {
	var parts []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		parts = append(parts, fmt.Sprintf("%s %d", k, m[k]))
	}
	if len(parts) == 0 {
		return "none"
	}
	return strings.Join(parts, ", ")
}

// workers returns the number of seeds run in parallel.
func workers(c campaign.Campaign) int {
	if c.Workers > 0 {
		return c.Workers
	}
	return runtime.GOMAXPROCS(0)
}
