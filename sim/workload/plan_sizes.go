package workload

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"time"

	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
)

// Small sizes make runs cheap, so that they can have many faults. But the product takes different
// paths above thresholds that the workloads do not know, for example when a batch no longer fits in
// one frame. A quarter of the seeds therefore stretch one or two kinds of size as far as the
// product allows, and have less traffic to make up for the cost. Workloads pass their usual sizes
// through [run.size], which stretches them in those seeds.

// The features that stretch sizes.
const (
	fullBatches  feature = "full batches"
	wideTopics   feature = "many partitions"
	manyChildren feature = "many children"
	longDelays   feature = "long delays"
	longFields   feature = "long keys, IDs and headers"
)

// stretches lists the features that a seed may get. Each seed picks one entry, and the 24 entries
// that are left out are empty. Other combinations are missing because their costs would multiply.
var stretches = [32][]feature{
	{fullBatches},
	{fullBatches},
	{fullBatches, longFields},
	{fullBatches, wideTopics},
	{wideTopics},
	{manyChildren},
	{manyChildren, longDelays},
	{longDelays, longFields},
}

// quantity is a kind of size that can be stretched, up to the product's limit.
type quantity struct {
	name    string
	limit   int
	feature feature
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

// stretch decides which sizes the run stretches, and reduces its traffic. Like setUp, it derives
// the features from the seed instead of drawing a choice.
func (r *run) stretch(o Options) {
	p := &r.plan
	features := stretches[derive(o.Seed, "sizes", len(stretches))]
	if o.largest != "" {
		features = []feature{o.largest}
	}
	if len(features) == 0 || p.FromFile || !r.mayStretch(o.Profile) {
		return
	}
	r.sizes = sizes{
		forced: o.largest != "", spent: map[quantity]int{}, reached: map[string]int{},
		nextAt: map[quantity]env.Instant{},
	}
	for _, f := range features {
		p.note(f, f != manyChildren || p.Cluster != nil && p.service() == "")
	}

	if c := p.Cluster; c != nil {
		if r.uses(manyChildren) && !slices.Contains(c.Features, children) {
			c.Features = append(c.Features, children)
		}
		if r.uses(longFields) {
			c.MoveRate = 0
		}
	}
	if r.uses(fullBatches) {
		p.Size = min(p.Size, 600)
	}
	if r.uses(manyChildren) { // each partition has a worker for each child
		p.Topics[0].Partitions = min(p.Topics[0].Partitions, 2)
	}
	p.Topics[0].Partitions = r.size(partitionCount, p.Topics[0].Partitions)
	if r.uses(durableLeases) { // both topics get the same messages
		p.Topics[1].Partitions = p.Topics[0].Partitions
	}
	switch {
	case !r.isStretched():
	case p.Stuck > 0 || p.Cluster != nil && p.Cluster.Outage > stepTimeout:
		// A long outage needs the full duration, so these runs send less often instead.
		p.Think *= 3
	default:
		p.Traffic = min(p.Traffic/2, 12*time.Second)
	}
}

// mayStretch reports whether the plan's sizes may be stretched. Some plans create their situation
// through particular sizes, which must then stay as they are.
func (r *run) mayStretch(profile Profile) bool {
	p := &r.plan
	mixed := slices.Contains([]Profile{NodeProfile, ClusterProfile, ReplicasProfile}, profile.Base())
	special := p.Wide > 0 || p.Retention > 0 || p.Frame > 0 || p.Size > 20_000 || r.uses(namedActions)
	special = special || r.uses(steadyLoad) || r.uses(scheduling) || r.uses(handingOn)
	return r.uses(ordering) || mixed && !special
}

func (r *run) isStretched() bool {
	return slices.ContainsFunc([]feature{fullBatches, wideTopics, manyChildren, longDelays, longFields}, r.uses)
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
	if f.has(remoteChild) {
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
