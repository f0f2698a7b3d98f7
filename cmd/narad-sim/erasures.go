package main

import (
	"fmt"

	"narad/sim/campaign"
	"narad/sim/workload"
)

// playsAllErasures reports whether a campaign has enough runs of each erasure to reach its goal.
func playsAllErasures(c campaign.Campaign) bool {
	isOwn := c.Profile == workload.ErasuresProfile && c.Seeds >= defaultSeeds
	return (c.Sample || isOwn) && c.Earlier() == 0 && c.Budget == 0
}

// requireErasures adds a problem for each erasure whose situation no run has reached. A campaign
// that has failed or is incomplete is expected to miss some.
func (r *results) requireErasures() {
	if r.Skipped+len(r.Failures) > 0 {
		return
	}
	for _, g := range workload.ErasureGoals() {
		if r.Goals[g.ID] == 0 {
			r.Problems = append(r.Problems, fmt.Sprintf("%s never reached (%s)", g.ID, g.What))
		}
	}
}
