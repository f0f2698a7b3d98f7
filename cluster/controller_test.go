package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/transport/wire"
)

func TestHeartbeatRacesTheDeadMark(t *testing.T) {
	p := liveness{lastSeen: 1, markingDead: true}
	require.ErrorIs(t, p.onHeartbeat(wire.Heartbeat{}, 2), errMarkingDead)
	require.EqualValues(t, 1, p.lastSeen)
}
