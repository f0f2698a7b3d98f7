package report

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strconv"

	"narad/engine"
	"narad/sim"
	"narad/sim/model"
)

// Focus is the subject of a failure. An empty field is unknown.
type Focus struct {
	Invariant string
	Demand    string // what the invariant requires, in words
	Detail    string // the checker's message
	Check     string // the check that has failed, if one has
	model.Subject

	subject subject
	cluster bool // the trace includes the partition's events and the faults on other nodes
	wide    bool // the partition has so few events that the trace covers all its offsets
}

// partitionDir matches the directory of a partition in a path.
var partitionDir = regexp.MustCompile(`topics/([\w.-]+)/p(\d+)`)

// Focus takes the failure's subject from its violation, and then uses the events to link messages,
// WAL records and offsets.
func (r *Recording) Focus() Focus {
	f := Focus{cluster: r.Result.Clustered}
	err := r.Result.Err
	if err == nil {
		return f
	}
	f.read(err)
	f.subject = r.subjectOf(f)
	if !f.subject.guessed {
		f.link()
	}
	slices.Sort(f.Offsets)
	slices.Sort(f.Records)
	f.wide = r.small(f)
	return f
}

// maxWideEvents is the event count up to which the trace covers all of a partition's offsets.
const maxWideEvents = 60

// small reports whether the failing partition has few enough events to show them all.
func (r *Recording) small(f Focus) bool {
	if f.Key.Topic == "" || f.whole() || f.cluster {
		return false
	}
	n := 0
	for _, e := range r.Events {
		if key, _, ok := about(e.Event.Event); ok && key == f.Key {
			n++
		}
	}
	return n <= maxWideEvents
}

// read fills in what the error itself says.
func (f *Focus) read(err error) {
	f.Invariant, f.Detail = "failure", err.Error()
	if crash, ok := errors.AsType[*sim.PanicError](err); ok {
		f.Invariant, f.Demand, f.Node = "panic", "No engine task panics.", nodeOf(crash.Task)
	}
	v, ok := errors.AsType[*model.Violation](err)
	if !ok {
		return
	}
	f.Invariant, f.Detail, f.Demand, f.Check = v.Invariant, v.Detail, rules[v.Invariant], v.Check
	f.Subject = v.Subject
	f.Offsets, f.Records = slices.Clone(f.Offsets), slices.Clone(f.Records) // link adds to them
	for _, file := range f.Files {
		f.Key = cmp.Or(f.Key, partitionOf(file))
	}
}

// partitionOf returns the partition whose directory a text names, or the zero Key.
func partitionOf(text string) engine.Key {
	match := partitionDir.FindStringSubmatch(text)
	if match == nil {
		return engine.Key{}
	}
	return engine.Key{Topic: match[1], Partition: int32(number(match[2]))}
}

func number(s string) int64 {
	n, _ := strconv.ParseInt(s, 10, 64)
	return n
}

func (f *Focus) addOffset(o int64) {
	if !slices.Contains(f.Offsets, o) {
		f.Offsets = append(f.Offsets, o)
	}
}

func (f *Focus) addSeq(s uint64) {
	if !slices.Contains(f.Records, s) {
		f.Records = append(f.Records, s)
	}
}

// link adds the records and offsets of the subject's messages.
func (f *Focus) link() {
	f.Messages = f.subject.messages
	for _, r := range f.subject.records {
		if r.node == f.Node || !f.cluster {
			f.addSeq(r.seq)
		}
	}
	for _, p := range f.subject.places {
		if f.isPart(p.key) && p.key.Topic != "" {
			f.Key = p.key
			f.addOffset(p.offset)
		}
	}
}
