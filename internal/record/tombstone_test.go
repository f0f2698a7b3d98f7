package record

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A parent asks a duplicate's original whether its children have had it, also once it is compacted.
func TestTombstoneOfARestoredMessageKeepsItFromChildren(t *testing.T) { // MSG-09
	a := Attributes{ID: "a", Hash: HashID("ann", "a"), Redriven: true}
	r := Record{Payload: []byte("1"), Fields: a.Append(nil)}
	require.True(t, r.Tombstone(nil, false).Fields.Redriven())
}
