package workload

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/scenario"
)

// Every situation is a valid scenario file, and together they use every fault of the language.
func TestSituationsUseEveryFaultWord(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	used := map[string]bool{}
	for seed := range uint64(Situations()) {
		text := EnumeratedProfile.Scenario(seed)
		s, err := scenario.Parse("", text)
		require.NoError(t, err, text)
		for _, st := range s.Steps {
			used[st.Word] = true
		}
	}
	require.Subset(t, used, scenario.FaultWords())
}

// A fault without situations, or with needs that nothing meets, would silently be left out.
func TestEveryFaultHasSituations(t *testing.T) {
	played := map[string]bool{}
	for _, s := range situationTable() {
		played[s.strike.steps] = true
	}
	for _, f := range faultTable {
		if f.name != "local" { // it only draws other rows
			require.NotEmpty(t, f.situations, f.name)
		}
		for _, strike := range f.situations {
			require.True(t, played[strike.steps], "%s: %s", f.name, strike.steps)
		}
	}
}

// A search for a bug relies on how few seeds reach the first covers.
func TestFirstSituationsMeetFirstCovers(t *testing.T) {
	missing := extendToCover(situationTable()[:2100], validSituations(), firstCovers)
	require.Zero(t, len(missing), "situations that the first 2,100 lack")
}

func TestEnumeratedProfile(t *testing.T) {
	for _, r := range runSeeds(t, Options{Profile: EnumeratedProfile}, testsize.Pick(3, 20, 200)) {
		require.Positive(t, r.Tried, "seed %d", r.Seed)
	}
}
