package sim

import (
	"fmt"
	"time"

	"narad/env"
	"narad/sim/disk"
)

// MachineConfig describes a machine.
type MachineConfig struct {
	Personality disk.Personality
	RatePPM     int           // how much faster than true time its clocks run, in millionths
	WallOffset  time.Duration // of its wall clock at the start
	// a power loss moves the wall clock by up to this much, forward or back
	WallShift time.Duration
	Latency   Latency   // of its disk; the zero value is DefaultLatency
	Faults    FaultPlan // of its disk
	Loss      disk.Loss // the kind of power loss
	Writeback int       // ppm of writes after which the kernel writes some dirty pages back
	Evict     int       // ppm of reads before which the pages of the file are evicted
}

// Latency gives the duration of disk calls in true time.
type Latency struct {
	Read   Range // a read that does not come from the page cache
	Write  Range // a write that must wait, for example for the writeback of dirty pages
	Meta   Range // creating, renaming, removing, listing
	Sync   Range // of a file or directory
	Waits  int   // ppm of reads, writes and metadata calls that take any time at all
	Stalls int   // ppm of all calls that take longer by Stall
	Stall  Range
}

// DefaultLatency is a plain solid-state disk with rare stalls.
func DefaultLatency() Latency {
	return Latency{
		Read:   Range{5 * time.Microsecond, 200 * time.Microsecond},
		Write:  Range{2 * time.Microsecond, 50 * time.Microsecond},
		Meta:   Range{5 * time.Microsecond, 100 * time.Microsecond},
		Sync:   Range{100 * time.Microsecond, 5 * time.Millisecond},
		Waits:  250_000,
		Stalls: 200,
		Stall:  Range{20 * time.Millisecond, 3 * time.Second},
	}
}

// Machine has clocks, a disk, a name in the network and at most one live process.
type Machine struct {
	// OnCrash, if set, is called after every crash. It must not park.
	OnCrash func(CrashKind, disk.Report)
	// OnRemove, if set, is called for every file and directory that a process of the machine has
	// removed, at the instant at which its name is gone. It must not park.
	OnRemove func(path string)

	w           *World
	id          int
	name        string
	config      MachineConfig
	disk        *disk.Disk
	process     *Process // the latest; nil before the first boot
	boots       int
	mono        clock // restarts after a power loss
	wall        clock // shows nanoseconds since epoch
	pausedUntil int64
	stalled     []*task // tasks that could run if the machine were not paused
	pause       timer
	armed       []armedCrash
	faults      faults
	phase       string
}

// Machine adds a machine to the world.
func (w *World) Machine(name string, config MachineConfig) *Machine {
	if w.network.machines[name] != nil || name == w.outer.name {
		panic(fmt.Sprintf("sim: two machines named %q", name))
	}
	if config.Latency == (Latency{}) {
		config.Latency = DefaultLatency()
	}
	m := &Machine{w: w, id: len(w.machines) + 1, name: name, config: config}
	m.mono = clock{trueAnchor: w.now, ppm: int64(config.RatePPM)}
	m.wall = clock{trueAnchor: w.now, anchor: w.now + int64(config.WallOffset), ppm: int64(config.RatePPM)}
	m.pause = timer{kind: timerResume, m: m}
	m.faults.plan = config.Faults
	m.Wipe()
	w.machines = append(w.machines, m)
	w.network.machines[name] = m
	return m
}

// Name returns the name of the machine in the network.
func (m *Machine) Name() string { return m.name }

// Disk returns the disk of the machine.
func (m *Machine) Disk() *disk.Disk { return m.disk }

// Wipe gives the machine a new, empty disk. It panics while a process runs there.
func (m *Machine) Wipe() { m.ReplaceDisk(disk.New(m.config.Personality)) }

// ReplaceDisk gives the machine another disk, such as an older clone of its own. It panics while a
// process runs there.
func (m *Machine) ReplaceDisk(d *disk.Disk) {
	if m.process != nil && !m.process.dead {
		panic("sim: " + m.name + " gets another disk although it runs " + m.process.String())
	}
	d.ProcessCrash() // a clone may have locks
	d.Now = func() int64 { return int64(m.Wall()) }
	m.disk = d
}

// Rot inverts one bit of a file on the disk, counted from the start of the file. The path serves
// only the counters.
func (m *Machine) Rot(path string, file disk.Ino, bit int64) {
	m.w.stats.fault(BitRot, CallPlace{m.w.kindOf(path).name, OpRead})
	m.disk.FlipBit(file, bit)
}

// Process returns the process that runs on the machine or ran last. It is nil before the first
// boot.
func (m *Machine) Process() *Process { return m.process }

// SetLatency changes the duration of disk calls from now on.
func (m *Machine) SetLatency(l Latency) { m.config.Latency = l }

// SetEvict sets the rate, in millionths of reads, at which the pages of a file are evicted before
// the read.
func (m *Machine) SetEvict(ppm int) { m.config.Evict = ppm }

// Mark names the current phase of the machine, for the counters of crashes by phase.
func (m *Machine) Mark(phase string) {
	if !m.w.fenced() {
		m.phase = phase
	}
}

// Boot starts a process whose first task is main. It panics when the machine already runs a
// process.
func (m *Machine) Boot(main func(e *env.Env)) *Process {
	w := m.w
	if m.process != nil && !m.process.dead {
		panic("sim: " + m.name + " boots although it runs " + m.process.String())
	}
	m.boots++
	p := &Process{w: w, machine: m, name: m.name, boot: m.boots, mono: &m.mono}
	p.origin = int64(scramble(hashString(m.name)+uint64(m.boots)) % uint64(time.Hour))
	p.env = env.Simulated((*backend)(p), &fileSystem{p})
	if w.fenced() {
		p.dead = true
		return p
	}
	m.process = p
	w.stats.Boots++
	if w.Logging() {
		w.Logf("%s: boot", p)
	}
	w.spawn(p, "main", func() { main(p.env) })
	return p
}

// Pause stalls the machine for d: none of its tasks runs. Its clocks continue.
func (m *Machine) Pause(d time.Duration) {
	w := m.w
	if w.fenced() || d <= 0 {
		return
	}
	w.stats.Pauses++
	if w.Logging() {
		w.Logf("%s: pause for %v", m.name, d)
	}
	m.pausedUntil = max(m.pausedUntil, w.now+int64(d))
	w.timers.disarm(&m.pause)
	w.timers.arm(&m.pause, m.pausedUntil)
	w.ready.filter(func(t *task) bool {
		if t.proc.machine != m {
			return true
		}
		t.state = stateStalled
		m.stalled = append(m.stalled, t)
		return false
	})
	w.reachChanged()
	if t := w.current; t != nil && t.proc.machine == m {
		w.reschedule(t)
	}
}

// Paused reports whether the machine is in a pause.
func (m *Machine) Paused() bool { return m.pausedUntil > m.w.now }

// resume ends a pause.
func (m *Machine) resume() {
	m.pausedUntil = 0
	stalled := m.stalled
	m.stalled = nil
	for _, t := range stalled {
		m.w.enqueue(t)
	}
	m.w.reachChanged()
}
