package report

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/campaign"
	"narad/sim/model"
	"narad/sim/shrink"
	"narad/sim/workload"
)

// plantedAt returns a simulator that fails each run in which a process crashes, and in which so many
// messages are accepted. That failure requires the produces, and no other call.
func plantedAt(accepted int) func(workload.Options) workload.Result {
	return func(o workload.Options) workload.Result {
		r := workload.Run(o)
		if r.Err == nil && r.Stats.ProcessCrashes > 0 && r.Accepted >= accepted {
			r.Err = model.Violate("INV-00", "planted")
		}
		return r
	}
}

// smallCrashing returns the options of a run with a few calls and one crash. Its profile has no
// features and it makes no random choice, so no seed can change that.
func smallCrashing() workload.Options {
	return workload.Options{
		Profile: workload.LongProfile, Choices: []uint32{},
		Limits: &workload.Limits{
			Operations: 40, Strikes: 1, Traffic: 4 * time.Second, Producers: 1, Consumers: 1,
			Topics: 1, Partitions: 1, Size: 100, FaultsBelow: 1, ScriptsBelow: 1, Batch: 1,
		},
	}
}

func none(campaign.Case, shrink.NeighbourOptions) ([]shrink.Decision, error) { return nil, nil }

// The report correctly names the fault and the calls that the failure requires.
func TestExplore(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	o := smallCrashing()
	r := Record(campaign.NewCase(o, workload.Result{}), o)
	planted := plantedAt(r.Result.Accepted)
	r.Result.Err = planted(o).Err
	require.NoError(t, r.explore(planted, none))

	n := r.Needed
	require.NotNil(t, n)
	require.Positive(t, n.neededCalls())
	require.Less(t, n.neededCalls(), len(n.Calls))
	require.Equal(t, Gone, n.Spared["fault"])
	require.Regexp(t, `the process crash of n\d at \d`, n.Fault)
	for _, c := range n.Calls {
		l := *r.Case.Limits
		l.Without = append(slices.Clone(l.Without), c.Number)
		slices.Sort(l.Without)
		o := r.Case.Options()
		o.Choices, o.Limits = r.Result.Choices, &l
		if c.Without == TooLong {
			require.Greater(t, planted(o).Stats.Steps, longerBy*r.Result.Stats.Steps)
			continue
		}
		again := campaign.Fingerprint(planted(o).Err)
		require.Equal(t, c.Without == Same, again == campaign.Fingerprint(r.Result.Err), "without call %d the run %s", c.Number, c.Without)
	}
	require.Contains(t, r.decisive(), "The decisive fault is the ")
	var page bytes.Buffer
	require.NoError(t, r.HTML(&page))
	require.Contains(t, page.String(), n.Fault)
	require.Contains(t, page.String(), "Required client calls: ")
}

// Explore does nothing for a run that passes, is too large or is not reproducible.
func TestExploreSkipsUnsuitableRuns(t *testing.T) {
	c := campaign.NewCase(smallCrashing(), workload.Result{})
	r := Record(c, c.Options())
	require.NoError(t, r.Explore())
	require.Nil(t, r.Needed)
	r.Result.Err = model.Violate("INV-00", "not reproducible")
	require.NoError(t, r.Explore())
	require.Nil(t, r.Needed)
	r.Result.Operations = exploreCalls
	require.NoError(t, r.Explore())
	require.Nil(t, r.Needed)
	require.NotEmpty(t, r.decisive())
}

// If a failure needs no fault, the report says so.
func TestDecisiveWithoutFaults(t *testing.T) {
	r := &Recording{}
	r.Result.Err = model.Violate("INV-17", "all is at rest")
	require.Contains(t, r.decisive(), "No fault was injected, and none is required: no crash")
	r.Result.Err = atRisk("data/a")
	require.Contains(t, r.decisive(), "The check asks the simulated disk")
}
