package storetest

import (
	"fmt"
	"hash/crc32"
	"slices"
	"sync"
	"time"

	"narad/sim"
	"narad/sim/disk"
	"narad/sim/shrink"
)

// The indexes of a run's [shrink.Input.Bounds].
const (
	boundOps = iota
	boundCrashes
)

// result is what a run has done. One that was abandoned has only its story and its failure.
type result struct {
	coverage
	story   story
	failure *failure // nil if it passed
	choices []uint32
	starts  starts
	hash    uint64 // of its steps, and of the bytes that it wrote
}

// starts has the index of the first choice of each boot, and of each call of [T.More].
type starts struct{ boots, ops []int }

// key identifies the failure, and is "" if there is none.
func (r result) key() string {
	if r.failure == nil {
		return ""
	}
	return r.failure.key
}

func (r result) bounds() []int64 { return []int64{boundOps: r.ops, boundCrashes: r.crashes()} }

// run is one execution of the body.
type run struct {
	Options
	coverage
	bounds  []int64 // nil: none
	world   *sim.World
	machine *sim.Machine
	helpers map[string]bool // see T.Helper
	root    uintptr         // the function at the bottom of every task's stack
	sum     uint32          // of the bytes written
	starts  starts
	failed  bool            // the story is over
	existed map[string]bool // by path, when a call last began to create it
	began   map[int64]int   // by task, the length of the story when its last file call began

	// The current boot.
	process    *sim.Process // nil between boots
	crashing   bool         // it is not the last
	kind       sim.CrashKind
	meanOps    int
	crashEvery int       // the mean number of file calls until the crash; 0: no call is struck
	during     string    // the call that the crash has struck
	loss       sim.Power // the latest

	misused chan *failure // holds the first

	mu    sync.Mutex // an abandoned run may go on
	story story
}

// execute runs the body on a goroutine of its own, which it abandons if the run cannot end.
func (s *search) execute(in shrink.Input) result {
	r := s.newRun(in)
	hadFailed := s.test.Failed()
	driver, done := make(chan string, 1), make(chan error, 1)
	go func() {
		var err error = outerT // remains if runtime.Goexit ends a task
		defer func() { done <- err }()
		driver <- goroutineName()
		r.world.Go("test", func() {
			r.root = stackRoot()
			s.body(&T{r})
			r.world.Stop()
		})
		err = r.world.Run(0)
	}()

	misuse, err := r.await(<-driver, done)
	if s.test.Failed() && !hadFailed {
		misuse = outerT
	}
	if misuse != nil {
		return result{story: r.storySoFar(), failure: misuse}
	}
	r.read = r.world.Stats().BytesRead
	return result{
		coverage: r.coverage, story: r.storySoFar(), failure: explain(err),
		choices: r.world.Choices(), starts: r.starts, hash: r.world.Hash() ^ uint64(r.sum),
	}
}

// await returns the world's result, or else the misuse for which it gave up on the run. While a run
// is slow, it looks at the running task, ever less often.
func (r *run) await(driver string, done <-chan error) (*failure, error) {
	start := time.Now()
	for pause := 10 * time.Millisecond; ; pause *= 2 {
		select {
		case f := <-r.misused:
			return f, nil
		case err := <-done:
			if len(r.misused) > 0 { // by a goroutine that the run did not wait for
				return <-r.misused, nil
			}
			return nil, err
		case <-time.After(min(pause, r.Timeout-time.Since(start))):
		}
		if f := stuck(driver, time.Since(start), r.Timeout); f != nil {
			return f, nil
		}
	}
}

func (s *search) newRun(in shrink.Input) *run {
	r := &run{
		Options: s.Options, bounds: in.Bounds,
		helpers: map[string]bool{}, existed: map[string]bool{}, began: map[int64]int{},
		misused: make(chan *failure, 1),
	}
	r.world = sim.New(sim.Options{
		Seed: in.Tail, Tail: in.Tail != 0, Choices: append([]uint32{}, in.Choices...), Record: true,
		Policy:     sim.Policy{Kind: sim.Swarm},
		MaxSteps:   200_000 + 10_000*int64(s.Ops),
		Watchdog:   -1, // it would miss a run that sleeps for real between its steps
		OnIncident: r.happened,
		Trace: &sim.Trace{
			Disk: r.called, Write: r.wrote, Line: r.logged, Power: func(p sim.Power) { r.loss = p },
		},
	})
	r.machine = r.world.Machine("store", s.Machine)
	r.machine.OnCall, r.machine.OnCrash = r.calling, r.crashed
	return r
}

func (r *run) reached(bound int, count int64) bool {
	return r.bounds != nil && count >= r.bounds[bound]
}

// hasCrashed reports whether the caller belongs to a process that is dead.
func (r *run) hasCrashed() bool { return r.process != nil && !r.process.Alive() }

// calling decides whether the crash strikes a file call. Each call has a choice of its own, so that
// the crash stays at its call when shrinking removes earlier ones.
func (r *run) calling(op sim.Op, path string) {
	r.checkTask()
	r.began[r.world.Current().ID()] = len(r.story)
	if d := r.machine.Disk(); op == sim.OpCreate {
		_, _, err := d.Lookup(d.Root(), cleanPath(path))
		r.existed[path] = err == nil || cleanPath(path) == "."
	}
	if r.crashEvery > 0 && r.world.Chance(1, r.crashEvery) {
		r.during = " during " + callText(op, path)
		r.machine.ArmCrash(r.kind, 1)
	}
}

func (r *run) crashed(kind sim.CrashKind, _ disk.Report) {
	text := fmt.Sprintf("  -- %v%s --", kind, r.during)
	switch {
	case !r.crashing:
	case kind == sim.PowerFailure:
		r.powerLosses++
		r.tell(line{text: text, before: r.loss.Before, after: r.loss.After})
	default:
		r.processCrashes++
		r.tell(line{text: text})
	}
}

// called tells of a file call that has changed something, other than a write.
func (r *run) called(c sim.DiskCall) {
	switch {
	case c.Failed, c.Op == sim.OpRead, c.Op == sim.OpOpen, c.Op == sim.OpWrite:
	case c.Op == sim.OpCreate && r.existed[c.Path]:
	default:
		r.changes++
		text := "  " + callText(c.Op, c.Path)
		// A sync need not cover what other tasks have written meanwhile.
		switch overlap := len(r.story) - r.began[c.Task.ID()]; {
		case overlap == 1:
			text += ", begun before the last line"
		case overlap > 1:
			text += fmt.Sprintf(", begun before the last %d lines", overlap)
		}
		r.tell(line{text: text})
	}
}

// happened tells of a file call that a fault has failed.
func (r *run) happened(i sim.Incident) {
	if i.Kind == sim.CallFailed {
		r.tell(line{text: "  " + callText(i.Op, r.world.Current().LastPath()) + " fails"})
	}
}

func (r *run) wrote(w sim.Write) {
	r.changes++
	r.written += int64(len(w.Data))
	r.sum = crc32.Update(r.sum, crc32.IEEETable, w.Data)
	text := fmt.Sprintf("  %s, %d bytes at offset %d", callText(sim.OpWrite, w.Path), len(w.Data), w.Offset)
	r.tell(line{text: text, sum: r.sum})
}

func (r *run) logged(l sim.Line) {
	if l.Kind == sim.DiskFaultLine {
		r.tell(line{text: "  -- " + l.Text + " --"})
	}
}

func (r *run) tell(l line) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.failed {
		r.story = append(r.story, l)
	}
}

func (r *run) storySoFar() story {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clip(r.story)
}
