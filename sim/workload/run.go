package workload

import (
	"cmp"
	"io"
	"maps"
	"time"

	"narad/engine"
	"narad/env"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/cost"
	"narad/sim/fronts"
	"narad/sim/history"
	"narad/sim/model"
	"narad/sim/plan"
	"narad/sim/scenario"
	"narad/sim/shrink"
)

// This file is the entry point. Run draws a plan, simulates it (driver.go) and collects the result.

// Options configure a run. The zero value runs seed 0 of NodeProfile.
type Options struct {
	Seed    uint64
	Profile Profile  // default NodeProfile
	Choices []uint32 // if not nil, the choices to replay instead of the seed's
	// Tail, if not 0, seeds the choices past the end of Choices, which are otherwise zero.
	Tail     uint64
	Limits   *Limits   // nil: none
	MaxSteps int64     // fail with sim.ErrSteps after this many steps; 0: a generous default
	Watch    *Watch    // nil: no observer
	Log      io.Writer // receives a human-readable event log; may be nil
	Record   bool      // keep the choices and client calls in the result
	// Allow lists the violations that are counted instead of ending the run. It defaults to that of
	// the scenario that is played.
	Allow model.Allowance

	Hang func(report string) // see sim.Options.Hang

	play *scenario.Run // see Playing

	// These let a test construct the situation that it needs.
	force     plan.Profile     // features to have and to lack, besides those of Profile
	adjust    func(*plan.Plan) // changes the plan once it has been drawn
	unordered bool             // gives the ordered profiles an ordinary topic, to test their checker
	largest   bool             // a size that is stretched always reaches its limit
}

// Result is the outcome of a run, with its statistics.
type Result struct {
	Seed      uint64
	Profile   Profile
	Err       error    // the first violation, or nil
	Plan      string   // human-readable description
	Hash      uint64   // trace hash; equal for identical runs
	Diverged  bool     // in a campaign that runs seeds twice: the second run had a different hash
	Choices   []uint32 // with Options.Record
	Simulated time.Duration
	Real      time.Duration // wall-clock time; set by a campaign, not by Run
	Stats     sim.Stats
	Used      Limits        // the tightest limits that would not have changed the run
	Calls     []CallMade    // the client calls of the traffic, with Options.Record
	Parts     []shrink.Part // what Limits.Dropped may name, with Options.Record
	Clustered bool          // the nodes formed a cluster
	Workload  string        // names its clients and topology, if it drew from [FaultNames]

	PlanChoices int // number of leading choices that determined the plan
	Operations  int // client requests that reached a node, including those of the drain
	Goals       map[string]int
	Causes      map[string]int // redeliveries by their cause
	Waivers     map[check.Waiver]int
	Promises    history.Tally // the guarantees that the history was checked against
	Checks      check.Counts
	Off         map[Off]int        // 1 for each in a run; a campaign sums them
	Allowed     model.Tally        // the violations that Options.Allow has let pass
	Budgets     map[string]float64 // the largest share of each budget that was used

	Tried, Accepted, Acked, Delivered int
	Leases, Commits, QuiescenceChecks int
	GracefulStops                     int
	Corrupt                           int // records skipped as corrupt
	RecoveryCrashes                   int
	UnknownHistories                  int

	// EndedEarly is set if the run's disk violated an assumption of the delivery contract.
	EndedEarly bool
}

// Faults returns the number of crashes, pauses and disk faults in the run, excluding stalls.
func (r *Result) Faults() int {
	n := r.Stats.ProcessCrashes + r.Stats.PowerLosses + r.Stats.Pauses
	for f, k := range r.Stats.Faults { // order-free: sums
		if f.Fault != sim.Stall {
			n += k
		}
	}
	return n
}

// run is the state of one simulation.
type run struct {
	w         *sim.World
	e         *env.Env // the environment outside the simulated machines
	plan      plan.Plan
	scenario  *scenario.Run // nil unless the run plays one
	meter     *meter        // nil unless that scenario's costs are measured
	messages  *check.Messages
	recorders []*recorder // one for a cluster, and otherwise one for each node
	promises  history.Tally
	throttler *throttler
	nodes     []*node
	cluster   *clusterRun // nil in the workloads that only have single nodes
	plugins   []*plugin
	off       map[Off]int
	listening []*plugin          // those with an event hook
	added     []engine.TopicSpec // topics that plugins have added to those of the plan
	copying   []string           // the child topics whose deliveries check.Children judges
	hiding    time.Duration      // how long a scenario's leases, delays and clock steps can hide a message
	checkers  []*check.Node      // of all volumes that ever existed
	undecided int                // the histories that porcupine has given up on
	spending  spending
	stopping  bool // the traffic has ended, and clients must finish
	draining  bool // the faults have ended
	drained   bool // no message is left
	staying   bool // clients switch nodes only when theirs is down
	worn      bool // a file has been damaged at rest
	// seenIndexes holds the earlier contents of saved indexes, for spoilIndexes.
	seenIndexes [][]byte
	over        bool // the run ended early, see endEarly
	clients     *env.Group
	stops       int
	crashes     int
	switched    bool       // the first topic began plain, and has been made tracked
	sharing     []identity // of the messages with the ID "shared"
	annotations annotations
	// the part of the API that was called
	usage      usage
	sizes      sizes
	idempotent []engine.Message // the latest ones, oldest first
	nextID     int              // number of clients so far

	outside
	tearPlaces map[tearPlace]int // how often each was passed

	counted []func() check.Counts // of the checkers that belong to no node

	fronts *fronts.Clients // nil unless the run makes requests
	served map[*engine.Core]*fronts.Queue

	allow   model.Allowance
	allowed model.Tally

	limits     *Limits
	watch      *Watch
	operations int // client calls of the traffic
	requests   int // client calls that reached a node
	planned    int // choices that determined the plan
	faults     int // file calls that failed
	batch      int // messages in the largest call
	record     bool
	calls      []CallMade
	reached    []shrink.Part
	strikes    int
	scripts    int
	unordered  bool // see Options
	hasPolicy  bool // the World was created with a policy that is not plain
	lingered   bool // something other than the policy asked to hold tasks at a point
}

// historyBudget limits the time that porcupine, the linearizability checker, may spend on one
// stored message or one topic name. It is real time, so it must also cover the seconds for which a
// busy machine may not schedule the check.
const historyBudget = 10 * time.Second

// Run simulates one run to completion and reports any violation in Result.Err. Runs are independent
// of each other, so Run may be called concurrently, provided that the calls do not share a Watch or
// Log.
func Run(o Options) Result {
	if o.Profile.PlaysScenarios() {
		o.play = scenarioRun(o.Profile, o.Seed)
	}
	r := newRun(o)
	drawn := r.plan.String() // a script may change the settings
	r.watch.begin(r)
	r.w.Logf("seed %d: %s", o.Seed, drawn)

	res := r.result(o, r.tellScenario(r.waiveLies(r.drive())))
	res.Plan = drawn
	res.Used = r.used()
	res.PlanChoices = r.planned
	res.Operations = r.requests
	res.Calls, res.Parts = r.calls, r.reached
	res.Clustered = r.plan.Cluster != nil && r.plan.Machines > 1
	res.Workload = r.workload()
	r.watch.done(res)
	return res
}

// PlanOf returns the Result.Plan of the run with these options, without simulating it.
func PlanOf(o Options) string { return newRun(o).plan.String() }

// newRun draws the plan of a run, and starts nothing.
func newRun(o Options) *run {
	var selected plan.Set
	policy := scenarioPolicy(o.Seed)
	if o.play == nil {
		selected = o.featuresOf()
		policy = policyOf(o.Seed, selected)
	}
	so := sim.Options{
		Seed:     o.Seed,
		Choices:  o.Choices,
		Record:   o.Record,
		Log:      o.Log,
		Policy:   policy,
		FileKind: FileKind,
		Trace:    o.Watch.trace(),
		MaxSteps: cmp.Or(o.MaxSteps, maxSteps),
		MaxBurst: maxBurstSteps,
		Hang:     o.Hang,
	}
	if o.play != nil && o.play.Measures {
		so.FileKind = cost.KindOf
	}
	if o.Tail != 0 {
		so.Seed = o.Tail
		so.Tail = true
	}

	// The world and the run refer to each other.
	var r *run
	so.MayFail = func() bool { return r.mayFail() }
	so.Tolerate = func(err error) bool { return r.allows(err) }
	so.OnIncident = func(i sim.Incident) { r.seeIncident(i) }
	w := sim.New(so)
	r = &run{
		spending: spending{peak: map[string]float64{}},
		w:        w,
		e:        w.Env(),
		record:   o.Record,
		batch:    1,
		messages: &check.Messages{Now: func() int64 { return int64(w.Now()) }},
		limits:   o.Limits,
		watch:    o.Watch,
		off:      map[Off]int{},
	}
	r.unordered, r.hasPolicy = o.unordered, !isPlain(policy)
	if r.allow = o.Allow; o.play != nil && o.Allow == nil {
		r.allow = o.play.Scenario.Allow
	}
	r.leading = map[*node][]int{}
	r.counted = append(r.counted, r.disks.Checks)

	if o.play != nil {
		r.scenario, r.plan = o.play, scenarioPlan(o.play.Scenario)
	} else {
		r.plan = features.Draw(w, selected, policy)
		r.enterFeatures(selected)
	}
	if o.adjust != nil {
		o.adjust(&r.plan)
	}
	if r.uses(requests) {
		r.openFronts()
	}
	if r.uses(stretches...) {
		r.stretch(o)
	}
	r.dropTopics()
	r.plan = o.Limits.cut(r.plan)
	r.throttler = &throttler{r}
	if r.plan.Tracked.Entries > 0 {
		r.messages.Track(r.plan.Tracked.Entries)
	}
	w.Linger(r.plan.Policy.Linger, r.plan.Policy.LingerFor)
	r.planned = w.Drawn()
	return r
}

func (r *run) result(o Options, err error) Result {
	res := Result{
		Seed:          o.Seed,
		Profile:       cmp.Or(o.Profile, NodeProfile),
		Waivers:       map[check.Waiver]int{},
		Budgets:       r.spending.peak,
		Off:           r.off,
		Err:           err,
		Hash:          r.w.Hash(),
		Choices:       r.w.Choices(),
		Simulated:     r.w.Now().Sub(0),
		Stats:         r.w.Stats(),
		Goals:         map[string]int{},
		Causes:        map[string]int{},
		GracefulStops: r.stops,
		EndedEarly:    r.over,
		Promises:      r.promises,
		Allowed:       r.allowed,
	}
	res.Tried, res.Accepted, res.Acked, res.Delivered = r.messages.Counts()
	res.RecoveryCrashes = res.Stats.CrashPhases[phaseRecovery]
	res.UnknownHistories = r.undecided
	res.Checks = r.messages.Checks()
	for _, counts := range r.counted {
		res.Checks.Add(counts())
	}
	for _, h := range r.recorders {
		res.Checks.Add(h.pauses.Checks())
	}
	r.usage.addTo(res.Goals)
	maps.Copy(res.Goals, r.sizes.reached)
	if r.fronts != nil {
		r.fronts.AddTo(res.Goals)
	}
	for _, n := range r.checkers {
		res.Checks.Add(n.Checks())
		res.Leases += n.Leases
		res.Commits += n.Commits
		res.QuiescenceChecks += n.QuiescenceChecks
		res.Corrupt += n.Corrupt
		for g, c := range n.Goals { // order-free: sums
			res.Goals[g] += c
		}
		for e, c := range n.Waivers { // order-free: sums
			res.Waivers[e] += c
		}
		for e, c := range n.Causes { // order-free: sums
			res.Causes[e.String()] += c
		}
	}
	return res
}

// duration picks a duration for a client action.
func (r *run) duration(from, to time.Duration) time.Duration {
	d := r.w.Duration(from, to)
	if r.plan.Grid > 0 {
		d -= d % r.plan.Grid
	}
	return d
}

// fail ends the run with a violation, unless that is allowed.
func (r *run) fail(invariant, format string, args ...any) {
	r.w.Fail(model.Violate(invariant, format, args...))
}
