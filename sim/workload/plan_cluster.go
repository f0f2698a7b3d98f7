package workload

import (
	"slices"
	"time"

	"narad/sim"
	"narad/sim/plan"
)

// This file draws the part of a plan that turns it into a cluster run: the number of nodes, the
// network, the strikes and how long they last.

var healthyNet = sim.NetConfig{Delay: sim.Range{Min: 50 * time.Microsecond, Max: 2 * time.Millisecond}}

func promptDisk() sim.Latency {
	l := sim.DefaultLatency()
	l.Stalls = 0
	return l
}

// clustered turns a plan into a cluster plan. Cluster runs are small, because overlapping faults
// find more bugs than high message volume does.
func clustered(w *sim.World, p *plan.Plan) {
	p.Machines = pick(w, 3, 3, 3, 3, 4, 5)
	p.Traffic = w.Duration(5*time.Second, 20*time.Second)
	p.Tick = 100 * time.Millisecond
	p.Interval = pick(w, time.Second, 300*time.Millisecond)
	p.WALSegment = pick[int64](w, 1<<14, 1<<12)
	p.Size = pick(w, 50, 50, 600)
	p.Segment = pick[int64](w, 64<<20, 1<<12)
	p.Producers = 1 + w.Choose(3)
	p.Consumers = 1 + w.Choose(5)
	p.Crashes = w.Choose(11)
	p.Cluster = &plan.Cluster{
		Net: healthyNet, Lag: pick(w, 10*time.Millisecond, 10*time.Millisecond, 300*time.Millisecond),
		Outage: pick(w, time.Second, 5*time.Second, 8*time.Second), Skew: time.Hour,
		Strikes: append(drawStrikes(w, FaultNames()), pick(w, "local", "local", "move")),
		Roam:    pick(w, 0, 30, 100, 100), AckWindow: pick(w, 0, 1, 2),
		MoveRate: pick[int64](w, 0, 0, 32<<10, 4<<10),
	}
	// Some runs have outages that are long enough for members to be marked dead.
	if w.Chance(1, 5) {
		p.Traffic, p.Cluster.Outage = 45*time.Second+p.Traffic, 50*time.Second
		p.Wait, p.Pause = 10*time.Second, time.Second
		// Fewer still last until the target of a move is promoted in place of its dead source.
		if w.Chance(1, 5) {
			p.Traffic, p.Cluster.Outage = 5*time.Minute, 4*time.Minute
			p.Cluster.Strikes = append(p.Cluster.Strikes, "move", "move", "move")
			p.Crashes = min(p.Crashes, 5)
		}
	}
	// This makes for about 30 to 200 produces.
	p.Think = p.Traffic * time.Duration(p.Producers) / time.Duration(15+w.Choose(85))
	p.Clients.Batch = min(p.Clients.Batch, 20)
	for i := range p.Topics {
		p.Topics[i].Partitions = pick(w, 3, 3, 1, 1, 2, 4, 6)
	}
	provideSpaceFloor(p)
	drawDelays(w, p)
}

// provideSpaceFloor adds that feature to a plan whose strikes need it.
func provideSpaceFloor(p *plan.Plan) {
	if slices.Contains(p.Cluster.Strikes, "full disk") && !p.Has(spaceFloor) {
		p.Features = append(p.Features, spaceFloor)
	}
}

// drawDelays decides whether disks and links are occasionally slow. They are if the scheduling
// policy delays tasks anyway. Otherwise the cluster is prompt, so that time bounds can be checked.
func drawDelays(w *sim.World, p *plan.Plan) {
	c := p.Cluster
	c.Prompt = starve(p.Policy) == 0
	if c.Prompt {
		p.Latency = promptDisk()
		return
	}
	if w.Chance(1, 2) {
		p.Policy.Linger = pick(w, slices.Concat(clusterPoints, lifecyclePoints,
			[]string{"metastore: change planned, not proposed"})...)
	}
	c.Net.Slow = pick(w, 0, 5000, 30_000)
	c.Net.Break = pick(w, 0, 2000, 20_000)
	c.Net.SlowBy = sim.Range{Max: pick(w, 100*time.Millisecond, 3*time.Second)}
}
