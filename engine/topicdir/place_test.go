package topicdir

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
)

var purged = metastore.Topic{Name: "t", ID: newID, Partitions: 1}

// ErrOccupied tells an operator to remove files, so an I/O error must not look like it.
func TestMakeInAnUnreadableDirectory(t *testing.T) {
	f := newFixture(t, "t/")
	f.fail("open topics/t", syscall.EIO)
	require.ErrorIs(t, f.Make("t", purged), syscall.EIO)
}

func TestPlaceIsRepeatedInAMountPoint(t *testing.T) {
	next := NextName(purged)
	f := newFixture(t, owned("t", newID), "t/p00000/", owned(next, newID))
	f.mount("t")
	require.NoError(t, f.Place(purged, next))
	require.False(t, f.has(next))
}

// Messages cannot be renamed into a mount point, and no retry changes that.
func TestMessagesBesideAMountPoint(t *testing.T) {
	next := NextName(purged)
	f := newFixture(t, "t/", owned(next, newID), next+"/p00000/log")
	f.mount("t")
	err := f.Locate(purged)
	require.ErrorIs(t, err, errMoveByHand)
	require.NotErrorIs(t, err, ErrUnplaced)
	require.True(t, f.has(next+"/p00000/log"))
}

// The incarnation file says whose a directory is, whatever its name.
func TestLocateIgnoresAnotherIncarnation(t *testing.T) {
	f := newFixture(t, owned(NextName(purged), oldID))
	require.ErrorContains(t, f.Locate(purged), "the directory is missing")
}

// T2: an older metastore finds its purge incomplete, and a newer incarnation under the name.
func TestPlaceKeepsAnUnknownIncarnation(t *testing.T) {
	for kept, mounted := range map[string]bool{"t.kept-" + string(oldID): false, "t": true} {
		f := newFixture(t, owned("t", oldID), "t/p00000/log", owned(NextName(purged), newID))
		if mounted {
			f.mount("t")
			require.ErrorIs(t, f.Locate(purged), ErrOccupied)
		} else {
			require.NoError(t, f.Locate(purged))
		}
		id, err := f.IncarnationAt(kept)
		require.NoError(t, err)
		require.Equal(t, oldID, id)
		require.True(t, f.has(kept+"/p00000/log"))
	}
}
