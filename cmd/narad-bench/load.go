package main

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"narad/bench/load"
	"narad/bench/report"
)

// serverFlags select the server to measure.
type serverFlags struct {
	url, narad string
	args       []string
	tls        bool
}

func (s *serverFlags) add(c *cobra.Command) {
	c.Flags().StringVar(&s.narad, "narad", "", naradUsage)
	c.Flags().StringArrayVar(&s.args, "server-arg", nil, "additional argument for the server; "+
		"can be repeated")
}

func (a *app) loadCommand() *cobra.Command {
	var server serverFlags
	var embedded, matrix bool
	var s load.Spec
	var mode string
	c := &cobra.Command{
		Use: "load", Short: "Measure throughput and latency, over HTTP or embedded", Args: cobra.NoArgs,
		Long: `Send messages through a server, measure throughput and latency, and check that no message is lost.

Without --url the command starts a new server. With --embedded it uses an engine in its own process.
With --matrix it runs every configuration in the benchmark report.

By default each client waits for a response before sending its next request. With --rate, messages
are scheduled at a constant rate, and latency is measured from the scheduled time.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if server.tls && (embedded || server.url != "") {
				return errors.New("--tls starts a server, so it cannot be used with --embedded or --url")
			}
			s.Mode = load.Mode(mode)
			if err := s.Validate(); err != nil {
				return err
			}
			if a.quick && !cmd.Flags().Changed("duration") {
				s.Duration = 300 * time.Millisecond
			}
			return a.report(cmd.Context(), "load", func(dir string) ([]report.Section, error) {
				if matrix {
					return a.loadMatrix(dir, server)
				}
				section, err := a.loadOnce(dir, s, server, embedded)
				return []report.Section{section}, err
			})
		},
	}
	server.add(c)
	f := c.Flags()
	f.StringVar(&server.url, "url", "", "URL of a running server, such as http://127.0.0.1:7942")
	f.BoolVar(&embedded, "embedded", false, "use an engine in this process instead of a server")
	f.BoolVar(&matrix, "matrix", false, "run every configuration of the benchmark report")
	f.BoolVar(&server.tls, "tls", false, "start the server with a certificate and use HTTPS; "+
		"the load generator then needs more CPU too")
	f.StringVar(&mode, "mode", "full", "operations to measure: produce, drain (consume and "+
		"ack), full (all three) or idle")
	f.IntVar(&s.Clients, "clients", 64, "number of connections; in full mode, half of them produce")
	f.IntVar(&s.Batch, "batch", 1, "messages per request")
	f.IntVar(&s.Size, "size", 1024, "payload size in bytes")
	f.IntVar(&s.Partitions, "partitions", 12, "number of partitions")
	f.IntVar(&s.Parked, "parked", 0, "number of additional consumers of the topic, in full mode")
	f.IntVar(&s.Elsewhere, "elsewhere", 0, "number of consumers waiting on other topics")
	f.Float64Var(&s.Rate, "rate", 0, "messages per second; 0 for as fast as possible")
	f.DurationVar(&s.Duration, "duration", 3*time.Second, "measurement time")
	f.IntVar(&s.Messages, "messages", 0, "number of messages in drain mode (default: automatic)")
	f.BoolVar(&s.Tracked, "tracked", false, "use a tracked topic")
	f.BoolVar(&s.Prepared, "prepared", false, "with --embedded: preallocate the WAL files")
	return c
}

func (a *app) loadOnce(dir string, s load.Spec, f serverFlags, embedded bool) (report.Section, error) {
	section := load.NewSection("Load")
	if embedded {
		r, err := load.RunEmbedded(s, filepath.Join(dir, "data"))
		return shown(section, r), err
	}
	server, err := a.server(dir, f)
	if err != nil {
		return section, err
	}
	r, err := load.RunServer(s, server)
	return shown(section, r), errors.Join(err, server.Stop())
}

// shown adds a result to the section, unless the run failed before the measurement.
func shown(s report.Section, r load.Result) report.Section {
	if r.Measured > 0 {
		load.AddRow(&s, r)
	}
	return s
}

// server returns the server named by --url, or starts a new one.
func (a *app) server(dir string, f serverFlags) (*load.Server, error) {
	if f.url != "" {
		return load.Remote(f.url)
	}
	path, err := load.FindServer(f.narad, dir)
	if err != nil {
		return nil, err
	}
	data, err := os.MkdirTemp(dir, "server-")
	if err != nil {
		return nil, err
	}
	if f.tls {
		return load.StartNaradTLS(path, data, f.args...)
	}
	return load.StartNarad(path, data, f.args...)
}

func (a *app) loadMatrix(dir string, f serverFlags) ([]report.Section, error) {
	return load.Matrix(load.MatrixOptions{
		Dir: dir, Quick: a.quick, Progress: a.progress,
		Server: func() (*load.Server, error) { return a.server(dir, f) },
	})
}
