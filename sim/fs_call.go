package sim

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"
	"time"

	"narad/env/vfs"
	"narad/sim/disk"
)

// fsAccess is a file system call in progress.
type fsAccess struct {
	p      *Process
	t      *task // nil outside a task, where calls take no time and never fault
	op     Op
	path   string
	kind   *fileKind
	choice uint32
	fault  Fault
	start  int64 // true time
	extra  int64 // what Machine.SyncTime adds to its latency
}

// Each file call consumes one choice, however many random properties it has, so that a shrunk
// sequence stays short. These are the parts of that choice; see [part].
const (
	partWaits     = iota // whether the call takes any time
	partLatency          // how long it takes
	partStalls           // whether it stalls as well
	partStallTime        // for how long
	partEarly            // whether it takes effect before or after that time
	partPosition         // the length of a partial write, or the place of a corruption
	partWriteback        // whether the kernel writes back after a write
	partEvict            // whether it evicts the file's pages before a read
	partFaultA           // this and the next two select a fault independently of each other
	partFaultB
	partFaultC
	partSilent // selects a fault that the call does not report
	partErrno  // the error of a call that fails
)

// pendingOp is the disk operation a parked task is waiting for. A crash may or may not apply it.
type pendingOp struct {
	kind Op // OpWrite, OpSync or OpSyncDir; OpAny: none
	file interface{ Sync() error }
	data []byte
	off  int64
}

// cut decides how much of the operation a crash applies (K3).
func (op *pendingOp) cut(m *Machine) {
	if op.kind != OpWrite {
		if m.w.Choose(2) == 1 {
			op.file.Sync()
		}
		return
	}
	choice := m.w.draw(1 << 32)
	n := wholePages(op.off, prefix(choice, len(op.data)), len(op.data))
	if m.tears {
		n = len(op.data) // the power loss tears it instead
	}
	if n > 0 {
		m.w.stats.PartialWrites++
		op.file.(vfs.File).WriteAt(op.data[:n], op.off)
	}
}

// pageSize is the granularity, in bytes, at which writes enter the page cache, as on Linux. A short
// or partially visible write always ends on a page boundary, so it never splits a sector (rule D5
// of package vfs).
const pageSize = 4096

// wholePages rounds a partial write of n bytes at off down to a page boundary. A complete write (n
// == size) is not rounded.
func wholePages(off int64, n, size int) int {
	if n == size {
		return n
	}
	return max(0, int((off+int64(n))/pageSize*pageSize-off))
}

// prefix maps a choice to a length in [0, n], biased towards both extremes.
func prefix(v uint32, n int) int {
	switch v % 4 {
	case 0:
		return 0
	case 1:
		return n
	}
	return int(uint64(v>>2) * uint64(n+1) >> 30)
}

// writePrefix returns how many bytes of a write take effect early, or before it fails.
func (a *fsAccess) writePrefix(off int64, size int) int {
	return wholePages(off, prefix(part(a.choice, partPosition), size), size)
}

// Target is what a file call acts on: an open file or directory, or a name in that directory.
type Target struct {
	Handle disk.Ino
	Name   string
}

// Path returns the path that the target has now, or "" if its handle has been removed.
func (t Target) Path(d *disk.Disk) string {
	at, found := d.Path(t.Handle)
	if !found {
		return ""
	}
	return strings.Trim(at+"/"+t.Name, "/")
}

// enter begins a call. It fails only when the process is dead.
func (p *Process) enter(op Op, to Target, path string, kind *fileKind, size int) (fsAccess, error) {
	a := fsAccess{p: p, op: op, path: path, kind: kind, start: p.w.now}
	w := p.w
	if p.dead || w.isUnwinding() {
		return a, a.fail(ErrDead)
	}
	if op != OpOpen && op != OpRead {
		w.acts("changes ", path)
		p.machine.lastChange = fileChange{w.Now(), path}
	}
	if w.current == nil || w.probe.task != nil {
		return a, nil
	}
	if onCall := p.machine.OnCall; onCall != nil {
		onCall(op, path)
	}
	if onTarget := p.machine.OnTarget; onTarget != nil {
		onTarget(op, to)
	}
	if syncTime := p.machine.SyncTime; syncTime != nil && (op == OpSync || op == OpSyncDir) {
		a.extra = int64(syncTime(to.Handle))
	}
	a.t = w.current
	a.t.path = path
	w.stats.DiskOps++
	kind.calls[op].Passed++
	w.mix(uint64(op)<<56 ^ uint64(size))

	a.choice = w.draw(1 << 32)
	a.fault = p.machine.faults.next(op, path, a.choice)
	vetoable := a.fault != NoFault && a.fault != Stall
	if vetoable && w.options.MayFail != nil && !w.options.MayFail() {
		a.fault = NoFault
	}
	if a.fault != NoFault {
		w.stats.fault(a.fault, CallPlace{kind.name, op})
		if w.Logging() {
			kind := DiskFaultLine
			if a.fault == Stall {
				kind = StallLine
			}
			w.Notef(kind, "fault: %v on %v %s", a.fault, op, path)
		}
	}
	return a, nil
}

// wait sleeps for the call's latency while pending is in progress. It fails if the process dies in
// the meantime. Only tasks of other processes see that error; the dead process's own tasks unwind.
func (a *fsAccess) wait(pending pendingOp) error {
	if a.t == nil {
		return nil
	}
	w := a.p.w
	// A crash looks at these two fields to find the calls that it interrupts.
	a.t.op = pending
	a.t.at = &a.kind.calls[a.op]
	if a.p.strike(a.op.String(), a.path) {
		a.t.op, a.t.at = pendingOp{}, nil
		w.self(a.path) // unwinds if the crash killed the caller
		return a.fail(ErrDead)
	}
	latency := a.latency()
	a.p.machine.reportDelay(CallDelayed, time.Duration(latency))
	w.sleep(a.t, latency, a.op.String())
	a.t.op, a.t.at = pendingOp{}, nil
	if a.p.dead {
		return a.fail(ErrDead)
	}
	return nil
}

// latency returns the call's duration in true time. A sync always takes time; other calls usually
// take none, as if the page cache had served them.
func (a *fsAccess) latency() int64 {
	l := &a.p.machine.config.Latency
	var r Range
	switch a.op {
	case OpRead:
		r = l.Read
	case OpWrite:
		r = l.Write
	case OpSync, OpSyncDir:
		r = l.Sync
	default:
		r = l.Meta
	}
	var d int64
	if a.op == OpSync || a.op == OpSyncDir || odds(part(a.choice, partWaits), l.Waits) {
		d = int64(r.at(part(a.choice, partLatency)))
	}
	if a.fault == Stall || odds(part(a.choice, partStalls), l.Stalls) {
		a.p.w.stats.Stalls++
		if a.fault != Stall { // injected stalls are already counted
			a.p.w.stats.fault(Stall, CallPlace{a.kind.name, a.op})
		}
		d += int64(l.Stall.at(part(a.choice, partStallTime)))
		a.p.machine.slowUntil = max(a.p.machine.slowUntil, a.p.w.now+d)
	}
	hung := max(a.p.machine.hungUntil-a.p.w.now, 0)
	if hung > 0 && a.p.machine.OnHungCall != nil {
		a.p.machine.OnHungCall()
	}
	return d + a.extra + hung
}

// transferred counts the bytes of a read or a write.
func (a *fsAccess) transferred(n int) {
	if a.t != nil {
		a.kind.calls[a.op].Bytes += int64(n)
	}
}

// failing reports whether an injected fault makes the call fail.
func (a *fsAccess) failing() bool { return a.fault.fails() }

// early reports whether the call takes effect before its latency elapses rather than after.
func (a *fsAccess) early() bool { return a.t != nil && part(a.choice, partEarly)&1 == 1 }

// failsLate reports whether a failing call takes effect all the same (rule D6 of package vfs).
func (a *fsAccess) failsLate() bool {
	changesName := a.op == OpCreate || a.op == OpRename || a.op == OpRemove
	return changesName && a.early() && !a.p.machine.faults.plan.NoEffect
}

func (a *fsAccess) fail(err error) error {
	a.p.machine.failedAt = a.p.w.Now()
	if err != ErrDead {
		a.reportFailure()
	}
	a.p.dropChanges(a.t) // it may give up
	return &fs.PathError{Op: a.op.String(), Path: a.path, Err: err}
}

func (a *fsAccess) reportFailure() {
	a.p.w.report(Incident{Kind: CallFailed, Machine: a.p.machine.name, Op: a.op})
}

// noteResult takes the result of a call that no fault has struck, and that a full disk can fail.
func (a *fsAccess) noteResult(err error) {
	if err != nil && errors.Is(err, syscall.ENOSPC) {
		a.reportFailure()
	}
}

func (a *fsAccess) log(failed bool, format string, args ...any) {
	if !a.p.w.Logging() {
		return
	}
	text := fmt.Sprintf(format, args...)
	a.trace(failed, text)
	a.p.w.Logf("%v %s %s", a.op, a.path, text)
}

// do runs a call that takes effect atomically, at either its start or its end. It may fail after
// apply has succeeded, and the caller must then release any handle that apply opened.
func (p *Process) do(op Op, to Target, path string, kind *fileKind, apply func() error) error {
	a, err := p.enter(op, to, path, kind, 0)
	if err != nil {
		return err
	}
	if a.failing() {
		if a.failsLate() && apply() == nil {
			a.log(true, "took effect, but fails")
		}
		if err := a.wait(pendingOp{}); err != nil {
			return err
		}
		return a.fail(a.errno())
	}
	early := a.early()
	if early {
		err = apply()
	}
	if dead := a.wait(pendingOp{}); dead != nil {
		return dead
	}
	if !early {
		err = apply()
	}
	a.noteResult(err)
	if a.p.w.Logging() {
		a.log(err != nil, "%v", outcome(err))
	}
	return err
}

// outcome formats a call's result for the event log.
func outcome(err error) any {
	if err == nil {
		return "ok"
	}
	return err
}

// sync syncs a file or directory. A failed sync has no effect.
func (a *fsAccess) sync(inner interface{ Sync() error }) (err error) {
	early := a.early() && !a.failing()
	var pending pendingOp
	switch {
	case early:
		err = inner.Sync()
	case !a.failing():
		pending = pendingOp{kind: a.op, file: inner}
	}
	if dead := a.wait(pending); dead != nil {
		return dead
	}
	switch {
	case a.failing():
		err = a.fail(a.errno())
	case !early:
		err = inner.Sync()
	}
	if a.p.w.Logging() {
		a.log(err != nil, "%v", outcome(err))
	}
	return err
}
