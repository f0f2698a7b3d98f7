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
	BytesRead     int64          // from files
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

// count increments a counter, creating its map on first use.
func count[K comparable, V int | int64](m *map[K]V, key K) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key]++
}

// lost adds a power loss to the totals.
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

// A place is a site where a crash can hit a task: a named point in the code, or a kind of call on a
// kind of file. The world counts events per place so that a campaign can report coverage gaps.

// PlaceCount counts the events at a crash site: a named point or a [CallPlace].
type PlaceCount struct {
	Passed   int64 // visits
	Bytes    int64 // reads and writes only: how much they have transferred
	Switched int64 // points only: visits during which other tasks ran
	Lingered int64 // points only: visits delayed by Policy.Linger or Machine.Hold
	// crashes, indexed by CrashKind, that hit while a task was here
	Crashed [2]int64
}

// Add adds d to c.
func (c *PlaceCount) Add(d PlaceCount) {
	c.Passed += d.Passed
	c.Bytes += d.Bytes
	c.Switched += d.Switched
	c.Lingered += d.Lingered
	c.Crashed[ProcessCrash] += d.Crashed[ProcessCrash]
	c.Crashed[PowerFailure] += d.Crashed[PowerFailure]
}

// CallPlace is a kind of call on a kind of file. [Options.FileKind] names the kinds of files.
type CallPlace struct {
	File string
	Op   Op
}

// place holds one world's counters for a site.
type place struct {
	hash uint64
	PlaceCount
}

// fileKind holds the per-call counters for one kind of file.
type fileKind struct {
	name  string
	calls [opCount]place
}

// point returns the place of a named point.
func (w *World) point(name string) *place {
	p := w.points[name]
	if p == nil {
		p = &place{hash: hashString(name)}
		w.points[name] = p
	}
	return p
}

// kindOf returns the kind of the file or directory at a path.
func (w *World) kindOf(path string) *fileKind {
	name := ""
	if w.options.FileKind != nil {
		name = w.options.FileKind(path)
	}
	for _, k := range w.kinds {
		if k.name == name {
			return k
		}
	}
	k := &fileKind{name: name}
	w.kinds = append(w.kinds, k)
	return k
}

// reschedulePoint yields at a point and records whether another task ran.
func (w *World) reschedulePoint(t *task, at *place) {
	before := w.steps
	t.at = at
	w.reschedule(t)
	t.at = nil
	if w.steps > before+1 {
		at.Switched++
	}
}

// countPlaces copies the counts into s.
func (w *World) countPlaces(s *Stats) {
	s.Points = make(map[string]PlaceCount, len(w.points))
	for name, p := range w.points { // order-free: copies a map
		s.Points[name] = p.PlaceCount
	}
	s.Calls = map[CallPlace]PlaceCount{}
	for _, k := range w.kinds {
		for op := range k.calls {
			if c := k.calls[op].PlaceCount; c.Passed > 0 {
				s.Calls[CallPlace{k.name, Op(op)}] = c
			}
		}
	}
}
