// Package plan decides what a simulated run does, before it begins.
//
// A [Plan] starts from the server's defaults, and each of the run's features then adjusts it. A
// [Catalog] has the features, and selects them for a seed. It is the only source of random plans,
// so any two features meet in some run, unless they have declared why they cannot.
//
// The package runs nothing. The features are defined in package workload, beside the code that
// plays them. It is not a stable API.
package plan

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"narad/engine"
	"narad/internal/record"
	"narad/sim"
	"narad/sim/disk"
)

// Plan holds the decisions that a seed makes before the simulation starts. narad-sim prints it at
// the start of a seed's log.
type Plan struct {
	Features Set
	Topics   []engine.TopicSpec
	Tracked  Tracked
	Cluster  *Cluster // nil if the engines run without the cluster layer
	FromFile bool     // a scenario file takes the place of the clients and the nemesis

	Hardware
	Settings
	Load
	Trouble
}

// Hardware describes the simulated machines.
type Hardware struct {
	Machines    int
	Personality disk.Personality
	Platform    sim.Platform
	Policy      sim.Policy
	Latency     sim.Latency // of the disks
	Writeback   int         // ppm of writes after which the kernel writes pages back
	Evict       int         // ppm of reads before which the pages of the file are evicted
}

// Settings are the options of each engine. Unless noted, 0 selects the engine's default.
type Settings struct {
	Interval    time.Duration // the commit interval, D
	Tick        time.Duration // the tick period T, unless D is shorter
	Segment     int64
	WALSegment  int64
	Frame       int // target frame size of partition logs, in bytes
	Codec       record.Codec
	Level       record.Level
	Preallocate bool // preallocate WAL files
	SharedReads bool // deliveries share memory with other reads
	CacheBytes  int64
	Files       int           // limit on open consumer.ahead descriptors; 0: plenty
	IdleAfter   time.Duration // idle timeout for partitions
	// ColdRetention is the time between two retention checks of closed partitions.
	ColdRetention time.Duration
	ScrubInterval time.Duration
	ScrubRate     int64
	// These limit the messages between the WAL and the partition logs.
	DispatchWindow, DispatchBytes int
	// LimitDivisor scales down the engine's other size limits, so that a run's few small messages
	// reach them; see [narad/env.Env.Limit].
	LimitDivisor int
}

// Load describes the clients and the operators.
type Load struct {
	Traffic   time.Duration // how long clients and faults are active
	Producers int
	Consumers int
	Parked    int           // consumers that only wait
	Think     time.Duration // maximum pause between a producer's messages
	Size      int           // maximum payload size, in bytes
	Keys      int           // see [Plan.KeyCount]
	Wait      time.Duration // maximum consume wait
	Pause     time.Duration // maximum pause after an empty consume
	Clients   ClientMix
	// If Grid is not 0, clients act at multiples of it, so that many events coincide.
	Grid      time.Duration
	Wide      int           // messages to ack ahead of an unacked one
	Churn     time.Duration // maximum pause between topic changes; 0 makes none
	Scrubs    time.Duration // maximum pause between requests for a scrub; 0 makes none
	Retention time.Duration // topic retention; 0: none
	Reclaim   bool          // some topics delete acked messages, and the run awaits that
	Switches  bool          // and edits turn that off and on
	Annotated bool          // messages have typed attributes, and topics have tags
}

// Trouble describes the faults.
type Trouble struct {
	Crashes    int           // approximate number of crashes, pauses and stops by the nemesis
	ReadErrors int           // failing reads of partition logs, in ppm
	FaultGap   time.Duration // maximum time between disk fault periods; 0 disables them
	Faults     []int         // the kinds of those faults, by their indexes
	Aimed      int           // faults per period that wait for a particular file call
	// FaultyStarts is set if faults also happen while the node starts and stops.
	FaultyStarts bool
	// LookupErrors is set if consumer state lookups fail occasionally.
	LookupErrors bool
	WallJumps    bool
	// Holds are the points at which tasks are held now and then, for at most HoldFor.
	Holds     []string
	HoldFor   time.Duration
	Rot       time.Duration // maximum time between bit flips; 0 disables them
	BadSector bool          // with Rot, a page of a partition log becomes unreadable
	// Stuck is the maximum time for which a partition fails every operation.
	Stuck time.Duration
	// Arm, if set, is a point at which the machine loses power in the process that follows a
	// process crash. The second failure then hits state that the first has left unsynced.
	Arm string
	// Lies is the share of acknowledged writes that the disk loses, in ppm. It misplaces as many.
	Lies int
}

// ClientMix holds the percentage of each kind of client misbehaviour. All other messages are acked
// immediately.
type ClientMix struct {
	Hold      int // collect a few and ack them in any order
	Late      int // ack after the lease expired
	Forget    int
	Nack      int
	Extend    int // extend, continue, ack
	Double    int // ack twice
	Forge     int // first ack with a guessed nonce
	Pinned    int // of consumers: consume from one partition only
	Cancel    int // of waits: disconnect early
	Impatient int // of calls: disconnect before the response
	Batch     int // of produces, consumes and acks: use a batch
	Replay    int // of empty consumes: read an old message
	// These apply to tracked topics.
	Retry    int // fail or release it in a way that only such a topic has
	OwnLease int // of consumes: ask for a visibility timeout

	Once bool // a producer never sends a message a second time
}

// Tracked holds the parts of a plan that only tracked topics need.
type Tracked struct {
	Entries int           // Options.LedgerEntries; 0 in a run without tracked topics
	Switch  time.Duration // when the first topic becomes tracked; 0: from the start
	Horizon time.Duration // maximum delay or backoff
	Changes time.Duration // maximum time between changes of the retry settings; 0 makes none
	Redrive time.Duration // maximum time between redrives; 0 disables them
	// These are the percentages of the messages that have a delay, that have an ID, and that
	// consumers fail on every delivery.
	Delayed, Named, Poison int
}

// Cluster holds the parts of a plan that only nodes with a cluster layer need.
type Cluster struct {
	Prompt    bool // disks, links and tasks are slow only during a strike
	Net       sim.NetConfig
	Lag       time.Duration // how late a node may apply a metastore change
	Outage    time.Duration // maximum strike duration
	Strikes   []string      // the faults that the nemesis picks from
	Skew      time.Duration // the size of a clock step, and the largest clock error
	Roam      int           // percentage of calls before which a client picks another node
	AckWindow int
	MoveRate  int64 // bytes per second
	TailBytes int   // in-memory size of each group's Raft log; 0 without groups
}

// Default returns the plan of one machine with the server's default settings, and nothing to do.
func Default() Plan {
	return Plan{
		Hardware: Hardware{Machines: 1, Latency: sim.DefaultLatency()},
		Settings: Settings{
			Interval: time.Second, Tick: 100 * time.Millisecond, Segment: 64 << 20, WALSegment: 64 << 20,
			Preallocate: true, SharedReads: true,
		},
	}
}

// Has reports whether the plan has any of the features.
func (p *Plan) Has(features ...Name) bool { return p.Features.Has(features...) }

// HasReplicas reports whether the nodes have Raft groups for replicated topics.
func (p *Plan) HasReplicas() bool { return p.Cluster != nil && p.Cluster.TailBytes > 0 }

// MayDeleteTopics reports whether "no such topic" can be a legitimate response.
func (p *Plan) MayDeleteTopics() bool { return p.Churn > 0 || p.Cluster != nil }

// KeyCount returns how many different keys the messages have.
func (p *Plan) KeyCount() int { return cmp.Or(p.Keys, 10) }

// String describes the plan on one line.
func (p Plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "features=%q machines=%d disk=%d platform=%v policy=%+v writeback=%d evict=%d",
		p.Features, p.Machines, p.Personality, p.Platform, p.Policy, p.Writeback, p.Evict)
	fmt.Fprintf(&b, " D=%v T=%v segment=%d frame=%d wal=%d codec=%v/%v prealloc=%t shared=%t cache=%d",
		p.Interval, p.Tick, p.Segment, p.Frame, p.WALSegment, p.Codec, p.Level, p.Preallocate,
		p.SharedReads, p.CacheBytes)
	fmt.Fprintf(&b, " files=%d idle=%v cold=%v scrub rate=%d dispatch=%d/%d limits=1/%d",
		p.Files, p.IdleAfter, p.ColdRetention, p.ScrubRate, p.DispatchWindow, p.DispatchBytes,
		max(p.LimitDivisor, 1))
	fmt.Fprintf(&b, " topics=%d load=%+v trouble=%+v", len(p.Topics), p.Load, p.Trouble)
	if p.Tracked.Entries > 0 {
		fmt.Fprintf(&b, " tracked=%+v", p.Tracked)
	}
	if p.Cluster != nil {
		fmt.Fprintf(&b, " cluster=%+v", *p.Cluster)
	}
	return b.String()
}
