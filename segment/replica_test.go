package segment

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A replica with a full disk relies on this to free space.
func TestRemoveBelowWithoutRoomForANewSegment(t *testing.T) {
	dir, h := realDir(t)
	l := open(t, dir, Options{})
	commit(t, l, 0, rec(0, 10))
	require.NoError(t, l.Seal())
	commit(t, l, 1, rec(1, 10))

	h.before = failOn("create")
	_, err := l.RemoveBelow(2)
	require.ErrorIs(t, err, errDisk)
	require.EqualValues(t, 1, l.Oldest())

	h.before = nil
	_, err = l.RemoveBelow(2)
	require.NoError(t, err)
	require.EqualValues(t, 2, l.Oldest())
}
