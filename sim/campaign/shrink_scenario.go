package campaign

import (
	"context"

	"narad/sim/model"
	"narad/sim/scenario"
	"narad/sim/workload"
)

// shrinkSeeds are how many seeds each variant gets, in successive passes. Any edit changes the
// schedule, so a variant that still has the bug may need another seed to show it.
var shrinkSeeds = []uint64{1, 4, 12}

// ShrinkScenario returns a shorter scenario that fails as text does with seed, and the seed with
// which it does. It calls progress before each run, and returns the best so far when ctx ends.
func ShrinkScenario(
	ctx context.Context, text string, seed uint64, failure error, allow model.Allowance,
	progress func(steps int),
) (string, uint64) {
	for _, seeds := range shrinkSeeds {
		text = scenario.Shrink(text, func(s *scenario.Scenario) bool {
			s.Allow = allow
			for i := uint64(0); i < seeds && ctx.Err() == nil; i++ {
				progress(len(s.Steps))
				r := RunEdited(workload.Playing(&scenario.Run{Scenario: s, Seed: seed + i}))
				if Fingerprint(r.Err) == Fingerprint(failure) {
					seed += i
					return true
				}
			}
			return false
		})
	}
	return text, seed
}
