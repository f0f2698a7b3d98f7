package metaraft

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
)

// unmount stops a node and takes its directory away. From then on, no node has Config.AutoReplace.
func (c *cluster) unmount(i int) (mount func()) {
	c.tune = func(_ int, cfg *Config) { cfg.AutoReplace = false }
	c.crash(i)
	disk := c.dir(i) + "." + randomName()
	require.NoError(c.t, os.Rename(c.dir(i), disk))
	return func() {
		c.wipe(i)
		require.NoError(c.t, os.Rename(disk, c.dir(i)))
	}
}

// requireWaits requires that a node waits for a confirmation, and that the cluster ignores it.
func (c *cluster) requireWaits(i int, d time.Duration) {
	c.t.Helper()
	time.Sleep(d)
	leader := c.store(c.leader())
	require.ErrorContains(c.t, c.store(i).Ready(), "narad cluster replace "+name(i))
	require.Contains(c.t, leader.EmptyVolumes(), name(i))
	_, inRaft := leader.current().configuration().find(c.store(i).volume.id())
	require.False(c.t, inRaft)
}

// V11
func TestEmptyVolumeWaitsForTheRealOne(t *testing.T) {
	for _, late := range []int{0, 2} { // the leader, and a follower
		withThree(t, func(t *testing.T, c *cluster) {
			c.create(0, "jobs")
			mount := c.unmount(late)
			c.start(late)
			c.requireWaits(late, 10*time.Second)
			c.create(1, "meanwhile")

			mount()
			began := time.Now()
			c.start(late)
			c.agree("jobs", "meanwhile")
			require.Less(t, time.Since(began), 10*time.Second, "the empty volume has delayed the real one")
			require.ErrorIs(t, c.store(1).ConfirmLoss(name(late)), metastore.ErrNoEmptyVolume)
		})
	}
}

func TestEmptyVolumeJoinsOnceConfirmed(t *testing.T) {
	for _, through := range []int{0, 1} { // the leader, and a follower
		withThree(t, func(t *testing.T, c *cluster) {
			c.create(0, "jobs")
			c.unmount(2)
			require.ErrorIs(t, c.store(through).ConfirmLoss("n2"), metastore.ErrNoEmptyVolume)
			c.mark(2, func(m *metastore.Member) { m.Dead = true })
			c.start(2)
			c.requireWaits(2, time.Minute)
			require.NoError(t, c.store(through).ConfirmLoss("n2"))
			c.agree("jobs")
			require.Empty(t, c.store(0).EmptyVolumes())
		})
	}
}

// A confirmation that was never used must not admit the same directory at a later start.
func TestConfirmationEndsWithTheProcess(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		c.create(0, "jobs")
		c.unmount(2)
		c.start(2)
		c.requireWaits(2, 10*time.Second)
		require.NoError(t, c.store(0).ConfirmLoss("n2"))
		c.crash(2)
		c.start(2)
		c.requireWaits(2, time.Minute)
	})
}

// After a power cut, two disks of three are late, and then one.
func TestEmptyMajorityWaits(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		c.create(0, "jobs")
		mount0, mount1 := c.unmount(0), c.unmount(1)
		c.start(0, 1)
		time.Sleep(time.Minute)
		require.Equal(t, -1, c.leader())
		mount0()
		c.start(0)
		c.requireWaits(1, time.Minute)
		mount1()
		c.start(1)
		c.agree("jobs")
	})
}

func TestEmptyVolumeJoinsIfNothingCanBeLost(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		c.unmount(2)
		c.start(2)
		c.agree()
	})
}

// The data was once copied to a larger disk, and the original is still under the mount point.
func TestOlderCopyWaitsForTheRealOne(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		uncover := c.backUp(2)
		c.create(0, "jobs")
		c.agree("jobs")
		c.await(func() error { // the node's response may still be on its way
			node := c.store(2).current()
			if c.store(0).current().contacts.get(node.id).seen.Index < node.raft.LastIndex() {
				return errors.New("the leader does not know how far the node has come")
			}
			return nil
		})
		mount := c.unmount(2)
		uncover()
		c.start(2)
		time.Sleep(10 * time.Second)
		require.ErrorIs(t, c.store(2).Ready(), ErrOlderCopy)
		c.crash(2)
		restart := c.config(2)
		_, err := Open(c.dir(2), restart)
		require.ErrorContains(t, err, "narad cluster restored")
		restart.Listener.Close()

		mount()
		c.start(2)
		c.agree("jobs")
	})
}
