package storetest

import (
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"narad/sim"
)

// failure is why a run has failed.
type failure struct {
	// key is the same for runs that fail alike. It is "" if the code has broken a rule of the
	// simulator, after which nothing can be replayed or shrunk.
	key  string
	text string
}

func (f *failure) Error() string { return f.text }

func (f *failure) isMisuse() bool { return f.key == "" }

var (
	outerT = &failure{text: "The body has used the test's own *testing.T, or runtime.Goexit. Report " +
		"through the *storetest.T\nthat it is given, so that the failure can be shrunk."}
	nestedLoop = &failure{text: "CrashLoop was called from its own program."}
	swallowed  = &failure{text: "The program has gone on after its crash. A crash is a panic, and " +
		"something has recovered from it.\nLet a panic that you do not know go on."}
)

// abandon reports a misuse, and blocks for ever: the world is not safe to unwind.
func (r *run) abandon(f *failure) {
	select {
	case r.misused <- f:
	default:
	}
	select {}
}

// checkAlive abandons the run if the caller has outlived its process.
func (r *run) checkAlive() {
	if r.hasCrashed() {
		r.abandon(swallowed)
	}
}

// checkTask abandons the run if the caller is an ordinary goroutine.
func (r *run) checkTask() {
	if stackRoot() != r.root {
		r.abandon(&failure{text: "A goroutine that the simulator does not control has used the run. " +
			"Start tasks with Env.Go, and\ntimers with Env.AfterFunc. If you cannot change the store, " +
			"test it with \"narad-sim crash\".\n\n" + userFrames(stacks(false))})
	}
}

// stackPCs returns the calls of the running goroutine, innermost first.
func stackPCs() []uintptr {
	for pcs := make([]uintptr, 32); ; pcs = make([]uintptr, 2*len(pcs)) {
		if n := runtime.Callers(1, pcs); n < len(pcs) {
			return pcs[:n]
		}
	}
}

// stackRoot identifies the function with which the running goroutine has begun. Below it is only
// the runtime's exit.
func stackRoot() uintptr {
	pcs := stackPCs()
	return pcs[len(pcs)-2]
}

// explain turns the result of [sim.World.Run] into a failure, or nil.
func explain(err error) *failure {
	if err == nil {
		return nil
	}
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	if p, ok := errors.AsType[*sim.PanicError](err); ok {
		frames := userFrames(string(p.Stack))
		return &failure{key: "panic\n" + frames, text: fmt.Sprintf("panic: %v\n\n%s", p.Value, frames)}
	}
	if d, ok := errors.AsType[*sim.DeadlockError](err); ok {
		text := "Deadlock: every task waits, and nothing can wake any."
		for _, task := range d.Tasks[1:] { // the first waits in CrashLoop
			text += fmt.Sprintf("\n\n%s:\n%s", task.Name, userFrames(task.Stack))
		}
		return &failure{key: "deadlock", text: text}
	}
	return &failure{key: "endless", text: "The run never ends. Look for a loop that does not depend on " +
		"T.More, or a wait that is never over.\nIf it is merely long, raise Options.Ops.\n\n" +
		userFrames(err.Error())}
}

// stuck describes a run that sleeps for real or has reached its timeout, and returns nil for any
// other. driver is the goroutine that has started its tasks.
func stuck(driver string, elapsed, timeout time.Duration) *failure {
	var state, frames string
	for goroutine := range strings.SplitSeq(stacks(true), "\n\n") {
		header, _, _ := strings.Cut(goroutine, "\n")
		isTask := strings.Contains(goroutine, " in "+driver+"\n")
		if isTask && !strings.Contains(header, "[coroutine") { // or it is parked
			_, state, _ = strings.Cut(strings.TrimSuffix(header, "]:"), " [")
			frames = userFrames(goroutine)
		}
	}
	switch {
	case strings.HasPrefix(state, "sleep"):
		return &failure{text: "A task sleeps in real time. Use Env.Sleep.\n\n" + frames}
	case elapsed < timeout:
		return nil
	}
	return &failure{text: fmt.Sprintf("The run is not over after %v of real time. A task must not spin, "+
		"or wait outside the simulator.\nUse env.Event or env.Group for a channel or a sync.WaitGroup, "+
		"and env.Mutex for a sync.Mutex\nthat is held during a file call.\n\nThe task (%s):\n%s",
		timeout, state, frames)}
}

// goroutineName returns "goroutine N", as stacks call the running one.
func goroutineName() string {
	var b [64]byte
	name, _, _ := strings.Cut(string(b[:runtime.Stack(b[:], false)]), " [")
	return name
}

// stacks returns the stack of the running goroutine, or of all, as the runtime prints them.
func stacks(all bool) string {
	for b := make([]byte, 64<<10); ; b = make([]byte, 2*len(b)) {
		if n := runtime.Stack(b, all); n < len(b) {
			return string(b[:n])
		}
	}
}

// frame matches a call in a printed stack, and captures its function and its line.
var frame = regexp.MustCompile(`(?m)^ *(\S+)\(.*\)\n\s+(.+:\d+)`)

// userFrames returns the calls in a text with stacks, but not those of the simulator or the
// runtime. It leaves out the arguments, which differ from run to run.
func userFrames(text string) string {
	var kept []string
	for _, m := range frame.FindAllStringSubmatch(text, -1) {
		if !isSimulator(m[1]) {
			kept = append(kept, "  "+m[1]+"\n      "+m[2])
		}
	}
	return strings.Join(kept, "\n")
}

func isSimulator(function string) bool {
	ours := []string{"narad/sim.", "narad/sim/storetest.", "runtime.", "runtime/", "internal/", "iter."}
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(function, prefix) }
	return function == "panic" || slices.ContainsFunc(ours, hasPrefix)
}

// difference describes two runs of one seed that are not alike.
func difference(a, b result) string {
	same := 0
	for same < min(len(a.story), len(b.story)) && a.story[same].equal(b.story[same]) {
		same++
	}
	next := func(r result) string {
		switch {
		case same < len(r.story):
			return strings.TrimSpace(r.story[same].text)
		case r.failure != nil:
			return "it fails"
		}
		return "it passes"
	}
	first, second := next(a), next(b)
	if first == second && same < len(a.story) {
		second = "the same, with other bytes"
	} else if first == second {
		second = "the same, but after other reads or waits"
	}
	text := fmt.Sprintf("is not deterministic. It ran twice, and the runs part after this:\n\n%v\n"+
		"first run:   %s\nsecond run:  %s\n\n"+
		"Look for the order of a map, for time.Now and package rand (use Env.Time, T.Choose or\n"+
		"Env.Stream), for crypto/rand (begin the body with cryptotest.SetGlobalRandom), for real\n"+
		"files or goroutines, and for variables that outlive the body.",
		a.story[:same], first, second)
	for _, r := range []result{a, b} {
		if r.failure != nil {
			return text + "\n\nOne run has failed:\n" + r.failure.text
		}
	}
	return text
}
