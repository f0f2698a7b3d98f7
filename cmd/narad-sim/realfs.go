package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/pflag"

	"narad/sim/disk"
	"narad/sim/realfs"
)

// realfsFlags are the options of narad-sim realfs. See package realfs.
type realfsFlags struct {
	config      realfs.Config
	rounds      int
	personality string
	image       string
	mutant      string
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
	set.StringVar(&f.mutant, "mutant", "", "inject the mutant `name` first; the run should then report a violation")
	set.BoolVar(&f.json, "json", false, "print the counts as JSON")
}

func (f *realfsFlags) validate(set *pflag.FlagSet) error {
	switch c := f.config; {
	case f.rounds < 1 || c.Sessions < 1 || c.Cuts < 1 || c.Draws < 1 || c.Enumerate < 1 || c.Run <= 0:
		return errors.New("--rounds, --sessions, --cuts, --draws, --enumerate and --run must be positive")
	case f.personality != "both" && f.personality != "adversarial" && f.personality != "ordered":
		return fmt.Errorf("--disk must be adversarial, ordered or both, not %q", f.personality)
	}
	set.Visit(func(flag *pflag.Flag) {
		if flag.Name != "mutant" {
			f.forward = append(f.forward, "--"+flag.Name+"="+flag.Value.String())
		}
	})
	return nil
}

func (f *realfsFlags) run() int {
	switch {
	case f.image != "":
		return f.recheck()
	case f.mutant != "":
		return f.runMutant()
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
	v := verdict{}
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
		return "go run ./cmd/narad-sim realfs -image " + failure.Dir
	}
	// The failure came before any crash, so there is no image.
	return fmt.Sprintf("go run ./cmd/narad-sim realfs -rounds 20 -seed %d -disk %s", f.config.Seed, f.personality)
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

// runMutant runs the same command in a build that contains the mutant.
func (f realfsFlags) runMutant() int {
	code, err := runMutated(f.mutant, append([]string{"realfs"}, f.forward...))
	if err != nil {
		fmt.Fprintln(os.Stderr, "narad-sim realfs:", err)
		return 2
	}
	if code == 1 {
		fmt.Printf("caught: %s; pass --mutant %s when rechecking the image, because the bug may be in recovery\n", f.mutant, f.mutant)
	}
	return code
}

// runMutated builds narad-sim with a mutant and runs it.
func runMutated(name string, args []string) (code int, err error) {
	dir, err := os.MkdirTemp("", "narad-mutant-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	binary := filepath.Join(dir, "narad-sim")
	if err := build(name, "./cmd/narad-sim", binary, dir); err != nil {
		return 0, err
	}
	run := exec.Command(binary, args...)
	run.Stdout, run.Stderr = os.Stdout, os.Stderr
	var exit *exec.ExitError
	if err := run.Run(); err != nil && !errors.As(err, &exit) {
		return 0, err
	}
	return run.ProcessState.ExitCode(), nil
}
