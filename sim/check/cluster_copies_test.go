package check

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/internal/record"
	"narad/sim"
)

// The engine serves the frames after a rotten one, so the checker must know them. It reads a
// recovered log from its start, past the records that it has already seen.
func TestRecordsAfterARottenFrameAreRead(t *testing.T) {
	var file []byte
	var rottenAt int
	for offset, payload := range []string{"first", "rotten", "last"} {
		var w record.FrameWriter
		w.Reset(file, int64(offset), record.CodecNone)
		w.AddRecordFields(nil, 1, nil, []byte(payload))
		var err error
		file, err = w.Finish()
		require.NoError(t, err)
		if payload == "rotten" {
			rottenAt = len(file) - 1
		}
	}
	var p *partition
	require.NoError(t, watched(t, func(_ *sim.World, n *Node, _ func(...engine.Event)) {
		p = n.partitions[key]
		n.readFrames(p, file, 2)
		file[rottenAt] ^= 1
		n.Rotted(key, 1, []int{-1})
		n.readFrames(p, file, 3)
	}))
	require.Len(t, p.records, 3)
	require.Equal(t, "last", string(p.records[2].Record.Payload))
}
