package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"narad/internal/textfile"
	"narad/internal/version"
	"narad/server/config"
	"narad/server/daemon"
	"narad/server/declare/terms"
	"narad/server/observe/eventlog"
)

// maxConfigFile is the maximum size of a config file in bytes.
const maxConfigFile = 1 << 20

// serveFlags lists the flags that set a config key.
var serveFlags = []struct{ name, key, usage string }{
	{"addr", "http.addr", "address to listen on, as host:port (NARAD_HTTP_ADDR)"},
	{"port", "http.port", "port to listen on, keeping the configured host"},
	{"sqs-addr", "sqs.addr", "address for the SQS API, as host:port (NARAD_SQS_ADDR)"},
	{"cluster-port", "cluster.port", "cluster port, keeping the configured host"},
	{"node-id", "cluster.node_id", "name of this node (NARAD_NODE_ID)"},
	{"data-dir", "storage.data_dir", "data directory (NARAD_DATA_DIR)"},
	{"topic-file", "topic.file", "YAML file of topics and queues to apply at start (NARAD_TOPIC_FILE)"},
	{"log-level", "log.level", "log level: debug, info, warn or error (NARAD_LOG_LEVEL)"},
	{"log-format", "log.format", "log format: json or text (NARAD_LOG_FORMAT)"},
	{"pprof-addr", "http.pprof_addr", "address for the pprof listener (NARAD_HTTP_PPROF_ADDR)"},
}

// serveRun is one run of "serve" or "server start".
type serveRun struct {
	app      *app
	file     string        // --config
	interval time.Duration // --consumer-offset-commit-interval
	print    bool          // --print-config
	check    bool          // --check-config
	nodes    []string      // --check-cluster
	loopback bool          // allow only loopback addresses
	fixed    []config.Flag // override all other sources
}

func (a *app) serveCommand() *cobra.Command {
	r := serveRun{app: a}
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a server",
		Long: `Run a server until it receives SIGINT or SIGTERM, or its terminal is closed. It then shuts down
gracefully, finishing in-flight requests and syncing consumer state. A second signal makes it exit
immediately.

Configuration comes from defaults, the --config file, the environment and flags, in increasing order
of precedence. docs/reference/config.md describes every key. --print-config shows the effective
values and their sources.

NARAD_DEV=true makes it a development server for a container: it needs no credentials, serves the
SQS API on port 9324, and logs as text. Anyone who can reach its ports has full access.

Without a certificate, and outside the container image, a server listens only on 127.0.0.1 unless
--addr says otherwise.

` + exitSection,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return r.runDefault(cmd.Flags()) },
	}
	r.addAllFlags(cmd.Flags())
	cmd.Flags().StringSliceVar(&r.nodes, "check-cluster", nil,
		"like --check-config, and also check that the running peers would accept this node, "+
			"and that the cluster has no members but these `nodes`")
	return cmd
}

// addAllFlags adds the flags of "serve" and "cluster join".
func (r *serveRun) addAllFlags(flags *pflag.FlagSet) {
	r.addCommonFlags(flags)
	for _, f := range serveFlags {
		flags.String(f.name, "", f.usage)
	}
	showServeDefaults(flags, nil)
}

// showServeDefaults adds the configuration's defaults to the help of those serveFlags that exist.
// dev has the values that --dev uses instead.
func showServeDefaults(flags *pflag.FlagSet, dev map[string]string) {
	d := config.Defaults()
	for name, value := range map[string]string{
		"addr": d.HTTP.Addr, "port": fmt.Sprint(devPort),
		"cluster-port": strings.TrimPrefix(d.Cluster.Addr, ":"), "node-id": "the host name",
		"data-dir": d.Storage.DataDir, "log-level": d.Log.Level, "log-format": d.Log.Format,
		"sqs-addr": "none", "topic-file": "none", "pprof-addr": "none",
		"consumer-offset-commit-interval": terms.Duration(d.Storage.CommitInterval),
	} {
		if other, ok := dev[name]; ok {
			value += "; with --dev, " + other
		}
		if flags.Lookup(name) != nil {
			showDefault(flags, name, value)
		}
	}
}

// addCommonFlags adds the flags that "server start" has too.
func (r *serveRun) addCommonFlags(f *pflag.FlagSet) {
	f.StringVar(&r.file, "config", "", "JSON config file")
	f.BoolVar(&r.print, "print-config", false,
		"print each effective config value and its source, then exit")
	f.BoolVar(&r.check, "check-config", false, "validate the configuration and exit")
	durationVar(f, &r.interval, "consumer-offset-commit-interval", 0,
		"how often consumer state is synced to disk, 10ms to 1m")
}

// runDefault is run with the defaults that the environment selects.
func (r *serveRun) runDefault(flags *pflag.FlagSet) error {
	from, err := containerMode()
	if err == nil {
		err = r.run(flags, from)
	}
	if err != nil {
		notifySystemd("STATUS=" + err.Error())
	}
	return err
}

// run loads the configuration, then prints it, validates it or runs the server.
func (r *serveRun) run(flags *pflag.FlagSet, from config.Sources) error {
	if err := r.addSources(flags, &from); err != nil {
		return err
	}
	c, err := config.Load(from)
	if err != nil {
		return usageError{err}
	}
	for _, l := range []struct{ key, addr string }{{"http.addr", c.HTTP.Addr}, {"sqs.addr", c.SQS.Addr}} {
		if r.loopback && l.addr != "" && !config.Loopback(l.addr) {
			return usagef("%s is %s (from %s), but a development server may only listen on "+
				`a loopback address; in a container, use "serve" with %s=true`,
				l.key, l.addr, c.Origin(l.key), envDev)
		}
	}
	if r.loopback && inImage() {
		c.Warnings = append(c.Warnings, "--dev listens on a loopback address, which a container "+
			"cannot publish: run the image with "+envDev+"=true and no command instead")
	}
	shown := c.Storage.DataDir // messages name the directory as the user wrote it
	if c.Storage.DataDir, err = expandHome(shown); err != nil {
		return err
	}

	switch {
	case r.print:
		return r.app.printConfig(c)
	case r.check || r.nodes != nil:
		if err := checkFiles(c); err != nil {
			return err
		}
		if r.nodes != nil {
			if err := daemon.CheckCluster(context.Background(), c, r.nodes); err != nil {
				return err
			}
		}
		return r.app.printWarnings(c)
	case underSystemd(): // the unit retries any failure but a usage error
		if err := cmp.Or(checkFiles(c), checkWritable(c.Storage.DataDir)); err != nil {
			return usageError{err}
		}
	}
	return r.app.serve(c, shown)
}

// checkFiles checks the files that c names. A running node survives bad ones, so they may otherwise
// show only at its restart.
func checkFiles(c *config.Loaded) error {
	if _, err := daemon.ClientCerts(c.HTTP); err != nil {
		return err
	}
	if err := checkPeerCerts(c); err != nil {
		return err
	}
	return daemon.CheckDeclared(c)
}

// checkPeerCerts loads the certificate for the cluster port, and adds a warning to c if peers would
// refuse it. That is not an error, because the node starts with it and reloads a better one.
func checkPeerCerts(c *config.Loaded) error {
	peer, err := daemon.PeerCerts(c)
	if peer == nil {
		return err
	}
	if err := peer.Current().VerifyOwn(); err != nil {
		c.Warnings = append(c.Warnings, fmt.Sprintf(
			"nodes that trust %s would refuse the certificate %s: %v",
			c.Security.TLSCAFile, c.Security.TLSCertFile, err))
	}
	return nil
}

// addSources adds the environment, the flags and the config file to from.
func (r *serveRun) addSources(flags *pflag.FlagSet, from *config.Sources) (err error) {
	from.Environ, from.ReadFile = os.Environ(), textfile.ReadBytes
	from.Hostname, _ = os.Hostname() // validated by config.Load
	from.Service = underSystemd()

	for _, f := range serveFlags {
		if flag := flags.Lookup(f.name); flag != nil && flag.Changed {
			set := config.Flag{Key: f.key, Name: "--" + f.name, Value: flag.Value.String()}
			from.Flags = append(from.Flags, set)
		}
	}
	if flags.Changed("consumer-offset-commit-interval") {
		if r.interval%time.Millisecond != 0 {
			return usagef("--consumer-offset-commit-interval is %s, but must be whole "+
				"milliseconds, 10ms to 1m", r.interval)
		}
		from.Flags = append(from.Flags, config.Flag{
			Key:   "storage.consumer_offset_commit_interval_ms",
			Name:  "--consumer-offset-commit-interval",
			Value: fmt.Sprint(r.interval.Milliseconds()),
		})
	}
	from.Flags = append(from.Flags, r.fixed...)

	from.FileName, from.File, err = readConfigFile(r.file)
	return err
}

// serve runs a server until it receives a signal. It replaces a.stderr with a lossy buffer, so that
// a slow log reader never blocks the server.
func (a *app) serve(c *config.Loaded, shownDir string) error {
	a.log = eventlog.NewOutput(a.stderr, func(to io.Writer, lines uint64) {
		newLogger(to, c.Log).Warn("dropped log lines: the log reader is gone or too slow",
			"lines", lines)
	})
	a.stderr = a.log
	log.SetOutput(a.log) // libraries use the standard logger
	logger := newLogger(a.stderr, c.Log)
	for _, w := range c.Warnings {
		logger.Warn("configuration: " + w)
	}

	restrictUmask()
	ctx, stop := a.untilSignal(logger)
	defer stop()
	addFallbackRoots() // for remotes, and for a collector of traces
	err := daemon.Run(ctx, daemon.Options{
		Config: c, DisplayDir: shownDir, Logger: logger, LogDropped: a.log.Dropped,
		Version: version.String(), TuneRuntime: true,
		// A node of a new cluster is ready only once the others have been started too.
		Listening: func() { notifySystemd("READY=1") },
		Serving:   func(addr string) { recordURL(c.HTTP, addr, logger) },
	})
	if err == nil {
		logger.Info("stopped; consumer state is durable")
	}
	return err
}

// newLogger returns a logger with the configured level and format.
func newLogger(to io.Writer, c config.Log) *slog.Logger {
	var level slog.Level
	if err := level.UnmarshalText([]byte(c.Level)); err != nil {
		panic(err) // validated by config.Load
	}
	options := &slog.HandlerOptions{Level: level}
	if c.Format == "text" {
		return slog.New(slog.NewTextHandler(to, options))
	}
	return slog.New(slog.NewJSONHandler(to, options))
}

// readConfigFile returns the name and the content for config.Sources. The content is nil only if
// name is empty.
func readConfigFile(name string) (string, []byte, error) {
	if name == "" {
		return "", nil, nil
	}
	text, err := textfile.ReadFile(name, maxConfigFile)
	switch {
	case errors.As(err, new(*fs.PathError)):
		return "", nil, usagef("cannot read the configuration file %s: %w", name, cause(err))
	case err != nil:
		return "", nil, usagef("the configuration file %w", err)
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
	return errors.Join(w.Flush(), a.printWarnings(c))
}

// printWarnings prints the warnings for a valid configuration.
func (a *app) printWarnings(c *config.Loaded) error {
	for _, w := range c.Warnings {
		if _, err := fmt.Fprintf(a.stderr, "warning: %s\n", w); err != nil {
			return err
		}
	}
	return nil
}

func (a *app) serverCommand() *cobra.Command {
	return group("server", "Run a development server, or report on a running one",
		a.serverStartCommand(), a.serverReadyCommand(), a.serverReportCommand())
}

// expandHome expands a leading "~/" to the home directory.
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

// cause returns the error without its path.
func cause(err error) error {
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err
	}
	return err
}
