package workload

import (
	"time"

	"narad/env"
)

// A livelock, a storm of RPCs or a leak violates no invariant, so the checkers would let it pass.
// Budgets turn them into failures, by limiting the scheduler steps and RPCs that a run may use, and
// the tasks and files that a drained node may keep. Each budget is several times what a healthy run
// needs; narad-sim --tables shows the peak usage.

// maxSteps limits the scheduler steps of a run, and maxBurstSteps those of one simulated
// millisecond. The rate budgets are checked as time passes, so they cannot end a livelock in which
// it stands still.
const maxSteps, maxBurstSteps = 100_000_000, 500_000

// runaway is how many times its budget an engine may use if that is allowed. More is a livelock,
// which would take minutes to reach maxSteps.
const runaway = 10

// budget is a token bucket. It fills with time and with the work that clients ask for.
type budget struct {
	name string
	// These are the allowances per node and second, and per client request or message.
	perSecond, perUnit float64
	burst              float64
	atRest             func(*run) float64 // the allowance per node and second once all work is done
	used               func(*run) int64
}

var rateBudgets = []budget{
	{"scheduler steps", 1000, 400, 50_000, stepsAtRest, func(r *run) int64 { return r.w.Steps() }},
	{"RPCs", 50, 20, 2000, rpcsAtRest, func(r *run) int64 {
		if r.cluster == nil {
			return 0
		}
		return r.cluster.check.RPCs
	}},
}

// spending tracks a run's usage of the budgets.
type spending struct {
	peak       map[string]float64 // the largest share of each budget so far
	at         env.Instant        // of the last check
	units      int
	calls      int        // by clients, whether or not they reached a node
	used, debt [2]float64 // by index in rateBudgets
	drawn      [2]float64 // from the credit for full batches
}

// checkRates charges the rate budgets for what was used since the last check, at most once a
// second. Clients call it with each request. A periodic task would be simpler, but its timer would
// keep the simulator from noticing a deadlock.
func (r *run) checkRates() {
	s := &r.spending
	elapsed := r.e.Now().Sub(s.at)
	units := s.calls + r.messages.Len()
	if elapsed < time.Second {
		return
	}
	// A start, the copying of a replica (a fill) and each retry on a failing disk take some steps
	// for every partition. The allowance therefore grows with the stretched numbers of partitions
	// and children.
	width := float64(1 + (r.sizes.spent[partitionCount]+2*r.sizes.spent[childCount])/manyPartitions)
	if width > 3 && r.plan.Topics[0].Replicas <= 1 {
		width = 3 // there are no fills without replicas
	}
	for i, b := range rateBudgets {
		used := float64(b.used(r))
		forTime := b.perSecond * elapsed.Seconds() * float64(len(r.nodes)) * width
		allowed := forTime + b.perUnit*float64(units-s.units)
		s.debt[i] += used - s.used[i]
		burst := b.burst * width
		// With small size limits, a full batch takes seconds to store and copy, and a fault can put
		// that off. So its credit does not expire. It is a fixed amount, which endless work
		// exceeds.
		credit := max(b.perUnit*float64(r.sizes.spent[produceBatch])-s.drawn[i], 0)
		r.spend(b.name, s.debt[i], allowed+burst+credit)
		if s.debt[i] > runaway*(allowed+burst+credit) {
			r.fail("INV-31", "livelock: %.0f %s in %v", s.debt[i], b.name, elapsed)
		}
		// An excess that is allowed is not charged again.
		s.drawn[i] += max(s.debt[i]-allowed-burst, 0)
		s.debt[i] = min(max(s.debt[i]-allowed, 0), burst)
		s.used[i] = used
	}
	s.at = r.e.Now()
	s.units = units
}

// cleanupLimit is how long a drained node may take to remove the files that it no longer needs.
const cleanupLimit = time.Minute

// awaitCleanup waits until no running node has a file that it no longer needs, or else fails the
// run (INV-32).
func (r *run) awaitCleanup() {
	end := r.e.Now().Add(cleanupLimit)
	for _, n := range r.nodes {
		for n.engine != nil {
			left := n.check.Leftover()
			if left == "" {
				break
			}
			if r.e.Now() > end {
				r.fail("INV-32", "%v after the drain, %s", cleanupLimit, left)
				return
			}
			r.e.Sleep(250 * time.Millisecond)
		}
	}
}

// checkRetainedState checks that the resources held by a drained node depend on its partitions and
// peers, not on past traffic.
func (r *run) checkRetainedState() {
	r.awaitCleanup()
	for _, n := range r.nodes {
		if n.engine == nil {
			continue
		}
		partitions := 0
		for _, t := range n.engine.Topics("", 0) {
			partitions += int(t.Partitions)
		}
		tasks := n.proc.Tasks() - n.parked // the workload's own consumers may still be waiting
		r.spend("tasks after the drain", float64(tasks), float64(30+20*len(r.nodes)+3*partitions))
		r.spend("open files after the drain", float64(n.m.Disk().Held("")), float64(30+10*partitions))
	}
	r.awaitRest()
}

// spend records the usage of a budget, and fails the run if it exceeds the limit.
func (r *run) spend(name string, used, limit float64) {
	r.spending.peak[name] = max(r.spending.peak[name], used/limit)
	if used > limit {
		r.fail("budget", "%.0f %s, but the budget is %.0f", used, name, limit)
	}
}
