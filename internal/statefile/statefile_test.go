package statefile

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestValueOfAnotherTypeIsDamage(t *testing.T) {
	b, err := VersionFile.Encode("text")
	require.NoError(t, err)
	require.NoError(t, VersionFile.Decode(b, new(string)))
	require.ErrorIs(t, VersionFile.Decode(b, new(uint64)), ErrDamaged)
}
