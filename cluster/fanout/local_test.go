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

func TestCallEndsWithTheRecordThatFillsIt(t *testing.T) {
	r := segment.Record{Payload: make([]byte, 100)}
	require.Equal(t, 2, recordsPerCall([]segment.Record{r, r, r}, r.Size()+1))
}
