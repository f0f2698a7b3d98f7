package workload

import (
	"fmt"
	"time"

	"narad/engine"
	"narad/internal/record"
	"narad/sim"
	"narad/sim/disk"
)

// plan contains the decisions that a seed makes before the world runs.
type plan struct {
	Machines    int
	Personality disk.Personality
	Policy      sim.Policy
	Traffic     time.Duration // duration of clients and faults
	Interval    time.Duration // D
	Tick        time.Duration // T, unless D is shorter
	Segment     int64
	WALSegment  int64
	Topics      []engine.TopicSpec
	Producers   int
	Consumers   int
	Think       time.Duration // longest pause of a producer between two messages
	Size        int           // longest payload
	Crashes     int           // approximate number of crashes, pauses and stops by the nemesis
	Wait        time.Duration // the longest wait of a consumer
	Pause       time.Duration // the longest pause of a consumer after an empty answer
	Parked      int           // consumers that only wait
	Latency     sim.Latency   // of the disk
	ReadErrors  int           // failing reads of partition logs, in ppm
	// the longest pause of the operator between two changes of topics; 0: no changes
	Churn    time.Duration
	FaultGap time.Duration // the longest time between two periods of disk faults; 0: no faults
	Faults   []int         // indexes into faultKinds
	Aimed    int           // calls in each period that are chosen to fail, one by one
	// FaultyStarts: faults also happen while the node starts and stops.
	FaultyStarts bool
	Files        int // limit of open descriptors of consumer.ahead; 0: plenty
	// LookupErrors: lookups of consumer state fail now and then.
	LookupErrors bool
	IdleAfter    time.Duration // when unused partitions are closed; 0: the default
	Retention    time.Duration // of the topics; 0: none
	WallJumps    bool
	// messages of one partition that are acked ahead; 0: no such messages
	Wide int
	Gaps bool          // episodes at retention gaps
	Rot  time.Duration // the longest time between two flipped bits; 0: none
	// the longest time for which one partition refuses everything; 0: never
	Stuck time.Duration
	// if not empty: the point at which most lives after a crash lose their power
	Arm     string
	Garbage bool // a power loss may leave garbage in new sectors
	// acknowledged writes that the disk loses, and as many that it misplaces, in ppm
	Lies int
	// if not 0: clients act at multiples of it, so that many events happen at once
	Grid        time.Duration
	Codec       record.Codec // of partition logs
	Level       record.Level // compression level
	SharedReads bool         // deliveries share memory with other reads
	// ColdRetention is the time between two retention checks of closed partitions; 0: the default.
	ColdRetention time.Duration
	// limit of messages between the ingress log and the partition logs; 0: the default
	DispatchBytes int
	CacheBytes    int64  // cache of partition logs; 0: the default
	Preallocate   bool   // files of the ingress log
	Writeback     int    // ppm of writes after which the kernel writes pages back
	Evict         int    // ppm of reads before which the pages of the file are evicted
	Flavour       string // the flavour that changed the plan
	Habits        habits
	Cluster       *clusterPlan // nil: each node is alone
}

// habits are the shares, in percent, of the ways in which consumers treat messages. All other
// messages are acked at once.
type habits struct {
	Hold      int // collect a few and ack them in any order
	Late      int // ack after the lease expired
	Forget    int
	Nack      int
	Extend    int // extend, continue, ack
	Double    int // ack twice
	Forge     int // first ack with a guessed nonce
	Pinned    int // of consumers: consume from one partition only
	Cancel    int // of waits: disconnect early
	Impatient int // of calls: disconnect before the answer
	Batch     int // of produces, consumes and acks: many at a time
	Replay    int // of empty consumes: read an old message
}

// String implements fmt.Stringer.
func (p plan) String() string {
	return fmt.Sprintf("machines=%d disk=%d policy=%+v traffic=%v D=%v T=%v segment=%d wal=%d topics=%d producers=%d consumers=%d think=%v size=%d crashes=%d grid=%v flavour=%s wait=%v pause=%v parked=%d read errors=%d churn=%v idle=%v faults=%v files=%d lookup errors=%t retention=%v wall jumps=%t codec=%v/%v shared=%t cold=%v dispatch=%d cache=%d prealloc=%t writeback=%d evict=%d rot=%v kinds=%v aimed=%d starts=%t arm=%q garbage=%t lies=%d stuck=%v wide=%d gaps=%t linger=%q habits=%+v",
		p.Machines, p.Personality, p.Policy, p.Traffic, p.Interval, p.Tick, p.Segment, p.WALSegment, len(p.Topics), p.Producers, p.Consumers, p.Think, p.Size, p.Crashes, p.Grid, p.Flavour, p.Wait, p.Pause, p.Parked, p.ReadErrors, p.Churn, p.IdleAfter, p.FaultGap, p.Files, p.LookupErrors, p.Retention, p.WallJumps, p.Codec, p.Level, p.SharedReads, p.ColdRetention, p.DispatchBytes, p.CacheBytes, p.Preallocate, p.Writeback, p.Evict, p.Rot, p.Faults, p.Aimed, p.FaultyStarts, p.Arm, p.Garbage, p.Lies, p.Stuck, p.Wide, p.Gaps, p.Policy.Linger, p.Habits) + p.Cluster.describe()
}

// policyOf draws the scheduling of tasks. The policy is needed before the world exists, so it comes
// from the seed.
func policyOf(seed uint64, profile Profile) sim.Policy {
	if profile == LongProfile {
		return sim.Policy{Kind: sim.Uniform} // calm: this profile measures the cost of a world
	}
	h := seed * 0x9e3779b97f4a7c15
	h ^= h >> 31
	p := sim.Policy{Kind: sim.Uniform, StarveFor: time.Second}
	if h>>40%3 == 0 {
		p.Kind = sim.Priority
	}
	if profile == ClusterProfile && h>>56%3 == 0 {
		return p // more worlds in which times can be checked
	}
	p.Starve = h>>50%4 == 0
	if often := h>>52%3 == 0; often || profile == ChurnProfile && h>>50%4 != 1 {
		// Many short stays: two steps of a request that normally follow at once are then separated
		// by tens of milliseconds.
		p.Starve, p.Alone, p.StarveGap, p.StarveFor = true, true, 100, 60*time.Millisecond
	}
	if h>>44%3 == 0 {
		p.Linger = lingerAt[h>>20%uint64(len(lingerAt))]
	}
	return p
}

// pumpsPoint is where the pump has found no message for a parked request.
const pumpsPoint = "engine: scanned for a waiter, not answered"

// primedPoint lies, among others, between the prime of a partition's consumer state and its first
// window.
const primedPoint = "committer: snapshot taken, not written"

const asidePoint = "engine: directory set aside, consumer state not dropped"

// servedPoint is where a parked request has its answer but has not read it.
const servedPoint = "engine: served, answer not taken"

// arrivalPoint is where a consume has found no message and is about to park.
const arrivalPoint = "engine: found nothing, not parked"

// ackedPoint is where an ack has settled its message, and the committer does not know yet.
const ackedPoint = "engine: acked, not reported"

const idlePoint = "engine: idle partition closed, not forgotten"

// lifecyclePoints are points at which the end of an incarnation, or of a log, may meet a task.
var lifecyclePoints = []string{
	"engine: acked, not reported",
	"engine: log resolved, nothing reserved",
	"engine: reserved, not read",
	// three times, because a creation loses its race most rarely here
	"engine: consumer state read, lease table not stored",
	"engine: consumer state read, lease table not stored",
	"engine: consumer state read, lease table not stored",
	"committer: snapshot taken, not written",
	"engine: topic retired, directory in place",
	asidePoint, asidePoint, asidePoint,
}

// lingerAt are the points at which a world may hold tasks: another task must do no harm there.
var lingerAt = []string{
	arrivalPoint,
	"engine: waiter popped, not served",
	// several times, because errors here show most rarely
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
	return 2 * time.Second // the same task may be set aside repeatedly
}

// drawPlan draws the plan of a world without a flavour.
func drawPlan(w *sim.World, policy sim.Policy) plan {
	p := plan{
		Machines:    1,
		Personality: disk.Personality(w.Choose(2)),
		Policy:      policy,
		Traffic:     w.Duration(10*time.Second, 40*time.Second),
		Interval:    pick(w, time.Second, time.Second, 100*time.Millisecond, 300*time.Millisecond, 3*time.Second, 30*time.Millisecond),
		Tick:        pick(w, 100*time.Millisecond, 100*time.Millisecond, 100*time.Millisecond, 50*time.Millisecond, 25*time.Millisecond, 10*time.Millisecond),
		Segment:     pick[int64](w, 64<<20, 1<<16, 1<<14),
		WALSegment:  pick[int64](w, 64<<20, 1<<16, 1<<14),
		Producers:   1 + w.Choose(4),
		Consumers:   1 + w.Choose(6),
		Think:       pick(w, 500*time.Millisecond, 100*time.Millisecond, 20*time.Millisecond),
		Size:        pick(w, 50, 50, 300, 3000, 20000),
		Crashes:     1 + w.Choose(8),
		Wait:        4 * time.Second,
		Pause:       100 * time.Millisecond,
		Latency:     sim.DefaultLatency(),
	}
	p.Habits = habits{
		Hold: w.Choose(60), Late: w.Choose(8), Forget: w.Choose(8), Nack: w.Choose(12), Extend: w.Choose(10),
		Double: w.Choose(8), Forge: w.Choose(6), Pinned: pick(w, 0, 30, 60), Cancel: w.Choose(20), Impatient: w.Choose(6),
		Batch: pick(w, 0, 0, 10, 40), Replay: pick(w, 0, 5, 20),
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
	if w.Choose(10) == 9 { // the engine scans topics with many partitions in another way
		p.Topics[0].Partitions = manyPartitions + 1 + w.Choose(8)
	}
	return p
}

// calmPlan returns a fixed, busy and long world. It measures the real time that a node needs.
func calmPlan(traffic time.Duration) plan {
	return plan{
		Machines: 3, Traffic: traffic, Interval: time.Second, Tick: 100 * time.Millisecond, Segment: 64 << 20, WALSegment: 64 << 20,
		Topics: []engine.TopicSpec{{Name: "topic0", Partitions: 4, Visibility: 5 * time.Second}},
		Wait:   4 * time.Second, Pause: 100 * time.Millisecond, Latency: sim.DefaultLatency(),
		Producers: 2, Consumers: 3, Think: time.Second, Size: 200, Crashes: 20,
		Habits: habits{Hold: 20, Late: 1, Forget: 2, Nack: 2, Extend: 2, Double: 2, Forge: 1, Cancel: 5, Impatient: 1},
	}
}

// manyPartitions is the largest number of partitions whose logs a scan opens at once (CON-14).
const manyPartitions = 16

func pick[T any](w *sim.World, among ...T) T { return among[w.Choose(len(among))] }

// percent returns true with a probability of n percent.
func percent(w *sim.World, n int) bool { return w.Chance(n, 100) }

// changes reports whether topics may be deleted.
func (p *plan) changes() bool { return p.Churn > 0 || p.Cluster != nil }
