package sim

import (
	"maps"

	"narad/sim/disk"
)

// Stats holds a world's event counters.
type Stats struct {
	Steps          int64
	Switches       int64 // steps that ran a different task from the previous step
	Tasks          int64 // started
	Starved        int   // times the policy delayed a runnable task
	Boots          int
	ProcessCrashes int
	PowerLosses    int
	ArmedCrashes   int // the subset of those crashes that were armed
	Pauses         int
	WallJumps      int

	PartialWrites int         // interrupted writes that were partly or fully applied
	Losses        disk.Report // sums over all power losses
	DiskOps       int64
	Stalls        int            // stalled calls
	CrashPhases   map[string]int // crashes by the phase that Machine.Mark set
	CrashPlaces   map[string]int // armed crashes by the call or point where they happened
	Points        map[string]PlaceCount
	Calls         map[CallPlace]PlaceCount // file calls
	Faults        map[FaultCount]int       // injected faults

	Sessions   int   // accepted sessions
	Broken     int   // sessions that the network broke
	Sent       int64 // writes to sessions
	Delivered  int64
	Partitions int
}

// FaultCount is the key of [Stats.Faults]: a fault and the kind of call and file it affected.
type FaultCount struct {
	Fault Fault
	CallPlace
}

// Stats returns a copy of the counters.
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
