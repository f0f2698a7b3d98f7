package sim

import (
	"fmt"
	"time"

	"narad/env"
	"narad/sim/disk"
)

// MachineConfig configures a machine. The zero value is a fault-free machine with accurate clocks,
// an adversarial disk and [DefaultLatency].
type MachineConfig struct {
	Personality disk.Personality
	Platform    Platform
	RatePPM     int           // clock drift relative to true time, in parts per million
	WallOffset  time.Duration // initial wall-clock offset
	// a power loss shifts the wall clock by up to this much in either direction
	WallShift time.Duration
	Latency   Latency   // disk latency; the zero value means DefaultLatency
	Faults    FaultPlan // disk faults
	Loss      disk.Loss // the kind of power loss
	Writeback int       // ppm of writes followed by a background writeback
	Evict     int       // ppm of reads preceded by eviction of the file's pages
	// VariedErrors makes a fault draw its error from the [DiskErrors]. Otherwise it is EIO or
	// ENOSPC.
	VariedErrors bool
	// MountPoint is the path of a directory that, once it exists, cannot be renamed, replaced or
	// removed.
	MountPoint string
}

// Latency sets the duration of disk calls in true time. Rates are in parts per million (ppm).
type Latency struct {
	Read   Range // a read that misses the page cache
	Write  Range // a write that blocks, for example on writeback
	Meta   Range // creating, renaming, removing, listing
	Sync   Range // a file or directory sync
	Waits  int   // ppm of reads, writes and metadata calls that take any time at all
	Stalls int   // ppm of all calls that are further delayed by Stall
	Stall  Range
}

// DefaultLatency models an ordinary SSD with rare stalls.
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

// Machine is a simulated host with clocks, a disk, a network name and at most one live process.
// Create one with [World.Machine].
type Machine struct {
	// OnHungCall, if set, is called as a file call meets a hung disk. It must not block.
	OnHungCall func()

	// OnCrash, if set, is called after every crash. It must not park.
	OnCrash func(CrashKind, disk.Report)
	// OnRemove, if set, is called at the instant a process on this machine removes a file or
	// directory. It must not park.
	OnRemove func(path string)
	// OnName, if set, is called at the instant a process creates a file or renames one to path.
	// OnSyncDir is called when it begins to sync a directory. Neither may park.
	OnName, OnSyncDir func(path string)
	// OnCall, if set, is called by each task that is about to make a file call. It must not park,
	// but may crash the machine, which leaves the call without any effect.
	OnCall func(op Op, path string)
	// OnTarget is like OnCall, whose path is the one that a file was opened with. A Target follows
	// renames.
	OnTarget func(op Op, to Target)
	// OnSync is like OnCall for the sync of a file that has this many unsynced sectors.
	OnSync func(path string, sectors int)
	// SyncTime, if set, is called as the sync of a file or directory begins, and returns how much
	// longer than its [Latency] it takes. It must not park.
	SyncTime func(disk.Ino) time.Duration
	// OnUnsynced, if set, is called for each change that a task has not synced when it ends, goes
	// idle or renames something. It must not park.
	OnUnsynced func(Unsynced)
	// OnMissedWake, if set, turns on probes of idle tasks, and is called if one of them has found
	// work. did describes its first action. It must not park.
	OnMissedWake func(task, did string)
	// Unprobed names the tasks that are exempt from those probes.
	Unprobed []string
	// Hold, if set, is called by each task that passes a point. The task then waits there for the
	// true time that Hold returns, keeping its locks. Hold must not park.
	Hold func(point string) time.Duration

	w           *World
	id          int
	name        string
	config      MachineConfig
	disk        *disk.Disk
	process     *Process // the latest; nil before the first boot
	boots       int
	starved     map[string]Starvation // by task name
	mono        clock                 // restarts after a power loss
	wall        clock                 // nanoseconds since epoch
	hungUntil   int64                 // see HangDisk
	slowUntil   int64                 // see DiskStalledUntil
	pausedUntil int64                 // true time; 0 if not paused
	stalled     []*task               // tasks that could run if the machine were not paused
	pause       timer                 // fires at pausedUntil
	armed       []armedCrash
	tears       bool // see TearNext
	faults      faults
	failedAt    env.Instant // see LastFailure
	lastChange  fileChange  // see LastChange
	phase       string      // see Mark
}

// Machine adds a machine with an empty disk and no process. It panics if the name is taken; "world"
// is reserved for the outer world.
func (w *World) Machine(name string, config MachineConfig) *Machine {
	if w.network.machines[name] != nil || name == w.outer.name {
		panic(fmt.Sprintf("sim: two machines named %q", name))
	}
	if config.Latency == (Latency{}) {
		config.Latency = DefaultLatency()
	}

	m := &Machine{
		w: w, id: len(w.machines) + 1, name: name, config: config,
		starved: map[string]Starvation{},
	}
	m.mono = clock{trueAnchor: w.now, ppm: int64(config.RatePPM)}
	m.wall = clock{trueAnchor: w.now, anchor: w.now + int64(config.WallOffset), ppm: int64(config.RatePPM)}
	m.pause = timer{kind: timerResume, m: m}
	m.faults.plan = config.Faults
	m.Wipe()
	w.machines = append(w.machines, m)
	w.network.machines[name] = m
	return m
}

// DiskStalledUntil returns the true time at which the last file call that has stalled or hung ends.
func (m *Machine) DiskStalledUntil() env.Instant { return env.Instant(max(m.slowUntil, m.hungUntil)) }

// Name returns the machine's name, which is also its network address.
func (m *Machine) Name() string { return m.name }

// Disk returns the machine's disk. Direct calls on it bypass latency and fault injection.
func (m *Machine) Disk() *disk.Disk { return m.disk }

// Wipe gives the machine a new, empty disk. It panics if a process is running.
func (m *Machine) Wipe() { m.ReplaceDisk(disk.New(m.config.Personality)) }

// ReplaceDisk gives the machine another disk, such as an earlier clone of its own. It panics if a
// process is running.
func (m *Machine) ReplaceDisk(d *disk.Disk) {
	if m.process != nil && !m.process.dead {
		panic("sim: cannot replace the disk of " + m.name + " while it runs " + m.process.String())
	}
	d.ProcessCrash() // a clone may have locks
	d.Now = func() int64 { return int64(m.Wall()) }
	m.disk = d
}

// Rot flips one bit of a file on disk, counting from the start of the file. path is used only for
// statistics.
func (m *Machine) Rot(path string, file disk.Ino, bit int64) {
	m.w.stats.fault(BitRot, CallPlace{m.w.kindOf(path).name, OpRead})
	m.disk.FlipBit(file, bit)
}

// Spoil makes the page that holds byte off of a file unreadable until it is rewritten, and reports
// whether it has; see [disk.Disk.Spoil]. Reads of the page then fail with EIO, and so do changes to
// a part of it. A direct read gets any error that a bad sector can cause, such as ENODATA.
// path is used only for statistics.
func (m *Machine) Spoil(path string, file disk.Ino, off int64) bool {
	spoiled := m.disk.Spoil(file, off)
	if spoiled {
		m.w.stats.fault(FailEIO, CallPlace{m.w.kindOf(path).name, OpRead})
	}
	return spoiled
}

// Process returns the machine's current or most recent process, or nil before the first boot.
func (m *Machine) Process() *Process { return m.process }

// SetLatency changes the duration of disk calls from now on.
func (m *Machine) SetLatency(l Latency) { m.config.Latency = l }

// HangDisk makes each disk call that begins within d wait until d has passed.
func (m *Machine) HangDisk(d time.Duration) { m.hungUntil = max(m.hungUntil, m.w.now+int64(d)) }

// SetEvict changes [MachineConfig.Evict] from now on.
func (m *Machine) SetEvict(ppm int) { m.config.Evict = ppm }

// Mark names the machine's current phase, for [Stats.CrashPhases].
func (m *Machine) Mark(phase string) {
	if !m.w.isUnwinding() {
		m.phase = phase
	}
}

// Boot starts a process whose first task runs main. The process exits once all its tasks have
// returned. Boot panics if a process is already running.
func (m *Machine) Boot(main func(e *env.Env)) *Process {
	w := m.w
	if m.process != nil && !m.process.dead {
		panic("sim: cannot boot " + m.name + " while it runs " + m.process.String())
	}
	m.boots++
	p := &Process{w: w, machine: m, name: m.name, boot: m.boots, mono: &m.mono}
	p.origin = m.newOrigin()
	p.env = env.Simulated((*backend)(p), &fileSystem{p})
	if w.isUnwinding() {
		p.dead = true
		return p
	}
	m.process = p
	w.stats.Boots++
	if w.Logging() {
		w.notef(Line{Kind: BootLine, Process: p.String()}, "%s: boot", p)
	}
	w.spawn(p, "main", func() { main(p.env) })
	return p
}

// newOrigin returns the origin of a new process's clock. Each gets its own, so that code which
// compares instants across processes fails in simulation too. Half of the clocks start just above
// zero, as real ones do. Until they have run for a while, an unset Instant looks recent.
func (m *Machine) newOrigin() int64 {
	random := scramble(m.w.root + hashString(m.name) + uint64(m.boots))
	if random>>63 == 0 {
		return int64(random % uint64(time.Hour))
	}
	return 1 + int64(random%uint64(time.Millisecond)) - m.mono.read(m.w.now)
}

// Pause suspends all of the machine's tasks for d of true time. Its clocks keep running.
func (m *Machine) Pause(d time.Duration) {
	w := m.w
	if w.isUnwinding() || d <= 0 {
		return
	}
	w.stats.Pauses++
	w.report(Incident{Kind: MachinePaused, Machine: m.name, For: d})
	if w.Logging() {
		w.notef(Line{Kind: PauseLine, For: d}, "%s: pause for %v", m.name, d)
	}
	m.pausedUntil = max(m.pausedUntil, w.now+int64(d))
	w.timers.disarm(&m.pause)
	w.timers.arm(&m.pause, m.pausedUntil)

	// Tasks that become runnable later are stalled by enqueue.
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

// Paused reports whether the machine is paused.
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
