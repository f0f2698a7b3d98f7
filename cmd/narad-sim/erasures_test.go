package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/campaign"
	"narad/sim/workload"
)

func TestVerdictNamesTheErasureThatWasNotReached(t *testing.T) {
	require.True(t, playsAllErasures(campaign.Campaign{Profile: workload.NodeProfile, Sample: true}))
	require.False(t, playsAllErasures(campaign.Campaign{Profile: workload.ErasuresProfile, Seeds: 3}))

	goals := workload.ErasureGoals()
	r := &results{Goals: map[string]int{}}
	for _, g := range goals[1:] {
		r.Goals[g.ID] = 1
	}
	r.requireErasures()
	require.Equal(t, []string{goals[0].ID + " never reached (" + goals[0].What + ")"}, r.verdict().failures)
}
