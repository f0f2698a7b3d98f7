package workload

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/history"
	"narad/sim/plan"
)

// SCH-01, SCH-02, SCH-03, SCH-04, SCH-05: a schedule of every minute runs through crashes,
// failovers and a change of summer time.
func TestSchedules(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for _, topology := range memberTopologies {
		t.Run(string(topology), func(t *testing.T) {
			o := Options{Profile: SchedulesProfile, force: forcing(topology)}
			o.adjust = func(p *plan.Plan) { p.Traffic = min(p.Traffic, 10*time.Minute) }
			kept := runSeeds(t, o, 1)[0].Promises[history.OnSchedule]
			require.Positive(t, kept.Judged)
		})
	}
}
