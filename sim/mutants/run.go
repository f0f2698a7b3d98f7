package mutants

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Outcome is the result of one attempt to catch a mutant.
type Outcome struct {
	Name   string `json:"name"`
	Title  string `json:"title"`
	Caught bool   `json:"caught"`
	// By names what caught the mutant: a requirement's ID, a test, or a kind of crash.
	By string `json:"by,omitempty"`
	// Check names the simulator's check that noticed, such as "check/durable", if one did.
	Check string `json:"check,omitempty"`
	// Expected reports whether the patch's header lists By. A mutant that another check caught may
	// not plant the bug that its header describes.
	Expected bool `json:"expected"`
	// Seed is the first failing seed, and Seeds the number that ran. Both are 0 for a mutant that
	// names tests.
	Seed  uint64 `json:"seed,omitempty"`
	Seeds int    `json:"seeds"`
	// CPUSeconds excludes the build.
	CPUSeconds float64 `json:"cpu_seconds"`
	// Error is the first line of the failure, or the reason why the mutant could not run.
	Error string `json:"error,omitempty"`
	// Files lists the source files that the patch changes.
	Files []string `json:"files"`
}

// Catcher returns what caught the mutant, with the name of the check if there is one.
func (o Outcome) Catcher() string {
	if o.Check == "" {
		return o.By
	}
	return o.By + " (" + o.Check + ")"
}

// The kinds of failure that this package tells apart, as narad-sim's JSON summary names them.
const (
	byAssertion = "assertion"
	byHang      = "hang"
	byPanic     = "panic"
	// A busy machine can leave a history undecided, so that says nothing about a mutant or a seed.
	byUndecided = "undecided"
)

// summary is the part of narad-sim's JSON summary that this package reads.
type summary struct {
	Seeds    int
	Hash     string
	Failures []failure
}

type failure struct {
	Seed                     uint64
	Kind, Rule, Check, Error string
}

// by returns the broken rule, or else the kind of the failure.
func (f failure) by() string { return cmp.Or(f.Rule, f.Kind) }

// readSummary reads the output of "narad-sim -json". The exit status cannot tell a catch from a
// mistake, because a panic and a usage error both exit with 2.
func readSummary(stdout, stderr []byte) (s summary, err error) {
	if json.Unmarshal(stdout, &s) == nil {
		s.Failures = slices.DeleteFunc(s.Failures, func(f failure) bool { return f.Kind == byUndecided })
		return s, nil
	}
	// A panic, a fatal error and the watchdog all print stacks. Anything else, such as a
	// misspelled profile, says nothing about the mutant.
	reason := firstLine(string(stderr))
	if !stackHeader.Match(stderr) {
		return s, fmt.Errorf("narad-sim gave no summary: %s", reason)
	}
	return summary{Failures: []failure{{Kind: byPanic, Error: reason}}}, nil
}

// stackHeader matches the first line of a goroutine's stack trace.
var stackHeader = regexp.MustCompile(`(?m)^goroutine \d+ `)

// Run builds the simulator with the mutant and runs up to the given number of seeds, starting at
// first, until one fails. root is the module root, and extra holds additional simulator arguments.
//
// A mutant that survives is not an error. An error means that the attempt says nothing about the
// mutant, for example because the patch is stale or the result does not compile.
func (m Mutant) Run(root string, seeds int, first uint64, extra ...string) (Outcome, error) {
	args := []string{
		"-json", "-failfast",
		"-seeds", strconv.Itoa(seeds),
		"-first", strconv.FormatUint(first, 10),
	}
	args = append(args, extra...)
	if m.Profile != "" {
		args = append(args, "-profile", m.Profile)
	}

	o := Outcome{Name: m.Name, Title: m.Title, Files: m.Files()}
	err := m.withOverlay(root, func(overlay string) error {
		// The binary goes beside the overlay, so that it is shared and removed with it.
		binary := filepath.Join(filepath.Dir(overlay), "narad-sim")
		if err := m.build(root, overlay, "-o", binary, "./cmd/narad-sim"); err != nil {
			return err
		}
		return o.simulate(m, m.command(binary, args...))
	})
	return o, err
}

// simulate runs a mutated simulator and records in o whether it caught the mutant.
func (o *Outcome) simulate(m Mutant, sim *exec.Cmd) error {
	var stdout, stderr bytes.Buffer
	sim.Stdout = &stdout
	sim.Stderr = &stderr
	runErr := sim.Run()
	o.CPUSeconds = cpuSeconds(sim)
	if failedToRun(runErr) {
		return runErr
	}
	s, err := readSummary(stdout.Bytes(), stderr.Bytes())
	if o.Seeds = s.Seeds; len(s.Failures) == 0 {
		return err
	}
	f := s.Failures[0]
	o.Caught, o.Seed, o.By, o.Check, o.Error = true, f.Seed, f.by(), f.Check, firstLine(f.Error)
	// An assertion stops a bug at its source, before the check that the header names can see it.
	o.Expected = slices.Contains(m.Expect, o.By) || f.Kind == byAssertion
	return nil
}

// failedToRun reports whether err, from running a command, is anything but its exit status.
func failedToRun(err error) bool {
	var exit *exec.ExitError
	return err != nil && !errors.As(err, &exit)
}

// cpuSeconds returns the CPU time of a finished command, or 0 if it did not start.
func cpuSeconds(cmd *exec.Cmd) float64 {
	if cmd.ProcessState == nil {
		return 0
	}
	used := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return used.Round(time.Millisecond).Seconds()
}

func firstLine(s string) string {
	line, _, _ := strings.Cut(s, "\n")
	return line
}

// goCommand builds or tests the source at root with an overlay. Building takes most of a mutant's
// time, so the compiler writes no debug information and collects garbage less often.
func goCommand(root, verb, overlay string, args ...string) *exec.Cmd {
	flags := []string{verb, "-overlay", overlay, "-gcflags=narad/...=-dwarf=false", "-ldflags=-s -w"}
	cmd := exec.Command("go", append(flags, args...)...)
	cmd.Dir = root
	// Environ sets PWD. Without it, Go would resolve a symbolic link in root and ignore the
	// overlay.
	cmd.Env = append(cmd.Environ(), "GOGC=400")
	return cmd
}
