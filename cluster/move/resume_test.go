package move

import (
	"io/fs"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/sim/disk"
)

type unopenable struct{ vfs.Dir }

func (unopenable) Open(string) (vfs.File, error) { return nil, fs.ErrPermission }

func TestWhatAMoveResumesFrom(t *testing.T) {
	topic, err := disk.FS(disk.New(disk.Personality(0))).OpenRoot("t", true)
	require.NoError(t, err)
	const want = "p00000.incoming-2"
	for i, name := range []string{
		"p00000.incoming-1", want, "p00000.incoming-4", "p00000.old-1", "p00001.incoming-1",
	} {
		require.NoError(t, topic.Mkdir(name))
		require.NoError(t, vfs.ReplaceFile(topic, name+"/0.log", make([]byte, i+1)))
	}
	require.NoError(t, vfs.ReplaceFile(topic, "p00000.incoming-3", nil))
	require.Equal(t, want, largestAborted(topic, metastore.PartitionEpoch{Epoch: 4}))
	require.Len(t, readUpTo(topic, want+"/0.log", 0, 9), 2)
	require.Nil(t, readUpTo(unopenable{topic}, want+"/0.log", 0, 9), "a local error is a miss")
}
