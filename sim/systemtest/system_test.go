//go:build integration

package systemtest

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"narad/internal/testutil/testsize"
	"narad/sim/history"
)

var (
	runs      = flag.Int("runs", 0, "number of runs; the default depends on the test size")
	first     = flag.Uint64("first", 1, "seed of the first run")
	repeat    = flag.Int("repeat", 1, "how often to run each seed")
	budget    = flag.Duration("budget", 0, "start no run after this much real time")
	keepGoing = flag.Bool("keep-going", false, "continue after a failed run")
	with      = flag.String("with", "", "skip seeds that lack one of these features or faults: a,b")
	routine   = flag.Bool("routine", false, "run the application through routine operations, without faults")
	worker    = flag.String("worker", "", "internal: run one seed in this process and write to this directory")
)

// These limits catch a run whose virtual time has stopped, in a deadlock or a livelock. A healthy
// run takes at most about 20 CPU-seconds.
const (
	runTimeout = 10 * time.Minute
	maxRunCPU  = 2 * time.Minute
)

// TestSystem runs each seed in a process of its own. That contains a node's panic, and keeps pooled
// timers and channels from crossing between bubbles.
func TestSystem(t *testing.T) {
	if *worker != "" {
		runSeed(t)
		return
	}
	if *runs == 0 {
		// A run does not replay, so "go test" leaves it out. Mutants run at the long size.
		testsize.Require(t, testsize.Long)
		*runs = 130
		if testsize.AtLeast(testsize.Soak) {
			*runs = 500
		}
	}
	var (
		workers  sync.WaitGroup
		next     atomic.Int64
		mu       sync.Mutex // guards the variables below
		done     int
		failures []string
		tally    history.Tally
		waivers  = map[string]int{}
	)
	began, total := time.Now(), *runs**repeat
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for (*keepGoing || !t.Failed()) && (*budget == 0 || time.Since(began) < *budget) {
				i := int(next.Add(1) - 1)
				if i >= total {
					return
				}
				p := newPlan(*first + uint64(i / *repeat))
				if !p.enables(*with) {
					continue
				}
				output, cpu, failure := spawn(t, p)
				mu.Lock()
				if done++; failure != "" {
					t.Error(failure)
					failures = append(failures, failure)
				}
				for _, m := range waiverLine.FindAllStringSubmatch(output, -1) {
					waivers[m[2]] += must(strconv.Atoi(m[1]))
				}
				if m := tallyLine.FindStringSubmatch(output); m != nil {
					var one history.Tally
					check(json.Unmarshal([]byte(m[1]), &one))
					tally.Add(one)
				}
				t.Logf("%d/%d failed=%d cpu=%.1fs %s", done, total, len(failures), cpu.Seconds(), p.summary())
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	if done == 0 {
		t.Fatalf("no seed has run: none of the %d has all of %q", total, *with)
	}
	for _, name := range slices.Sorted(maps.Keys(waivers)) {
		t.Logf("waived %6d × %s", waivers[name], name)
	}
	t.Logf("\n%v", tally)
	if len(failures) > 0 && testing.Verbose() { // a CI system may keep only the end of the output
		t.Logf("the first failure again: %s", failures[0])
	}
}

// A worker reports its counts in these lines.
var (
	waiverLine = regexp.MustCompile(`(?m)^waived (\d+) (.*)\n`)
	tallyLine  = regexp.MustCompile(`(?m)^tally (.*)\n`)
)

// spawn runs a plan in a new process. If the run fails, it keeps its files and says why.
func spawn(t *testing.T, p plan) (output string, cpu time.Duration, failure string) {
	out := must(os.MkdirTemp("", fmt.Sprintf("narad-system-%d-", p.Seed)))
	// Nothing depends on the real syncs of the metastore, so memory serves best.
	scratch, err := os.MkdirTemp("/dev/shm", "narad-system-")
	if err != nil {
		scratch = t.TempDir()
	}
	defer os.RemoveAll(scratch)
	ctx, cancel := context.WithTimeout(t.Context(), runTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Args[0], "-test.run=^TestSystem$", "-worker", out, "-first", fmt.Sprint(p.Seed))
	cmd.Args = append(cmd.Args, fmt.Sprint("-routine=", *routine))
	if dir := flag.Lookup("test.gocoverdir").Value.String(); dir != "" {
		cmd.Args = append(cmd.Args, "-test.gocoverdir="+dir) // this process merges the counters
	}
	cmd.Env = append(os.Environ(), "TMPDIR="+scratch, "GOMAXPROCS=1", "GOGC=400", "GODEBUG=asyncpreemptoff=1")
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // prints all stacks
	cmd.WaitDelay = time.Minute
	text, err := cmd.CombinedOutput()
	if cmd.ProcessState != nil {
		cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	if output = string(text); err == nil {
		check(os.RemoveAll(out))
		return output, cpu, ""
	}
	check(os.WriteFile(filepath.Join(out, "plan.txt"), []byte(p.String()), 0o600))
	check(os.WriteFile(filepath.Join(out, "output.txt"), text, 0o600))
	withoutCounts := tallyLine.ReplaceAllString(waiverLine.ReplaceAllString(output, ""), "")
	lines := strings.SplitAfter(withoutCounts, "\n")
	rerun := fmt.Sprintf("make system-test FIRST=%d RUNS=1 REPEAT=20", p.Seed)
	if *routine {
		rerun += " ROUTINE=1"
	}
	return output, cpu, fmt.Sprintf("seed %d failed: %v\n%s\nThe plan, the logs and the history are in %s.\n"+
		"This tier does not replay exactly: the seed fixes the plan, but not the schedule. To rerun the plan:\n\t%s",
		p.Seed, err, strings.Join(lines[:min(len(lines), 8)], ""), out, rerun)
}

func runSeed(t *testing.T) {
	go func() {
		var used syscall.Rusage
		for time.Duration(used.Utime.Nano()) < maxRunCPU {
			time.Sleep(time.Second)
			check(syscall.Getrusage(syscall.RUSAGE_SELF, &used))
		}
		debug.SetTraceback("all")
		panic(fmt.Sprintf("livelock: the run has used %v of CPU", maxRunCPU))
	}()
	now := time.Now()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(now)) // a bubble starts in 2000, before the origin of env's clock
		r := execute(newPlan(*first), os.TempDir(), *worker)
		fmt.Printf("tally %s\n", must(json.Marshal(r.tally)))
		for name, n := range r.waivers {
			fmt.Println("waived", n, name)
		}
		for _, v := range r.violations {
			t.Error(v)
		}
	})
}
