// Package cost turns simulated runs into what they have cost: file calls and bytes for each job,
// repeated work, and latencies in virtual time. It then compares those costs across settings and
// builds. docs/reference/scenarios.md defines the figures.
//
// Its inputs are the simulated disk's counters and the clients' history. It knows nothing of the
// engine's files, so it measures any design in the same way.
//
// This package is not a stable API.
package cost

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"narad/sim"
	"narad/sim/history"
)

// Figure is something that is measured. Its value is its name in JSON.
type Figure string

// The figures.
const (
	Jobs        Figure = "jobs"
	Syncs       Figure = "syncs_per_job"
	Written     Figure = "bytes_written_per_job"
	Read        Figure = "bytes_read_per_job"
	NameChanges Figure = "name_changes_per_job"
	FileCalls   Figure = "file_calls_per_job"
	Stored      Figure = "kib_stored"
	Duplicates  Figure = "duplicates"
	UndoneAcks  Figure = "undone_acks"
	AcksAtRisk  Figure = "acks_at_risk"
	TimeAtRisk  Figure = "ack_at_risk_ms"
	ProduceP50  Figure = "produce_p50_ms"
	ProduceP99  Figure = "produce_p99_ms"
	DeliveryP50 Figure = "delivery_p50_ms"
	DeliveryP99 Figure = "delivery_p99_ms"
	AckP50      Figure = "ack_p50_ms"
	AckP99      Figure = "ack_p99_ms"
)

// Sample is the costs of one run. It lacks the figures that the run says nothing about, such as the
// latency of acks if it had none.
type Sample map[Part]float64

// Part is a figure for one kind of file, or for all if File is "".
type Part struct {
	Figure Figure
	File   string
}

// directories is the kind of file that has the syncs of all directories.
const directories = "directories"

// serial matches the numbers and IDs in a file's name.
var serial = regexp.MustCompile(`[0-9a-f]{8,}|[0-9]+`)

// KindOf returns the kind of the file at a path of a node, such as "topics/*.log". It has the first
// directory below the data directory, and the name without its numbers. A temporary file counts
// towards the file that it is to replace.
func KindOf(file string) string {
	_, file, _ = strings.Cut(file, "/")
	name := serial.ReplaceAllString(strings.TrimSuffix(path.Base(file), ".tmp"), "*")
	if top, _, isNested := strings.Cut(file, "/"); isNested {
		return top + "/" + name
	}
	return name
}

// Period is what was observed of the time for which a run is measured.
type Period struct {
	End time.Duration // in the history's time; no job comes before the period
	// Before and After are the world's counters, with kinds of files from [KindOf].
	Before, After map[sim.CallPlace]sim.PlaceCount
	Stored        map[string]int64 // bytes at its end, by kind of file
	Probes        []Probe
	Drained       bool // the run has gone on until nothing more was to come back
}

// Probe is what a power loss at some instant would have undone.
type Probe struct {
	Acks   int
	Oldest time.Duration // the age of the oldest of them
}

// Measure returns the costs of a period. calls is the history of the whole run, since an ack that
// was undone in the period may show only afterwards.
func Measure(p Period, calls []history.Call) Sample {
	s := Sample{}
	jobs := s.addLatencies(calls, p.End)
	if s[Part{Figure: Jobs}] = float64(jobs); jobs == 0 {
		return s
	}
	s.addFileCalls(p, jobs)
	for file, size := range p.Stored { // order-free: sums of integers
		s.add(Stored, file, (size+1023)/1024)
	}
	if p.Drained {
		a := followAcks(calls, history.Never)
		s[Part{Figure: Duplicates}] = float64(a.duplicates)
		s[Part{Figure: UndoneAcks}] = float64(a.undone)
	}
	for _, probe := range p.Probes {
		s.raise(AcksAtRisk, float64(probe.Acks))
		s.raise(TimeAtRisk, milliseconds(probe.Oldest))
	}
	return s
}

func (s Sample) add(f Figure, file string, n int64) {
	if s[Part{Figure: f}] += float64(n); n != 0 {
		s[Part{f, file}] += float64(n)
	}
}

func (s Sample) raise(f Figure, to float64) { s[Part{Figure: f}] = max(s[Part{Figure: f}], to) }

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

func (s Sample) addFileCalls(p Period, jobs int) {
	sums := Sample{{Figure: Syncs}: 0, {Figure: Written}: 0, {Figure: Read}: 0, {Figure: NameChanges}: 0}
	for at, after := range p.After { // order-free: sums of integers
		calls, bytes := after.Passed-p.Before[at].Passed, after.Bytes-p.Before[at].Bytes
		sums[Part{Figure: FileCalls}] += float64(calls)
		switch at.Op {
		case sim.OpSync:
			sums.add(Syncs, at.File, calls)
		case sim.OpSyncDir:
			sums.add(Syncs, directories, calls)
		case sim.OpWrite:
			sums.add(Written, at.File, bytes)
		case sim.OpRead:
			sums.add(Read, at.File, bytes)
		case sim.OpCreate, sim.OpRename, sim.OpRemove:
			sums.add(NameChanges, at.File, calls)
		}
	}
	for part, sum := range sums { // order-free: copies a map
		s[part] = sum / float64(jobs)
	}
}

// addLatencies adds the latencies of the calls that have succeeded by end, and returns how many
// messages were accepted.
func (s Sample) addLatencies(calls []history.Call, end time.Duration) (jobs int) {
	var produces, deliveries, acks []time.Duration
	sent := map[string]time.Duration{}
	accepted, delivered := map[string]bool{}, map[string]bool{}
	for _, c := range calls {
		if _, isRetry := sent[c.Message]; c.Op == history.Produce && !isRetry {
			sent[c.Message] = c.Start
		}
		if c.Outcome != history.OK || c.End > end {
			continue
		}
		switch {
		case c.Op == history.Produce:
			produces, accepted[c.Message] = append(produces, c.End-c.Start), true
		case c.Op == history.Deliver && !delivered[c.Message]:
			deliveries, delivered[c.Message] = append(deliveries, c.End-sent[c.Message]), true
		case c.Op == history.Ack:
			acks = append(acks, c.End-c.Start)
		}
	}
	s.addPercentiles(ProduceP50, ProduceP99, produces)
	s.addPercentiles(DeliveryP50, DeliveryP99, deliveries)
	s.addPercentiles(AckP50, AckP99, acks)
	return len(accepted)
}

func (s Sample) addPercentiles(p50, p99 Figure, times []time.Duration) {
	if slices.Sort(times); len(times) > 0 {
		s[Part{Figure: p50}] = milliseconds(times[len(times)/2])
		s[Part{Figure: p99}] = milliseconds(times[len(times)*99/100])
	}
}
