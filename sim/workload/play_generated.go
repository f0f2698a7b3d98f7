package workload

import (
	"fmt"

	script "narad/sim/scenario"
)

// GeneratedProfile plays the scenario that [script.Generate] draws from the seed, with that seed.
const GeneratedProfile Profile = "generated"

// generatedRun returns the run of a seed of GeneratedProfile.
func generatedRun(seed uint64) *script.Run {
	s, err := script.Parse(fmt.Sprint("generated scenario ", seed), script.Generate(seed))
	if err != nil {
		panic(err) // a bug in the generator
	}
	return &script.Run{Scenario: s, Seed: seed}
}
