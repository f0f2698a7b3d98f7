package move

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
)

// M8: a later takeover can make records needed below those that were already reingested.
func TestOnlyReingestedSpansAreDone(t *testing.T) {
	r := &reingester{done: []span{{2, 4}}}
	r.acks.Committed = -1
	for offset, want := range []bool{true, true, false, false, true} {
		require.Equal(t, want, r.needed(int64(offset)), offset)
	}
}

// Records from the lowest cursor on are produced again even if they are acked.
func TestLowestCursor(t *testing.T) {
	links := []metastore.Link{{Epoch: "new", Starts: []metastore.Start{{Offset: 3}}}}
	attached := func(link metastore.Link) int64 { return link.Start(0).Offset }
	for file, want := range map[string]int64{
		``: 3,
		`{"cursors": [{"epoch": "new", "next_offset": 5}]}`: 5,
		`{"cursors": [{"epoch": "old", "next_offset": 5}]}`: 3,
	} {
		require.Equal(t, want, lowestCursor(links, []byte(file), attached), file)
	}
}

// A child was attached at offset 100, and a copy that ended at 80 was promoted in epoch 2.
func TestAttachPointInAPromotedCopy(t *testing.T) {
	common := func(at metastore.PartitionEpoch) int64 {
		if at.Epoch < 2 {
			return 80
		}
		return metastore.NoEnd
	}
	in := func(epoch, lineage uint64) int64 {
		start := metastore.Start{Offset: 100, Lineage: lineage}
		return attachPoint(start, metastore.PartitionEpoch{Epoch: epoch}, common)
	}
	require.EqualValues(t, 100, in(1, 0), "the first owner's copy")
	require.EqualValues(t, 80, in(2, 0), "the promoted copy")
	require.EqualValues(t, 100, in(3, 2), "attached after the promotion")
}
