package workload

import (
	"fmt"

	"narad/sim/scenario"
)

// This file connects the profiles whose seeds play a scenario to the player. The generated profile
// plays a random scenario, the enumerated profile one of the short situations of situations.go, and
// the erasures profile one of those of erasures.go.

// GeneratedProfile plays the scenario that [scenario.Generate] draws from the seed, with that seed.
const GeneratedProfile Profile = "generated"

// PlaysScenarios reports whether each seed of the profile plays a scenario file.
func (p Profile) PlaysScenarios() bool {
	return p == GeneratedProfile || p == EnumeratedProfile || p == ErasuresProfile
}

// Scenario returns the text of the file that a seed plays, if the profile plays scenarios.
func (p Profile) Scenario(seed uint64) string {
	switch p {
	case EnumeratedProfile:
		table := situationTable()
		return table[seed%uint64(len(table))].text()
	case ErasuresProfile:
		return erasureOf(seed).text(seed)
	}
	return scenario.Generate(seed)
}

// scenarioRun returns the run of a seed of a profile that plays scenarios.
func scenarioRun(p Profile, seed uint64) *scenario.Run {
	name := fmt.Sprint(p, " scenario ", seed)
	if p == ErasuresProfile {
		name = erasureOf(seed).ID
	}
	s, err := scenario.Parse(name, p.Scenario(seed))
	if err != nil {
		panic(err) // a bug in the code that wrote it
	}
	return &scenario.Run{Scenario: s, Seed: seed}
}
