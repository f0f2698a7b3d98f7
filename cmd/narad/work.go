package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/net/http/httpguts"

	"narad/client"
	"narad/cmd/narad/worker"
	"narad/internal/textfile"
	"narad/server/declare/flagtext"
)

// defaultDrain leaves time to end the jobs and release them within the 10 s of "docker stop".
const defaultDrain = 8 * time.Second

const workHelp = `Run a command, or POST to a URL, for each message of a topic. The worker renews the leases of
running jobs, waits out restarts of the server, and logs a line for each job to standard error.

One worker can serve several topics. They share --workers, and take turns by weight while they have
jobs: critical=5 starts five jobs for each one of a topic with the default weight of 1. A topic that
is missing, paused or forbidden is logged, and holds up no other. Options follow a topic after
commas, as in reports=1,max=2,timeout=10m:

    max=N             its jobs occupy at most N of the --workers
    timeout=DURATION  replaces --timeout for its jobs; 0 is unlimited
    hold              while one of its jobs is put off, this worker starts none of the others

A command runs without a shell, and its output passes through. It reads the payload from standard
input; a URL gets it as the body. The result decides what becomes of the job:

    command           URL                        the job
    status 0          2xx                        is acked
    status 65         422                        goes to the dead-letter topic; without one it fails
    status 75         429; 503 with Retry-After  is put off for Retry-After or 10 s, without a failure
    does not start    takes no connection        is released without a failure, and the worker waits
                      breaks off; 502; other 503 fails, but is dead-lettered only if it ran alone
    any other         any other                  fails, and is retried

The job's error is the end of standard error, or both ends of the response. A retry waits for the
topic's backoff, or else for 1 s, doubling up to 1 min. After a 502 or such a 503, the worker sends
HEAD requests until the application is back; only a POST is a job. Once 20 jobs in a row have not
succeeded, it starts jobs ever more slowly, until one does or --max-slowdown has passed.

    variable                    request header
    NARAD_JOB_TOPIC             X-Narad-Topic
    NARAD_JOB_PARTITION         X-Narad-Partition
    NARAD_JOB_OFFSET            X-Narad-Offset
    NARAD_JOB_KEY               X-Narad-Key
    NARAD_JOB_ID                X-Narad-Id               empty in a plain topic
    NARAD_JOB_DELIVERY_COUNT    X-Narad-Delivery-Count   from 1; 0 in a plain topic
    NARAD_JOB_HEADER_TRACE_ID   X-Narad-Header-Trace-Id  the message's header trace-id
    NARAD_JOB_HEADERS                                    all its headers, as a JSON object
    NARAD_JOB_ATTRIBUTE_COLOR   X-Narad-Attribute-Color  the SQS attribute Color, up to 1 KiB
    NARAD_JOB_EXTRA             X-Narad-Extra            what may not arrive under its name, as JSON
    NARAD_JOB_OMITTED           X-Narad-Omitted          how many values were too large to send

A value that such a name cannot carry comes in base64 instead, as in NARAD_JOB_KEY_BASE64 or
X-Narad-Key-Base64. A variable carries any UTF-8 text, and a header only printable ASCII. A request
has the message's header content-type as its Content-Type, and uses no redirect or proxy.

Extra looks like {"headers":{"trace_id":"7"},"attributes_base64":{"a b":"AA=="}}. It has the names
that a web server or a shell may drop or confuse, and the values that are too long. Beyond 4,000
bytes it continues in X-Narad-Extra-2 and so on. Only a key or an attribute is ever omitted.

No job gets the worker's credentials. A command inherits the environment without NARAD_USER and
Narad's passwords and secrets. To give it a login: -- env NARAD_USER=U NARAD_PASS_FILE=F COMMAND

SIGTERM, SIGQUIT and Ctrl-C let running jobs finish for --drain. After that, or after --timeout, a
command's process group gets SIGTERM, and SIGKILL a second later. If a renewal finds that the lease
has ended, as after "narad message rm --force", it has 5 s between the two. If the lease cannot be
renewed, both come before it can expire. It gets SIGKILL at once when the command exits, and on
Linux when the worker dies. Windows ends only the command.

Exit status:
  0  stopped by a signal or by --idle-timeout, whatever became of the jobs
  1  the command cannot be started, --metrics-addr is taken, or the server refuses the worker
  2  usage error
  3  a second signal interrupted the drain`

// workFlags are the flags of the work command.
type workFlags struct {
	worker.Options
	url         string
	headers     []string
	logFormat   string
	metricsAddr string
}

func (a *app) workCommand() *cobra.Command {
	var w workFlags
	cmd := &cobra.Command{
		Use:   "work TOPIC[=WEIGHT][,OPTION...]... [flags] (--url URL | -- COMMAND [ARG...])",
		Short: "Run a command or call a URL for each message",
		Long:  workHelp,
		Args: func(cmd *cobra.Command, args []string) error {
			hasCommand := cmd.ArgsLenAtDash() >= 1 && len(args) > cmd.ArgsLenAtDash()
			hasOnlyTopics := cmd.ArgsLenAtDash() < 0 && len(args) >= 1
			if w.url == "" && hasCommand || w.url != "" && hasOnlyTopics {
				return nil
			}
			return usagef("narad work needs a topic, and either --url or a command after --")
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			n := cmd.ArgsLenAtDash()
			if n < 0 {
				n = len(args)
			}
			topics, err := parseWorkTopics(args[:n])
			if err != nil {
				return err
			}
			return a.work(&w, topics, args[n:])
		},
	}
	f := cmd.Flags()
	f.IntVar(&w.Workers, "workers", 8, "how many jobs run at once, in all topics together (also --concurrency)")
	f.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if name == "concurrency" { // as in Sidekiq and Celery
			name = "workers"
		}
		return pflag.NormalizedName(name)
	})
	f.StringVar(&w.url, "url", "", "POST each job to this URL, instead of running a command")
	f.StringArrayVar(&w.headers, "header", nil,
		`"Name: value" to add to each request, or @FILE with one on each line (repeatable)`)
	durationVar(f, &w.Timeout, "timeout", 0, "fail a job that runs longer (default: unlimited)")
	durationVar(f, &w.Drain, "drain", defaultDrain,
		"how long running jobs may go on after a signal, before they are released")
	durationVar(f, &w.IdleTimeout, "idle-timeout", 0,
		"exit once no job has come for this long, unless a partition is down (default: never)")
	durationVar(f, &w.MaxSlowdown, "max-slowdown", client.DefaultMaxSlowdown,
		"how long the worker stays slow while no job succeeds; 0 never slows it down")
	f.StringVar(&w.metricsAddr, "metrics-addr", "",
		"serve /healthz, /readyz and /metrics at this host:port, without a login (default: none)")
	f.StringVar(&w.logFormat, "log-format", "text", "log format: text or json")
	flagtext.ZeroIs(f, "timeout", "unlimited")
	flagtext.ZeroIs(f, "idle-timeout", "never")
	flagtext.EmptyIs(f, "metrics-addr", "none")
	return cmd
}

func (w *workFlags) validate() error {
	switch {
	case w.Workers < 1:
		return usagef("--workers is %d, but must be at least 1", w.Workers)
	case min(w.Timeout, w.Drain, w.IdleTimeout, w.MaxSlowdown) < 0:
		return usagef("--timeout, --drain, --idle-timeout and --max-slowdown must not be negative")
	case w.logFormat != "text" && w.logFormat != "json":
		return usagef("--log-format is %q, but must be text or json", w.logFormat)
	case w.headers != nil && w.url == "":
		return usagef("--header needs --url")
	}
	if _, _, err := net.SplitHostPort(w.metricsAddr); err != nil && w.metricsAddr != "" {
		return usagef("--metrics-addr is %q, but must be host:port or :port", w.metricsAddr)
	}
	return nil
}

// work runs a worker until it is stopped.
func (a *app) work(w *workFlags, topics []client.WeightedTopic, command []string) error {
	if err := w.validate(); err != nil {
		return err
	}
	if os.Getpid() == 1 {
		return worker.RunUnderInit()
	}
	stderr := worker.NewOutput(a.stderr)
	handler, err := a.newJobHandler(w, command, stderr)
	if err != nil {
		return err
	}
	l, err := a.login()
	if err != nil {
		return err
	}
	addFallbackRoots() // for the server, and for --url
	c, err := l.Client(a.terminal(), client.Options{Name: "narad-work"})
	if err != nil {
		return err
	}
	defer c.Close()

	if w.metricsAddr != "" {
		if w.Metrics, err = net.Listen("tcp", w.metricsAddr); err != nil {
			return fmt.Errorf("--metrics-addr: %w", err)
		}
	}

	// Zero would select the client's defaults.
	w.Drain, w.MaxSlowdown = cmp.Or(w.Drain, time.Nanosecond), cmp.Or(w.MaxSlowdown, -1)
	a.stderr = stderr.Lines()
	w.Log = slog.New(slog.NewTextHandler(a.stderr, nil))
	if w.logFormat == "json" {
		w.Log = slog.New(slog.NewJSONHandler(a.stderr, nil))
	}
	// A container that is built on the image of php-fpm or nginx is stopped with SIGQUIT.
	ctx, stop := a.untilSignal(w.Log, syscall.SIGQUIT)
	defer stop()
	context.AfterFunc(ctx, stderr.BeginStop)
	return worker.Run(ctx, c, topics, handler, w.Options)
}

func (a *app) newJobHandler(
	w *workFlags, command []string, stderr *worker.Output,
) (worker.Handler, error) {
	if w.url == "" {
		return worker.NewCommand(command, a.rawOut, stderr)
	}
	header, err := parseRequestHeaders(w.headers)
	if err != nil {
		return nil, usagef("--header: %w", err)
	}
	endpoint, err := worker.NewEndpoint(w.url, header)
	if err != nil {
		return nil, usagef("--url: %w", err)
	}
	return endpoint, nil
}

// maxHeaderFile is the size in bytes of the largest file for --header.
const maxHeaderFile = 64 << 10

// parseRequestHeaders parses the values of --header. Its errors do not quote them, as they may be
// secrets.
func parseRequestHeaders(values []string) (http.Header, error) {
	header := http.Header{}
	for _, text := range values {
		lines := []string{text}
		if path, ok := strings.CutPrefix(text, "@"); ok {
			content, err := textfile.ReadFile(path, maxHeaderFile)
			if err != nil {
				return nil, err
			}
			isBlank := func(line string) bool { return strings.TrimSpace(line) == "" }
			if lines = slices.DeleteFunc(strings.Split(string(content), "\n"), isBlank); len(lines) == 0 {
				return nil, fmt.Errorf("%s has no header", path)
			}
		}
		for _, line := range lines {
			name, value, ok := strings.Cut(line, ":")
			if !ok || strings.Contains(name, "=") { // as in "narad pub"
				name, value, ok = strings.Cut(line, "=")
			}
			value = strings.TrimSpace(value)
			if !ok || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
				return nil, fmt.Errorf("a header must have the form %q", "Name: value")
			}
			header.Add(name, value)
		}
	}
	return header, nil
}
