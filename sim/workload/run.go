package workload

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"narad/env"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/model"
)

// Profile is a kind of world.
type Profile string

// The profiles.
const (
	// one node; everything is drawn, and the flavours below are mixed in
	NodeProfile Profile = "node"
	// three nodes, ten calm minutes: measures simulated against real time
	LongProfile      Profile = "long"
	CancelProfile    Profile = "cancel"    // consumers that leave early
	PinnedProfile    Profile = "pinned"    // consumers of one partition beside consumers of all
	SparseProfile    Profile = "sparse"    // seconds between messages
	CapsProfile      Profile = "caps"      // caps that withhold messages most of the time
	SlowDiskProfile  Profile = "slowdisk"  // slow and hanging calls
	ReadErrorProfile Profile = "readerror" // reads of partition logs that fail now and then
	LockstepProfile  Profile = "lockstep"  // everything happens at whole milliseconds
	BigProfile       Profile = "big"       // messages of up to 1 MiB
	DiskFaultProfile Profile = "diskfault" // writes and syncs that fail for a while
	FewFilesProfile  Profile = "fewfiles"  // many partitions, few descriptors, lookups that fail
	ChurnProfile     Profile = "churn"     // topics that are deleted, recreated, purged and altered
	RetentionProfile Profile = "retention" // hours under a retention of one hour
	ParkedProfile    Profile = "parked"    // ten thousand parked consumers
	// consumers that meet at gaps left by retention, while topics are purged
	GapProfile  Profile = "gap"
	WideProfile Profile = "wide" // thousands of messages acked ahead
	RotProfile  Profile = "rot"  // bits of stored frames that flip
	// one partition that refuses everything for a long time, beside healthy ones
	StuckProfile   Profile = "stuck"
	GarbageProfile Profile = "garbage" // power losses that leave garbage in new sectors
	// a disk that loses or misplaces acknowledged writes, or flips bits
	LyingProfile Profile = "lies"
)

// Profiles lists all profiles.
func Profiles() []Profile {
	list := []Profile{NodeProfile, LongProfile}
	for _, f := range flavours {
		list = append(list, f.profile)
	}
	return list
}

// Options select the world to run.
type Options struct {
	Seed    uint64
	Profile Profile  // default NodeProfile
	Choices []uint32 // if not nil, the choices to replay instead of the seed's
	// if not 0, the seed of the choices past the end of Choices, instead of zeros
	Tail     uint64
	Limits   *Limits   // nil: none
	MaxSteps int64     // if not 0, fail with sim.ErrSteps after this many steps
	Watch    *Watch    // nil: no observer
	Log      io.Writer // readable event log; nil: none
	Record   bool      // keep the choices in the result
}

// Result is the result of a run.
type Result struct {
	Seed      uint64
	Err       error // nil: no violation
	Plan      string
	Hash      uint64
	Diverged  bool // with Campaign.Twice: the second run had another hash
	Choices   []uint32
	Simulated time.Duration
	Real      time.Duration
	Stats     sim.Stats
	Used      Limits     // the limits that the run reached; they would not have changed it
	Calls     []CallMade // the client calls of the traffic, with Options.Record

	PlanChoices int // how many of the first choices determined the plan
	Operations  int // client requests that reached a node, including those of the drain
	Goals       map[string]int
	Causes      map[string]int // redeliveries by their cause

	Tried, Accepted, Acked, Delivered int
	Leases, Commits, Quiets           int
	GracefulStops                     int
	Corrupt                           int // records skipped because the disk had damaged them
	RecoveryCrashes                   int
	Histories, UnknownHistories       int

	// the world ended early because its disk broke a rule that the delivery contract relies on
	Conceded bool
}

// run is the state of one world.
type run struct {
	w        *sim.World
	e        *env.Env // the outer world
	plan     plan
	messages *check.Messages
	nodes    []*node
	fleet    *fleet        // nil: each node is alone
	checkers []*check.Node // of all volumes that ever existed
	verdict  check.Verdict
	stopping bool // the traffic has ended
	draining bool // the faults have ended
	drained  bool // no message is left
	over     bool // the world ended early, see concede
	clients  *env.Group
	stops    int
	crashes  int
	nextID   int // number of clients so far

	limits     *Limits
	watch      *Watch
	operations int // client calls of the traffic
	requests   int // client calls that reached a node
	planned    int // choices that determined the plan
	faults     int // file calls that failed
	batch      int // messages in the largest call
	record     bool
	calls      []CallMade
	strikes    int
	scenes     int
	lingered   bool // a task other than the policy asked to hold tasks at a point
}

// drainLimit bounds the drain (the horizon H of docs/requirements.md, with room for slow simulated
// disks).
const drainLimit = 3 * time.Minute

// drainedIn is the additional time of the drain for each message, when there are many.
const drainedIn = 20 * time.Millisecond

// mostMessages is more than the messages of any world.
const mostMessages = 50_000

// historyBudget bounds the porcupine check of one stored copy.
const historyBudget = 2 * time.Second

// Run runs one world to its end.
func Run(o Options) Result {
	policy := o.Limits.policy(policyOf(o.Seed, o.Profile))
	so := sim.Options{Seed: o.Seed, Choices: o.Choices, Record: o.Record, Log: o.Log, Policy: policy, FileKind: FileKind, Trace: o.Watch.trace(), MaxSteps: o.MaxSteps}
	if o.Tail != 0 {
		so.Seed, so.Tail = o.Tail, true
	}
	var r *run
	so.MayFail = func() bool { return r.mayFail() }
	w := sim.New(so)
	r = &run{w: w, e: w.Env(), record: o.Record, batch: 1, messages: &check.Messages{Now: func() int64 { return int64(w.Now()) }}, limits: o.Limits, watch: o.Watch}
	if o.Profile == LongProfile {
		r.plan = calmPlan(10 * time.Minute)
	} else {
		r.plan = flavoured(w, o.Seed, policy, cmp.Or(o.Profile, NodeProfile))
	}
	r.plan = o.Limits.cut(r.plan)
	w.Linger(r.plan.Policy.Linger, r.plan.Policy.LingerFor)
	r.planned = w.Drawn()
	r.watch.begin(r)
	if w.Logging() {
		w.Logf("seed %d: %v", o.Seed, r.plan)
	}
	res := r.result(o, r.forgive(r.drive()))
	res.Used, res.PlanChoices, res.Operations, res.Calls = r.used(policy), r.planned, r.requests, r.calls
	r.watch.done(res)
	return res
}

// drive runs the world and then makes the checks that need its end.
func (r *run) drive() error {
	r.clients = r.e.NewGroup()
	for i := range r.plan.Machines {
		r.addNode(fmt.Sprintf("n%d", i+1))
	}
	if r.plan.Cluster != nil {
		return r.driveCluster()
	}
	r.w.Go("story", r.story)
	if err := r.w.Run(r.watch.limit(r.plan.Traffic + 3*r.plan.Retention + 2*r.drainLimit(mostMessages) + sceneTime)); err != nil || r.over {
		return err
	}
	if err := r.judgeCopies(); err != nil {
		return err
	}
	for _, n := range r.nodes {
		unknown, err := n.topics.judge(n.name)
		if err != nil {
			return err
		}
		r.verdict.Unknown += unknown
	}
	for _, n := range r.nodes {
		n.check.Expire()
	}
	if err := r.messages.Lost(); err != nil {
		return err
	}
	return r.messages.Copies()
}

// judgeCopies checks the history of each stored copy.
func (r *run) judgeCopies() error {
	for _, c := range r.checkers {
		v := c.Histories(historyBudget)
		if v.Illegal != nil {
			return v.Illegal
		}
		r.verdict.Checked += v.Checked
		r.verdict.Unknown += v.Unknown
	}
	return nil
}

// story is the course of a world.
func (r *run) story() {
	for _, n := range r.nodes {
		r.w.Go(n.name+" supervisor", n.supervise)
		r.clients.Go(n.name+" nemesis", n.nemesis)
		for range r.plan.Producers {
			r.clients.Go(n.name+" producer", n.produceLoop)
		}
		for range r.plan.Consumers {
			r.clients.Go(n.name+" consumer", n.consumeLoop)
		}
		r.clients.Go(n.name+" watch", n.watch)
		r.clients.Go(n.name+" quiet watch", n.watchQuiet)
		if r.plan.IdleAfter > 0 && r.plan.Retention > 0 {
			r.clients.Go(n.name+" idle watch", n.watchIdle)
		}
		if r.plan.FaultGap > 0 {
			r.clients.Go(n.name+" faults", n.faultWindows)
		}
		if r.plan.LookupErrors {
			r.clients.Go(n.name+" lookup errors", n.lookupErrors)
		}
		if r.plan.Churn > 0 {
			r.clients.Go(n.name+" operator", n.operateLoop)
		}
		if r.plan.Policy.Linger == idlePoint {
			r.clients.Go(n.name+" returner", n.returnLoop)
		}
		if r.plan.Retention > 0 {
			r.clients.Go(n.name+" rush", n.rushLoop)
			r.clients.Go(n.name+" ages", n.watchAges)
			r.clients.Go(n.name+" tuner", n.tuneLoop)
			r.clients.Go(n.name+" reader", n.readLoop)
		}
		if r.plan.Wide > 0 {
			r.clients.Go(n.name+" wide", n.wideLoop)
			r.clients.Go(n.name+" tears", n.tearLoop)
		}
		if r.plan.Gaps {
			r.clients.Go(n.name+" gaps", n.gapLoop)
		}
		if r.plan.WallJumps {
			r.clients.Go(n.name+" wall clock", n.clockLoop)
		}
		if r.plan.Lies > 0 {
			r.clients.Go(n.name+" lies", n.lieLoop)
		}
		if r.plan.Stuck > 0 {
			r.clients.Go(n.name+" stuck partitions", n.stuckLoop)
		}
		if r.plan.Rot > 0 {
			r.clients.Go(n.name+" rot", n.rotLoop)
		}
		if r.plan.Parked > 0 {
			r.clients.Go(n.name+" parked", n.parkLoop)
		}
	}
	r.e.Sleep(r.plan.Traffic)
	r.stopping = true
	r.clients.Wait()
	r.heal()
	if r.plan.Churn > 0 {
		r.settleTopics()
	}
	if !r.drain() {
		return
	}
	r.residue()
	r.restartQuietly()
	for _, n := range r.nodes {
		n.playScene()
	}
	r.w.Stop()
}

func (r *run) result(o Options, err error) Result {
	res := Result{
		Seed: o.Seed, Err: err, Plan: r.plan.String(), Hash: r.w.Hash(), Choices: r.w.Choices(),
		Simulated: r.w.Now().Sub(0), Stats: r.w.Stats(), Goals: map[string]int{}, Causes: map[string]int{},
		GracefulStops: r.stops, Conceded: r.over,
	}
	res.Tried, res.Accepted, res.Acked, res.Delivered = r.messages.Counts()
	res.RecoveryCrashes = res.Stats.CrashPhases[phaseRecovery]
	res.Histories, res.UnknownHistories = r.verdict.Checked, r.verdict.Unknown
	for _, n := range r.checkers {
		res.Leases += n.Leases
		res.Commits += n.Commits
		res.Quiets += n.Quiets
		res.Corrupt += n.Corrupt
		for g, c := range n.Goals { // order-free: sums
			res.Goals[g] += c
		}
		for e, c := range n.Causes { // order-free: sums
			res.Causes[e.String()] += c
		}
	}
	return res
}

// duration draws the duration of a client's action.
func (r *run) duration(from, to time.Duration) time.Duration {
	d := r.w.Duration(from, to)
	if r.plan.Grid > 0 {
		d -= d % r.plan.Grid
	}
	return d
}

// fail ends the world with a violation.
func (r *run) fail(invariant, format string, args ...any) {
	r.w.Fail(model.Violate(invariant, format, args...))
}
