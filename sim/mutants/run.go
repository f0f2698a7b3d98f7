package mutants

import (
	"bytes"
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

// report is the part of narad-sim's JSON summary that this package reads.
type report struct {
	Seeds    int `json:"seeds"`
	Failures []struct {
		Seed  uint64 `json:"seed"`
		Error string `json:"error"`
	} `json:"failures"`
}

// requirementID matches the ID of the violated requirement in a checker's error.
var requirementID = regexp.MustCompile(`\b(INV|AVL|API|ORD|COM|CON|INF|LIM|LOG|MSG|PAU|PUMP|RCL|REC|REP|RTY|SQS|WAL|Q)-\d+\b`)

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

	// The exit status cannot tell a catch from a mistake: a panic and a usage error both exit
	// with 2. So the verdict comes from the output.
	var r report
	if err := json.Unmarshal(stdout.Bytes(), &r); err == nil {
		o.recordReport(m, r)
		return nil
	}

	// A panic, a fatal error and the watchdog all print stacks. Anything else, such as a
	// misspelled profile, says nothing about the mutant.
	reason := firstLine(stderr.String())
	if !stackHeader.Match(stderr.Bytes()) {
		return fmt.Errorf("narad-sim gave no report (%v): %s", runErr, reason)
	}
	o.Caught = true
	o.By = "crash of the simulator"
	o.Error = reason
	return nil
}

// recordReport records the first failure in a simulator's report, if there is one.
func (o *Outcome) recordReport(m Mutant, r report) {
	o.Seeds = r.Seeds
	if len(r.Failures) == 0 {
		return
	}

	failure := r.Failures[0]
	o.Caught = true
	o.Seed = failure.Seed
	o.Error = firstLine(failure.Error)
	o.By = requirementID.FindString(failure.Error)
	if o.By == "" {
		o.By = "an unnumbered check, a panic or a hang"
	}
	o.Expected = slices.Contains(m.Expect, o.By)
	// An assertion stops a bug at its source, before the check that the header names can see it.
	if strings.Contains(o.Error, "invariant violated: ") {
		o.By = "an assertion"
		o.Expected = true
	}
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
