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

// planted runs a case and injects a failure whenever a process crash undid an ack.
func planted(o workload.Options) workload.Result {
	r := workload.Run(o)
	if r.Causes[model.CrashedAcked.String()] > 0 && r.Err == nil {
		r.Err = model.Violate("INV-00", "an ack was undone")
	}
	return r
}

// smallFailing records and explores a small run whose planted failure requires some of its client
// calls, but not all. Not every run does: scripts make calls that cannot be omitted.
func smallFailing(t *testing.T) *Recording {
	o := workload.Options{Profile: workload.NodeProfile}
	for o.Seed = 1; o.Seed < 400; o.Seed++ {
		o.Limits = &workload.Limits{Operations: 40, Strikes: 3, Traffic: 8 * time.Second, Producers: 2, Consumers: 2, Topics: 1, Partitions: 1, Size: 100, FaultsBelow: 1, Batch: 1}
		if p := planted(o); p.Err != nil && p.Operations <= exploreCalls && !crashesAnyway(o, p) {
			c := campaign.NewCase(o, p)
			r := Record(c, c.Options())
			r.Result.Err = p.Err
			require.NoError(t, r.explore(planted, none))
			require.NotNil(t, r.Needed)
			needed := r.Needed.neededCalls()
			if 0 < needed && needed < len(r.Needed.Calls) && r.Needed.Spared["fault"] != TooLong {
				return r
			}
		}
	}
	t.Fatal("no seed has the planted failure")
	return nil
}

// crashesAnyway reports whether a run crashes even without strikes, since scripts and healing
// also restart nodes.
func crashesAnyway(o workload.Options, r workload.Result) bool {
	calm := *o.Limits
	calm.Strikes, calm.FaultsBelow = 0, 1
	o.Choices, o.Limits = r.Choices, &calm
	again := workload.Run(o)
	return again.Faults() > 0
}

func none(campaign.Case, shrink.NeighbourOptions) ([]shrink.Decision, error) { return nil, nil }

// The report correctly names the fault and the calls that the failure requires.
func TestExplore(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	r := smallFailing(t)
	n := r.Needed
	require.Equal(t, Gone, n.Spared["fault"], "no ack is undone without a crash")
	require.Regexp(t, `the (process crash|power loss) of n1 at \d`, n.Fault)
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
	c := campaign.NewCase(workload.Options{Seed: 7, Profile: workload.NodeProfile}, workload.Result{})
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
