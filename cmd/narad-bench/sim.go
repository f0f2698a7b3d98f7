package main

import (
	"fmt"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"narad/bench/report"
	"narad/sim/workload"
)

// simSpeed is the simulator's speed for one profile.
type simSpeed struct {
	Profile   workload.Profile `json:"profile"`
	Workers   int              `json:"workers"`
	Seeds     int              `json:"seeds"`
	Steps     float64          `json:"steps_per_second"`
	Simulated float64          `json:"simulated_seconds_per_second"`
	PerMinute float64          `json:"seeds_per_minute"`
	Length    time.Duration    `json:"mean_length_ns"` // mean simulated time per seed
}

func (a *app) simCommand() *cobra.Command {
	var each time.Duration
	var all bool
	c := &cobra.Command{
		Use: "sim", Short: "Measure the speed of the simulator", Args: cobra.NoArgs,
		Long: `Run simulations on one core and on all cores, and report steps, simulated seconds and seeds
per second. All checks are enabled, and the command fails if a seed does.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.report(cmd.Context(), "sim", func(string) ([]report.Section, error) {
				s, err := a.simSpeeds(each, all)
				return []report.Section{s}, err
			})
		},
	}
	c.Flags().DurationVar(&each, "time", 6*time.Second, "real time per row")
	c.Flags().BoolVar(&all, "all", false, "measure all profiles, not only the common ones")
	return c
}

func (a *app) simSpeeds(each time.Duration, all bool) (report.Section, error) {
	s := report.Section{Title: "Simulator", Table: report.Table{Columns: []string{
		"world", "cores", "seeds", "steps/s", "simulated s/s", "seeds/min", "mean length",
	}}}
	kinds := []workload.Profile{workload.NodeProfile, workload.LongProfile, workload.ChurnProfile}
	if all {
		kinds = workload.Profiles()
	}
	if a.quick {
		each, kinds = 200*time.Millisecond, kinds[:1]
	}
	var data []simSpeed
	workers := []int{1}
	if n := runtime.NumCPU(); n > 1 {
		workers = append(workers, n)
	}
	for _, kind := range kinds {
		for _, n := range workers {
			a.progress("sim: %s on %d cores", kind, n)
			r, err := simSpeedOf(kind, n, each)
			if err != nil {
				return s, err
			}
			data = append(data, r)
			s.Table.Add(string(r.Profile), r.Workers, r.Seeds, r.Steps, r.Simulated, r.PerMinute, r.Length)
		}
	}
	s.Data = data
	s.Notes = []string{"The “long” profile has three nodes, no faults, and lasts ten " +
		"simulated minutes."}
	return s, nil
}

// simSpeedOf runs one profile in campaigns of growing size until the time is up.
func simSpeedOf(kind workload.Profile, workers int, each time.Duration) (simSpeed, error) {
	old := runtime.GOMAXPROCS(workers)
	defer runtime.GOMAXPROCS(old)
	r := simSpeed{Profile: kind, Workers: workers}
	var steps int64
	var simulated time.Duration
	begin := time.Now()
	for next := 2 * workers; time.Since(begin) < each; next *= 2 {
		left := float64(each-time.Since(begin)) / float64(time.Since(begin)+1) * float64(r.Seeds)
		if r.Seeds > 0 {
			next = max(workers, min(next, int(left)))
		}
		c := workload.Campaign{Profile: kind, First: uint64(1 + r.Seeds), Seeds: next, Workers: workers}
		sum := c.Run(func(workload.Result) {})
		if len(sum.Failures) > 0 {
			first := sum.Failures[0]
			return r, fmt.Errorf("seed %d of the profile %s failed: %w", first.Seed, kind, first.Err)
		}
		r.Seeds += sum.Seeds
		steps += int64(sum.Total.Stats.Steps)
		simulated += sum.Simulated
	}
	seconds := time.Since(begin).Seconds()
	r.Steps, r.Simulated = float64(steps)/seconds, simulated.Seconds()/seconds
	r.PerMinute = float64(r.Seeds) / seconds * 60
	r.Length = simulated / time.Duration(r.Seeds)
	return r, nil
}
