package topicdir

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A directory can have several marks, and any that has its own ID counts.
func TestIsMarkedStale(t *testing.T) {
	const own, other = "70538c00b7ba5956", "744ad41f3318308b"
	for name, want := range map[string]bool{
		"t.stale-" + own:                     true,
		"t.stale-" + own + ".stale-" + other: true,
		"t.stale-" + other:                   false,
		"t.next-" + own + ".stale-" + other:  false,
		"t.stale-" + own + ".kept-" + own:    false,
	} {
		require.Equal(t, want, isMarkedStale(name, own), name)
	}
}
