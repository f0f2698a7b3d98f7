package workload

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/plan"
)

// The table of narad-sim shows how often each fault of a single node has struck.
func TestStrikesAreCounted(t *testing.T) {
	r := mustRun(t, Options{force: only(engineAlone, mixedLoad), adjust: func(p *plan.Plan) {
		busy(p)
		p.Crashes = 4 // the first is always a plain crash, which is not counted
	}})
	strikes := 0
	for _, name := range LocalFaultNames() {
		strikes += r.Goals[StrikeGoal+name]
	}
	require.Positive(t, strikes)
}
