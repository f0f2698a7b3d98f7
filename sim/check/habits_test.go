package check

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/sim"
)

func TestLatchExcusesOnlyNames(t *testing.T) {
	leaves := func(op sim.Op) func(*sim.World, *Node, func(...engine.Event)) {
		return func(_ *sim.World, n *Node, see func(...engine.Event)) {
			see(event.DirSyncFailed{})
			n.Unsynced(sim.Unsynced{Op: op, Path: "data/file", Task: "task", Before: "data/other"})
		}
	}
	require.NoError(t, watched(t, leaves(sim.OpCreate)))
	notices(t, "INV-38", leaves(sim.OpWrite))
}
