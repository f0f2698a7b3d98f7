package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"narad/cmd/narad/internal/config"
)

// configFileMax is the largest configuration file, in bytes.
const configFileMax = 1 << 20

// serveFlags lists the flags that set a key of the configuration.
var serveFlags = []struct{ name, key, usage string }{
	{"addr", "http.addr", "address to listen on, as host:port (NARAD_HTTP_ADDR)"},
	{"port", "http.port", "port to listen on; does not change the host"},
	{"cluster-port", "cluster.port", "port for other nodes; does not change the host"},
	{"node-id", "cluster.node_id", "name of this node (NARAD_NODE_ID)"},
	{"data-dir", "storage.data_dir", "directory for all data (NARAD_DATA_DIR)"},
	{"log-level", "log.level", "lowest level to log: debug, info, warn or error (NARAD_LOG_LEVEL)"},
	{"log-format", "log.format", "format of the log: json or text (NARAD_LOG_FORMAT)"},
	{"pprof-addr", "http.pprof_addr", "separate address for the Go profiler (NARAD_HTTP_PPROF_ADDR)"},
}

// serveRun is one run of "serve" or "server start".
type serveRun struct {
	app      *app
	file     string        // --config
	interval time.Duration // --consumer-offset-commit-interval
	print    bool          // --print-config
	check    bool          // --check-config
	loopback bool          // allow only loopback addresses
	fixed    []config.Flag // win over all other sources
}

func (a *app) serveCommand() *cobra.Command {
	r := serveRun{app: a}
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a server",
		Long: `Run a server until it receives SIGINT or SIGTERM, or until its terminal is closed. Then the server
stops gracefully: it answers the running requests and makes consumer state durable. A second signal
ends it at once.

The values of the configuration come from defaults, the file given with --config, the environment
and flags. If several of them set a value, the later one in this list wins. docs/operators.md
describes all keys. --print-config shows the effective values and where they come from.

` + exitSection,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return r.run(cmd.Flags(), config.Sources{}) },
	}
	r.allFlags(cmd.Flags())
	return cmd
}

func (r *serveRun) allFlags(flags *pflag.FlagSet) {
	r.commonFlags(flags)
	for _, f := range serveFlags {
		flags.String(f.name, "", f.usage)
	}
}

func (r *serveRun) commonFlags(f *pflag.FlagSet) {
	f.StringVar(&r.file, "config", "", "configuration file in JSON")
	f.BoolVar(&r.print, "print-config", false, "print the effective configuration with the "+
		"origin of each value, and exit")
	f.BoolVar(&r.check, "check-config", false, "check the configuration and exit")
	f.DurationVar(&r.interval, "consumer-offset-commit-interval", 0,
		"time between two syncs of consumer state to disk, 10ms to 1m")
}

// run loads the configuration. Then it prints or checks the configuration, or runs the server.
func (r *serveRun) run(flags *pflag.FlagSet, from config.Sources) error {
	from.Environ = os.Environ()
	from.Hostname, _ = os.Hostname() // config.Load checks it
	for _, f := range serveFlags {
		if flag := flags.Lookup(f.name); flag != nil && flag.Changed {
			set := config.Flag{Key: f.key, Name: "--" + f.name, Value: flag.Value.String()}
			from.Flags = append(from.Flags, set)
		}
	}
	if flags.Changed("consumer-offset-commit-interval") {
		if r.interval%time.Millisecond != 0 {
			return usagef("--consumer-offset-commit-interval is %s, but must be whole "+
				"milliseconds, 10ms to 1m",
				r.interval)
		}
		from.Flags = append(from.Flags, config.Flag{
			Key: "storage.consumer_offset_commit_interval_ms", Name: "--consumer-offset-commit-interval",
			Value: fmt.Sprint(r.interval.Milliseconds()),
		})
	}
	from.Flags = append(from.Flags, r.fixed...)
	var err error
	if from.FileName, from.File, err = readConfigFile(r.file); err != nil {
		return err
	}
	c, err := config.Load(from)
	if err != nil {
		return usageError{err}
	}
	if r.loopback && !config.Loopback(c.HTTP.Addr) {
		return usagef("http.addr is %s (from %s), but a development server may only listen on "+
			"a loopback address",
			c.HTTP.Addr, c.Origin("http.addr"))
	}
	shown := c.Storage.DataDir
	if c.Storage.DataDir, err = expandHome(shown); err != nil {
		return err
	}
	switch {
	case r.print:
		return r.app.printConfig(c)
	case r.check:
		return r.app.checkedConfig(c)
	}
	return r.app.serve(c, shown)
}

func readConfigFile(name string) (string, []byte, error) {
	if name == "" {
		return "", nil, nil
	}
	f, err := os.Open(name)
	if err != nil {
		return "", nil, usagef("cannot read the configuration file %s: %w", name, cause(err))
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, configFileMax+1))
	switch {
	case err != nil:
		return "", nil, usagef("cannot read the configuration file %s: %w", name, cause(err))
	case len(text) > configFileMax:
		return "", nil, usagef("the configuration file %s is larger than %d bytes", name, configFileMax)
	case text == nil:
		text = []byte{}
	}
	return name, text, nil
}

// printConfig prints every key with its value and its origin.
func (a *app) printConfig(c *config.Loaded) error {
	w := tabwriter.NewWriter(a.stdout, 0, 8, 2, ' ', 0)
	fmt.Fprintln(w, "KEY\tVALUE\tFROM")
	for _, l := range c.Lines() {
		fmt.Fprintf(w, "%s\t%s\t%s\n", l.Key, l.Value, l.Origin)
	}
	return errors.Join(w.Flush(), a.checkedConfig(c))
}

// checkedConfig prints the warnings about a valid configuration.
func (a *app) checkedConfig(c *config.Loaded) error {
	for _, w := range c.Warnings {
		if _, err := fmt.Fprintf(a.stderr, "warning: %s\n", w); err != nil {
			return err
		}
	}
	return nil
}

func (a *app) serverCommand() *cobra.Command {
	return group("server", "Run a development server, or show the state of a server",
		a.serverStartCommand(), a.serverReportCommand())
}

// expandHome replaces "~/" at the start of a path by the home directory.
func expandHome(dir string) (string, error) {
	rest, ok := strings.CutPrefix(dir, "~/")
	if !ok {
		return dir, nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", fmt.Errorf("cannot find the home directory: set --data-dir")
	}
	return filepath.Join(home, rest), nil
}
