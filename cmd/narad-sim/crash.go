package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"narad/sim/crash"
	"narad/sim/report"
)

func crashCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "crash --workload COMMAND --check COMMAND",
		Short: "Test how any program recovers from a power loss",
		Long: `Run the workload once and record its file operations. Then build the states that
a power loss could have left at any instant, and run the check on each. The check
should open the store as a restart would, and exit with 0 if all is well.

Both are shell commands. They run in the directory under test, which starts empty
and is also given as $CRASH_DIR. Relative paths of programs and scripts, such as
./app, refer to your current directory, which is also given as $CRASH_ORIGIN.

To find lost writes, have the workload print a line that starts with "ack " each
time the store confirms one. The check gets the lines printed before the crash on
its standard input, and in the file $CRASH_ACKS.

Needs Linux and FUSE. The exit status is 0 if no state fails, 1 if one does, 2 if
the test could not run, and 130 if interrupted before any failure.
The guide is docs/guides/crash.md.`,
		Example: `  narad-sim crash --workload './app load' --check './app verify'

  # Finds the missing fsync:
  narad-sim crash --setup 'echo old > f' \
    --workload 'echo new > f.tmp && mv f.tmp f' --check 'grep -qx -e old -e new f'`,
	}
}

// crashFlags are the options of narad-sim crash. See package crash.
type crashFlags struct {
	config crash.Config
	faults []string
	json   bool
	report string
	replay string
}

func (f *crashFlags) register(set *pflag.FlagSet) {
	c := &f.config
	set.StringVar(&c.Workload, "workload", "", "`command` that writes to the store and exits")
	set.StringVar(&c.Check, "check", "", "`command` that recovers the store and exits with 0 if it is intact")
	set.StringVar(&c.Setup, "setup", "",
		"`command` that runs before the workload; what it writes is never lost")
	set.StringVar((*string)(&c.Model), "model", string(crash.POSIX),
		"what a power loss can undo: posix (anything not synced) or ext4")
	set.StringSliceVar(&f.faults, "faults", nil,
		"also run the workload with these `errors`: fsync (one fails), full (the disk fills up)")
	set.IntVar(&c.FaultRuns, "fault-runs", crash.DefaultFaultRuns,
		"runs per fault, each failing a different call")
	set.DurationVar(&c.Budget, "time", crash.DefaultBudget, "time budget for checking states")
	set.IntVar(&c.MaxStates, "states", 0, "stop after this many states (default: no limit)")
	set.IntVar(&c.MaxFailures, "max-failures", crash.DefaultMaxFailures,
		"stop after this many distinct failures")
	set.DurationVar(&c.CheckTimeout, "check-timeout", crash.DefaultCheckTimeout,
		"a check that takes longer has failed")
	set.DurationVar(&c.WorkloadTimeout, "workload-timeout", crash.DefaultWorkloadTimeout,
		"give up if the workload takes longer")
	set.IntVar(&c.Jobs, "jobs", 0, "checks to run in parallel, numbered by $CRASH_JOB (default: all cores)")
	set.Uint64Var(&c.Seed, "seed", 0, "seed for the order and sampling of states")
	set.StringVar(&c.Out, "out", "", "save failing states in `dir` (default: a new temporary directory)")
	set.StringVar(&c.Scratch, "scratch", "",
		"run the commands below `dir` (default: /dev/shm if it has room, or $TMPDIR)")
	set.BoolVar(&f.json, "json", false, "print the result as JSON")
	set.StringVar(&f.report, "report", "", "write an HTML report to `file`")
	set.StringVar(&f.replay, "replay", "", "run the check again on the failure saved in `dir`")
}

func (f *crashFlags) validate(*pflag.FlagSet) error {
	c := &f.config
	for _, name := range f.faults {
		fault := crash.Fault(name)
		if fault != crash.FailedSync && fault != crash.FullDisk {
			return fmt.Errorf("--faults takes fsync and full, not %q", name)
		}
		if !slices.Contains(c.Faults, fault) {
			c.Faults = append(c.Faults, fault)
		}
	}
	switch {
	case f.replay != "" && (c.Workload != "" || c.Setup != "" || f.report != ""):
		return errors.New("--replay cannot be combined with --workload, --setup or --report")
	case f.replay == "" && (strings.TrimSpace(c.Workload) == "" || strings.TrimSpace(c.Check) == ""):
		return errors.New("--workload and --check are required")
	case c.Model != crash.POSIX && c.Model != crash.Ext4:
		return fmt.Errorf("--model must be posix or ext4, not %q", c.Model)
	case min(c.Budget, c.CheckTimeout, c.WorkloadTimeout) <= 0:
		return errors.New("--time, --check-timeout and --workload-timeout must be positive")
	case min(c.FaultRuns, c.MaxFailures) < 1:
		return errors.New("--fault-runs and --max-failures must be at least 1")
	case c.MaxStates < 0 || c.Jobs < 0 || c.Jobs > 1024:
		return errors.New("--states must not be negative, and --jobs must be between 0 and 1024")
	}
	return nil
}

func (f *crashFlags) run() int {
	// Unlike elsewhere, a second signal does not kill the process, which would leave the mount
	// behind. Stopping takes no time, because the commands are killed.
	ctx, stop := signal.NotifyContext(context.Background(),
		os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	run := f.search
	if f.replay != "" {
		run = f.recheck
	}
	status, err := run(ctx)
	if err != nil {
		fmt.Fprintf(os.Stderr, "narad-sim crash: %v\n", err)
		return exitUsage
	}
	return status
}

// search records the workload, checks its crash states, and returns the exit status.
func (f *crashFlags) search(ctx context.Context) (int, error) {
	if f.report != "" {
		// Find out now, not after the search, whether the report can be written.
		file, err := os.OpenFile(f.report, os.O_WRONLY|os.O_CREATE, 0o644)
		if err != nil {
			return 0, err
		}
		file.Close()
		defer removeIfEmpty(f.report)
	}

	began := time.Now()
	bar := newTimedProgress(f.config.Budget)
	f.config.Progress = f.showProgress(bar)
	fmt.Fprintln(os.Stderr, "recording the workload")
	r, err := crash.Run(ctx, f.config)
	bar.clear()
	if err != nil {
		return 0, err
	}

	if f.report != "" {
		var page bytes.Buffer
		if err := report.CrashHTML(&page, r); err != nil {
			return 0, err
		}
		if err := os.WriteFile(f.report, page.Bytes(), 0o644); err != nil {
			return 0, err
		}
	}

	v := verdict{took: time.Since(began), interrupted: r.Stopped == crash.Interrupted}
	v.what = fmt.Sprintf("%s (%s model, %s)", english.Plural(r.States, "crash state", ""), r.Model, r.Stopped)
	if n := len(r.Failures); n > 0 {
		v.failures = []string{fmt.Sprintf("%s in %s",
			english.Plural(n, "distinct failure", ""), english.Plural(r.FailingStates, "state", ""))}
		v.next = r.Failures[0].Replay
	}

	if f.json {
		return v.write(os.Stderr), printCrashJSON(r)
	}
	for i, failure := range r.Failures {
		fmt.Println()
		failure.Write(os.Stdout, i+1)
	}
	fmt.Println()
	for _, note := range r.Notes {
		fmt.Printf("note  %s\n", note)
	}
	return v.write(os.Stdout), nil
}

// showProgress returns a callback for crash.Config.Progress that updates bar, and announces each
// failure once.
func (f *crashFlags) showProgress(bar *progress) func(*crash.Result) {
	announced := 0
	return func(r *crash.Result) {
		switch {
		case r.Seconds > 0:
			for ; announced < len(r.Failures); announced++ {
				bar.clear()
				fmt.Fprintf(os.Stderr, "found: %s\n", r.Failures[announced].Summary)
			}
			bar.set(int(r.Seconds), "%s states, %.0f/s, %s", humanize.Comma(int64(r.States)),
				float64(r.States)/r.Seconds, english.Plural(len(r.Failures), "failure", ""))
		case r.FaultRuns > 0:
			bar.set(0, "recorded %s with a fault", english.Plural(r.FaultRuns, "run", ""))
		default:
			fmt.Fprintf(os.Stderr, "recorded %s (%s) and %s; checking crash states for up to %v\n",
				english.Plural(r.Operations, "file operation", ""), english.Plural(r.Syncs, "sync", ""),
				english.Plural(r.Acks, "ack", ""), f.config.Budget)
		}
	}
}

// removeIfEmpty removes path if it is an empty regular file.
func removeIfEmpty(path string) {
	info, err := os.Lstat(path)
	if err == nil && info.Mode().IsRegular() && info.Size() == 0 {
		os.Remove(path)
	}
}

// recheck runs the check on the failure saved in --replay, and returns the exit status.
func (f *crashFlags) recheck(ctx context.Context) (int, error) {
	began := time.Now()
	o, err := crash.Replay(ctx, f.config, f.replay)
	if err != nil && ctx.Err() == nil {
		return 0, err
	}
	v := verdict{what: "1 crash state", took: time.Since(began), interrupted: err != nil}
	if o.Status != "" {
		v.failures = []string{"the check " + o.Status}
	}
	if f.json {
		return v.write(os.Stderr), printCrashJSON(o)
	}
	if o.Output != "" {
		fmt.Println(o.Output)
	}
	return v.write(os.Stdout), nil
}

func printCrashJSON(v any) error {
	out := json.NewEncoder(os.Stdout)
	out.SetEscapeHTML(false)
	out.SetIndent("", "  ")
	return out.Encode(v)
}
