package main

import (
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"narad/bench/load"
	"narad/bench/report"
	"narad/internal/testcluster"
)

// clusterBench starts real nodes on loopback for each experiment.
type clusterBench struct {
	*app
	narad, work string
	duration    time.Duration
}

func (a *app) clusterCommand() *cobra.Command {
	b := clusterBench{app: a}
	c := &cobra.Command{
		Use: "cluster [flow] [latency] [idle]", Short: "Compare a cluster on this machine with one node",
		ValidArgs: []string{"flow", "latency", "idle"}, Args: cobra.OnlyValidArgs,
	}
	c.RunE = func(_ *cobra.Command, names []string) error {
		if len(names) == 0 {
			names = c.ValidArgs
		}
		if a.quick {
			b.duration = 100 * time.Millisecond
		}
		return a.report(c.Context(), "cluster", func(dir string) ([]report.Section, error) {
			return b.run(dir, names)
		})
	}
	c.Flags().StringVar(&b.narad, "narad", "", naradUsage)
	c.Flags().DurationVar(&b.duration, "duration", 3*time.Second,
		"measured time of a flow; the other runs take four times as long")
	return c
}

// run performs the named experiments in dir, and stops at the first that fails.
func (b *clusterBench) run(dir string, names []string) (all []report.Section, err error) {
	b.work = dir
	b.narad, err = load.FindServer(b.narad, dir)
	if err != nil {
		return nil, err
	}

	experiments := map[string]func() (report.Section, error){
		"flow": b.flow, "latency": b.latency, "idle": b.idle,
	}
	for _, name := range names {
		s, err := experiments[name]()
		all = append(all, s) // even if it is incomplete
		if err != nil {
			return all, err
		}
	}
	return all, nil
}

// clusterRun is one row of a table.
type clusterRun struct {
	spec      load.Spec
	placement load.Placement
}

// measure executes runs on a fresh cluster.
func (b *clusterBench) measure(nodes int, runs ...clusterRun) (all []load.ClusterResult, err error) {
	dir, err := os.MkdirTemp(b.work, "cluster-")
	if err != nil {
		return nil, err
	}
	defer removeAll(dir)
	c, err := testcluster.Launch(testcluster.Config{Binary: b.narad, Dir: dir, Nodes: nodes})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	for _, r := range runs {
		b.progress("%d nodes, mode %s, consumers %s", nodes, r.spec.Mode, r.placement)
		result, err := load.RunCluster(r.spec, c.Nodes, r.placement)
		if err != nil {
			return nil, err
		}
		all = append(all, result)
	}
	return all, nil
}

// flow compares the throughput of three nodes with that of one.
func (b *clusterBench) flow() (report.Section, error) {
	s := report.Section{Title: "Full flow over three nodes and over one"}
	s.Notes = []string{"Target: at least 0.5 × one node, with 60 % consumed away from the owner."}
	s.Table.Columns = []string{
		"batch", "nodes", "consumers", "not at the owner", "messages/s",
		"× one node", "CPU µs/message", "end to end p50", "duplicates",
	}

	var data []load.ClusterResult
	for _, batch := range []int{1, 100} {
		spec := load.Spec{Mode: load.Full, Batch: batch, Duration: b.duration}
		if batch > 1 {
			spec.Clients = 18 // a node limits one identity to 1024 requested messages at a time
		}
		one, err := b.measure(1, clusterRun{spec, load.AtOneNode})
		if err != nil {
			return s, err
		}
		three, err := b.measure(3, clusterRun{spec, load.AtOneNode}, clusterRun{spec, load.Everywhere})
		if err != nil {
			return s, err
		}
		for _, r := range append(one, three...) {
			s.Table.Add(batch, r.Nodes, r.Placement, percent(r.Remote), r.Acked, r.Acked/one[0].Acked,
				r.CPU, r.Through.P50, r.Account.Duplicates)
			data = append(data, r)
		}
	}
	s.Data = data
	return s, nil
}

func percent(share float64) string { return fmt.Sprintf("%.0f %%", 100*share) }

// latency compares a consumer at its partition's owner with one at another node.
func (b *clusterBench) latency() (report.Section, error) {
	spec := load.Spec{Mode: load.Full, Clients: 2, Partitions: 3, Rate: 100, Duration: 4 * b.duration}
	all, err := b.measure(3, clusterRun{spec, load.AtOwner}, clusterRun{spec, load.OffOwner})

	s := report.Section{Title: "From produce to a parked consumer, 100 messages a second", Data: all}
	s.Notes = []string{"Target: at most 1.5 × the time at the owner. The producer is at a third node."}
	s.Table.Columns = []string{"consumer", "not at the owner", "p50", "× owner", "p99", "× owner", "max"}
	for _, r := range all {
		t, base := r.Through, all[0].Through
		s.Table.Add(r.Placement, percent(r.Remote), t.P50, t.P50.Seconds()/base.P50.Seconds(),
			t.P99, t.P99.Seconds()/base.P99.Seconds(), t.Max)
	}
	return s, err
}

// idle measures the CPU time that parked consumers cost a cluster.
func (b *clusterBench) idle() (report.Section, error) {
	const nodes = 4
	without := load.Spec{Mode: load.Idle, Duration: 4 * b.duration}
	with := without
	with.Elsewhere = 600
	all, err := b.measure(nodes, clusterRun{without, load.Everywhere}, clusterRun{with, load.Everywhere})

	s := report.Section{Title: "Parked consumers on four nodes without traffic", Data: all}
	s.Notes = []string{"Target: less than 0.01 extra cores per node."}
	s.Table.Columns = []string{"consumers", "cores per node", "extra"}
	for _, r := range all {
		s.Table.Add(r.Spec.Elsewhere, r.CoresUsed/nodes, (r.CoresUsed-all[0].CoresUsed)/nodes)
	}
	return s, err
}
