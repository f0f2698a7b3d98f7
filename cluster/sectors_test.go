package cluster_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/engine/age"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/internal/testutil/testsize"
	"narad/sim/disk"
	"narad/sim/simcluster"
)

// One bad sector costs a replica nothing and needs no operator, whichever file it is in.
func TestBadSectorHealsInAnyFile(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	const slowAppends = statefile.IngressDir + "/" + statefile.SlowAppendsName
	for _, file := range []string{
		statefile.CleanMarkName, statefile.ScrubName, age.MarkName, slowAppends,
		"groups/00000000000000000001.wal", "groups/checkpoint", "groups/names",
		topicdir.ListDir, "topics/t/incarnation", "topics/t/p00000.used",
		"topics/t/p00000/bounds", "topics/t/p00000/leader.clock",
	} {
		t.Run(file, func(t *testing.T) {
			runAged(t, func(c aged) {
				c.finish(first, 1)
				c.Sleep(10 * time.Second)
				m := c.Members[1]
				m.Stop()
				root := dataDir(t, m)
				switch file {
				case topicdir.ListDir:
					info, _ := c.Quorum.State().Topic(first.Topic)
					file += "/" + string(info.ID)
				case statefile.ScrubName, age.MarkName, slowAppends: // this node has none yet
					f, err := root.Create(file)
					require.NoError(t, err)
					_, err = f.WriteAt([]byte("never read"), 0)
					require.NoError(t, err)
					require.NoError(t, f.Sync())
				}
				info, err := root.Stat(file)
				require.NoError(t, err)
				require.True(t, m.Machine.Spoil(file, disk.Ino(info.ID.Inode), 0))

				m.Start()
				c.Sleep(time.Minute)
				c.requireHealed(m)
			})
		})
	}
}

func (c aged) requireHealed(m *simcluster.Member) {
	m.Do(func(n *node.Node) {
		require.Empty(c.t, n.Engine.UnreadableFiles())
		require.Zero(c.t, n.Engine.RefusedTopics())
	})
	awaitGroups(c.Cluster)
	c.Members[0].Stop() // so that m's copy is needed
	c.Sleep(10 * time.Second)
	for _, job := range jobs[1:] {
		d, err := m.Consume(first.Topic, first.Partition, 5*time.Second)
		require.NoError(c.t, err)
		require.Equal(c.t, job, string(d.Payload))
		require.NoError(c.t, m.Ack(d))
	}
}

// A flipped bit can leave a valid ID in the incarnation file. It is rewritten only if the
// partitions show that the directory is the topic's own.
func TestWrongIncarnationOfAReplica(t *testing.T) {
	for _, swapped := range []bool{false, true} {
		runAged(t, func(c aged) {
			c.finish(first, 1)
			c.Sleep(10 * time.Second)
			m := c.Members[1]
			m.Stop()
			topics, err := dataDir(t, m).OpenDir(topicdir.Name)
			require.NoError(t, err)
			if swapped {
				for _, names := range [][2]string{{"t", "x"}, {"u", "t"}, {"x", "u"}} {
					require.NoError(t, topics.Rename(names[0], names[1]))
				}
			} else {
				dir, err := topics.OpenDir(first.Topic)
				require.NoError(t, err)
				require.NoError(t, vfs.ReplaceFile(dir, "incarnation", []byte("0123456789abcdef")))
			}
			m.Start()
			c.Sleep(20 * time.Second)
			if swapped {
				m.Do(func(n *node.Node) { require.Equal(t, 2, n.Engine.RefusedTopics()) })
			} else {
				c.requireHealed(m)
			}
		})
	}
}
