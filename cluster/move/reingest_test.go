package move

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// M8: a later takeover can make records needed below those that were already reingested.
func TestOnlyReingestedSpansAreDone(t *testing.T) {
	r := &reingester{done: []span{{2, 4}}}
	r.acks.Committed = -1
	for offset, want := range []bool{true, true, false, false, true} {
		require.Equal(t, want, r.needed(int64(offset)), offset)
	}
}
