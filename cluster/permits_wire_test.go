package cluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/transport/wire"
)

// A node below metastore.LevelPatience refuses trailing fields, so they must be absent unless set.
func TestPatienceIsOptionalOnTheWire(t *testing.T) {
	require.Equal(t, make([]byte, 13), wire.Append(nil, &leaseReport{}))
	require.Equal(t, make([]byte, 7), wire.Append(nil, &permits{}))

	var report leaseReport
	require.NoError(t, wire.Decode(wire.Append(nil, &leaseReport{Patient: true}), &report))
	require.True(t, report.Patient)
	var reply permits
	require.NoError(t, wire.Decode(wire.Append(nil, &permits{Patience: time.Second}), &reply))
	require.Equal(t, time.Second, reply.Patience)
}
