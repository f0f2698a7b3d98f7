package workload

import (
	"fmt"
	"time"

	"narad/engine"
	"narad/sim"
	"narad/sim/plan"
)

// This file has the workload of most runs: producers and consumers of every kind, on topics with
// one copy. Each node's checker follows its partitions, and so judges each step of the engine.

const (
	mixedLoad plan.Name = "mixed load"
	fixedLoad plan.Name = "fixed load" // the same in every run, to measure the simulator's speed
)

// manyPartitions is the largest number of partitions whose logs a scan opens at once (CON-14).
const manyPartitions = 16

func init() {
	features.Register(
		plan.Feature{
			Name: mixedLoad, Stage: plan.Workload, Share: 76,
			Needs: needs(plan.Needing("its checks follow one copy, and either one engine or a cluster",
				engineAlone, threeNodes)),
			Adjust: func(w *sim.World, p *plan.Plan) {
				if drawClients(w, p); p.Has(threeNodes) {
					clustered(w, p)
				}
			},
		},
		plan.Feature{
			Name: fixedLoad, Stage: plan.Workload, Needs: needs(needsEngineAlone), Adjust: fixLoad,
			Conflicts: []plan.Conflict{{
				Stages: []plan.Stage{
					plan.Scheduling, plan.Storage, plan.Disk, plan.Shape, plan.Surroundings, plan.Kind,
					plan.Topics, plan.Operators, plan.Faults, plan.Limits, plan.Sizes,
				},
				Reason: "its runs must be comparable",
			}},
		},
	)
}

// drawClients draws plain topics, their clients, and the sizes and intervals that suit them.
func drawClients(w *sim.World, p *plan.Plan) {
	p.Traffic = w.Duration(10*time.Second, 40*time.Second)
	p.Interval = pick(w, time.Second, time.Second, 100*time.Millisecond, 300*time.Millisecond,
		3*time.Second, 30*time.Millisecond)
	p.Tick = pick(w, 100*time.Millisecond, 100*time.Millisecond, 100*time.Millisecond,
		50*time.Millisecond, 25*time.Millisecond, 10*time.Millisecond)
	p.Segment = pick[int64](w, 64<<20, 1<<16, 1<<14)
	p.WALSegment = pick[int64](w, 64<<20, 1<<16, 1<<14)
	p.Producers, p.Consumers = 1+w.Choose(4), 1+w.Choose(6)
	p.Think = pick(w, 500*time.Millisecond, 100*time.Millisecond, 20*time.Millisecond)
	p.Size = pick(w, 50, 50, 300, 3000, 20000)
	p.Crashes = 1 + w.Choose(8)
	p.Wait, p.Pause = 4*time.Second, 100*time.Millisecond
	p.Clients = plan.ClientMix{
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
}

// fixLoad runs three independent nodes for ten minutes.
func fixLoad(_ *sim.World, p *plan.Plan) {
	p.Machines, p.Traffic, p.Crashes = 3, 10*time.Minute, 20
	p.Topics = []engine.TopicSpec{{Name: "topic0", Partitions: 4, Visibility: 5 * time.Second}}
	p.Producers, p.Think, p.Size = 2, time.Second, 200
	p.Consumers, p.Wait, p.Pause = 3, 4*time.Second, 100*time.Millisecond
	p.Clients = plan.ClientMix{
		Hold: 20, Late: 1, Forget: 2, Nack: 2, Extend: 2, Double: 2, Forge: 1, Cancel: 5, Impatient: 1,
	}
}
