package sim

import (
	"maps"

	"narad/sim/disk"
)

// Stats counts the events of a world.
type Stats struct {
	Steps          int64
	Switches       int64 // steps that ran another task than the step before them
	Tasks          int64 // started
	Starved        int   // how often the policy set a task aside
	Boots          int
	ProcessCrashes int
	PowerLosses    int
	ArmedCrashes   int // how many of the crashes above ArmCrash had timed
	Pauses         int
	WallJumps      int

	PartialWrites int         // writes in progress at a crash that were written in part or in full
	Losses        disk.Report // sums over all power losses
	DiskOps       int64
	Stalls        int            // calls that took longer by a stall
	CrashPhases   map[string]int // crashes by the phase that Machine.Mark set
	CrashPlaces   map[string]int // armed crashes by the call or point where they happened
	Points        map[string]PlaceCount
	Calls         map[CallPlace]PlaceCount // file calls
	Faults        map[FaultCount]int       // injected faults

	Sessions   int   // that a process accepted
	Broken     int   // sessions that the network broke
	Sent       int64 // writes to sessions
	Delivered  int64
	Partitions int
}

// FaultCount is a kind of fault, and the kind of call and file that it affected.
type FaultCount struct {
	Fault Fault
	CallPlace
}

// Stats returns the counters so far.
func (w *World) Stats() Stats {
	s := w.stats
	s.Steps = w.steps
	s.CrashPhases = maps.Clone(s.CrashPhases)
	s.CrashPlaces = maps.Clone(s.CrashPlaces)
	w.countPlaces(&s)
	s.Faults = maps.Clone(s.Faults)
	return s
}

func (s *Stats) fault(f Fault, at CallPlace) { count(&s.Faults, FaultCount{f, at}) }

func count[K comparable, V int | int64](m *map[K]V, key K) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key]++
}

func (s *Stats) lost(r disk.Report) {
	t := &s.Losses
	t.SectorsKept += r.SectorsKept
	t.SectorsLost += r.SectorsLost
	t.Garbage += r.Garbage
	t.TornWrites += r.TornWrites
	t.NamesKept += r.NamesKept
	t.NamesLost += r.NamesLost
	t.SizesKept += r.SizesKept
	t.SizesLost += r.SizesLost
}
