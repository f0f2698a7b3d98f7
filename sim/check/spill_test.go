package check

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/sim"
	"narad/wal"
)

// INV-02: a spilled record may be discarded before its spilling is reported, but only with its
// topic, and that accounts for no other record.
func TestDiscardBeforeSpilled(t *testing.T) {
	run := func(meanwhile []engine.Event, spilled ...uint64) error {
		return watched(t, func(_ *sim.World, _ *Node, see func(...engine.Event)) {
			see(log(wal.BatchSynced{First: 1, Next: 3}), event.Accepted{Key: key, Seq: 1}, dispatch.SpillBegan{Key: key})
			see(meanwhile...)
			see(dispatch.RecordDiscarded{Seq: 1}, dispatch.Spilled{Key: key, Seqs: spilled}, dispatch.SpillEnded{Key: key})
		})
	}
	deleted := []engine.Event{event.TopicDeleted{Name: "t"}}
	require.NoError(t, run(deleted, 1))
	require.ErrorContains(t, run(deleted, 1, 2), "1 uncommitted messages")
	require.ErrorContains(t, run(nil, 1), "still exists")
}
