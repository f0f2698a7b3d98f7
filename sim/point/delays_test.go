package point

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachPointSaysWhatItDelays(t *testing.T) {
	for name, about := range All() {
		_, err := DelaysOf(name)
		require.NoError(t, err)
		require.NotEmpty(t, about, name)
	}
}

func TestDelaysOf(t *testing.T) {
	d, err := DelaysOf("segment: recovered, not synced")
	require.NoError(t, err)
	require.Equal(t, Caller|Partition|Retirement, d)

	_, err = DelaysOf("segment: recovered")
	require.Error(t, err, "a prefix names no point")
}
