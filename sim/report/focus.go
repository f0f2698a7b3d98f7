package report

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"narad/engine"
	"narad/sim"
	"narad/sim/model"
)

// Focus is the subject of a failure. An empty field is unknown.
type Focus struct {
	Invariant string
	Demand    string // what the invariant requires, in words
	Detail    string // the checker's message
	Node      string
	Key       engine.Key // Topic is "" when the failure is about no single partition
	Offsets   []int64
	Seqs      []uint64 // WAL records
	Messages  []int
	Files     []string // relative to the disk's root

	subject subject
	cluster bool // the trace includes the partition's events and the faults on other nodes
	wide    bool // the partition has so few events that the trace covers all its offsets
}

var (
	aboutNode = regexp.MustCompile(`\b(n\d+|spare)\b`)
	// the prefix of a message from a per-partition check
	aboutWhere = regexp.MustCompile(`\bn\d+ ([\w.-]+)/(\d+): `)
	aboutPart  = regexp.MustCompile(`\b([a-z][\w.-]*)/(\d{1,4})\b`)
	aboutSpare = regexp.MustCompile(`spare: .*, and (\w+) has ()`) // its topics have one partition
	// a place as check.Replicas prints it
	aboutReplica = regexp.MustCompile(`\{([a-z]\w*) \w* (\d+) (\d+)\}`)
	aboutFile    = regexp.MustCompile(`\bdata/[\w./-]*\w`)
	aboutDir     = regexp.MustCompile(`^data/topics/([\w.-]+)/p(\d+)(?:/|$)`)
	aboutHole    = regexp.MustCompile(`the frontier is (-?\d+), expected (-?\d+)`)
	aboutOffset  = regexp.MustCompile(`\b(?:offset|ack of|acked-ahead offset|hole is) (\d+)`)
	aboutSeq     = regexp.MustCompile(`\b(?:record|records up to|passes record) (\d+)`)
	aboutMsg     = regexp.MustCompile(`(?:\bmessage |\{id:|"m)(\d+)`)
	aboutPlace   = regexp.MustCompile(`\{(n\d+) \{(\S+) (\d+)[^}]*\} (\d+)\}`)
)

// Focus extracts the failure's subject from the error text, then uses the events to link messages,
// WAL records and offsets.
func (r *Recording) Focus() Focus {
	f := Focus{cluster: r.Result.Clustered}
	err := r.Result.Err
	if err == nil {
		return f
	}
	f.read(err)
	for _, s := range aboutMsg.FindAllStringSubmatch(err.Error(), -1) {
		f.Messages = append(f.Messages, int(number(s[1])))
	}
	f.subject = r.subjectOf(f)
	if !f.subject.guessed {
		f.link()
	}
	slices.Sort(f.Offsets)
	slices.Sort(f.Seqs)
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

// read fills in what the error itself says. The checkers' errors are plain text, so it matches the
// phrases that they use.
func (f *Focus) read(err error) {
	text := err.Error()
	var v *model.Violation
	var crash *sim.PanicError
	switch {
	case errors.As(err, &v):
		f.Invariant = v.Invariant
		f.Detail = v.Detail
		f.Demand = rules[v.Invariant]
		if strings.Contains(v.Detail, lifecycle) {
			f.Demand = rules[lifecycle]
		}
	case errors.As(err, &crash):
		f.Invariant = "panic"
		f.Detail = text
		f.Demand = "No engine task panics."
	default:
		f.Invariant, f.Detail = "failure", text
	}
	if s := aboutNode.FindStringSubmatch(text); s != nil {
		f.Node = s[1]
	}
	f.Files = aboutFile.FindAllString(text, maxFiles)
	for _, file := range f.Files {
		f.keyOf(aboutDir.FindStringSubmatch(file))
	}
	f.keyOf(aboutSpare.FindStringSubmatch(text))
	f.keyOf(aboutWhere.FindStringSubmatch(text))
	if f.Key.Topic == "" {
		f.keyOf(aboutPart.FindStringSubmatch(text))
	}
	if s := aboutPlace.FindStringSubmatch(text); s != nil {
		f.Node = s[1]
		f.Key = engine.Key{Topic: s[2], Partition: int32(number(s[3]))}
		f.Offsets = append(f.Offsets, number(s[4]))
	}
	if s := aboutReplica.FindStringSubmatch(text); s != nil {
		f.keyOf(s)
		f.addOffset(number(s[3]))
	}
	for _, s := range aboutOffset.FindAllStringSubmatch(text, 2) {
		f.addOffset(number(s[1]))
	}
	if s := aboutHole.FindStringSubmatch(text); s != nil {
		f.addHole(number(s[1]), number(s[2]))
	}
	for _, s := range aboutSeq.FindAllStringSubmatch(text, 2) {
		f.addSeq(uint64(number(s[1])))
	}
}

// keyOf sets the partition from a match, if there is one.
func (f *Focus) keyOf(match []string) {
	if match != nil {
		f.Key = engine.Key{Topic: match[1], Partition: int32(number(match[2]))}
	}
}

// maxHoleOffsets bounds how many offsets between two frontiers are added.
const maxHoleOffsets = 8

// addHole adds the offsets between the actual frontier and the expected one: one of them is the
// hole.
func (f *Focus) addHole(is, expected int64) {
	low, high := min(is, expected), max(is, expected)
	for o := low + 1; o <= min(high, low+maxHoleOffsets); o++ {
		f.addOffset(o)
	}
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
	if !slices.Contains(f.Seqs, s) {
		f.Seqs = append(f.Seqs, s)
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
