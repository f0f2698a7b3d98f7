//go:build integration

package systemtest

import (
	"context"
	"fmt"
	"slices"

	"narad/client"
)

// checkReclaimed checks that drained topics free their segments (RCL-02). That nothing unsettled
// was removed follows from the checks for lost messages, which do not excuse it (RCL-01).
func (r *run) checkReclaimed() {
	if !r.plan.has("delete-acked") {
		return
	}
	for _, name := range r.traffic.Topics() {
		r.await(name+" to free its segments", healTimeout, func() error {
			api := r.any().client
			t, err := api.Topic(context.Background(), name)
			if err != nil {
				return err
			}
			links, err := api.Children(context.Background(), name)
			if err != nil {
				return err
			}
			lags := slices.ContainsFunc(links.Children, func(c client.Child) bool { return c.Lag > 0 })
			for _, p := range t.PartitionStats {
				// The run is shorter than the deduplication window, and may leave a child paused.
				needed := (p.PinnedBy == "dedup" && t.Tracked) || (p.PinnedBy == "child" && lags)
				if p.Size > 0 && !needed {
					return fmt.Errorf("%+v %+v", p, p.Backlog)
				}
			}
			return nil
		})
	}
}
