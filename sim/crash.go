package sim

import (
	"slices"

	"narad/env"
	"narad/sim/disk"
	"narad/sim/internal/spell"
	"narad/sim/point"
)

// CrashKind distinguishes a process crash from a power loss.
type CrashKind uint8

const (
	// ProcessCrash kills the process. The page cache survives.
	ProcessCrash CrashKind = iota
	// PowerFailure also leaves the disk with only its durable state and a random subset of the
	// unsynced state.
	PowerFailure
)

// String implements fmt.Stringer.
func (k CrashKind) String() string { return [...]string{"process crash", "power loss"}[k] }

// armedCrash is a crash scheduled for a future file call or named point.
type armedCrash struct {
	kind  CrashKind
	after int // matching calls and points left until the crash
	// if set, only visits to this point count
	point string
	// if set, only calls of kind op on matching paths count
	only func(path string) bool
	op   Op
}

// matches reports whether a file call or point counts towards the crash. what is "point" or the
// name of an [Op], and name is the point's name or the call's path.
func (a *armedCrash) matches(what, name string) bool {
	switch {
	case a.point != "":
		return what == "point" && name == a.point
	case a.only != nil:
		return what == a.op.String() && a.only(name)
	}
	return true
}

// CrashProcess kills the machine's process, if it has one. If the caller is a task of that process,
// CrashProcess does not return.
func (m *Machine) CrashProcess() {
	if m.w.isUnwinding() {
		return
	}
	m.crash(ProcessCrash)
	m.unwindCaller()
}

// PowerLoss kills the machine's process, if it has one, and discards a random subset of the disk's
// unsynced state. It reports what survived and what was lost. If the caller is a task of that
// process, PowerLoss does not return.
func (m *Machine) PowerLoss() disk.Report {
	if m.w.isUnwinding() {
		return disk.Report{}
	}
	report := m.crash(PowerFailure)
	m.unwindCaller()
	return report
}

// Tear is like PowerLoss, but leaves a gap in what each file has not synced; see [disk.Loss].
func (m *Machine) Tear() {
	m.config.Loss.Torn = true
	defer func() { m.config.Loss.Torn = false }()
	m.PowerLoss()
}

// ArmCrash schedules a crash for the machine's n-th file call or named point from now, counting
// from 1. The count continues across reboots, so the crash may hit recovery. Several crashes can be
// armed at once, each with its own count.
func (m *Machine) ArmCrash(kind CrashKind, n int) {
	if !m.w.isUnwinding() {
		m.armed = append(m.armed, armedCrash{kind: kind, after: n})
	}
}

// ArmCrashAt is like ArmCrash but counts only visits to the named point. It panics unless package
// point or [Options.Points] lists that name.
func (m *Machine) ArmCrashAt(kind CrashKind, point string, n int) {
	m.w.checkPoint(point)
	if !m.w.isUnwinding() {
		m.armed = append(m.armed, armedCrash{kind: kind, after: n, point: point})
	}
}

// AimCrash schedules a crash for the next call of kind op whose path satisfies only.
func (m *Machine) AimCrash(kind CrashKind, op Op, only func(path string) bool) {
	if !m.w.isUnwinding() {
		m.armed = append(m.armed, armedCrash{kind: kind, after: 1, op: op, only: only})
	}
}

var naradPoints = point.Names()

// checkPoint panics if no code has a point, because a fault that is aimed at it would never fire.
func (w *World) checkPoint(name string) {
	if err := spell.Check("point", name, slices.Concat(w.options.Points, naradPoints)); err != nil {
		panic("sim: " + err.Error())
	}
}

// TearNext makes the machine's next power loss keep only some sectors of a write, if an unsynced
// one has several. The gap that [Machine.Tear] leaves may also take a whole write.
func (m *Machine) TearNext() { m.tears = true }

// tearing returns choices with which a power loss tears a write. It tries them on copies of the
// disk, and gives up in the end.
func (m *Machine) tearing() disk.Chooser {
	o := Options{Seed: uint64(m.w.draw(1 << 32))}
	for range 100 {
		if m.disk.Clone().PowerLossWith(New(o), m.config.Loss).TornWrites > 0 {
			break
		}
		o.Seed++
	}
	return New(o)
}

// Disarm removes all armed crashes.
func (m *Machine) Disarm() { m.armed = nil }

// strike counts a file call or point against the armed crashes and reports whether one of them
// killed p.
func (p *Process) strike(what, name string) bool {
	m := p.machine
	if len(m.armed) == 0 || p.dead {
		return false
	}
	due := -1
	for i := range m.armed {
		a := &m.armed[i]
		if !a.matches(what, name) {
			continue
		}
		// Every matching crash counts the call, but only the first that is due fires.
		a.after--
		if a.after <= 0 && due < 0 {
			due = i
		}
	}
	if due < 0 {
		return false
	}

	kind := m.armed[due].kind
	place := what + " " + name
	m.armed = append(m.armed[:due], m.armed[due+1:]...)
	m.w.stats.ArmedCrashes++
	count(&m.w.stats.CrashPlaces, place)
	if m.w.Logging() {
		m.w.Notef(FaultLine, "%s: armed %v strikes at %s", p, kind, place)
	}
	m.crash(kind)
	return true
}

// crash kills the machine's process and, for a power loss, drops unsynced state. The report is zero
// for a process crash.
func (m *Machine) crash(kind CrashKind) (report disk.Report) {
	w := m.w
	p := m.process
	alive := p != nil && !p.dead
	if alive || kind == PowerFailure {
		count(&w.stats.CrashPhases, m.phase)
	}
	w.mix(uint64(w.now)<<8 | 'c')
	if alive {
		if kind == ProcessCrash {
			w.stats.ProcessCrashes++
		}
		if w.Logging() {
			w.Logf("%s: %v, phase %q, %d tasks", p, kind, m.phase, p.tasks.n)
		}
		// Calls in progress must reach the page cache while their files are still open, and
		// before a power loss chooses what survives of it.
		m.interrupt(p, kind)
		p.dropSessions(kind == ProcessCrash)
		p.die()
	}
	if kind == PowerFailure {
		report = m.losePower()
	}
	if m.OnCrash != nil && (alive || kind == PowerFailure) {
		m.OnCrash(kind, report)
	}
	return report
}

// interrupt decides whether each file call in progress takes effect fully, partially or not at all
// (K3).
func (m *Machine) interrupt(p *Process, kind CrashKind) {
	for t := p.tasks.first; t != nil; t = t.next {
		if t.at != nil {
			t.at.Crashed[kind]++
			t.at = nil
		}
		if t.op.kind != OpAny {
			t.op.cut(m)
			t.op = pendingOp{}
		}
	}
}

// losePower applies a power loss to the disk and the clocks, and ends a pause.
func (m *Machine) losePower() disk.Report {
	w := m.w
	w.stats.PowerLosses++
	var before *disk.Disk
	if tr := w.options.Trace; tr != nil && tr.Power != nil {
		before = m.disk.Clone()
	}
	var chooser disk.Chooser = w
	if m.tears {
		chooser, m.tears = m.tearing(), false
	}
	report := m.disk.PowerLossWith(chooser, m.config.Loss)
	if before != nil {
		w.options.Trace.Power(Power{env.Instant(w.now), m.name, before, m.disk.Clone()})
	}
	w.stats.lost(report)

	m.mono = clock{trueAnchor: w.now, ppm: m.mono.ppm}
	if shift := m.config.WallShift; shift > 0 {
		d := w.Duration(0, 2*shift)
		if d > shift {
			d = shift - d // choice 0 is no shift
		}
		m.wall.anchor += int64(d)
		w.report(Incident{Kind: ClockStepped, Machine: m.name, For: d})
	}
	if m.pausedUntil > 0 {
		w.timers.disarm(&m.pause)
		m.resume()
	}
	if w.Logging() {
		w.Logf("%s: disk after power loss: %v", m.name, report)
	}
	return report
}

// unwindCaller unwinds the running task if it has just crashed its own process.
func (m *Machine) unwindCaller() {
	if t := m.w.current; t != nil && t.killed {
		panic(killSignal{})
	}
}
