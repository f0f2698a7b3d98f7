// Command narad-bench measures Narad on this machine.
//
//	narad-bench compare   Narad beside Redis, NATS, RabbitMQ and PostgreSQL
//	narad-bench cadence   the commit interval for your load: its fsyncs and acks at risk
//	narad-bench load      throughput and latency, over HTTP or embedded
//	narad-bench isolation a bystander's latency under each kind of attack
//	narad-bench scrub     what a background scrub costs a server under load
//	narad-bench width     how the cost of each feature grows with its size
//	narad-bench all       load and cadence, into one directory
//
// Each command prints tables. It can also write JSON and an HTML page with plots.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"narad/bench"
	"narad/bench/report"
	"narad/bench/volume"
	"narad/internal/version"
	"narad/server/declare/flagtext"
)

func main() {
	signals := []os.Signal{syscall.SIGINT, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // as it is under nohup
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(context.Background(), signals...)
	defer stop()
	a := &app{stdout: os.Stdout, stderr: os.Stderr}
	if err := a.root().ExecuteContext(ctx); err != nil {
		fmt.Fprintln(os.Stderr, a.failed(err))
		os.Exit(1)
	}
}

// passed prints the status line of a successful run.
func (a *app) passed() {
	fmt.Fprintf(a.stdout, "ok    %s in %s\n", a.measured, report.Duration(time.Since(a.began)))
}

// failed returns the final line of a failed run. An error before the measurement starts is a usage
// error.
func (a *app) failed(err error) string {
	if a.measured == "" {
		return fmt.Sprintf("narad-bench: %v", err)
	}
	took := report.Duration(time.Since(a.began))
	var at stoppedAt
	switch {
	case errors.As(err, &at):
		return fmt.Sprintf("stopped  %s after %s: %v", a.measured, took, at)
	case errors.Is(err, errStopped):
		return fmt.Sprintf("stopped  %s after %s", a.measured, took)
	}
	return fmt.Sprintf("FAIL  %s in %s: %v", a.measured, took, err)
}

// app holds the flags and the state that all commands share.
type app struct {
	stdout, stderr io.Writer
	dir            string
	modelled       bool // a volume takes the place of the disk
	model          volume.Model
	quick          bool
	json, html     string
	markdown, svg  string // set by the commands that write these formats
	profile        string
	measured       string    // the running command; empty before the measurement starts
	began          time.Time // start of the measurement
}

func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use: "narad-bench", Short: "Measure Narad on this machine", Args: cobra.NoArgs,
		SilenceUsage: true, SilenceErrors: true, Version: version.String(),
		RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	root.SetVersionTemplate("narad-bench {{.Version}}\n")
	f := root.PersistentFlags()
	f.StringVar(&a.dir, "dir", ".",
		"directory on the disk to measure; everything created there is removed afterwards")
	f.BoolVar(&a.quick, "quick", false,
		"run a brief smoke test; the results are meaningless")
	f.StringVar(&a.json, "json", "", "write the results as JSON to this file")
	f.StringVar(&a.html, "html", "", "write a page with plots to this file")
	f.StringVar(&a.profile, "cpuprofile", "",
		"write a CPU profile of this process to this file, for go tool pprof")
	root.AddCommand(a.offerVolume(a.cadenceCommand()), a.loadCommand(),
		a.isolationCommand(), a.attackCommand(), a.allCommand(), a.offerVolume(a.compareCommand()),
		a.volumeCommand(), a.scrubCommand(), a.widthCommand())
	flagtext.AdaptAll(root)
	return root
}

const quickNote = "With --quick, the results only show that the benchmark runs. Do not compare them."

// naradUsage is the help text for --narad.
const naradUsage = "narad binary for servers; default: the one next to this binary, " +
	"or a new build"

// buildsUsage is the help text for a --narad that may be repeated.
var buildsUsage = strings.Replace(naradUsage, ";", "; repeat it to compare builds;", 1)

// options returns the options for package bench.
func (a *app) options(dir string) bench.Options {
	return bench.Options{Dir: dir, Quick: a.quick, Progress: a.progress}
}

func (a *app) progress(format string, args ...any) {
	fmt.Fprintf(a.stderr, "%s  %s\n", time.Now().Format("15:04:05"), fmt.Sprintf(format, args...))
}

// report runs a benchmark in a temporary directory and writes its results with a description of the
// machine. On failure it writes the partial results.
func (a *app) report(
	ctx context.Context, name string, run func(dir string) ([]report.Section, error),
) error {
	if err := a.checkOutputDirs(); err != nil {
		return err
	}
	dir, err := filepath.Abs(a.dir)
	if err != nil {
		return err
	}
	if dir, err = os.MkdirTemp(dir, "narad-bench-"); err != nil {
		return fmt.Errorf("--dir: %w", err)
	}
	unmount := func() {}
	cleanUp := func() {
		unmount()
		removeAll(dir)
	}
	defer cleanUp()
	if a.modelled {
		undo, err := a.mountVolume(dir)
		if err != nil {
			return err
		}
		unmount = undo
	}

	r := &report.Report{Name: name, Command: commandLine(), Started: time.Now()}
	if r.Program, err = report.Program(); err != nil {
		return err
	}
	if r.Machine, err = report.Describe(dir); err != nil {
		return err
	}
	if a.modelled {
		r.Machine.FileSystem = "ext4 on " + a.model.String()
	}

	stop, err := startProfile(a.profile)
	if err != nil {
		return err
	}
	a.measured = "narad-bench " + name
	a.began = time.Now()
	r.Sections, err = untilDone(ctx, func() ([]report.Section, error) { return run(dir) })
	err = errors.Join(err, stop())
	cleanUp() // now, because writing to a closed pipe would end the process
	r.Seconds = time.Since(r.Started).Seconds()

	hasRows := func(s report.Section) bool { return len(s.Table.Rows) > 0 }
	if !slices.ContainsFunc(r.Sections, hasRows) {
		return err
	}
	if a.quick {
		last := &r.Sections[len(r.Sections)-1]
		last.Notes = append(last.Notes, quickNote)
	}
	if err := errors.Join(err, a.write(r)); err != nil {
		return err
	}
	a.passed()
	if conclusion := r.Conclusion(); conclusion != "" {
		fmt.Fprintln(a.stdout, conclusion)
	}
	return nil
}

// checkOutputDirs verifies that the directories of --json and --html exist, so that a typing error
// is reported before the measurement and not after it.
func (a *app) checkOutputDirs() error {
	outputs := []struct{ flag, path string }{{"--json", a.json}, {"--html", a.html}}
	for _, out := range outputs {
		dir := filepath.Dir(out.path)
		if info, err := os.Stat(dir); err != nil || !info.IsDir() {
			return fmt.Errorf("%s: there is no directory %s", out.flag, dir)
		}
	}
	return nil
}

// write prints r and writes it in every requested format, even if one of them fails.
func (a *app) write(r *report.Report) error {
	r.WriteText(a.stdout)
	page := func(w io.Writer) error { return report.WriteHTML(w, r) }
	markdown := func(w io.Writer) error {
		r.WriteMarkdown(w)
		return nil
	}
	return errors.Join(
		toFile(a.json, r.WriteJSON),
		toFile(a.html, page),
		toFile(a.markdown, markdown),
		toFile(a.svg, r.WriteSVG),
	)
}

var errStopped = errors.New("stopped")

// untilDone calls run, but returns as soon as ctx is done, because the process is then about to
// exit.
func untilDone(
	ctx context.Context, run func() ([]report.Section, error),
) ([]report.Section, error) {
	ended := make(chan struct{})
	var sections []report.Section
	var err error
	go func() {
		sections, err = run()
		close(ended)
	}()
	select {
	case <-ended:
		return sections, err
	case <-ctx.Done():
		return nil, errStopped
	}
}

// removeAll removes a directory. It retries, because an interrupted benchmark may still be creating
// files there, and a volume takes a moment to unmount.
func removeAll(dir string) {
	for range 100 {
		if os.RemoveAll(dir) == nil {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// startProfile writes a CPU profile to the named file until stop is called. It is a no-op if name
// is empty.
func startProfile(name string) (stop func() error, err error) {
	if name == "" {
		return func() error { return nil }, nil
	}
	f, err := os.Create(name)
	if err != nil {
		return nil, fmt.Errorf("--cpuprofile: %w", err)
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() error {
		pprof.StopCPUProfile()
		return f.Close()
	}, nil
}

// commandLine returns the command that repeats this run, omitting path flags.
func commandLine() string {
	words := []string{"narad-bench"}
	for i := 1; i < len(os.Args); i++ {
		name, _, hasValue := strings.Cut(os.Args[i], "=")
		switch name {
		case "--dir", "--json", "--html", "--out", "--narad", "--cpuprofile":
			if !hasValue {
				i++ // the value is the next argument
			}
		default:
			words = append(words, os.Args[i])
		}
	}
	return strings.Join(words, " ")
}

// toFile creates the named file and passes it to write. It does nothing if the name is empty.
func toFile(name string, write func(io.Writer) error) error {
	if name == "" {
		return nil
	}
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}
