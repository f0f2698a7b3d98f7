// Package scenario is the language of "narad-sim run". It parses a scenario file, compares runs
// with its expect lines, and tabulates their outcomes. Package workload plays the steps.
// docs/guides/scenarios.md introduces the language. This package is not a stable API.
//
// Script libraries such as rsc.io/script parse each line as they run it, in a real directory. A
// scenario has to be known in full before its first step, because its topics and faults select the
// checkers, and it then runs hundreds of times.
package scenario

import (
	"fmt"
	"slices"
	"time"

	"narad/engine"
	"narad/sim"
)

// Scenario is a parsed file. Runs only read it, so they can share it.
type Scenario struct {
	File    string
	Nodes   int
	Seeds   int // how many to run by default
	Storage Storage
	Disk    *Disk // nil for the simulator's ordinary SSD
	Steps   []*Step
	Topics  []*Step // the step that first creates each topic
	Sweep   *Step   // the fault that is aimed at each operation in turn, or nil
	// Allow names the violations that do not end a run, as --allow does. The file cannot set it.
	Allow []string

	produced map[string]*Step // the first produce of each message
	messages []string         // in that order
}

// Storage holds the settings of every node. See [engine.Options].
type Storage struct {
	CommitInterval, TickInterval, IdleAfter time.Duration
	ScrubInterval                           time.Duration
	SegmentBytes, WALSegmentBytes           int64
	FrameBytes, LedgerEntries               int
	Zstd, Preallocate                       bool
}

// Disk is the speed of every node's volume. Reads and writes use the page cache, so only syncs
// make requests to it.
type Disk struct {
	Latency    time.Duration // of each request
	IOPS       int
	Throughput int64 // in bytes per second
}

// Load is a steady stream of jobs.
type Load struct {
	Rate      int // jobs per second
	Batch     int // jobs in each request
	Consumers int
	Keys      int // 0: the jobs have none
}

// Step is one line that does something. Its word determines which fields are set.
type Step struct {
	Line       int
	Text       string // as written, without its comment
	Word       string
	Background bool

	Topic    string
	Messages []string
	Nodes    []Node
	Via      []Node // at most one
	Count    int
	Duration time.Duration

	Spec   engine.TopicSpec
	Patch  engine.TopicPatch // of "limit"
	Off    bool              // of "fanout-only"
	Parent string
	Remote bool // the step is about another cluster

	Attributes
	Load                      Load
	Wait, Timeout, Visibility time.Duration
	Delivery                  int // which delivery of a message to settle, from 1; 0: the latest

	Aim          *Aim          // nil for a fault that strikes at once
	Within       time.Duration // after which the aim is given up; 0: it must fire
	Torn, OneWay bool
	Fault        sim.Fault
	Calls        Calls // those that a failing disk fails

	Damage Damage
	Flaky  bool  // a slow network also resets connections
	Leave  int64 // the bytes that a full disk has left

	expects []*expectation
}

// Jobs returns how many jobs a step produces as a load.
func (st *Step) Jobs() int { return int(float64(st.Load.Rate) * st.Duration.Seconds()) }

// Produces reports whether a step sends messages.
func (st *Step) Produces() bool { return st.Word == "produce" || st.Word == "load" }

// Damage says where a fault damages a node's files. Each seed chooses what it leaves open.
type Damage struct {
	File    string // see [MatchesFile]; "" if the step damages none
	All     bool   // every file that matches, instead of one
	Message string // the message whose bytes are hit, or ""
	Byte    *int   // the offset that is hit, or nil
}

// Attributes are what a produce says about its messages.
type Attributes struct {
	Key       string
	Partition int32 // or engine.AnyPartition
	Delay     time.Duration
	WithID    bool
	Size      int
}

// Node selects nodes at the moment when its step runs.
type Node struct {
	Role  Role
	Index int        // of a Named node, from 0
	Of    engine.Key // for Owner and Other
}

// Role is a way to select nodes.
type Role int

// The roles.
const (
	Named  Role = iota
	All         // every node
	Leader      // of the metadata
	Owner       // of a partition, or the leader of its replicas
	Other       // the first running node that is not the Owner
)

// Has reports whether some step has one of the words.
func (s *Scenario) Has(words ...string) bool {
	return slices.ContainsFunc(s.Steps, func(st *Step) bool { return slices.Contains(words, st.Word) })
}

// HasDamage reports whether some step changes what a node has stored.
func (s *Scenario) HasDamage() bool {
	return s.Has("revert-metadata") ||
		slices.ContainsFunc(s.Steps, func(st *Step) bool { return st.Damage.File != "" })
}

// ChangesFanout reports whether some topic is ever fanout-only, or some step changes a link.
func (s *Scenario) ChangesFanout() bool {
	return s.Has("fanout-only") || s.Has(linkWords...) ||
		slices.ContainsFunc(s.Topics, func(t *Step) bool { return t.Spec.FanoutOnly })
}

// Topic returns the step that first creates a topic, or nil.
func (s *Scenario) Topic(name string) *Step {
	for _, t := range s.Topics {
		if t.Topic == name {
			return t
		}
	}
	return nil
}

// Edited returns the settings of a topic after all the steps that edit it. These may have made it
// tracked, and given it durable leases.
func (s *Scenario) Edited(name string) engine.TopicSpec {
	spec := s.Topic(name).Spec
	for _, st := range s.Steps {
		switch {
		case st.Topic != name:
		case st.Word == "limit":
			spec = spec.EditedWith(st.Patch)
		case st.Word == "fanout-only":
			spec = spec.EditedWith(st.FanoutOnlyPatch())
		}
	}
	return spec
}

// FanoutOnlyPatch returns the edit of a step "fanout-only".
func (st *Step) FanoutOnlyPatch() engine.TopicPatch {
	return engine.TopicPatch{FanoutOnly: new(!st.Off)}
}

// Horizon returns the longest time for which a lease and a delay or backoff can hide a message.
func (s *Scenario) Horizon() time.Duration {
	var lease, delay, childDelay, pace time.Duration
	for _, st := range s.Steps {
		for _, r := range []*engine.Rate{st.Patch.Rate, st.Patch.KeyRate} {
			if r != nil {
				pace = max(pace, r.Interval())
			}
		}
		lease = max(lease, st.Spec.Visibility, st.Visibility)
		if st.Parent != "" {
			childDelay = max(childDelay, st.Delay)
		} else {
			delay = max(delay, st.Delay)
		}
		for _, backoff := range st.Spec.Backoff {
			delay = max(delay, backoff)
		}
	}
	return lease + delay + childDelay + pace
}

// HasLimits reports whether some topic gets a limit.
func (s *Scenario) HasLimits() bool {
	return slices.ContainsFunc(s.Steps, func(st *Step) bool { return st.Patch != engine.TopicPatch{} })
}

// Error is a mistake in a scenario file.
type Error struct {
	File string
	Line int
	Text string
	Err  error
}

func (e *Error) Error() string {
	return fmt.Sprintf("%s:%d: %v\n    %s", e.File, e.Line, e.Err, e.Text)
}

// Mistake returns the error for a step that turns out to be invalid when it runs.
func (s *Scenario) Mistake(st *Step, err error) error { return &Error{s.File, st.Line, st.Text, err} }
