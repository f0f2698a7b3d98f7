package workload

import (
	"time"

	"narad/internal/record"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/plan"
)

// This file has the features that move a setting of the engine, or of its machine, away from the
// default. They have no code of their own, and every workload meets them.

const (
	compression    plan.Name = "compression"
	smallDispatch  plan.Name = "small dispatch batches"
	smallWindow    plan.Name = "small dispatch window"
	idleEviction   plan.Name = "idle eviction"
	onLinux        plan.Name = "Linux"
	detailedEvents plan.Name = "detailed events" // a black box emits every event, unlike a server
)

func init() {
	setting := func(name plan.Name, share int, adjust func(*sim.World, *plan.Plan)) plan.Feature {
		return plan.Feature{Name: name, Stage: plan.Storage, Share: share, Adjust: adjust}
	}
	features.Register(
		setting("no preallocation", 25, func(_ *sim.World, p *plan.Plan) { p.Preallocate = false }),
		setting("copied reads", 33, func(_ *sim.World, p *plan.Plan) { p.SharedReads = false }),
		setting("frequent cold retention", 50, func(_ *sim.World, p *plan.Plan) {
			p.ColdRetention = time.Minute
		}),
		setting("small cache", 50, func(w *sim.World, p *plan.Plan) {
			p.CacheBytes = pick[int64](w, 1<<16, 1)
		}),
		setting(smallDispatch, 50, func(w *sim.World, p *plan.Plan) {
			p.DispatchBytes = pick(w, 1<<17, 1<<12)
		}),
		// The dispatcher reads only so far ahead of a slow partition: by default 262,144 messages,
		// which no run reaches.
		setting(smallWindow, 12, func(w *sim.World, p *plan.Plan) {
			p.DispatchWindow = pick(w, 16, 4)
		}),
		plan.Feature{
			Name: compression, Stage: plan.Storage, Share: 33, ShareWith: when(threeNodes, 16),
			Adjust: func(w *sim.World, p *plan.Plan) {
				p.Codec = record.CodecZstd
				p.Level = pick(w, record.LevelFastest, record.LevelFastest, record.LevelDefault)
			},
		},
		plan.Feature{
			Name: idleEviction, Stage: plan.Storage, Share: 33,
			Conflicts: conflicts("the shapes of an engine alone choose its idle timeout",
				engineAlone),
			Adjust: func(_ *sim.World, p *plan.Plan) { p.IdleAfter = time.Second },
		},
		plan.Feature{
			Name: "few descriptors", Stage: plan.Storage, Share: 33,
			Conflicts: conflicts("an engine alone has the feature fewfiles instead", engineAlone),
			Adjust:    func(_ *sim.World, p *plan.Plan) { p.Files = 2 },
		},
		plan.Feature{
			Name: detailedEvents, Stage: plan.Storage, Share: 50, Needs: needs(needsMember),
		},

		setting("ordered disk", 50, func(_ *sim.World, p *plan.Plan) {
			p.Personality = disk.Ordered
		}),
		setting("writeback", 50, func(w *sim.World, p *plan.Plan) {
			p.Writeback = pick(w, 1000, 50_000)
		}),
		setting("page eviction", 50, func(w *sim.World, p *plan.Plan) {
			p.Evict = pick(w, 1000, 50_000)
		}),
		setting(onLinux, 25, func(_ *sim.World, p *plan.Plan) { p.Platform = sim.Linux }),
		plan.Feature{
			Name: "macOS", Stage: plan.Storage, Share: 16,
			Conflicts: conflicts("a machine has one operating system", onLinux),
			Adjust:    func(_ *sim.World, p *plan.Plan) { p.Platform = sim.MacOS },
		},
	)
}
