package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/transport/wire"
)

func TestHeartbeatRacesTheDeadMark(t *testing.T) {
	p := pulse{heard: 1, judged: true}
	require.ErrorIs(t, p.hear(wire.Heartbeat{}, 2), errJudged)
	require.EqualValues(t, 1, p.heard)
}
