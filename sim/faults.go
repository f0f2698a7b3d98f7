package sim

import (
	"narad/env"
)

// Op is the kind of a file call.
type Op uint8

const (
	OpAny Op = iota // for ArmFault: any call the fault applies to
	OpRead
	OpWrite
	OpSync    // file sync
	OpSyncDir // directory sync
	OpOpen    // open, stat or list
	OpCreate  // create a file, directory or lock
	OpRename
	OpRemove
	OpResize // truncate and preallocate
	opCount
)

// String implements fmt.Stringer.
func (o Op) String() string {
	return [...]string{"any", "read", "write", "sync", "syncdir", "open", "create", "rename", "remove", "resize"}[o]
}

// Fault is a way in which a file call fails. Half of the creations, renames and removals that fail
// take effect all the same, unless the plan has NoEffect. With [MachineConfig.VariedErrors], EIO
// stands for any I/O error, and ENOSPC for that of a quota too.
type Fault uint8

const (
	NoFault     Fault = iota
	FailEIO           // EIO; a write may have written a prefix
	FailNoSpace       // ENOSPC; a write has written nothing
	ShortWrite        // ENOSPC after a prefix
	// a file sync fails with EIO; the pages are marked clean and the unsynced data is lost
	// (fsyncgate)
	SyncLost
	SyncVisible // like SyncLost, but readers see the new bytes until the pages are evicted
	LostWrite   // the write and later syncs succeed, but the data never reaches the disk
	// the write and later syncs succeed, but the data lands elsewhere in the file or in another
	// file
	Misdirected
	BitRot // one bit is flipped on disk before a read
	Stall  // the call succeeds after a long delay
	// like FailEIO, but a directory sync fails with ENOSPC, so that the call may be retried. After
	// EIO a directory sync needs a restart (vfs D7).
	FailRetryable
	faultCount
)

// Faults returns every Fault except NoFault.
func Faults() (list []Fault) {
	for f := NoFault + 1; f < faultCount; f++ {
		list = append(list, f)
	}
	return list
}

// String implements fmt.Stringer.
func (f Fault) String() string {
	return [...]string{"none", "EIO", "ENOSPC", "short write", "sync lost", "sync lost but visible",
		"lost write", "misdirected write", "bit rot", "stall", "retryable"}[f]
}

// Strikes reports whether the fault can affect a call of this kind.
func (f Fault) Strikes(op Op) bool {
	switch f {
	case FailEIO, FailRetryable, Stall:
		return true
	case FailNoSpace:
		return op == OpWrite || op == OpCreate || op == OpResize || op == OpRename
	case ShortWrite, LostWrite, Misdirected:
		return op == OpWrite
	case BitRot:
		return op == OpRead
	case SyncLost, SyncVisible:
		return op == OpSync
	}
	return false
}

// FaultPlan sets the rate of each fault on a machine, in parts per million of the calls it applies
// to. The zero value injects no faults.
type FaultPlan struct {
	ReadEIO     int
	OpenEIO     int // open, stat and list
	BitRot      int // reads
	WriteEIO    int
	ShortWrite  int
	NoSpace     int // writes, creates, renames and resizes
	LostWrite   int
	Misdirected int
	SyncEIO     int // the unsynced data stays unsynced
	SyncLost    int
	SyncVisible int
	SyncDirEIO  int
	SyncDirFull int // ENOSPC
	MetaEIO     int // creates, renames, removes and resizes
	// NoEffect keeps failing creations, renames and removals from taking effect.
	NoEffect bool
	// Only, if not nil, restricts the plan to paths for which it returns true.
	Only func(path string) bool
	// Op, unless it is OpAny, restricts the plan to one kind of call.
	Op Op
}

// faults is the fault plan and the armed faults of one machine.
type faults struct {
	plan  FaultPlan
	armed []armedFault
	// directReads is set while all reads that bypass the page cache fail.
	directReads bool
}

// armedFault is a fault scheduled for a future file call.
type armedFault struct {
	fault Fault
	op    Op
	path  string                 // "": any
	only  func(path string) bool // nil: any
	after int                    // matching calls left until the fault
}

// matches reports whether a call counts towards the fault.
func (a *armedFault) matches(op Op, path string) bool {
	opMatches := a.op == OpAny || a.op == op
	pathMatches := a.path == "" || a.path == path
	if !opMatches || !pathMatches || !a.fault.Strikes(op) {
		return false
	}
	// only may count its calls, so it is asked last.
	return a.only == nil || a.only(path)
}

// SetFaults replaces the machine's fault plan. Armed faults are unaffected.
func (m *Machine) SetFaults(p FaultPlan) { m.faults.plan = p }

// FailDirectReads fails each read that bypasses the page cache, until ClearFaults. With it, faults
// that are aimed at some files stand for a failing disk and not for bad sectors.
func (m *Machine) FailDirectReads() { m.faults.directReads = true }

// ArmFault injects fault into the n-th call of kind op on path, counting from 1. An empty path
// matches every path.
func (m *Machine) ArmFault(fault Fault, op Op, path string, n int) {
	if !m.w.isUnwinding() {
		m.faults.armed = append(m.faults.armed, armedFault{fault: fault, op: op, path: path, after: n})
	}
}

// AimFault injects fault into the next call of kind op whose path satisfies only.
func (m *Machine) AimFault(fault Fault, op Op, only func(path string) bool) {
	if !m.w.isUnwinding() {
		m.faults.armed = append(m.faults.armed, armedFault{fault: fault, op: op, only: only, after: 1})
	}
}

// Armed returns the number of armed faults that have not fired yet.
func (m *Machine) Armed() int { return len(m.faults.armed) }

// LastFailure returns the true time at which a fault last made a file call fail, or 0.
func (m *Machine) LastFailure() env.Instant { return m.failedAt }

// ClearFaults removes the plan and the armed faults.
func (m *Machine) ClearFaults() { m.faults = faults{} }

// next returns the fault to inject into a call, if any. Armed faults take precedence over the
// plan.
func (f *faults) next(op Op, path string, choice uint32) Fault {
	due := NoFault
	for i := 0; i < len(f.armed); i++ {
		a := &f.armed[i]
		if !a.matches(op, path) {
			continue
		}
		a.after--
		if a.after <= 0 && due == NoFault {
			due = a.fault
			f.armed = append(f.armed[:i], f.armed[i+1:]...)
			i--
		}
	}
	if due != NoFault {
		return due
	}

	if f.plan.Only != nil && !f.plan.Only(path) {
		return NoFault
	}
	return f.plan.draw(op, choice)
}

// draw returns the fault that a call's choice selects at the plan's rates, if any.
func (p *FaultPlan) draw(op Op, choice uint32) Fault {
	if choice == 0 || (p.Op != OpAny && p.Op != op) {
		return NoFault
	}
	switch op {
	case OpRead:
		return oneOf(choice, FailEIO, p.ReadEIO, BitRot, p.BitRot)
	case OpWrite:
		if f := oneOf(choice, FailEIO, p.WriteEIO, ShortWrite, p.ShortWrite); f != NoFault {
			return f
		}
		if odds(part(choice, partFaultC), p.NoSpace) {
			return FailNoSpace
		}
		return oneOf(part(choice, partSilent), LostWrite, p.LostWrite, Misdirected, p.Misdirected)
	case OpOpen:
		return oneOf(choice, FailEIO, p.OpenEIO, NoFault, 0)
	case OpSync:
		if odds(part(choice, partFaultC), p.SyncEIO) {
			return FailEIO
		}
		return oneOf(choice, SyncLost, p.SyncLost, SyncVisible, p.SyncVisible)
	case OpSyncDir:
		return oneOf(choice, FailEIO, p.SyncDirEIO, FailRetryable, p.SyncDirFull)
	case OpCreate, OpResize, OpRename:
		return oneOf(choice, FailEIO, p.MetaEIO, FailNoSpace, p.NoSpace)
	case OpRemove:
		return oneOf(choice, FailEIO, p.MetaEIO, NoFault, 0)
	}
	return NoFault
}

// oneOf draws one of two faults, or none, from a choice.
func oneOf(choice uint32, a Fault, ppmA int, b Fault, ppmB int) Fault {
	switch {
	case odds(part(choice, partFaultA), ppmA):
		return a
	case odds(part(choice, partFaultB), ppmB):
		return b
	}
	return NoFault
}

// fails reports whether the fault makes its call return an error.
func (f Fault) fails() bool {
	switch f {
	case FailEIO, FailNoSpace, ShortWrite, SyncLost, SyncVisible, FailRetryable:
		return true
	}
	return false
}
