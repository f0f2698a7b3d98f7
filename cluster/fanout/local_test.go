package fanout

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/segment"
)

// A remote child has no partitions, and gets a local sink if Settings.Remote is nil.
func TestLocalSinkRefusesARemoteChild(t *testing.T) {
	taken, err := new(localSink).Send(Batch{Records: make([]segment.Record, 1)})
	require.Zero(t, taken)
	require.ErrorContains(t, err, "not a topic in this cluster")
}
