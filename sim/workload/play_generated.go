package workload

import (
	"fmt"

	script "narad/sim/scenario"
)

// GeneratedProfile plays the scenario that [script.Generate] draws from the seed, with that seed.
const GeneratedProfile Profile = "generated"

// PlaysScenarios reports whether each seed of the profile plays a scenario file.
func (p Profile) PlaysScenarios() bool { return p == GeneratedProfile || p == EnumeratedProfile }

// Scenario returns the text of the file that a seed plays, if the profile plays scenarios.
func (p Profile) Scenario(seed uint64) string {
	if p == EnumeratedProfile {
		table := situationTable()
		return table[seed%uint64(len(table))].text()
	}
	return script.Generate(seed)
}

// scenarioRun returns the run of a seed of a profile that plays scenarios.
func scenarioRun(p Profile, seed uint64) *script.Run {
	s, err := script.Parse(fmt.Sprint(p, " scenario ", seed), p.Scenario(seed))
	if err != nil {
		panic(err) // a bug in the code that wrote it
	}
	return &script.Run{Scenario: s, Seed: seed}
}
