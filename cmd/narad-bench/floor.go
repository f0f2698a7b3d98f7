package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"narad/bench/floor"
	"narad/bench/load"
	"narad/bench/report"
)

const floorTitle = "Produce over HTTP, compared with the floor"

// floorBytes is the size of the floor server's file.
const floorBytes = 128 << 20

func (a *app) floorCommand() *cobra.Command {
	var server serverFlags
	var size, partitions int
	c := &cobra.Command{
		Use: "floor", Short: "Compare produces with a minimal server",
		Args: cobra.NoArgs,
		Long: `Compare Narad's produce performance with the floor: a minimal server that also responds with
202 only once the message is on disk. The two servers take turns under the same load, and the
result is the median ratio.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.report(cmd.Context(), "floor", func(dir string) ([]report.Section, error) {
				http, err := a.floorHTTP(dir, server, size, partitions)
				return []report.Section{http}, err
			})
		},
	}
	server.add(c)
	c.Flags().IntVar(&size, "size", 1024, "message size in bytes")
	c.Flags().IntVar(&partitions, "partitions", 12, "number of partitions")
	return c
}

// floorServeCommand runs the floor server in its own process.
func (a *app) floorServeCommand() *cobra.Command {
	var addr, file string
	c := &cobra.Command{
		Use: "floor-serve", Short: "Run the floor server", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return serveFloor(cmd.Context(), addr, file) },
	}
	c.Flags().StringVar(&addr, "addr", "127.0.0.1:0", "address to listen on")
	c.Flags().StringVar(&file, "file", "", "file that the server creates and appends to")
	c.MarkFlagRequired("file")
	return c
}

func serveFloor(ctx context.Context, addr, file string) error {
	l, err := floor.Open(file, floorBytes)
	if err != nil {
		return err
	}
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return errors.Join(err, l.Close())
	}
	srv := &http.Server{Handler: l}
	go func() {
		<-ctx.Done()
		srv.Shutdown(context.Background())
	}()
	if err := srv.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil // leave the log open, because an append may still be in flight
}

// committerRest is how long a server keeps syncing consumer state after the last ack.
const committerRest = 1200 * time.Millisecond

// contest holds both servers' results for one client count.
type contest struct {
	Clients int             `json:"clients"`
	Narad   []load.Result   `json:"narad"` // one per turn
	Floor   []load.RawStats `json:"floor"` // one per turn
	Ratio   report.Ratio    `json:"ratio"` // median throughput ratio
}

func (a *app) floorHTTP(dir string, flags serverFlags, size, partitions int) (s report.Section, err error) {
	s = report.Section{Title: floorTitle, Table: report.Table{Columns: []string{
		"clients", "narad/s", "floor/s", "narad ÷ floor", "narad p50", "p99", "floor p50", "p99",
		"narad CPU µs", "floor CPU µs", "narad's deferred work",
	}}}
	s.Notes = []string{"Medians over all rounds. Narad's CPU time includes its deferred work: " +
		"dispatching messages to partitions and syncing them."}
	narad, err := a.server(dir, flags)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, narad.Stop()) }()
	low, err := startFloor(filepath.Join(dir, "floor.log"))
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, low.Stop()) }()
	plot := report.Plot{Title: "Produce over HTTP, " + fmt.Sprint(size) + " B", X: "clients", Y: "a second", LogX: true}
	ratio := report.Plot{Title: "Narad ÷ floor", X: "clients", Y: "ratio", LogX: true}
	var all []contest
	clients, turns, length := []int{1, 16, 64, 256}, 3, time.Second
	if a.quick {
		clients, turns, length = []int{1, 16}, 1, 150*time.Millisecond
	}
	for _, n := range clients {
		c := contest{Clients: n}
		for turn := range turns {
			a.progress("floor: %d clients, turn %d", n, turn+1)
			f, err := load.Raw(low, n, size, length)
			if err != nil {
				return s, err
			}
			spec := load.Spec{
				Mode: load.Produce, Clients: n, Size: size, Partitions: partitions, Duration: length,
			}
			r, err := load.RunServer(spec, narad)
			if err != nil {
				return s, err
			}
			narad.AwaitIdle(2 * time.Second)
			if !a.quick {
				time.Sleep(committerRest)
			}
			c.Narad, c.Floor = append(c.Narad, r), append(c.Floor, f)
		}
		all = append(all, c.row(&s.Table))
		last := &all[len(all)-1]
		plot.Add("narad", float64(n), last.median(func(i int) float64 { return last.Narad[i].Produced }))
		plot.Add("floor", float64(n), last.median(func(i int) float64 { return last.Floor[i].Rate }))
		ratio.Add("narad ÷ floor", float64(n), float64(last.Ratio))
	}
	s.Data, s.Plots = all, []report.Plot{plot, ratio}
	return s, nil
}

// median returns the median of a figure over all turns.
func (c *contest) median(of func(turn int) float64) float64 {
	list := make([]float64, len(c.Narad))
	for i := range list {
		list[i] = of(i)
	}
	return report.Median(list)
}

// row computes the ratio and adds a row to the table.
func (c contest) row(t *report.Table) contest {
	ratio := func(i int) float64 { return c.Narad[i].Produced / c.Floor[i].Rate }
	c.Ratio = report.Ratio(c.median(ratio))
	narad := func(of func(load.Result) float64) float64 {
		return c.median(func(i int) float64 { return of(c.Narad[i]) })
	}
	low := func(of func(load.RawStats) float64) float64 {
		return c.median(func(i int) float64 { return of(c.Floor[i]) })
	}
	t.Add(c.Clients,
		narad(func(r load.Result) float64 { return r.Produced }),
		low(func(f load.RawStats) float64 { return f.Rate }),
		c.Ratio,
		time.Duration(narad(func(r load.Result) float64 { return float64(r.Produce.P50) })),
		time.Duration(narad(func(r load.Result) float64 { return float64(r.Produce.P99) })),
		time.Duration(low(func(f load.RawStats) float64 { return float64(f.Latency.P50) })),
		time.Duration(low(func(f load.RawStats) float64 { return float64(f.Latency.P99) })),
		narad(func(r load.Result) float64 { return r.CPU }),
		low(func(f load.RawStats) float64 { return f.CPU }),
		time.Duration(narad(func(r load.Result) float64 { return float64(r.Deferred) })))
	return c
}

func startFloor(file string) (*load.Server, error) {
	host, err := load.FreePort()
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return load.Start(host, "/", self, "floor-serve", "--addr", host, "--file", file)
}
