package metaraft

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
)

// Metadata survives the loss of each volume in turn. AVL-13
func TestVolumeLost(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	withThree(t, func(t *testing.T, c *cluster) {
		for i := range 3 {
			c.create(i, name(i))
			before := c.store(i).Self()
			c.wipe(i)
			c.start(i)
			c.agree()
			require.NotEqual(t, before.Volume, c.store(i).Self().Volume)
			require.Len(t, c.store(i).Servers(), 3)
		}
		c.agree("n0", "n1", "n2")
	})
}

// One voter lags, one loses the confirmed topic with its volume, and the third is briefly down. No
// leader may be elected until the third is back. (V1, V2, V3) AVL-13
func TestWipedVoter(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for _, restored := range []bool{false, true} {
		withThree(t, func(t *testing.T, c *cluster) {
			restore := c.backUp(2)
			c.crash(1)
			c.create(0, "confirmed")
			c.crash(0)
			if c.wipe(2); restored {
				restore()
				require.NoError(t, MarkRestored(c.dir(2)))
			}
			c.start(1, 2)
			time.Sleep(aWhile)
			require.ErrorIs(t, c.try(1, "after"), metastore.ErrNoLeader)
			c.start(0)
			c.agree("confirmed")
		})
	}
}

// Peers detect a leader or follower that was restored from an older copy without declaring it. (V3)
func TestUndeclaredCopy(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for i := range 2 {
		withThree(t, func(t *testing.T, c *cluster) {
			restore, before := c.backUp(i), c.store(i).Self()
			c.create(0, "a")
			c.agree()
			restore()
			c.start(i)
			time.Sleep(aWhile)
			require.ErrorIs(t, c.store(i).Ready(), ErrOlderCopy)
			require.ErrorIs(t, *c.stopped.Load(), ErrOlderCopy)
			c.stop(i)
			c.start(i)
			c.agree("a")
			require.NotEqual(t, before.Volume, c.store(i).Self().Volume)
		})
	}
}

// After a recovery, a volume from the former cluster can rejoin only as a new server. (V6)
func TestRecover(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		c.create(1, "a")
		_, err := Recover(c.dir(1))
		require.ErrorIs(t, err, vfs.ErrLocked)
		require.ErrorIs(t, MarkRestored(c.dir(1)), vfs.ErrLocked)
		c.crash(1)
		c.create(2, "unknown-to-n1")
		c.wipe(0)
		c.crash(2)
		longer, err := Describe(c.dir(2))
		require.NoError(t, err)
		kept, err := Recover(c.dir(1))
		require.NoError(t, err)
		require.Greater(t, longer.Index, kept.Index)

		c.start(0, 1)
		c.create(1, "after")
		c.requireFenced(2, "narad cluster restored")
		require.NoError(t, MarkRestored(c.dir(2)))
		c.start(2)
		c.agree()
		require.Equal(t, []string{"a", "after"}, c.store(2).State().TopicNames())
	})
}

// Restored volumes do not bootstrap an empty cluster, which would know none of their topics.
func TestAllVolumesRestored(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	withThree(t, func(t *testing.T, c *cluster) {
		c.create(1, "a")
		c.crash(1, 2)
		c.wipe(0)
		for _, i := range []int{1, 1, 2} {
			require.NoError(t, MarkRestored(c.dir(i)))
		}
		c.start(0, 1, 2)
		time.Sleep(aWhile)
		require.ErrorContains(t, c.store(0).Ready(), "narad cluster recover")
		c.crash(0, 1)
		_, err := Recover(c.dir(0))
		require.ErrorContains(t, err, "no metadata")
		_, err = Recover(c.dir(1))
		require.NoError(t, err)
		c.start(0, 1)
		c.agree("a")
	})
}

// The next start finishes a renewal that was interrupted between its renames.
func TestInterruptedRenewal(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		c.create(0, "a")
		undo := [][2]string{{raftDir, nextDir}, {beforeDir, raftDir}}
		for steps := range undo {
			before := c.store(2).Self()
			c.crash(2)
			require.NoError(t, MarkRestored(c.dir(2)))
			for _, u := range undo[:steps+1] {
				require.NoError(t, os.Rename(filepath.Join(c.dir(2), u[0]), filepath.Join(c.dir(2), u[1])))
			}
			c.start(2)
			c.agree("a")
			require.NotEqual(t, before.Volume, c.store(2).Self().Volume)
		}
	})
}

func (c *cluster) runSingleNode(i int) {
	s := open(c.t, c.dir(i), Config{NodeID: "former"})
	populate(c.t, s)
	require.NoError(c.t, s.Close())
}

func TestSingleNodeGrowsToThree(t *testing.T) {
	withMachines(t, func(t *testing.T, c *cluster) {
		c.runSingleNode(1)
		c.start(0, 2, 1)
		c.agree("a", "b")
		require.Equal(t, "n1", c.store(0).State().Placement("b").Of(8).Owner)
		c.crash(1)
		c.create(0, "c")

		_, err := Open(c.dir(1), Config{})
		require.ErrorContains(t, err, "set cluster.peers")
		_, err = Open(c.dir(1), c.config(3))
		require.ErrorContains(t, err, `belongs to the node "n1"`)
		require.NoError(t, os.Remove(filepath.Join(c.dir(1), raftDir, volumeFile)))
		_, err = Open(c.dir(1), c.config(1))
		require.ErrorContains(t, err, "volume is damaged")
	})
}

// Two nodes with topics cannot be merged. Both keep their topics and can continue as single nodes.
func TestSingleNodesCannotMerge(t *testing.T) {
	withMachines(t, func(t *testing.T, c *cluster) {
		c.runSingleNode(0)
		c.runSingleNode(1)
		c.start(0)
		_, err := Open(c.dir(1), c.config(1))
		require.ErrorContains(t, err, "n0 belongs to another cluster")
		c.isolate(1)
		c.start(1)
		c.heal()
		time.Sleep(aWhile)
		require.ErrorContains(t, c.store(0).Ready(), "n1 belongs to another cluster")
		c.stop(1)
		s := open(t, c.dir(1), Config{})
		require.Equal(t, 2, s.State().Topics())
		require.NoError(t, s.Close())
	})
}

// A flipped bit must not turn a volume into another server, or lift a fence.
func TestVolumeFileDetectsEveryFlippedBit(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, volumeFile)
	older := `{"node":"n1","name":"0123456789abcdef","settled":true,"fenced":"a reason"}`
	require.NoError(t, os.WriteFile(path, []byte(older), 0o600))
	want, err := readVolume(dir)
	require.NoError(t, err)
	require.Equal(t, volume{Node: "n1", Name: "0123456789abcdef", Admitted: true, Fenced: "a reason"}, want)

	addVolumeChecksum(dir)
	b, err := os.ReadFile(path)
	require.NoError(t, err)
	for bit := range 8 * len(b) {
		b[bit/8] ^= 1 << (bit % 8)
		require.NoError(t, os.WriteFile(path, b, 0o600))
		if got, err := readVolume(dir); err == nil { // the case of a key is irrelevant
			require.Equal(t, want, got, "%s", b)
		} else {
			require.ErrorAs(t, err, new(*metastore.CorruptError))
		}
		b[bit/8] ^= 1 << (bit % 8)
	}
}
