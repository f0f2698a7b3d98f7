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
	for file, want := range map[string]int64{
		``: 3,
		`{"cursors": [{"epoch": "new", "next_offset": 5}]}`: 5,
		`{"cursors": [{"epoch": "old", "next_offset": 5}]}`: 3,
	} {
		require.Equal(t, want, lowestCursor(links, []byte(file), 0), file)
	}
}
