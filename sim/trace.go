package sim

import (
	"bytes"
	"fmt"
	"time"

	"narad/env"
	"narad/sim/disk"
)

// Trace holds callbacks that observe a run, for reports and for comparing runs. Any of them may be
// nil. They are called in event order on whichever goroutine is running. They must not park, make
// choices or start tasks, so that tracing does not change the run.
type Trace struct {
	Step   func(Step)     // a task is about to run
	Choice func(Choice)   // a choice was drawn
	Line   func(Line)     // a line for the event log
	Disk   func(DiskCall) // a file or directory call returned
	Write  func(Write)    // a write returned; follows Disk
	Power  func(Power)    // a machine lost power
	// End is called when the run is over. World.Parked still lists the remaining tasks.
	End func()
}

// Step is one turn of a task.
type Step struct {
	Number int64
	At     env.Instant // true time
	Task   Task
	Hash   uint64 // World.Hash before the step
}

// Choice is one draw in [0,N).
type Choice struct {
	Index int // from 0
	N     uint64
	Value uint32
	At    env.Instant
	Task  Task // the running task; the zero Task is the driver
}

// Line is one line of the event log.
type Line struct {
	At   env.Instant
	Task Task
	Kind LineKind
	Text string

	For     time.Duration // of a PauseLine or a StarvationLine
	Process string        // of a BootLine or an ExitLine
}

// LineKind says what a line of the event log reports, so that no program has to read its text.
type LineKind uint8

// Kinds of lines.
const (
	DetailLine       LineKind = iota // anything else, such as an event or a file call
	FailureLine                      // the run has failed
	BootLine                         // a process starts
	ExitLine                         // a process ends without a crash
	StarvationLine                   // the scheduler withholds a task
	PauseLine                        // a machine is paused
	DiskFaultLine                    // a file call meets a fault other than a stall
	StallLine                        // a file call stalls
	StrikeLine                       // a fault of some duration begins on a node of a cluster
	FaultLine                        // any other fault is injected
	SessionBreakLine                 // a network session breaks
	HealedLine                       // a network link works again
	StepLine                         // a scripted situation or a step of a scenario begins
	MetadataLine                     // the metadata or its leader changes
)

// DiskCall is a completed file call. Calls interrupted by a crash are not reported.
type DiskCall struct {
	Start, End env.Instant
	Task       Task
	Machine    string
	Op         Op
	Path       string
	Failed     bool
	Text       string // byte range and outcome
}

// Write is the data that a file call has written. Data is valid only during the callback.
type Write struct {
	Machine *Machine
	File    disk.Ino
	Path    string // by which the file was opened
	Offset  int64
	Data    []byte
}

// Power describes a power loss. Before and After are clones of the disk.
type Power struct {
	At            env.Instant
	Machine       string
	Before, After *disk.Disk
}

// Task identifies a task. The zero value denotes the driver.
type Task struct{ t *task }

// String returns "process/name#id", or "-" for the driver.
func (t Task) String() string {
	if t.t == nil {
		return "-"
	}
	return t.t.String()
}

// ID returns the task's number, or 0 for the driver.
func (t Task) ID() int64 {
	if t.t == nil {
		return 0
	}
	return t.t.id
}

// Name returns the name the task was started with, or "" for the driver.
func (t Task) Name() string {
	if t.t == nil {
		return ""
	}
	return t.t.name
}

// LastPath returns the path of the task's latest file call, or "" if it has made none.
func (t Task) LastPath() string {
	if t.t == nil {
		return ""
	}
	return t.t.path
}

// Parked describes where the task is waiting, including its stack unless it is running.
func (t Task) Parked() ParkedTask {
	if t.t == nil {
		return ParkedTask{Name: "-"}
	}
	w := t.t.proc.w
	return w.inspect(t.t, t.t != w.current && t.t.state != stateDone)
}

// Current returns the running task.
func (w *World) Current() Task { return Task{w.current} }

// Drawn returns the number of choices so far.
func (w *World) Drawn() int { return w.entropy.drawn }

// Parked describes all unfinished tasks. If the caller is a task, it appears as [Running] with its
// own stack. A task that is unwinding the caller has no stack.
func (w *World) Parked() []ParkedTask { return w.parked() }

func (w *World) traceStep(t *task) {
	if tr := w.options.Trace; tr != nil && tr.Step != nil {
		tr.Step(Step{w.steps, env.Instant(w.now), Task{t}, w.hash})
	}
}

func (w *World) traceChoice(n uint64, v uint32) {
	if tr := w.options.Trace; tr != nil && tr.Choice != nil {
		tr.Choice(Choice{w.entropy.drawn - 1, n, v, env.Instant(w.now), Task{w.current}})
	}
}

func (a *fsAccess) trace(failed bool, text string) {
	w := a.p.w
	if tr := w.options.Trace; tr != nil && tr.Disk != nil {
		tr.Disk(DiskCall{
			Start: env.Instant(a.start), End: env.Instant(w.now),
			Task: Task{a.t}, Machine: a.p.name, Op: a.op, Path: a.path, Failed: failed, Text: text,
		})
	}
}

// Span returns the duration of the call.
func (c DiskCall) Span() time.Duration { return c.End.Sub(c.Start) }

// Logging reports whether events are being logged or traced. Use it to guard Logf calls with
// expensive arguments.
func (w *World) Logging() bool { return w.options.Log != nil || w.options.Trace != nil }

// Logf writes a line to the event log, prefixed with the true time and the running task. It does
// nothing unless [World.Logging] is true.
func (w *World) Logf(format string, args ...any) { w.Notef(DetailLine, format, args...) }

// Notef is like [World.Logf], for a line that reports of a run must be able to find.
func (w *World) Notef(kind LineKind, format string, args ...any) {
	w.notef(Line{Kind: kind}, format, args...)
}

func (w *World) notef(l Line, format string, args ...any) {
	if tr := w.options.Trace; tr != nil && tr.Line != nil {
		l.At, l.Task, l.Text = env.Instant(w.now), Task{w.current}, fmt.Sprintf(format, args...)
		tr.Line(l)
	}
	if w.options.Log == nil {
		return
	}
	who := "-"
	if w.current != nil {
		who = w.current.String()
	}
	w.line = fmt.Appendf(w.line[:0], "%14.9f %-24s ", float64(w.now)/1e9, who)
	w.line = fmt.Appendf(w.line, format, args...)
	w.line = append(w.line, '\n')
	// Events may hold raw bytes, for which grep would take the whole log as binary.
	w.options.Log.Write(bytes.ToValidUTF8(bytes.ReplaceAll(w.line, []byte{0}, []byte("?")), []byte("?")))
}
