package mutants

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"
)

// Outcome is the result of the hunt for one mutant.
type Outcome struct {
	Name       string  `json:"name"`
	Title      string  `json:"title"`
	Caught     bool    `json:"caught"`
	By         string  `json:"by,omitempty"` // the check that failed in the first failing seed
	Expected   bool    `json:"expected"`     // By is one of the checks that the patch expects
	Seed       uint64  `json:"seed,omitempty"`
	Seeds      int     `json:"seeds"` // seeds run until the mutant was caught
	CPUSeconds float64 `json:"cpu_seconds"`
	// the failure of the first failing seed, or the reason why the mutant could not run
	Error string   `json:"error,omitempty"`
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

// invariant finds the name of the check in an error.
var invariant = regexp.MustCompile(`\b(INV|AVL|API|ORD|COM|CON|INF|LOG|PUMP|REC|RTY|WAL|Q)-\d+\b`)

// stackHeader matches the first line of a goroutine's stack trace.
var stackHeader = regexp.MustCompile(`(?m)^goroutine \d+ `)

// Run builds the simulator with the mutant and runs seeds until one fails. root is the module root,
// and extra holds additional simulator arguments.
func (m Mutant) Run(root string, seeds int, first uint64, extra ...string) (Outcome, error) {
	o := Outcome{Name: m.Name, Title: m.Title, Files: m.Files()}
	args := append([]string{"-json", "-failfast", "-seeds", strconv.Itoa(seeds), "-first", strconv.FormatUint(first, 10)}, extra...)
	if m.Profile != "" {
		args = append(args, "-profile", m.Profile)
	}
	err := m.withOverlay(root, func(overlay string) error {
		binary := filepath.Join(filepath.Dir(overlay), "narad-sim")
		if err := m.build(root, overlay, "-o", binary, "./cmd/narad-sim"); err != nil {
			return err
		}
		return o.simulate(m, exec.Command(binary, args...))
	})
	return o, err
}

func (o *Outcome) simulate(m Mutant, sim *exec.Cmd) error {
	var out, errs bytes.Buffer
	sim.Stdout, sim.Stderr = &out, &errs
	runErr := sim.Run()
	if sim.ProcessState != nil {
		o.CPUSeconds = (sim.ProcessState.UserTime() + sim.ProcessState.SystemTime()).Round(time.Millisecond).Seconds()
	}
	var exit *exec.ExitError
	if runErr != nil && !errors.As(runErr, &exit) {
		return runErr
	}
	var r report
	if err := json.Unmarshal(out.Bytes(), &r); err != nil {
		// A panic, a fatal error and the watchdog all print stacks. Anything else, such as a
		// misspelled profile, says nothing about the mutant.
		if !stackHeader.Match(errs.Bytes()) {
			return fmt.Errorf("narad-sim gave no report (%v): %s", runErr, firstLine(errs.String()))
		}
		o.Caught, o.By, o.Error = true, "crash of the simulator", firstLine(errs.String())
		return nil
	}
	o.Seeds = r.Seeds
	if len(r.Failures) == 0 {
		return nil
	}
	f := r.Failures[0]
	o.Caught, o.Seed, o.Error, o.By = true, f.Seed, firstLine(f.Error), invariant.FindString(f.Error)
	if o.By == "" {
		o.By = "an unnumbered check, a panic or a hang"
	}
	o.Expected = slices.Contains(m.Expect, o.By)
	return nil
}

func firstLine(s string) string {
	for i := range s {
		if s[i] == '\n' {
			return s[:i]
		}
	}
	return s
}

// goCommand builds or tests the source at root with an overlay. Building takes most of a mutant's
// time, so the compiler writes no debug information and collects less garbage.
func goCommand(root, verb, overlay string, args ...string) *exec.Cmd {
	flags := []string{verb, "-overlay", overlay, "-gcflags=narad/...=-dwarf=false", "-ldflags=-s -w"}
	cmd := exec.Command("go", append(flags, args...)...)
	cmd.Dir, cmd.Env = root, append(os.Environ(), "GOGC=400")
	return cmd
}
