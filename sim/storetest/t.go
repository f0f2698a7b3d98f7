package storetest

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strings"

	"narad/env"
	"narad/sim"
)

// T is one run. Its methods for logs and failures are those of [testing.T], so assertion libraries
// accept it. The first failure ends the run. Any task of the run may use T, but no other goroutine.
//
// A crash runs the deferred functions of the process, whose file calls then fail. T ignores what
// they log and report.
type T struct{ r *run }

// maxCrashes bounds the crashes of one call of CrashLoop.
const maxCrashes = 6

// CrashLoop boots program and crashes it, from one to six times, and then boots it once more. Each
// crash is a power loss or, one time in three, the death of the process alone. It strikes during a
// random file call, which may be a part of the recovery, or else when program returns. Each boot
// gets the disk that the last one has left.
//
// program should recover the store, check it against variables that outlive it, and then change it
// for as long as [T.More] is true. An operation that a crash interrupts never returns, and may or
// may not have taken effect. Tasks that program has started end with it.
func (t *T) CrashLoop(program func(*env.Env)) {
	r := t.r
	r.checkTask()
	if r.process != nil {
		r.abandon(nestedLoop)
	}
	for range maxCrashes {
		r.boot(program, true)
		// The choice comes first, so that a bound which the run has just reached changes nothing.
		if !r.world.Chance(2, 3) || r.reached(boundCrashes, r.crashes()) {
			break
		}
	}
	r.boot(program, false)
}

// More reports whether the program should do another operation. It is always false in the last
// boot. A loop that depends on it can be shrunk.
func (t *T) More() bool {
	r := t.r
	r.checkTask()
	r.checkAlive()
	if !r.crashing {
		return false
	}
	r.starts.ops = append(r.starts.ops, r.world.Drawn())
	if !r.world.Chance(r.meanOps, r.meanOps+1) || r.reached(boundOps, r.ops) {
		return false
	}
	r.ops++
	return true
}

// Choose returns a random number in [0,n), and panics unless n is positive. Shrinking moves it
// towards 0, so let that stand for the simplest case.
func (t *T) Choose(n int) int {
	t.r.checkTask()
	return t.r.world.Choose(n)
}

// Logf adds a line to the run's story.
func (t *T) Logf(format string, args ...any) {
	t.r.checkTask()
	if !t.r.hasCrashed() {
		t.r.tell(line{text: "  > " + fmt.Sprintf(format, args...)})
	}
}

// Log is like Logf, with the format of fmt.Println.
func (t *T) Log(args ...any) { t.Logf("%s", sprint(args)) }

// Errorf fails the run. The task goes on until it next waits.
func (t *T) Errorf(format string, args ...any) {
	r := t.r
	r.checkTask()
	if r.hasCrashed() {
		return
	}
	r.failed = true
	at, stack := r.callers()
	r.world.Fail(&failure{key: stack, text: at + ": " + fmt.Sprintf(format, args...)})
}

// Error is like Errorf, with the format of fmt.Println.
func (t *T) Error(args ...any) { t.Errorf("%s", sprint(args)) }

// FailNow fails the run, and does not return.
func (t *T) FailNow() { t.Fatal("failed") }

// Fatalf is like Errorf, but does not return.
func (t *T) Fatalf(format string, args ...any) {
	t.Errorf(format, args...)
	panic("storetest: the run has failed") // the world keeps only its first failure
}

// Fatal is like Fatalf, with the format of fmt.Println.
func (t *T) Fatal(args ...any) { t.Fatalf("%s", sprint(args)) }

// Helper makes a failure in the calling function name the line of its caller.
func (t *T) Helper() {
	var pc [1]uintptr
	runtime.Callers(2, pc[:])
	frame, _ := runtime.CallersFrames(pc[:]).Next()
	t.r.helpers[frame.Function] = true
}

func sprint(args []any) string { return strings.TrimSuffix(fmt.Sprintln(args...), "\n") }

// callers returns the line that a failure names, and all lines of the stack, which identify it.
func (r *run) callers() (at, stack string) {
	frames := runtime.CallersFrames(stackPCs())
	for more := true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		stack += fmt.Sprintf("%s:%d\n", f.File, f.Line)
		if at == "" && !r.helpers[f.Function] && !isSimulator(f.Function) {
			at = fmt.Sprintf("%s:%d", filepath.Base(f.File), f.Line)
		}
	}
	return at, stack
}

// boot runs program until the process has crashed, or has been stopped in the last boot.
func (r *run) boot(program func(*env.Env), crashing bool) {
	r.starts.boots = append(r.starts.boots, r.world.Drawn())
	r.tell(line{text: fmt.Sprint("boot ", len(r.starts.boots))})
	sizes := [...]int{r.Ops, r.Ops, 2, 0}
	if r.crashes() > 0 && r.kind == sim.ProcessCrash {
		sizes[1], sizes[2] = 0, 0 // an operation would sync what that crash has left in the page cache
	}
	r.crashing, r.crashEvery, r.kind, r.during = crashing, 0, sim.ProcessCrash, ""
	r.machine.ClearFaults()
	if crashing {
		r.machine.SetFaults(r.Machine.Faults)
		// Short boots and early crashes test the recovery. Late crashes test what takes many
		// operations to reach.
		r.meanOps = sizes[r.world.Choose(len(sizes))]
		r.crashEvery = (4 + r.meanOps) * []int{0, 1, 2, 4, 16}[r.world.Choose(5)]
		if !r.world.Chance(1, 3) {
			r.kind = sim.PowerFailure
		}
	}
	r.process = r.machine.Boot(func(e *env.Env) {
		program(e)
		r.checkAlive()
		if r.kind == sim.PowerFailure {
			r.machine.PowerLoss()
		}
		r.machine.CrashProcess()
	})
	r.process.Wait()
	r.machine.Disarm()
	r.process, r.crashing = nil, false
}
