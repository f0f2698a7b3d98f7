package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/pflag"

	"narad/internal/testutil/testcluster"
	"narad/sim/torture"
)

// tortureFlags are the options of narad-sim torture. See package torture.
type tortureFlags struct {
	config torture.Config
	report string
	mutant string
	proxy  bool
	again  []string // the flags that repeat this run
}

func (f *tortureFlags) register(set *pflag.FlagSet) {
	c := &f.config
	set.IntVar(&c.Kills, "kills", 200, "number of kills while serving; some recoveries are killed as well")
	set.IntVar(&c.Topics, "topics", 3, "number of topics")
	set.IntVar(&c.Tracked, "tracked", 1,
		"how many of the topics are tracked, with delays, retries and a dead-letter topic")
	set.IntVar(&c.Partitions, "partitions", 6, "partitions per topic")
	set.IntVar(&c.Producers, "producers", 64, "number of producers")
	set.IntVar(&c.Consumers, "consumers", 64, "number of consumers")
	set.IntVar(&c.Rate, "rate", 800, "target produce rate, in messages per second")
	set.DurationVar(&c.Visibility, "visibility", 1500*time.Millisecond, "visibility timeout")
	set.DurationVar(&c.Window, "window", 2100*time.Millisecond,
		"maximum age of an ack that a kill may lose: one 100ms tick plus slack for a busy machine")
	set.BoolVar(&c.Bursts, "bursts", true, "add many simultaneous calls on one client, which merges them")
	set.BoolVar(&c.Pauses, "pauses", true, "occasionally pause the server with SIGSTOP")
	set.BoolVar(&c.Stops, "stops", true, "end every third run with SIGTERM, under load")
	set.BoolVar(&c.FaultyDisk, "disk", false, "inject I/O errors and full disks (needs /dev/fuse and root)")
	set.Uint64Var(&c.Seed, "seed", 0,
		"seed for the faults; the clients and the timing stay random (default: from the clock)")
	set.StringVar(&c.Binary, "binary", "",
		"narad binary to test (default: build it, or without the source, the one beside this program)")
	set.StringVar(&c.Dir, "dir", "",
		"where to create the servers' directory, on the file system under test (default: the temporary directory)")
	set.StringVar(&f.report, "report", "", "write an HTML report to `file`")
	set.StringVar(&f.mutant, "mutant", "",
		"inject the mutant `name` into the server; the run should then report a violation")
	set.IntVar(&c.Nodes, "nodes", 1, "number of nodes: 1, or 3 to 9; in a cluster --kills counts all faults")
	set.StringVar((*string)(&c.Plan), "plan", "storm",
		"cluster fault plan: storm, calm, rolling, outage, replace, churn, deploy or wipe")
	set.BoolVar(&c.Replicated, "replicated", false, "give the topics three copies; --plan wipe implies it")
	set.Int64Var(&c.Ballast, "ballast", 0, "bytes to preload into the cluster's partitions, for --plan replace")
	set.BoolVar(&c.Prompt, "prompt", false,
		"ack every message immediately, instead of nacking, dropping or holding some")
	set.BoolVar(&f.proxy, "proxy", false,
		"partition the network with proxies even if network namespaces are available")
}

func (f *tortureFlags) validate(set *pflag.FlagSet) error {
	c := &f.config
	if !set.Changed("seed") {
		c.Seed = uint64(time.Now().UnixNano())
	}
	// The directory keeps a failed run's data, so the next run needs another.
	f.again = append(givenFlags(set, "seed", "dir"), fmt.Sprint("--seed=", c.Seed))
	switch {
	case min(c.Kills, c.Topics, c.Partitions, c.Producers, c.Consumers, c.Rate) < 1 || c.Window <= 0:
		return errors.New("--kills, --topics, --partitions, --producers, --consumers, --rate and --window must be positive")
	case c.Tracked < 0 || c.Tracked > c.Topics:
		return fmt.Errorf("--tracked must be between 0 and --topics, not %d", c.Tracked)
	case c.Visibility < 100*time.Millisecond || c.Visibility > time.Minute:
		return fmt.Errorf("--visibility must be between 100ms and 1m, not %v", c.Visibility)
	case c.Nodes != 1 && (c.Nodes < 3 || c.Nodes > 9):
		return fmt.Errorf("--nodes must be 1, or 3 to 9, not %d", c.Nodes)
	case !c.Plan.Valid():
		return fmt.Errorf("--plan must be storm, calm, rolling, outage, replace, churn, deploy or wipe, not %q", c.Plan)
	case c.Nodes == 1 && (c.Plan != torture.Storm || c.Ballast != 0 || f.proxy || c.Replicated):
		return errors.New("--plan, --ballast, --proxy and --replicated require --nodes")
	case c.Replicated && !c.Plan.Replicable():
		return errors.New("--replicated requires --plan calm, rolling, replace, deploy or wipe")
	case c.Nodes > 1 && (c.FaultyDisk || c.Partitions < c.Nodes):
		return errors.New("a cluster does not support --disk, and needs at least as many --partitions as --nodes")
	case c.Binary != "" && f.mutant != "":
		return errors.New("--mutant and --binary are mutually exclusive")
	}
	return nil
}

func (f *tortureFlags) run() int {
	if hub := f.chooseNetwork(); hub != nil {
		return runInstead(hub)
	}
	work, err := os.MkdirTemp("", "narad-torture-")
	if err != nil {
		return cannotRun(err)
	}
	if err := f.prepare(work); err != nil {
		os.RemoveAll(work)
		return cannotRun(err)
	}

	bar := newProgress(f.config.Kills, "kills")
	f.config.Progress = func(p torture.Progress) {
		bar.set(p.Kills, "+%d in recovery, %d accepted, %d acked, %s", p.Starting, p.Accepted, p.Acked, p.Phase)
	}
	ctx, stop := untilInterrupt()
	defer stop()
	stopAnnouncing := announceInterrupt(ctx, bar, "the clients and the history check")
	defer stopAnnouncing()

	start := time.Now()
	r, err := torture.Run(ctx, f.config)
	bar.clear()

	v, reportErr := f.verdict(r, err)
	v.took = time.Since(start)
	v.interrupted = ctx.Err() != nil
	if len(v.failures) == 0 {
		os.RemoveAll(f.config.Dir)
		os.RemoveAll(work)
	} else {
		fmt.Printf("data kept in %s\n", f.config.Dir)
		if err := f.saveHistory(r); err != nil {
			cannotRun(err) // the verdict stands without it
		}
	}
	if reportErr != nil {
		return cannotRun(reportErr)
	}
	return v.write(os.Stdout)
}

// chooseNetwork picks a way to partition the network. If it returns a command, the caller must run
// that instead: it repeats this command line inside a network namespace.
func (f *tortureFlags) chooseNetwork() *exec.Cmd {
	if f.config.Nodes == 1 || !f.config.Plan.CutsLinks() {
		return nil
	}
	f.config.Network = testcluster.Namespaces()
	if f.config.Network != nil {
		return nil
	}
	if hub, err := testcluster.InHub(); err == nil && !f.proxy {
		return hub
	}
	f.config.Network = testcluster.Proxies()
	return nil
}

// runInstead runs cmd, forwards interrupts to it, and returns its exit status.
func runInstead(cmd *exec.Cmd) int {
	ctx, stop := untilInterrupt()
	defer stop()
	if err := cmd.Start(); err != nil {
		return usageError("narad-sim torture", err)
	}
	stopForwarding := context.AfterFunc(ctx, func() { cmd.Process.Signal(os.Interrupt) })
	defer stopForwarding()
	cmd.Wait() // the exit status holds the result
	return cmd.ProcessState.ExitCode()
}

// prepare creates the server directory, and builds the server unless a binary was given.
func (f *tortureFlags) prepare(work string) (err error) {
	// The run kills servers and wipes their disks, so it must not find a real one's data in --dir.
	parent := cmp.Or(f.config.Dir, work)
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return err
	}
	if f.config.Dir, err = os.MkdirTemp(parent, "narad-torture-"); err != nil {
		return err
	}
	if f.config.Binary != "" {
		f.config.Binary, err = filepath.Abs(f.config.Binary)
		return err
	}
	// In a checkout, a binary beside this one may be older than the source.
	if _, err := moduleRoot(); err != nil && f.mutant == "" {
		f.config.Binary, err = releasedServer()
		return err
	}
	f.config.Binary = filepath.Join(work, "narad")
	return build(f.mutant, "./cmd/narad", f.config.Binary, work)
}

// releasedServer returns the narad binary that an archive or a package puts beside this program.
func releasedServer() (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	path, err := exec.LookPath(filepath.Join(filepath.Dir(self), "narad"))
	if err != nil {
		return "", fmt.Errorf("without Go and a checkout, name the server with --binary: %w", err)
	}
	return path, nil
}

// verdict prints the results, writes the report, and returns the verdict. runErr is that of the
// run.
func (f *tortureFlags) verdict(r *torture.Report, runErr error) (verdict, error) {
	v := verdict{
		what:   "torture",
		next:   command("torture " + strings.Join(f.again, " ")),
		missed: f.mutant != "", // unless there are failures, which take precedence
	}
	if runErr != nil {
		v.failures = []string{runErr.Error()}
		return v, nil
	}

	v.what = english.Plural(r.Kills+r.Stops, "server run", "")
	if f.config.Nodes > 1 {
		v.what = fmt.Sprintf("%s, %s and %s on %d nodes", english.Plural(r.Kills, "kill", ""),
			english.Plural(r.Stops, "stop", ""), english.Plural(r.Cuts, "network partition", ""), f.config.Nodes)
	}
	fmt.Print(r.Table())
	page := historyPage{Command: "torture", Figures: r.Table(), Verdict: r.Verdict}
	err := page.judge(os.Stdout, &v, "", f.report)
	return v, err
}

// saveHistory keeps a failed run's history beside its data, for narad-sim check.
func (f *tortureFlags) saveHistory(r *torture.Report) error {
	if r == nil {
		return nil
	}
	path := filepath.Join(f.config.Dir, "history.jsonl")
	if err := writeFileWith(path, r.History.Write); err != nil {
		return err
	}
	fmt.Printf("history kept in %s\n", path)
	return nil
}
