package workload

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/scenario"
)

func TestEveryVariantOfAnErasureIsValid(t *testing.T) {
	for _, e := range erasures() {
		for seed := range testsize.Pick[uint64](5, 30, 100) {
			_, err := scenario.Parse(e.ID, e.text(seed))
			require.NoError(t, err, e.text(seed))
		}
	}
}

// A campaign requires every goal, so none may depend on luck.
func TestMostRunsOfAnErasureReachItsGoal(t *testing.T) {
	testsize.Require(t, testsize.Long) // narad-sim plays each file as often as it says
	played, reached := map[string]int{}, map[string]int{}
	for _, r := range runSeeds(t, Options{Profile: ErasuresProfile}, 5*ErasureRuns()) {
		id := erasureOf(r.Seed).ID
		played[id]++
		reached[id] += r.Goals[id]
	}
	for id, runs := range played {
		assert.Greater(t, 2*reached[id], runs, id)
	}
}

func TestErasuresProfile(t *testing.T) {
	runSeeds(t, Options{Profile: ErasuresProfile}, testsize.Pick(3, len(erasures())))
}

func TestErasureWhoseWitnessFailsReachesNoGoal(t *testing.T) {
	const id = erasureGoal + "test"
	for witness, want := range map[string]int{
		"expect ok": 1, "expect failed": 0, `crash at "segment: compacted, not renamed"`: 0,
	} {
		s, err := scenario.Parse(id, "topic t\nproduce t a\n"+witness)
		require.NoError(t, err)
		r := Run(Playing(&scenario.Run{Scenario: s, Seed: 1}))
		require.NoError(t, r.Err)
		require.Equal(t, want, r.Goals[id], witness)
	}
}
