package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"narad/internal/testcluster"
	"narad/sim/mutants"
	"narad/sim/torture"
)

type tortureFlags struct {
	config torture.Config
	report string
	mutant string
	proxy  bool
}

func parseTorture(args []string) (f tortureFlags, err error) {
	c := &f.config
	set := flag.NewFlagSet("narad-sim torture", flag.ContinueOnError)
	set.IntVar(&c.Kills, "kills", 200, "number of kills while the server serves; some recoveries are killed too")
	set.IntVar(&c.Topics, "topics", 3, "number of topics")
	set.IntVar(&c.Partitions, "partitions", 6, "partitions of each topic")
	set.IntVar(&c.Producers, "producers", 64, "number of producers")
	set.IntVar(&c.Consumers, "consumers", 64, "number of consumers")
	set.IntVar(&c.Rate, "rate", 800, "messages per second that the producers try to send")
	set.DurationVar(&c.Visibility, "visibility", 1500*time.Millisecond, "duration of a lease")
	set.DurationVar(&c.Window, "window", 2100*time.Millisecond, "largest age of an ack that a kill may undo: a tick of 100ms, plus time for a busy machine")
	set.BoolVar(&c.Pauses, "pauses", true, "pause the server now and then (SIGSTOP)")
	set.BoolVar(&c.Stops, "stops", true, "end every third life by SIGTERM, under load")
	set.BoolVar(&c.FaultyDisk, "disk", false, "let the disk fail and fill up now and then (needs /dev/fuse and root)")
	set.Uint64Var(&c.Seed, "seed", uint64(time.Now().UnixNano()), "seed of the clients and the killer; processes, networks and disks stay random")
	set.StringVar(&c.Binary, "binary", "", "the narad command to test (default: build it)")
	set.StringVar(&c.Dir, "dir", "", "directory of the server, on the file system to test (default: a temporary one)")
	set.StringVar(&f.report, "report", "", "write a page of HTML to this file")
	set.StringVar(&f.mutant, "mutant", "", "plant this bug of the catalogue in the server; the run should then report a violation")
	set.IntVar(&c.Nodes, "nodes", 1, "number of nodes: 1, or 3 to 9; in a cluster -kills counts all faults")
	set.StringVar((*string)(&c.Plan), "plan", "storm", "faults of a cluster: storm, calm, rolling, outage or replace")
	set.Int64Var(&c.Ballast, "ballast", 0, "bytes that the partitions of a cluster get first, for -plan replace")
	set.BoolVar(&c.Prompt, "prompt", false, "ack each message at once; otherwise consumers also nack, forget and keep some")
	set.BoolVar(&f.proxy, "proxy", false, "cut links by proxies, even if the machine allows network namespaces")
	set.Usage = func() {
		fmt.Fprintf(set.Output(), "usage: narad-sim torture [flags]\n\n")
		set.PrintDefaults()
	}
	if err := set.Parse(args); err != nil {
		return f, err
	}
	switch {
	case set.NArg() > 0:
		return f, fmt.Errorf("unexpected argument %q", set.Arg(0))
	case min(c.Kills, c.Topics, c.Partitions, c.Producers, c.Consumers, c.Rate) < 1 || c.Window <= 0:
		return f, errors.New("-kills, -topics, -partitions, -producers, -consumers, -rate and -window must be at least 1")
	case c.Visibility < 100*time.Millisecond || c.Visibility > time.Minute:
		return f, fmt.Errorf("-visibility is 100ms to 1m, not %v", c.Visibility)
	case c.Nodes != 1 && (c.Nodes < 3 || c.Nodes > 9):
		return f, fmt.Errorf("-nodes is 1, or 3 to 9, not %d", c.Nodes)
	case !c.Plan.Valid():
		return f, fmt.Errorf("-plan is storm, calm, rolling, outage or replace, not %q", c.Plan)
	case c.Nodes == 1 && (c.Plan != torture.Storm || c.Ballast != 0 || f.proxy):
		return f, errors.New("-plan, -ballast and -proxy need -nodes")
	case c.Nodes > 1 && (c.FaultyDisk || c.Partitions < c.Nodes):
		return f, errors.New("a cluster has no -disk, and needs as many -partitions as -nodes")
	case c.Binary != "" && f.mutant != "":
		return f, errors.New("-mutant builds the server itself: leave -binary away")
	}
	return f, nil
}

// runTorture kills a real server. See package torture.
func runTorture(args []string) int {
	f, err := parseTorture(args)
	if err != nil {
		return wrongUse("narad-sim torture", err)
	}
	if hub := f.chooseNetwork(); hub != nil {
		return runInstead(hub)
	}
	work, err := os.MkdirTemp("", "narad-torture-")
	if err == nil {
		err = f.prepare(work)
	}
	if err != nil {
		os.RemoveAll(work)
		fmt.Fprintln(os.Stderr, "narad-sim torture:", err)
		return 2
	}
	f.config.Progress = func(p torture.Progress) {
		if !watched() {
			return
		}
		fmt.Fprintf(os.Stderr, "\r\x1b[K%d/%d kills and %d of recoveries, %d accepted, %d acked, %v, %s ", p.Kills, p.Of, p.Starting, p.Accepted, p.Acked, p.Took.Round(time.Second), p.Phase)
	}
	ctx, stop := untilInterrupt()
	defer stop()
	defer finishing(ctx, "what clients still do, and the judgement,")()
	start := time.Now()
	r, err := torture.Run(ctx, f.config)
	clearLine()
	v := f.verdict(r, err)
	v.took, v.interrupted = time.Since(start), ctx.Err() != nil
	if len(v.failures) == 0 {
		os.RemoveAll(work)
	} else {
		fmt.Printf("the data is in %s\n", f.config.Dir)
	}
	if err := f.writeReport(r); err != nil {
		fmt.Fprintln(os.Stderr, "narad-sim torture:", err)
		return exitUsage
	}
	return v.write(os.Stdout)
}

// chooseNetwork finds a way to cut links. If it returns a command, the command makes the run
// instead.
func (f *tortureFlags) chooseNetwork() *exec.Cmd {
	if f.config.Nodes == 1 || f.config.Plan != torture.Storm {
		return nil
	}
	if f.config.Network = testcluster.Namespaces(); f.config.Network != nil {
		return nil
	}
	if hub, err := testcluster.InHub(); err == nil && !f.proxy {
		return hub
	}
	f.config.Network = testcluster.Proxies()
	return nil
}

// runInstead runs a command, passes interrupts on, and returns its exit status.
func runInstead(cmd *exec.Cmd) int {
	ctx, stop := untilInterrupt()
	defer stop()
	if err := cmd.Start(); err != nil {
		return wrongUse("narad-sim torture", err)
	}
	defer context.AfterFunc(ctx, func() { cmd.Process.Signal(os.Interrupt) })()
	cmd.Wait() // the exit status holds the result
	return cmd.ProcessState.ExitCode()
}

// prepare makes the directory of the server, and builds the server unless a binary is given.
func (f *tortureFlags) prepare(work string) (err error) {
	if f.config.Dir == "" {
		f.config.Dir = filepath.Join(work, "server")
	}
	if err := os.MkdirAll(f.config.Dir, 0o700); err != nil {
		return err
	}
	if f.config.Binary != "" {
		f.config.Binary, err = filepath.Abs(f.config.Binary)
		return err
	}
	f.config.Binary = filepath.Join(work, "narad")
	return build(f.mutant, "./cmd/narad", f.config.Binary, work)
}

// verdict prints the figures and returns the verdict.
func (f *tortureFlags) verdict(r *torture.Report, err error) verdict {
	v := verdict{
		what: "torture",
		next: fmt.Sprintf("go run ./cmd/narad-sim torture -seed %d -kills %d", f.config.Seed, f.config.Kills),
	}
	if c := f.config; c.Nodes > 1 {
		v.next += fmt.Sprintf(" -nodes %d -plan %s", c.Nodes, c.Plan)
	}
	if err != nil {
		v.failures = []string{err.Error()}
		return v
	}
	fmt.Print(r.Text())
	v.what = fmt.Sprintf("%d of %d lives of the server", r.Kills+r.Stops, f.config.Kills)
	if f.config.Nodes > 1 {
		v.what = fmt.Sprintf("%d kills, %d stops and %d cuts of %d nodes", r.Kills, r.Stops, r.Cuts, f.config.Nodes)
	}
	var kinds []string
	for _, text := range r.Violations {
		kinds = append(kinds, kindOf(errors.New(text)))
	}
	v.failures = tally(kinds, "place")
	if r.Undecided > 0 {
		v.failures = append(v.failures, fmt.Sprintf("%d histories not decided in time", r.Undecided))
	}
	return v
}

// writeReport writes the HTML page if the flags ask for it and there is a report.
func (f *tortureFlags) writeReport(r *torture.Report) error {
	if f.report == "" || r == nil {
		return nil
	}
	out, err := os.Create(f.report)
	if err != nil {
		return err
	}
	return errors.Join(r.HTML(out), out.Close())
}

// build builds a command of the module, with a mutant planted unless its name is empty. work is a
// directory for temporary files.
func build(mutant, command, binary, work string) error {
	root, err := moduleRoot()
	if err != nil {
		return err
	}
	args := []string{"build", "-o", binary}
	if mutant != "" {
		m, err := mutantCalled(mutant)
		if err != nil {
			return err
		}
		overlay, err := m.Overlay(root, work)
		if err != nil {
			return err
		}
		args = append(args, "-overlay", overlay)
	}
	compile := exec.Command("go", append(args, command)...)
	compile.Dir = root
	if out, err := compile.CombinedOutput(); err != nil {
		return fmt.Errorf("%s does not build: %w\n%s", command, err, out)
	}
	return nil
}

func mutantCalled(name string) (mutants.Mutant, error) {
	all, err := mutants.Load()
	if err != nil {
		return mutants.Mutant{}, err
	}
	for _, m := range all {
		if m.Name == name {
			return m, nil
		}
	}
	return mutants.Mutant{}, fmt.Errorf("no mutant is called %q; narad-sim mutants -list names them", name)
}
