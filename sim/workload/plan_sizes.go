package workload

import (
	"fmt"
	"math/bits"
	"strings"
	"time"

	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/plan"
)

// Small sizes make runs cheap, so that they can have many faults. But the product takes different
// paths above thresholds that the workloads do not know, for example when a batch no longer fits in
// one frame. Some seeds therefore stretch one or two kinds of size as far as the product
// allows, and have less traffic to make up for the cost. Workloads pass their usual sizes
// through [run.size], which stretches them in those seeds.

// The features that stretch sizes.
const (
	fullBatches  plan.Name = "full batches"
	wideTopics   plan.Name = "many partitions"
	manyChildren plan.Name = "many children"
	longDelays   plan.Name = "long delays"
	longFields   plan.Name = "long keys, IDs and headers"
)

var stretches = []plan.Name{fullBatches, wideTopics, manyChildren, longDelays, longFields}

// tightLimits scales the engine's size limits down instead.
const tightLimits plan.Name = "small limits"

func init() {
	features.Register(plan.Feature{
		Name: tightLimits, Stage: plan.Limits, Share: 33, Adjust: tightenLimits,
		Conflicts: []plan.Conflict{
			plan.Excluding("its slot must have the real size", wideLoad),
			{
				With: []plan.Name{handingOn}, If: orderedTopics, Reason: "a few stranded messages would fill its lookahead",
			},
		},
	})

	const costsMultiply = "their costs would multiply"
	stretch := func(name plan.Name, share int, adjust func(*plan.Plan), excluded ...plan.Name) plan.Feature {
		return plan.Feature{
			Name: name, Stage: plan.Sizes, Share: share,
			Needs: needs(plan.Needing("the other workloads create their situations through particular sizes",
				mixedLoad, replicatedLoad, durableLeases, ordering)),
			Conflicts: []plan.Conflict{
				plan.Excluding(costsMultiply, excluded...),
				plan.Excluding("they create their situations through particular sizes",
					hoursOfRetention, retentionGaps, bigPayloads, batching, swarming, large),
			},
			Adjust: func(_ *sim.World, p *plan.Plan) { adjust(p) },
		}
	}
	family := stretch(manyChildren, 12, func(p *plan.Plan) {
		p.Topics[0].Partitions = min(p.Topics[0].Partitions, 2) // each has a worker for each child
	}, fullBatches, wideTopics, longFields)
	family.Needs = append(family.Needs, plan.Needing("it multiplies them", children))
	features.Register(
		stretch(fullBatches, 11, func(p *plan.Plan) { p.Size = min(p.Size, 600) }),
		stretch(wideTopics, 5, func(p *plan.Plan) { // one call may linger in every partition
			p.Policy.LingerFor = min(p.Policy.LingerFor, 8*time.Millisecond)
		}),
		stretch(longDelays, 6, func(*plan.Plan) {}, fullBatches, wideTopics),
		stretch(longFields, 6, func(p *plan.Plan) {
			if p.Cluster != nil {
				p.Cluster.MoveRate = 0
			}
		}, wideTopics),
		family,
	)
}

func tightenLimits(w *sim.World, p *plan.Plan) {
	switch {
	case p.Has(engineAlone):
		p.LimitDivisor = pick(w, 1<<10, 1<<14)
	case p.Has(services...):
		p.LimitDivisor = pick(w, 1<<8, 1<<10)
	default:
		p.LimitDivisor = pick(w, 1<<8, 1<<12)
		// A group splits its work into parts only if it has several partitions.
		if p.HasReplicas() {
			p.Topics[0].Partitions = max(p.Topics[0].Partitions, metastore.Groups+1)
		}
	}
}

// quantity is a kind of size that can be stretched, up to the product's limit.
type quantity struct {
	name    string
	limit   int
	feature plan.Name
	// If allowance is not 0, the quantity is costly. It is then stretched only now and then during
	// the traffic, until those sizes add up to the allowance.
	allowance int
}

var (
	produceBatch   = quantity{"produce batch", engine.MaxProduceBatch, fullBatches, 200}
	consumeBatch   = quantity{"consume batch", engine.MaxConsumeBatch, fullBatches, 0}
	ackBatch       = quantity{"ack batch", wire.MaxAcks, fullBatches, 0}
	redriveBatch   = quantity{"redrive", engine.MaxRedrive, fullBatches, 0}
	partitionCount = quantity{"partitions", engine.MaxPartitions, wideTopics, 0}
	childCount     = quantity{"children", metastore.MaxChildren, manyChildren, 0}
	keyBytes       = quantity{"key", engine.MaxKey, longFields, 2 * engine.MaxKey}
	idBytes        = quantity{"ID", engine.MaxID, longFields, 0}
	headerCount    = quantity{"headers", engine.MaxHeaders, longFields, 0}
	headerBytes    = quantity{"header bytes", engine.MaxHeaderBytes, longFields, 4 * engine.MaxHeaderBytes}

	// Delays are in seconds. A message may have to wait for its own delay and then for that of a
	// child's link, and both must fit within the drain. The product's maximum is affordable only
	// while the nodes are down, because simulating that time then costs nothing; see outlastDelays.
	awaitedDelay = quantity{"awaited delay", int(drainLimit / 3 / time.Second), longDelays, 0}
	anyDelay     = quantity{"delay", int(engine.MaxDelay / time.Second), longDelays, 0}
)

// limitGoal prefixes the keys in Result.Goals that name a quantity that has reached its limit.
const limitGoal = "limit: "

// sizes is what a run remembers of the sizes that it has stretched.
type sizes struct {
	forced  bool // see Options.largest
	spent   map[quantity]int
	nextAt  map[quantity]env.Instant
	reached map[string]int // by goal
}

// stretch prepares a run that stretches sizes, and reduces its traffic.
func (r *run) stretch(o Options) {
	p := &r.plan
	r.sizes = sizes{
		forced: o.largest, spent: map[quantity]int{}, reached: map[string]int{},
		nextAt: map[quantity]env.Instant{},
	}
	p.Topics[0].Partitions = r.size(partitionCount, p.Topics[0].Partitions)
	if r.uses(durableLeases) { // both topics get the same messages
		p.Topics[1].Partitions = p.Topics[0].Partitions
	}
	if p.Stuck > 0 || p.Cluster != nil && p.Cluster.Outage > stepTimeout {
		p.Think *= 3 // a long outage needs the full duration, so these runs send less often instead
	} else {
		p.Traffic = min(p.Traffic/2, 12*time.Second)
	}
}

// size returns usual, unless the run stretches q. It then returns a size between usual and q's
// limit.
func (r *run) size(q quantity, usual int) int { return r.sizeUpTo(q, usual, q.limit) }

// sizeUpTo is size for a caller that has no use for more than most.
func (r *run) sizeUpTo(q quantity, usual, most int) int {
	most = min(most, q.limit)
	if usual >= most || !r.uses(q.feature) || !r.affords(q) {
		return usual
	}
	// Each power of two is as likely as the next, and as the limit itself. Choice 0 yields the
	// smallest range, which begins at usual.
	n, least := most, max(usual, 1)
	powers := bits.Len(uint((most - 1) / least))
	if power := r.w.Choose(powers + 1); power < powers && !r.sizes.forced {
		from := least << power
		n = from + r.w.Choose(min(from, most-from))
	}
	r.sizes.spent[q] += n
	if n == q.limit {
		r.sizes.reached[limitGoal+q.name]++
	}
	return n
}

// affords reports whether q may be stretched now.
func (r *run) affords(q quantity) bool {
	if q.allowance == 0 {
		return true
	}
	at, begun := r.sizes.nextAt[q]
	if r.stopping || r.e.Now() < at || r.sizes.spent[q] >= q.allowance {
		return false
	}
	r.sizes.nextAt[q] = r.e.Now().Add(r.randomWait(r.plan.Traffic / 3))
	return begun || r.sizes.forced
}

// delay stretches some of the delays of the traffic.
func (r *run) delay(usual time.Duration) time.Duration {
	if !r.uses(longDelays) || r.stopping || !r.w.Chance(1, 3) {
		return usual
	}
	return time.Duration(r.size(awaitedDelay, int(usual/time.Second)))*time.Second + usual%time.Second
}

// pad stretches a key or an ID. The padding goes in front, so that code which compares only a
// prefix confuses long values.
func (r *run) pad(q quantity, s string) string {
	return strings.Repeat("_", r.size(q, len(s))-len(s)) + s
}

// padHeaders stretches the number of a message's headers, and their size.
func (r *run) padHeaders(headers map[string]string) {
	last := ""
	for i := range r.size(headerCount, len(headers)) - len(headers) {
		last = fmt.Sprint("h", i)
		headers[last] = ""
	}
	if last == "" {
		return
	}
	used := 0
	for name, value := range headers { // order-free: a sum
		used += len(name) + len(value)
	}
	headers[last] = strings.Repeat("v", r.size(headerBytes, used)-used)
}

// drawChildren names the local children of the first topic. Each gets a copy of every message, so
// the producers slow down for them.
func (f *clusterRun) drawChildren() (names []string) {
	most := childCount.limit
	if f.uses(remoteChild) {
		most--
	}
	// A hundred children take seconds of CPU, so most runs have only a few.
	if f.uses(manyChildren) && !f.sizes.forced && !f.w.Chance(1, 4) {
		most = fewChildren + 1
	}
	for i := range f.sizeUpTo(childCount, 1+f.w.Choose(2), most) {
		names = append(names, fmt.Sprint("kid", i+1))
	}
	if len(names) > fewChildren {
		p := &f.plan
		p.Think = min(p.Think*time.Duration(len(names))/fewChildren, p.Traffic)
		p.Clients.Batch = 0
	}
	return names
}

// fewChildren is how many children a run can afford without sending less.
const fewChildren = 4
