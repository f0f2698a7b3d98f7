package check

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim"
)

// A partition with an available message must not be starved (INV-31). A consume that is blocked on
// opening the partition has not skipped it, so it must raise no alarm.
func TestServedInTurn(t *testing.T) {
	const partitions, bound = 4, 2*4 + 30
	other := engine.Key{Topic: "fair", Partition: 1}
	for name, c := range map[string]struct {
		consumes int // consumes in flight
		allowed  int // responses allowed from other partitions
	}{
		"no consume is under way":      {0, bound},
		"a consume waits there":        {1, bound + partitions},
		"three consumes wait together": {3, bound + 3*partitions},
	} {
		t.Run(name, func(t *testing.T) {
			require.NoError(t, watched(t, func(w *sim.World, n *Node, see func(...engine.Event)) {
				n.Topic(metastore.Topic{Name: "fair", Partitions: partitions, VisibilityMs: 1000, MaxInFlight: 10, MaxAckedAhead: 10})
				see(event.Log{Key: other, Event: segment.Committed{Next: 5}})
				consumes := w.Env().NewGroup()
				for range c.consumes {
					consumes.Go("consume", n.ConsumeBegins)
				}
				consumes.Wait()
				require.NoError(t, n.Served("fair", 0, 0)) // a process's first response starts the count
				for range c.allowed {
					require.NoError(t, n.Served("fair", 0, 0))
				}
				require.ErrorContains(t, n.Served("fair", 0, 0), "INV-31")
				table, lease := event.LeaseTableOpened{Key: other, State: inflight.State{Committed: -1}}, leased(0, 1)
				lease.Key = other
				see(table, lease)
				require.NoError(t, n.Served("fair", 0, 0), "a consume has reached the partition")
			}))
		})
	}
}
