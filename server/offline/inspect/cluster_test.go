package inspect

import (
	"errors"
	"maps"
	"math"
	"slices"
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

func TestReplicatedDirectory(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := c.Members[0]
		spec := engine.TopicSpec{Name: "t"}
		spec.Replicas = 3
		topic := m.Create(spec)
		m.Produce("t", 0, "hello")
		c.Sleep(2 * time.Second)
		m.Stop()
		files := disk.FS(m.Machine.Disk())
		root, err := files.OpenRoot("/data", false)
		require.NoError(t, err)
		require.NoError(t, root.Mkdir(raftName)) // a simulated metastore has no files
		o := Options{Verify: true, Metastore: func(string) ([]metastore.Topic, uint64, []error, error) {
			return []metastore.Topic{topic}, math.MaxInt64, nil, nil
		}}
		effects := func(path string) map[string]string {
			report, err := Run(c.World.Env().WithFS(files), "/data/"+path, o)
			require.NoError(t, err)
			all := map[string]string{}
			for _, f := range report.Findings {
				all[f.Code] = f.Effect
			}
			return all
		}
		corrupt := func(file string) {
			b, err := vfs.ReadFile(root, file, maxMetaBytes)
			require.NoError(t, err)
			b[30]++
			require.NoError(t, vfs.ReplaceFile(root, file, b))
		}
		const groupsWAL, partition = "groups/00000000000000000001.wal", "topics/t/p00000"
		for _, path := range []string{"", groupsName, groupsWAL, partition} {
			require.Empty(t, effects(path), path)
		}

		corrupt(groupsWAL)
		corrupt(partition + "/00000000000000000000.log")
		require.Equal(t, map[string]string{"wal-frame": effectGroups}, effects(groupsName))
		require.NotEmpty(t, effects(partition))
		for code, effect := range effects(partition) {
			require.Equal(t, effectReplica, effect, code)
		}

		require.NoError(t, root.Rename(groupsName, lostGroupsName))
		require.NoError(t, root.Rename(partition, partition+"."+fillMarkName))
		require.ElementsMatch(t, []string{"groups-missing", "groups-lost", "filling", "partition-missing"},
			slices.Collect(maps.Keys(effects(""))))
	})
}
