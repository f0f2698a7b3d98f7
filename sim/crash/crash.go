package crash

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

// Model selects what a power loss may undo.
type Model string

// The models. Package sim/disk defines them as Adversarial and Ordered.
const (
	POSIX Model = "posix" // only synced changes are guaranteed to survive
	Ext4  Model = "ext4"  // ext4 with data=ordered and noauto_da_alloc
)

// Fault is an error that is injected into additional runs of the workload.
type Fault string

// The faults.
const (
	FailedSync Fault = "fsync" // one fsync of a file fails with EIO and drops the dirty pages
	FullDisk   Fault = "full"  // from some call on, creating and extending files fails with ENOSPC
)

// Defaults of a Config.
const (
	DefaultBudget          = 20 * time.Second
	DefaultCheckTimeout    = 10 * time.Second
	DefaultWorkloadTimeout = 2 * time.Minute
	DefaultMaxFailures     = 5
	DefaultFaultRuns       = 10
)

// ErrNoFUSE is wrapped by the error of [Run] if the workload cannot be recorded on this machine.
var ErrNoFUSE = errors.New("cannot mount a FUSE file system")

// Config describes a crash test. Workload and Check are required; other zero values select the
// defaults. Commands are run by /bin/sh.
type Config struct {
	Setup    string // prepares the directory; its result is durable
	Workload string
	Check    string // must exit with 0 if the state is acceptable
	Origin   string // resolves relative paths of programs; default: the working directory

	Model     Model // default: POSIX
	Faults    []Fault
	FaultRuns int // additional runs for each fault

	Budget          time.Duration // for the search; a diagnosis in progress may exceed it
	MaxStates       int           // default: unlimited
	MaxFailures     int           // distinct failures that end the search
	CheckTimeout    time.Duration
	WorkloadTimeout time.Duration
	Jobs            int    // concurrent checks; default: the number of CPUs
	Seed            uint64 // for the random states

	Scratch string // where commands run; default: /dev/shm or the temporary directory
	Out     string // where failing states are saved; default: a new temporary directory

	// Progress, if not nil, is called after each recording and several times a second during the
	// search. Calls are serialized, and must not retain the argument.
	Progress func(*Result)
}

func (c *Config) setDefaults() (err error) {
	c.Model = cmp.Or(c.Model, POSIX)
	c.FaultRuns = cmp.Or(c.FaultRuns, DefaultFaultRuns)
	c.Budget = cmp.Or(c.Budget, DefaultBudget)
	c.MaxFailures = cmp.Or(c.MaxFailures, DefaultMaxFailures)
	c.CheckTimeout = cmp.Or(c.CheckTimeout, DefaultCheckTimeout)
	c.WorkloadTimeout = cmp.Or(c.WorkloadTimeout, DefaultWorkloadTimeout)
	c.Jobs = cmp.Or(c.Jobs, runtime.GOMAXPROCS(0))
	c.Scratch = cmp.Or(c.Scratch, defaultScratch())
	if c.Progress == nil {
		c.Progress = func(*Result) {}
	}
	if c.Origin, err = filepath.Abs(c.Origin); err != nil {
		return err
	}
	if c.Out != "" { // so that a replay command works from any directory
		if c.Out, err = filepath.Abs(c.Out); err != nil {
			return err
		}
	}
	// Paths below Scratch are compared with those that the kernel reports.
	c.Scratch, err = filepath.Abs(c.Scratch)
	if err == nil {
		c.Scratch, err = filepath.EvalSymlinks(c.Scratch)
	}
	if err != nil {
		return fmt.Errorf("scratch directory: %w", err)
	}
	return nil
}

// Result is the outcome of a crash test.
type Result struct {
	Workload string `json:"workload"`
	Check    string `json:"check"`
	Model    Model  `json:"model"`

	// The run without faults, excluding the setup.
	Operations int `json:"operations"` // changes and syncs
	Syncs      int `json:"syncs"`
	Acks       int `json:"acks"`
	FaultRuns  int `json:"fault_runs"` // additional runs in which a fault was injected

	States        int     `json:"states"`         // distinct states that were checked
	FailingStates int     `json:"failing_states"` // those in which the check failed
	Seconds       float64 `json:"seconds"`        // duration of the search
	Stopped       Stop    `json:"stopped"`

	Failures []*Failure `json:"failures"`
	Notes    []string   `json:"notes"` // caveats on the result
}

// Stop is the reason why a search ended.
type Stop string

// The reasons.
const (
	Exhausted    Stop = "all states checked"
	Saturated    Stop = "sampling found no new states"
	OutOfTime    Stop = "time budget used"
	EnoughStates Stop = "state limit reached"
	EnoughFound  Stop = "failure limit reached"
	Interrupted  Stop = "interrupted"
)

// Run records the workload and checks its crash states. An error means that there is no verdict. If
// ctx is cancelled, Run returns the result so far. It leaves no mount and no scratch files behind.
func Run(ctx context.Context, c Config) (*Result, error) {
	if err := c.setDefaults(); err != nil {
		return nil, err
	}
	if c.Out != "" {
		if err := os.MkdirAll(c.Out, 0o755); err != nil {
			return nil, err
		}
	}
	scratch, remove, err := newScratch(c.Scratch)
	if err != nil {
		return nil, err
	}
	defer remove()

	s := newSearch(&c, scratch)
	err = s.recordAll(ctx)
	if err == nil {
		err = s.run(ctx)
	}
	if ctx.Err() != nil {
		s.result.Stopped = Interrupted
		err = nil
		if s.result.FailingStates > 0 && len(s.result.Failures) == 0 {
			s.note("the check failed on some states, but the search was interrupted before it confirmed that")
		}
	}
	if err != nil {
		return nil, err
	}
	return &s.result, nil
}

// recordAll records the workload once without faults, validates the check, and then records the
// runs with faults.
func (s *search) recordAll(ctx context.Context) error {
	began := time.Now()
	r, err := record(ctx, s.config, s.scratch, injection{})
	if err != nil {
		return err
	}
	timeout := min(s.config.WorkloadTimeout, 3*time.Since(began)+2*time.Second)

	if err := s.summarize(r); err != nil {
		return err
	}
	s.add(&r.trace)
	s.config.Progress(&s.result)
	if err := s.validateCheck(ctx, &r.trace); err != nil {
		return err
	}
	for _, fault := range s.config.Faults {
		if err := s.recordFault(ctx, fault, r.candidates[fault], timeout); err != nil {
			return err
		}
	}
	return nil
}

// recordFault records up to FaultRuns runs of the workload, each with the fault at another call.
// calls is the number of calls that it could fail in the run without faults.
func (s *search) recordFault(ctx context.Context, fault Fault, calls int, timeout time.Duration) error {
	if calls == 0 {
		s.note(fmt.Sprintf("the workload makes no call that the fault %q could fail", fault))
	}
	runs := min(calls, s.config.FaultRuns)
	for i := range runs {
		// Spread the faults over the run, with an offset so that they do not all hit the same
		// call of a periodic workload.
		low, high := i*calls/runs, (i+1)*calls/runs
		n := 1 + low + (i+int(s.config.Seed%1024))%(high-low)
		faulty, err := record(ctx, s.config, s.scratch, injection{fault, n, timeout})
		if err != nil {
			return err
		}
		if faulty.trace.fault != "" {
			s.add(&faulty.trace)
			s.result.FaultRuns++
			s.config.Progress(&s.result)
		}
	}
	return nil
}

// summarize counts the operations of the run without faults, and notes what weakens the test.
func (s *search) summarize(r *recorder) error {
	res := &s.result
	ops := r.trace.ops[r.trace.start:]
	res.Notes = append(res.Notes, r.notes...)
	for i := range ops {
		switch {
		case ops[i].kind == opAck:
			res.Acks++
			continue
		case ops[i].isSync():
			res.Syncs++
		}
		res.Operations++
	}

	firstAck := slices.IndexFunc(ops, func(o op) bool { return o.kind == opAck })
	switch {
	case res.Operations == res.Syncs:
		return errors.New("the workload changed no file in the directory under test\n" +
			"It must keep its data in its working directory, which is also given as $CRASH_DIR" + r.noteLines())
	case res.Acks == 0:
		s.note(`the workload printed no "ack" lines, so the check cannot tell if a confirmed write was lost`)
	case res.Acks > 1 && res.Syncs > 1 && firstAck == res.Operations:
		s.note("all ack lines came after the last file operation; " +
			"if the workload buffers its output, flush it after each line")
	}
	return nil
}

// validateCheck makes sure that the check accepts the two states that involve no power loss.
func (s *search) validateCheck(ctx context.Context, t *trace) error {
	states := []struct {
		point      int
		when, hint string
	}{
		{len(t.ops), "after the complete workload, without any power loss",
			"The check must pass there. It runs on a copy of the directory, under another path.\n" + originHint},
		{t.start, "on the directory as it was before the workload",
			"The power can fail before the first write, so the check must accept that state.\n" +
				"To start from an existing store, create it with --setup"},
	}
	for _, v := range states {
		o, err := s.outcome(ctx, t.state(t.at(v.point), v.point, nil), 0)
		if err != nil {
			return err
		}
		if strings.HasPrefix(o.Status, stillRunning) {
			v.hint = "If it is slow rather than hung, raise --check-timeout"
		}
		if o.failed() {
			return fmt.Errorf("%s, the check %s%s\n%s", v.when, o.Status, quoted(o.Output), v.hint)
		}
	}
	return nil
}

// The contents of a failure's directory.
const (
	stateDir    = "state"
	acksFile    = "acks"
	failureFile = "failure.json"
)

// saved is the contents of failureFile.
type saved struct {
	Check   string   `json:"check"`
	Origin  string   `json:"origin"`
	Failure *Failure `json:"failure"`
}

// write stores the state's files and acks in dir.
func (st *state) write(dir string) error {
	err := st.image.Export(st.image.Root(), filepath.Join(dir, stateDir), st.attrs())
	if err != nil {
		return err
	}
	var acks []byte
	for _, line := range st.trace.acksAt(st.point) {
		acks = append(append(acks, line...), '\n')
	}
	// Some stores insist on a private directory.
	return errors.Join(os.Chmod(filepath.Join(dir, stateDir), 0o700),
		os.WriteFile(filepath.Join(dir, acksFile), acks, 0o644))
}

// save stores a failure in a new directory below c.Out.
func (c *Config) save(f *Failure, st *state) (err error) {
	if c.Out == "" {
		if c.Out, err = os.MkdirTemp("", "narad-crash-"); err != nil {
			return err
		}
	}
	dir, err := newFailureDir(c.Out)
	if err != nil {
		return err
	}

	f.State = filepath.Join(dir, stateDir)
	f.Replay = "narad-sim crash --replay " + shellQuote(dir)
	if c.CheckTimeout != DefaultCheckTimeout {
		f.Replay += " --check-timeout " + c.CheckTimeout.String()
	}
	text, err := json.MarshalIndent(saved{c.Check, c.Origin, f}, "", "  ")
	return errors.Join(err, st.write(dir), os.WriteFile(filepath.Join(dir, failureFile), text, 0o644))
}

// newFailureDir creates the directory failure-N below out, with the lowest N that is free.
func newFailureDir(out string) (string, error) {
	for n := 1; ; n++ {
		dir := filepath.Join(out, fmt.Sprint("failure-", n))
		if err := os.Mkdir(dir, 0o755); !errors.Is(err, fs.ErrExist) {
			return dir, err
		}
	}
}

// readSaved reads the failureFile in dir.
func readSaved(dir string) (saved, error) {
	text, err := os.ReadFile(filepath.Join(dir, failureFile))
	if err != nil {
		return saved{}, err
	}
	var s saved
	if err := json.Unmarshal(text, &s); err != nil {
		return saved{}, err
	}
	if s.Check == "" {
		return saved{}, errors.New("it names no check")
	}
	return s, nil
}

// Replay runs the check on a copy of the failure that [Run] saved in dir. If c.Check is empty, it
// runs the original check.
func Replay(ctx context.Context, c Config, dir string) (Outcome, error) {
	s, err := readSaved(dir)
	if err != nil {
		return Outcome{}, fmt.Errorf("%s is not a saved failure: %w", dir, err)
	}
	if c.Check == "" {
		c.Check, c.Origin = s.Check, s.Origin
	}
	if err := c.setDefaults(); err != nil {
		return Outcome{}, err
	}
	scratch, remove, err := newScratch(c.Scratch)
	if err != nil {
		return Outcome{}, err
	}
	defer remove()

	// Recovery modifies the files. cp keeps hard links and holes.
	cp := exec.Command("cp", "-a",
		"--", filepath.Join(dir, stateDir), filepath.Join(dir, acksFile), scratch)
	if out, err := cp.CombinedOutput(); err != nil {
		return Outcome{}, fmt.Errorf("copy %s: %w%s", dir, err, quoted(strings.TrimSpace(string(out))))
	}
	return c.check(ctx, filepath.Join(scratch, stateDir), filepath.Join(scratch, acksFile), 0)
}
