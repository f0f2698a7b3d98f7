package inspect

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/sim/disk"
	"narad/sim/simcluster"
)

// A member owns only some of a topic's partitions, and may hold copies of others.
func TestClusterMemberDirectory(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		topic := c.Members[0].Create(engine.TopicSpec{Name: "t"})
		m := c.Owner("t", 1)
		c.Sleep(time.Second)
		m.Stop()
		files := disk.FS(m.Machine.Disk())
		root, err := files.OpenRoot("/data", false)
		require.NoError(t, err)
		require.NoError(t, root.Mkdir(metastoreName)) // a simulated replica has no files
		dir, err := root.OpenDir(metastoreName)
		require.NoError(t, err)
		store, err := metastore.OpenLocal(c.World.Env(), dir)
		require.NoError(t, err)
		require.NoError(t, errors.Join(store.Create(topic), store.Close(), root.Remove(cleanName)))
		codes := func() (codes []string) {
			report, err := Run(c.World.Env().WithFS(files), "/data", Options{})
			require.NoError(t, err)
			for _, f := range report.Findings {
				codes = append(codes, f.Code)
			}
			return codes
		}
		require.Empty(t, codes())
		require.NoError(t, root.Rename("topics/t/p00001", "topics/t/p00001.aside-3"))
		require.ElementsMatch(t, []string{"aside", "partition-missing"}, codes())
		require.NoError(t, vfs.ReplaceFile(root, "owned/"+string(topic.ID), []byte("garbage")))
		require.ElementsMatch(t, []string{"aside", "list"}, codes())
	})
}
