package workload

import (
	"cmp"
	"fmt"
	"time"

	"narad/engine"
	"narad/internal/record"
	"narad/sim"
	"narad/sim/disk"
)

// This file defines the plan, and draws the base plan that most profiles start from. It also
// chooses the scheduling policy: whether tasks are starved, and at which point they linger. A task
// that lingers is delayed at that point, which widens one race window.

// plan holds the decisions that a seed makes before the simulation starts. narad-sim prints it at
// the start of a seed's log.
type plan struct {
	Machines    int
	Personality disk.Personality
	Platform    sim.Platform
	Policy      sim.Policy
	Traffic     time.Duration // how long clients and faults are active
	Interval    time.Duration // the commit interval, D
	Tick        time.Duration // the tick period T, unless D is shorter
	Segment     int64
	WALSegment  int64
	Frame       int // target frame size of partition logs, in bytes; 0: the default
	Topics      []engine.TopicSpec
	Producers   int
	Consumers   int
	Think       time.Duration // maximum pause between a producer's messages
	Size        int           // maximum payload size, in bytes
	Keys        int           // how many different keys the messages have; 0: ten
	Crashes     int           // approximate number of crashes, pauses and stops by the nemesis
	Wait        time.Duration // maximum consume wait
	Pause       time.Duration // maximum pause after an empty consume
	Parked      int           // consumers that only wait
	Latency     sim.Latency   // disk latency
	ReadErrors  int           // failing reads of partition logs, in ppm
	BadSector   bool          // with Rot, a page of a partition log becomes unreadable
	// Churn is the maximum pause between topic changes. 0 disables them.
	Churn      time.Duration
	Pauses     bool          // an operator pauses and resumes topics
	Throttles  bool          // an operator changes their limits; see client_limits.go
	LimitsSize bool          // those limits include max_size_bytes
	FaultGap   time.Duration // maximum time between disk fault periods; 0 disables them
	Faults     []int         // indexes into faultKinds
	Aimed      int           // faults per period that wait for a particular file call
	Lasting    bool          // see fault_lasting.go
	// FaultyStarts is set if faults also happen while the node starts and stops.
	FaultyStarts bool
	Files        int // limit on open consumer.ahead descriptors; 0: plenty
	// LookupErrors is set if consumer state lookups fail occasionally.
	LookupErrors bool
	IdleAfter    time.Duration // idle timeout for partitions; 0: the default
	Retention    time.Duration // topic retention; 0: none
	WallJumps    bool
	Reclaim      bool // some topics delete acked messages
	Switches     bool // and edits turn that off and on
	// Holds are the points at which tasks are held now and then, for at most HoldFor.
	Holds   []string
	HoldFor time.Duration
	// Wide is the number of messages to ack ahead of an unacked one; see load_wide.go.
	Wide int
	Gaps bool          // consumers race for expired messages; see gapLoop
	Rot  time.Duration // maximum time between bit flips; 0 disables them
	// Stuck is the maximum time for which a partition fails every operation.
	Stuck time.Duration
	// Arm, if set, is a point at which the machine loses power in the process that follows a
	// process crash. The second failure then hits state that the first has left unsynced.
	Arm     string
	Garbage bool // a power loss may leave garbage in new sectors
	// Lies is the share of acknowledged writes that the disk loses, in ppm. It misplaces as many.
	Lies int
	// If Grid is not 0, clients act at multiples of it, so that many events coincide.
	Grid        time.Duration
	Codec       record.Codec // partition log codec
	Annotated   bool         // see load_annotations.go
	Level       record.Level // compression level
	SharedReads bool         // deliveries share memory with other reads
	// ColdRetention is the time between two retention checks of closed partitions; 0: the default.
	ColdRetention time.Duration
	// Scrubs is the maximum pause between requests for a scrub; 0 makes none. ScrubInterval and
	// ScrubRate are the engine's options.
	Scrubs, ScrubInterval time.Duration
	ScrubRate             int64
	// These limit the messages between the WAL and the partition logs. 0 selects the default.
	DispatchWindow, DispatchBytes int
	// LimitDivisor scales down the engine's other size limits, so that a run's few small messages
	// reach them; see [env.Env.Limit] and lacksIDMemory.
	LimitDivisor int

	CacheBytes  int64    // cache of partition logs; 0: the default
	Preallocate bool     // preallocate WAL files
	Writeback   int      // ppm of writes after which the kernel writes pages back
	Evict       int      // ppm of reads before which the pages of the file are evicted
	Mix         []string // the options and features that were drawn; see plan_dimensions.go
	Inspects    bool     // a client reads the statistics
	Misuses     bool     // a client sends invalid requests
	Wears       bool     // files are damaged and added while the node is down
	SpoilsIndex bool     // saved indexes are damaged then too; see fault_index.go
	Interrupts  bool     // the process is killed just before syncs
	FromFile    bool     // a scenario file takes the place of the clients and the nemesis
	Detailed    bool     // a black box emits every event, unlike a server
	Mounted     bool     // the directory of the first topic is a mount point
	Clients     clientMix
	Tracked     trackedPlan
	Cluster     *clusterPlan // nil in single-node mode
}

// clientMix holds the percentage of each kind of client misbehaviour. All other messages are acked
// immediately.
type clientMix struct {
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

// String implements fmt.Stringer.
func (p plan) String() string {
	return fmt.Sprintf("machines=%d disk=%d policy=%+v traffic=%v D=%v T=%v segment=%d frame=%d "+
		"wal=%d topics=%d producers=%d consumers=%d think=%v size=%d crashes=%d grid=%v "+
		"mix=%q wait=%v pause=%v parked=%d read errors=%d churn=%v idle=%v faults=%v "+
		"files=%d lookup errors=%t retention=%v wall jumps=%t codec=%v/%v shared=%t "+
		"cold=%v dispatch=%d cache=%d prealloc=%t writeback=%d evict=%d rot=%v "+
		"kinds=%v aimed=%d starts=%t arm=%q garbage=%t lies=%d stuck=%v wide=%d gaps=%t "+
		"scrubs=%v/%d pauses=%t linger=%q habits=%+v",
		p.Machines, p.Personality, p.Policy, p.Traffic, p.Interval, p.Tick, p.Segment, p.Frame,
		p.WALSegment, len(p.Topics), p.Producers, p.Consumers, p.Think, p.Size, p.Crashes, p.Grid,
		p.Mix, p.Wait, p.Pause, p.Parked, p.ReadErrors, p.Churn, p.IdleAfter, p.FaultGap,
		p.Files, p.LookupErrors, p.Retention, p.WallJumps, p.Codec, p.Level, p.SharedReads,
		p.ColdRetention, p.DispatchBytes, p.CacheBytes, p.Preallocate, p.Writeback, p.Evict, p.Rot,
		p.Faults, p.Aimed, p.FaultyStarts, p.Arm, p.Garbage, p.Lies, p.Stuck, p.Wide, p.Gaps,
		p.Scrubs, p.ScrubRate, p.Pauses, p.Policy.Linger, p.Clients) + p.Tracked.describe() + p.Cluster.describe() +
		p.describeHolds() + p.describeSetup()
}

// describeSetup names the platform and the size limits, unless they are the usual ones.
func (p plan) describeSetup() (text string) {
	if p.BadSector {
		text = " bad sector"
	}
	if p.Platform != sim.Portable {
		text += fmt.Sprint(" platform=", p.Platform)
	}
	if p.DispatchWindow > 0 {
		text += fmt.Sprint(" window=", p.DispatchWindow)
	}
	if p.LimitDivisor > 0 {
		text += fmt.Sprint(" limits=1/", p.LimitDivisor)
	}
	return text
}

// policyOf derives the scheduling policy directly from the seed, because it is needed before the
// World exists.
func policyOf(seed uint64, profile Profile) sim.Policy {
	if profile == LongProfile {
		return sim.Policy{Kind: sim.Uniform} // this profile measures the simulator's speed
	}

	p := sim.Policy{Kind: sim.Uniform, StarveFor: time.Second}
	if derive(seed, "priorities", 3) == 0 {
		p.Kind = sim.Priority
	}
	isCluster := profile.Base() == ClusterProfile || profile == ReplicasProfile ||
		profile == RestoreClusterProfile
	isTimed := profile.isSteady(seed) || profile.scheduledBase(seed) != ""
	if isTimed || isCluster && derive(seed, "prompt", 3) == 0 {
		return p // more runs in which time bounds can be checked
	}
	if profile == OrderedReplicasProfile {
		return p // starvation could depose a leader at any time; see hasDurableLeases
	}
	starvation := derive(seed, "starvation", 4)
	p.Starve = starvation == 0
	if derive(seed, "short delays", 3) == 0 || (profile == ChurnProfile && starvation != 1) {
		// Many short delays put tens of milliseconds between steps that normally run back to back.
		p.Starve = true
		p.Alone = true
		p.StarveGap = 100
		p.StarveFor = 60 * time.Millisecond
	}
	if derive(seed, "lingers", 3) == 0 {
		p.Linger = lingerAt[derive(seed, "linger point", len(lingerAt))]
	}
	return p
}

// pumpsPoint is where the pump has scanned the partitions for a parked consume, found no message,
// and not yet acted on that. A message that arrives just then is easy to miss.
const pumpsPoint = "engine: scanned for a waiter, not answered"

// primedPoint is where the committer is about to write a snapshot of a partition's acks. After a
// restart, a task passes it between making the old consumer.ahead durable (priming it) and the
// first write to that file.
const primedPoint = "committer: snapshot taken, not written"

// quarantinePoint is where the directory of an incarnation that has ended is in quarantine, but its
// consumer state is still in memory.
const quarantinePoint = "engine: directory quarantined, consumer state not dropped"

// servedPoint is where a parked request has been served but has not read its result.
const servedPoint = "engine: served, answer not taken"

// arrivalPoint is where a consume has found no message and is about to park.
const arrivalPoint = "engine: found nothing, not parked"

// ackedPoint is where an ack has settled its message in memory, but has not yet told the committer,
// which saves acks to disk.
const ackedPoint = "engine: acked, not reported"

// idlePoint is where an unused partition has been closed, but the engine still lists it.
const idlePoint = "engine: idle partition closed, not forgotten"

// lifecyclePoints are where a task can race with the deletion or purge of a topic, or with the
// closing of a partition's log.
var lifecyclePoints = []string{
	"engine: acked, not reported",
	"engine: log resolved, nothing reserved",
	"engine: reserved, not read",
	// Listed three times, because this race is the rarest.
	"engine: consumer state read, lease table not stored",
	"engine: consumer state read, lease table not stored",
	"engine: consumer state read, lease table not stored",
	"committer: snapshot taken, not written",
	"engine: topic retired, directory in place",
	quarantinePoint, quarantinePoint, quarantinePoint,
}

// lingerAt are the points at which a run may hold tasks, to check that concurrent tasks do no harm.
var lingerAt = []string{
	arrivalPoint,
	"engine: waiter popped, not served",
	// Listed several times, because bugs here show up least often.
	pumpsPoint, pumpsPoint, pumpsPoint, pumpsPoint, pumpsPoint,
	servedPoint,
	"engine: reserved, not read",
	"engine: acked, not reported",
	"engine: log resolved, nothing reserved",
	"engine: consumer state read, lease table not stored",
	"committer: snapshot taken, not written",
	"segment: visible, not confirmed",
}

// starve returns how long the policy may keep a runnable task from running.
func starve(p sim.Policy) time.Duration {
	if !p.Starve && p.Linger == "" {
		return 0
	}
	return 2 * time.Second // the same task may be starved repeatedly
}

// drawPlan generates the base plan, which a profile then adjusts.
func drawPlan(w *sim.World, policy sim.Policy) plan {
	p := plan{
		Machines:    1,
		Personality: disk.Personality(w.Choose(2)),
		Policy:      policy,
		Traffic:     w.Duration(10*time.Second, 40*time.Second),
		Interval: pick(w, time.Second, time.Second, 100*time.Millisecond, 300*time.Millisecond,
			3*time.Second, 30*time.Millisecond),
		Tick: pick(w, 100*time.Millisecond, 100*time.Millisecond, 100*time.Millisecond,
			50*time.Millisecond, 25*time.Millisecond, 10*time.Millisecond),
		Segment:    pick[int64](w, 64<<20, 1<<16, 1<<14),
		WALSegment: pick[int64](w, 64<<20, 1<<16, 1<<14),
		Producers:  1 + w.Choose(4),
		Consumers:  1 + w.Choose(6),
		Think:      pick(w, 500*time.Millisecond, 100*time.Millisecond, 20*time.Millisecond),
		Size:       pick(w, 50, 50, 300, 3000, 20000),
		Crashes:    1 + w.Choose(8),
		Wait:       4 * time.Second,
		Pause:      100 * time.Millisecond,
		Latency:    sim.DefaultLatency(),
	}
	p.Clients = clientMix{
		Hold:      w.Choose(60),
		Late:      w.Choose(8),
		Forget:    w.Choose(8),
		Nack:      w.Choose(12),
		Extend:    w.Choose(10),
		Double:    w.Choose(8),
		Forge:     w.Choose(6),
		Pinned:    pick(w, 0, 30, 60),
		Cancel:    w.Choose(20),
		Impatient: w.Choose(6),
		Batch:     pick(w, 0, 0, 10, 40),
		Replay:    pick(w, 0, 5, 20),
		Retry:     pick(w, 12, 12, 30),
		OwnLease:  pick(w, 25, 25, 60),
	}
	p.Codec = pick(w, record.CodecNone, record.CodecNone, record.CodecZstd)
	p.Level = pick(w, record.LevelFastest, record.LevelFastest, record.LevelDefault)
	p.SharedReads = w.Choose(3) > 0
	p.ColdRetention = pick(w, 0, time.Minute)
	p.DispatchBytes = pick(w, 0, 0, 1<<17, 1<<12)
	p.CacheBytes = pick[int64](w, 0, 0, 1<<16, 1)
	p.Preallocate = w.Choose(4) > 0
	p.Writeback = pick(w, 0, 0, 1000, 50_000)
	p.Evict = pick(w, 0, 0, 1000, 50_000)
	for i := range 1 + w.Choose(2) {
		p.Topics = append(p.Topics, engine.TopicSpec{
			Name:          fmt.Sprintf("topic%d", i),
			Partitions:    1 + w.Choose(4),
			Visibility:    pick(w, 500*time.Millisecond, 2*time.Second, 5*time.Second),
			MaxInFlight:   pick(w, 1024, 1024, 16, 3),
			MaxAckedAhead: pick(w, 1024, 1024, 16, 3),
		})
	}
	if w.Choose(10) == 9 { // the engine scans topics with many partitions differently
		p.Topics[0].Partitions = manyPartitions + 1 + w.Choose(8)
	}
	p.Scrubs = pick(w, 0, 0, 2*time.Second, 10*time.Second)
	p.ScrubRate = pick[int64](w, 0, 128<<10) // a slow scrub is overtaken by more changes
	return p
}

// benchmarkPlan returns a fixed, long and busy plan for measuring the simulator's speed.
func benchmarkPlan(traffic time.Duration) plan {
	return plan{
		Machines:   3,
		Traffic:    traffic,
		Interval:   time.Second,
		Tick:       100 * time.Millisecond,
		Segment:    64 << 20,
		WALSegment: 64 << 20,
		Topics:     []engine.TopicSpec{{Name: "topic0", Partitions: 4, Visibility: 5 * time.Second}},
		Wait:       4 * time.Second,
		Pause:      100 * time.Millisecond,
		Latency:    sim.DefaultLatency(),
		Producers:  2,
		Consumers:  3,
		Think:      time.Second,
		Size:       200,
		Crashes:    20,
		Clients: clientMix{
			Hold:      20,
			Late:      1,
			Forget:    2,
			Nack:      2,
			Extend:    2,
			Double:    2,
			Forge:     1,
			Cancel:    5,
			Impatient: 1,
		},
	}
}

// manyPartitions is the largest number of partitions whose logs a scan opens at once (CON-14).
const manyPartitions = 16

func pick[T any](w *sim.World, among ...T) T { return among[w.Choose(len(among))] }

// percent returns true with a probability of n percent.
func percent(w *sim.World, n int) bool { return w.Chance(n, 100) }

// changes reports whether topics may be deleted during the run, so that "no such topic" can be a
// legitimate response.
func (p *plan) changes() bool { return p.Churn > 0 || p.Cluster != nil }

func (p *plan) keys() int { return cmp.Or(p.Keys, 10) }
