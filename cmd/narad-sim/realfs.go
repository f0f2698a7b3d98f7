package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/pflag"

	"narad/sim/check"
	"narad/sim/disk"
	"narad/sim/mutants"
	"narad/sim/realfs"
	"narad/sim/report"
)

// realfsFlags are the options of narad-sim realfs. See package realfs.
type realfsFlags struct {
	config      realfs.Config
	rounds      int
	personality string
	image       string
	mutantName  string
	mutant      mutants.Mutant // zero without --mutant
	json        bool
	forward     []string // the flags to pass on to a mutated binary
}

func (f *realfsFlags) register(set *pflag.FlagSet) {
	set.IntVar(&f.rounds, "rounds", 10, "number of rounds; each takes one data directory through several restarts")
	set.Uint64Var(&f.config.Seed, "seed", 1, "seed for the first round's clients, crash points and surviving data (scheduling stays random)")
	set.StringVar(&f.personality, "disk", "both", "power-loss model: adversarial, ordered, or both (alternating)")
	set.IntVar(&f.config.Sessions, "sessions", 2, "engine runs per round; each starts from a crash image of the previous one")
	set.IntVar(&f.config.Sessions, "lives", 2, "former name of --sessions")
	set.MarkHidden("lives")
	set.DurationVar(&f.config.Run, "run", 400*time.Millisecond, "load duration per run; at a few milliseconds most crash points are checked exhaustively")
	set.IntVar(&f.config.Cuts, "cuts", 5, "crash points per run, chosen at random file operations")
	set.IntVar(&f.config.Draws, "draws", 5, "power-loss images to sample per crash point")
	set.IntVar(&f.config.Enumerate, "enumerate", 16, "check a crash point exhaustively if it has at most `n` power-loss images")
	set.StringVar(&f.config.Dir, "dir", "", "parent directory on the file system under test (default: a temporary directory)")
	set.StringVar(&f.image, "image", "", "recheck the saved image in `dir`, then exit")
	set.StringVar(&f.mutantName, "mutant", "", "inject the mutant `name` first; the run should then report a violation")
	set.BoolVar(&f.json, "json", false, "print the counts as JSON")
}

func (f *realfsFlags) validate(set *pflag.FlagSet) (err error) {
	switch c := f.config; {
	case f.rounds < 1 || c.Sessions < 1 || c.Cuts < 1 || c.Draws < 1 || c.Enumerate < 1 || c.Run <= 0:
		return errors.New("--rounds, --sessions, --cuts, --draws, --enumerate and --run must be positive")
	case f.personality != "both" && f.personality != "adversarial" && f.personality != "ordered":
		return fmt.Errorf("--disk must be adversarial, ordered or both, not %q", f.personality)
	}
	if set.Changed("mutant") {
		f.mutant, err = findMutant(f.mutantName)
		f.forward = append([]string{"realfs"}, changedFlags(set)...)
	}
	return err
}

func (f *realfsFlags) run() int {
	switch {
	case f.mutant.Name != planted: // also with --image, because the bug may be in recovery
		return runMutated(f.mutant, f.forward)
	case f.image != "":
		return f.recheck()
	}
	return f.runRounds()
}

// recheck checks a saved image again.
func (f realfsFlags) recheck() int {
	start := time.Now()
	v, err := realfs.Recheck(f.image)
	if err != nil {
		return verdict{what: "the image", took: time.Since(start), failures: []string{err.Error()}}.write(os.Stdout)
	}
	fmt.Printf("%d messages delivered, %d offsets settled\n", v.Delivered, v.Settled)
	return verdict{what: "the image", took: time.Since(start)}.write(os.Stdout)
}

func (f realfsFlags) runRounds() int {
	var counts realfs.Counts
	if f.config.Dir == "" {
		dir, err := os.MkdirTemp("", "narad-realfs-")
		if err != nil {
			fmt.Fprintln(os.Stderr, "narad-sim realfs:", err)
			return 2
		}
		f.config.Dir = dir
		defer os.Remove(dir) // deliberately fails if it holds a failing image
	}
	ctx, stop := untilInterrupt()
	defer stop()
	p := newProgress(f.rounds, "rounds")
	defer announceInterrupt(ctx, p, "the current round")()
	start, seed := time.Now(), f.config.Seed
	v := verdict{missed: planted != ""}
	done := 0
	// An interrupt lets the current round finish.
	for ; done < f.rounds && ctx.Err() == nil && len(v.failures) == 0; done++ {
		f.config.Seed = seed + uint64(done)
		f.config.Personality = f.disk(f.config.Seed)
		if err := realfs.Round(f.config, &counts); err != nil {
			p.clear()
			fmt.Fprintf(os.Stderr, "round %d on an %v disk FAILED: %v\n", f.config.Seed, f.config.Personality, err)
			v.failures, v.next = []string{kindOf(err)}, f.next(err)
		}
		p.set(done+1, "%d images", counts.Images)
	}
	p.clear()
	v.what, v.took, v.interrupted = fmt.Sprintf("%d of %s", done, english.Plural(f.rounds, "round", "")), time.Since(start), done < f.rounds
	f.print(counts, v.took)
	if f.json {
		return v.write(os.Stderr)
	}
	if len(v.failures) == 0 {
		fmt.Print(checkTable(slices.Values([]check.Count{
			{Rules: "INV-02, 04, 11", Runs: counts.Images, What: "images recovered: no accepted message is missing"},
			{Rules: "INV-08", Runs: counts.Killed, What: "after a kill: only recent acks were undone"},
			{Rules: "INV-09", Runs: counts.Power, What: "after a power loss: only recent acks were undone"},
			{Rules: "INV-10", Runs: counts.Graceful, What: "after a graceful stop: no ack was undone"},
		})))
	}
	return v.write(os.Stdout)
}

func (f realfsFlags) disk(seed uint64) disk.Personality {
	if f.personality == "ordered" || f.personality == "both" && seed%2 == 0 {
		return disk.Ordered
	}
	return disk.Adversarial
}

// next returns the command that rechecks the failing image. The run that produced the image is not
// reproducible, but its recovery is.
func (f realfsFlags) next(err error) string {
	var failure *realfs.Failure
	if errors.As(err, &failure) {
		return command("realfs -image " + report.ShellQuote(failure.Dir))
	}
	// The failure came before any crash, so there is no image.
	return command(fmt.Sprintf("realfs -rounds 20 -seed %d -disk %s", f.config.Seed, f.personality))
}

func (f realfsFlags) print(c realfs.Counts, took time.Duration) {
	if f.json {
		json.NewEncoder(os.Stdout).Encode(c)
		return
	}
	fmt.Printf(`%s, %d runs, %v
  %d file changes and syncs, %d crash points (%d checked exhaustively)
  messages: %d attempted, %d accepted, %d acks accepted
  images: %d (kill %d, power loss %d, graceful stop %d)
  after recovery: %d messages delivered, %d offsets settled, %d acks lost
  oldest lost ack: %v before a kill, %v before a power loss
`, english.Plural(c.Rounds, "round", ""), c.Sessions, took.Round(time.Millisecond), c.Changes, c.Cuts, c.Enumerated, c.Messages, c.Accepted, c.Acks,
		c.Images, c.Killed, c.Power, c.Graceful, c.Delivered, c.Settled, c.Back,
		c.OldestKilled.Round(time.Millisecond), c.OldestPower.Round(time.Millisecond))
}
