package metaraft

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
	"narad/internal/testutil/testsize"
)

// All times in these tests are virtual. A message takes 1 ms.

func count(s *Store) error {
	_, err := s.Update("a", metastoretest.Topic("a", 1).ID, func(t *metastore.Topic) error {
		t.MaxInFlight++
		return nil
	})
	return err
}

func counted(s *Store) int {
	t, _ := s.Get("a")
	return int(t.MaxInFlight - metastoretest.Topic("a", 1).MaxInFlight)
}

// Racing nodes take turns: no change fails, none is lost, and none waits long. AVL-12
func TestChangesAtEveryNode(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	withThree(t, func(t *testing.T, c *cluster) {
		c.create(1, "a")
		require.ErrorIs(t, c.try(2, "a"), metastore.ErrExists)
		var racers sync.WaitGroup
		for i := range 12 {
			racers.Go(func() {
				for range 10 {
					began := time.Now()
					assert.NoError(t, count(c.store(i%3)))
					assert.Less(t, time.Since(began), 300*time.Millisecond)
				}
			})
		}
		racers.Wait()
		c.agree()
		require.Equal(t, 120, counted(c.store(2)))
	})
}

// A follower that stalls during its turn delays the others briefly, and then replans its change.
func TestTurnExpires(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		c.create(0, "a")
		overtake := sync.OnceFunc(func() { require.NoError(t, count(c.store(2))) })
		_, err := c.store(1).Update("a", metastoretest.Topic("a", 1).ID, func(t *metastore.Topic) error {
			overtake()
			t.MaxInFlight++
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, 2, counted(c.store(1)))
	})
}

// AVL-14
func TestRollingRestart(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	withThree(t, func(t *testing.T, c *cluster) {
		for round := range 6 {
			leader, began := c.leader(), time.Now()
			c.stop(leader)
			c.create((leader+1+round%2)%3, fmt.Sprint("t", round))
			require.Less(t, time.Since(began), 150*time.Millisecond)
			c.start(leader)
			c.agree()
		}
	})
}

// A change whose leader crashes at any step gets a response and is applied exactly once. Q-151
func TestChangeOutlivesItsLeader(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	withThree(t, func(t *testing.T, c *cluster) {
		c.create(0, "a")
		slow := 0
		for step := range 12 {
			leader, began := c.leader(), time.Now()
			s, result := c.store((leader+1)%3), make(chan error, 1)
			go func() { result <- count(s) }()
			time.Sleep(time.Duration(step+3) * time.Millisecond)
			c.crash(leader)
			require.NoError(t, <-result)
			require.Equal(t, step+1, counted(s))
			if time.Since(began) > 3*time.Second {
				slow++
			}
			c.start(leader)
			c.agree()
		}
		require.LessOrEqual(t, slow, 1, "only repeated split votes take so long")
	})
}

// The only surviving node, even after a restart, is not ready and rejects changes but serves all
// reads. The cluster recovers soon after the others return. AVL-05, AVL-07, AVL-15, API-10
func TestWithoutQuorum(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	withThree(t, func(t *testing.T, c *cluster) {
		c.create(0, "a")
		c.crash(1, 2)
		for range 2 {
			require.ErrorIs(t, c.try(0, "b"), metastore.ErrNoLeader)
			began := time.Now()
			require.ErrorIs(t, c.store(0).Confirm(), metastore.ErrNoLeader)
			require.Zero(t, time.Since(began))
			require.ErrorIs(t, c.store(0).Ready(), metastore.ErrNoLeader)
			require.Equal(t, []string{"a"}, c.store(0).State().TopicNames())
			c.crash(0)
			c.start(0)
		}
		c.start(1, 2)
		c.agree("a")
		c.create(2, "b")
	})
}

// A removed node has only a copy of the state without schemas, against which it cannot plan a
// change.
func TestRemovedFollowerMakesNoChanges(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		leader := c.leader()
		removed := (leader + 1) % 3
		c.mark(removed, func(m *metastore.Member) { m.Removed = true })
		require.ErrorIs(t, c.try(removed, "a"), metastore.ErrNoLeader)
		refuse := func(*metastore.State) (metastore.Change, error) {
			return metastore.Change{}, metastore.ErrSchemaConflict
		}
		require.ErrorIs(t, c.store(removed).Propose(refuse), metastore.ErrNoLeader)
		c.create(leader, "a")
	})
}

func TestReturnAfterALongAbsence(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	withThree(t, func(t *testing.T, c *cluster) {
		c.crash(2)
		c.create(0, "a")
		time.Sleep(24 * time.Second)
		began := time.Now()
		c.start(2)
		c.agree("a")
		require.Less(t, time.Since(began), time.Second)
	})
}

// A deposed leader confirms nothing, even if a non-voter still follows it.
func TestConfirmNeedsVoters(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	withMachines(t, func(t *testing.T, c *cluster) {
		c.tune = func(i int, cfg *Config) {
			if i == 0 {
				cfg.timeouts = 10 * time.Second // a slow clock
			}
		}
		c.start(0, 1, 2)
		c.agree()
		c.noRecords.Store(true)
		c.start(3)
		c.await(c.store(3).Confirm)
		c.partition(func(from, to int) bool { return (from%3 == 0) == (to%3 == 0) })
		c.create(1, "a")
		require.True(t, leads(c.store(0)))
		require.ErrorIs(t, c.store(0).Confirm(), metastore.ErrNoLeader)
	})
}

// A replica with a slow disk is not ready, and Confirm waits for it, on both leader and follower.
func TestSlowReplica(t *testing.T) {
	withMachines(t, func(t *testing.T, c *cluster) {
		var slow atomic.Bool
		c.tune = func(i int, cfg *Config) {
			cfg.failWrite = func() error {
				if i != 1 && slow.Load() {
					time.Sleep(time.Duration(i+1) * time.Second)
				}
				return nil
			}
		}
		c.start(0, 1, 2)
		c.agree()
		slow.Store(true)
		go c.try(0, "a")
		time.Sleep(500 * time.Millisecond)
		require.Equal(t, 1, c.store(1).State().Topics())
		require.False(t, c.store(2).Status().CaughtUp)
		for i := range 3 {
			require.NoError(t, c.store(i).Confirm())
			require.Equal(t, 1, c.store(i).State().Topics())
		}
	})
}

// A leader whose disk fails drops out of Raft, and later rejoins as the same server.
func TestDiskFailsInACluster(t *testing.T) {
	withMachines(t, func(t *testing.T, c *cluster) {
		var disks [3]badDisk
		c.tune = func(i int, cfg *Config) { cfg.failLog = disks[i].write }
		c.start(0, 1, 2)
		c.agree()
		disks[0].refuses.Store(true)
		c.create(1, "a")
		disks[0].refuses.Store(false)
		c.agree("a")
		require.Nil(t, c.stopped.Load())
	})
}

func TestFullDiskRefusesOnlyGrowth(t *testing.T) {
	var full error
	s := open(t, t.TempDir(), Config{CheckSpace: func() error { return full }})
	defer s.Close()
	topic := metastoretest.Topic("a", 1)
	require.NoError(t, s.Create(topic))
	full = vfs.ErrNoSpace
	require.ErrorIs(t, s.Create(metastoretest.Topic("b", 2)), full)
	require.NoError(t, s.Delete(topic.Name, topic.ID))
}
