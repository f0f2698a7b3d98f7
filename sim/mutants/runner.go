package mutants

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// SystemProfile stands for whole-node runs (sim/systemtest) among the simulator's profiles.
const SystemProfile = "system"

const systemPackage = "./sim/systemtest"

// testTags includes the tests that a plain "go test" does not compile, such as systemPackage's.
const testTags = "-tags=integration"

// DroppedVariable names the environment variable that tells an instrumented simulator the ID of its
// mutant, for the commands that it suggests.
const DroppedVariable = "NARAD_DROPPED"

const (
	// surveyCPU limits a run without a mutant.
	surveyCPU = 5 * time.Minute
	// slowdown is how many times longer than in the survey a run may take, before its timeout.
	slowdown = 5
	// blockedTimeout ends a run that uses no CPU, and that no watchdog of its own has ended.
	blockedTimeout = 15 * time.Minute
	// testTimeout is how long a unit test waits, besides its CPU time, for what a mutant prevents.
	testTimeout = 20 * time.Second
)

// Run is one seed of one profile, or else a unit test.
type Run struct {
	Profile string `json:"profile"`
	Seed    uint64 `json:"seed"`
	Test    string `json:"test,omitempty"`
}

func (r Run) String() string { return cmp.Or(r.Test, fmt.Sprintf("%s seed %d", r.Profile, r.Seed)) }

// trialKey determines a trial, given the binary.
type trialKey struct {
	Run
	Site    string        `json:"site,omitempty"` // the ID of the dropped site; empty in the survey
	Timeout time.Duration `json:"timeout,omitempty"`
}

// trial is the result of one process.
type trial struct {
	trialKey
	CPU   float64 `json:"cpu"`             // seconds
	Trace string  `json:"trace,omitempty"` // the trace hash; empty for a whole-node run
	By    string  `json:"by,omitempty"`    // what failed the run; empty if it passed
	Error string  `json:"error,omitempty"`
	Marks string  `json:"marks,omitempty"` // in the survey, a mark for each site
}

// The marks of a trial.
const (
	markUnreached = '.'
	markReached   = 'r'
	markDecided   = 'D'
)

// program is an instrumented binary, with the trials that it has run in this process or before.
type program struct {
	path    string
	journal *os.File

	mu     sync.Mutex
	trials map[trialKey]trial
}

// Runner runs an instrumented source tree. Each run is a process of its own, which contains a
// mutant's damage. Results are saved under the hash of the binary, so that nothing runs twice.
//
// Survey and Judge may each be called concurrently, but the survey must be complete before Judge.
type Runner struct {
	source                   *Source
	simulator, system, tests *program // nil unless built
	pkg                      string   // that of the tests

	mu     sync.Mutex
	survey []trial // the runs that pass without a mutant
}

// Build compiles the instrumented programs that the runs need into dir. It loads the results saved
// there, and deletes those of other builds. The caller must call Close.
func (s *Source) Build(dir string, runs []Run) (_ *Runner, err error) {
	r := &Runner{source: s}
	if len(runs) > 0 {
		r.simulator, err = s.build(filepath.Join(dir, "simulator"), "build", "./cmd/narad-sim")
	}
	if err == nil && slices.ContainsFunc(runs, func(r Run) bool { return r.Profile == SystemProfile }) {
		r.system, err = s.build(filepath.Join(dir, "system"),
			"test", testTags, "-vet=off", "-c", systemPackage)
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// build runs a go command on the instrumented source, and opens the binary that it writes.
func (s *Source) build(binary, verb string, args ...string) (*program, error) {
	binary, err := filepath.Abs(binary)
	if err != nil {
		return nil, err
	}
	work, err := os.MkdirTemp("", "narad-mutate-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(work)
	overlay, err := writeOverlay(s.Root, work, s.probed)
	if err != nil {
		return nil, err
	}
	// Without a version stamp, a commit that changes no code keeps the saved results.
	args = append([]string{"-buildvcs=false", "-o", binary}, args...)
	if out, err := goCommand(s.Root, verb, overlay, args...).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("the instrumented source does not build: %w\n%s", err, out)
	}
	return openProgram(binary)
}

// openProgram reads the binary's journals, which are named BINARY-HASH-*.jsonl, and starts another.
// No two processes share a journal, so the shards of a campaign can be copied into one directory.
func openProgram(binary string) (*program, error) {
	code, err := os.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	dir, name := filepath.Split(binary)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	p := &program{path: binary, trials: map[trialKey]trial{}}
	prefix := name + "-" + shortHash(code) + "-"
	for _, e := range entries {
		if isJournal, _ := filepath.Match(name+"-*.jsonl", e.Name()); !isJournal {
			continue
		}
		if strings.HasPrefix(e.Name(), prefix) {
			err = p.load(filepath.Join(dir, e.Name()))
		} else {
			err = os.RemoveAll(filepath.Join(dir, e.Name()))
		}
		if err != nil {
			return nil, err
		}
	}
	p.journal, err = os.CreateTemp(dir, prefix+"*.jsonl")
	return p, err
}

func (p *program) load(journal string) error {
	text, err := os.ReadFile(journal)
	for line := range bytes.Lines(text) {
		var t trial
		if json.Unmarshal(line, &t) == nil { // a kill can tear the last line
			p.trials[t.trialKey] = t
		}
	}
	return err
}

func (p *program) saved(key trialKey) (trial, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	t, ok := p.trials[key]
	return t, ok
}

func (p *program) save(t trial) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trials[t.trialKey] = t
	return json.NewEncoder(p.journal).Encode(t)
}

// Close closes the journals.
func (r *Runner) Close() (err error) {
	for _, p := range []*program{r.simulator, r.system, r.tests} {
		if p != nil {
			err = errors.Join(err, p.journal.Close())
		}
	}
	return err
}

// Command returns a command that runs the simulator with one site dropped, and without limits.
func (r *Runner) Command(site Site, args ...string) *exec.Cmd {
	cmd := exec.Command(r.simulator.path, args...)
	cmd.Env = append(os.Environ(), fmt.Sprint("NARAD_PROBE=", site.index), DroppedVariable+"="+site.ID)
	return cmd
}

// Survey records which sites decide in a run. If the run fails without any mutant, Survey returns
// the reason, and no mutant is tried on it.
func (r *Runner) Survey(ctx context.Context, run Run) (failure string, err error) {
	t, err := r.try(ctx, trialKey{Run: run}, -1, surveyCPU)
	if err != nil || t.By != "" {
		return t.Error, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.survey = append(r.survey, t)
	return "", nil
}

// Surveyed returns what the survey knows of a site.
func (r *Runner) Surveyed(site Site) Finding {
	f := Finding{Site: site, Status: Unreached}
	for _, t := range r.survey {
		switch t.Marks[site.index] {
		case markDecided:
			f.Decides++
		case markReached:
			f.Status = Undecided
		}
	}
	if f.Decides > 0 {
		f.Status = Untried
	}
	return f
}

// Judge drops a site in the runs in which it decides, until one fails or they have used budget CPU
// time. In any other run the mutant would change nothing. A run hangs if it takes timeout more CPU
// time than five times what it took in the survey.
func (r *Runner) Judge(ctx context.Context, site Site, budget, timeout time.Duration) (Finding, error) {
	return r.judge(ctx, site, r.schedule(site), budget, timeout)
}

func (r *Runner) judge(
	ctx context.Context, site Site, runs []trial, budget, timeout time.Duration,
) (Finding, error) {
	f := r.Surveyed(site)
	f.Selected = true
	for _, base := range runs {
		if f.CPUSeconds >= budget.Seconds() {
			break
		}
		limit := timeout + time.Duration(slowdown*base.CPU*float64(time.Second))
		t, err := r.try(ctx, trialKey{base.Run, site.ID, timeout}, site.index, limit)
		if err != nil {
			return f, err
		}
		f.Status = Survived
		f.Tried++
		f.CPUSeconds += t.CPU
		if t.By != "" {
			f.Status, f.Run, f.By, f.Error = Caught, t.Run, t.By, t.Error
			break
		}
		if t.Trace != base.Trace {
			f.Diverged++
			f.Run = cmp.Or(f.Run, t.Run)
		}
	}
	return f, nil
}

// deciding returns the runs in which a site decides.
func (r *Runner) deciding(site Site) (runs []trial) {
	for _, t := range r.survey {
		if t.Marks[site.index] == markDecided {
			runs = append(runs, t)
		}
	}
	return runs
}

// schedule returns those runs in an order that gives each profile an equal share of any budget.
func (r *Runner) schedule(site Site) []trial {
	runs := r.deciding(site)
	slices.SortFunc(runs, func(a, b trial) int {
		return cmp.Or(cmp.Compare(a.Seed, b.Seed), cmp.Compare(a.Profile, b.Profile))
	})
	spent := map[string]float64{} // by profile
	start := map[Run]float64{}
	for _, t := range runs {
		start[t.Run] = spent[t.Profile]
		spent[t.Profile] += t.CPU
	}
	slices.SortStableFunc(runs, func(a, b trial) int { return cmp.Compare(start[a.Run], start[b.Run]) })
	return runs
}

// try returns a saved trial, or else runs it. dropped is the index of the site, or -1 for a survey.
func (r *Runner) try(ctx context.Context, key trialKey, dropped int, cpu time.Duration) (trial, error) {
	p := cmp.Or(r.tests, r.simulator)
	if key.Profile == SystemProfile {
		p = r.system
	}
	if t, ok := p.saved(key); ok {
		return t, nil
	}
	t := trial{trialKey: key}
	work, err := os.MkdirTemp("", "narad-mutate-")
	if err != nil {
		return t, err
	}
	defer os.RemoveAll(work)
	var marksFile string
	if dropped < 0 {
		marksFile = filepath.Join(work, "marks")
		if err := os.WriteFile(marksFile, make([]byte, 2*len(r.source.Sites)), 0o600); err != nil {
			return t, err
		}
	}

	limited, cancel := context.WithTimeout(ctx, blockedTimeout)
	defer cancel()
	seed := fmt.Sprint(key.Seed)
	args := []string{"-json", "-seeds", "1", "-first", seed, "-profile", key.Profile}
	dir := work
	switch p {
	case r.system:
		args = []string{"-test.run=^TestSystem$", "-worker", work, "-first", seed}
		dir = filepath.Join(r.source.Root, systemPackage) // it reads test data
	case r.tests:
		args = []string{"-test.run=^" + key.Test + "$", "-test.failfast",
			fmt.Sprint("-test.timeout=", testTimeout+slowdown*cpu)}
		dir = filepath.Join(r.source.Root, r.pkg)
	}
	cmd := exec.CommandContext(limited, p.path, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "TMPDIR="+work,
		"NARAD_TEST_SIZE="+cmp.Or(os.Getenv("NARAD_TEST_SIZE"), "medium"),
		"GOMAXPROCS=1", "GOGC=400", "GOMEMLIMIT=2GiB", "GODEBUG=asyncpreemptoff=1",
		"RAPID_NOFAILFILE=1", "RAPID_SHRINKTIME=0s", "RAPID_SEED=1",
		fmt.Sprintf("NARAD_PROBE=%d %.0f %q", dropped, math.Ceil(cpu.Seconds()), marksFile))
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err = cmd.Run()
	t.CPU = cpuSeconds(cmd)
	// The kernel enforces the limit by sampling, so the reported time can fall short of it.
	outOfTime := t.CPU >= cpu.Seconds()/2 || limited.Err() != nil
	switch {
	case ctx.Err() != nil:
		return t, ctx.Err()
	case failedToRun(err):
		return t, err
	case !cmd.ProcessState.Exited() && outOfTime:
		t.By, t.Error = byHang, fmt.Sprintf("killed after %.1f CPU seconds", t.CPU)
	case p != r.simulator && err != nil:
		t.By, t.Error = byTest, cmp.Or(firstLine(stdout.String()+stderr.String()), err.Error())
	case p == r.simulator:
		s, err := readSummary(stdout.Bytes(), stderr.Bytes())
		if err != nil {
			return t, fmt.Errorf("%v: %w", key.Run, err)
		}
		if t.Trace = s.Hash; len(s.Failures) > 0 {
			t.By, t.Error = s.Failures[0].by(), firstLine(s.Failures[0].Error)
		}
	}
	if marksFile != "" {
		if t.Marks, err = readMarks(marksFile); err != nil {
			return t, err
		}
	}
	return t, p.save(t)
}

// readMarks converts the file that package probe has written.
func readMarks(file string) (string, error) {
	raw, err := os.ReadFile(file)
	marks := bytes.Repeat([]byte{markUnreached}, len(raw)/2)
	for i := range marks {
		switch {
		case raw[2*i+1] != 0:
			marks[i] = markDecided
		case raw[2*i] != 0:
			marks[i] = markReached
		}
	}
	return string(marks), err
}

// byTest says that a unit test or a whole-node run has caught a mutant.
const byTest = "test"
