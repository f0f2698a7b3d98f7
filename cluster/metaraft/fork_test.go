package metaraft

import (
	"fmt"
	"sync"
	"testing"
	"time"

	hraft "github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"narad/internal/metastore/metastoretest"
	"narad/internal/testutil/testsize"
)

// fork describes how nodes 0 and 1 return to older copies that lack the topic "new".
type fork struct {
	restarts int  // elections between the copies and "new"
	changes  int  // changes that the copies commit before node 2 is back
	snapshot bool // they compact their logs
	running  bool // node 2 is only cut off meanwhile
}

func (c *cluster) compact(machines ...int) {
	for _, i := range machines {
		require.NoError(c.t, c.store(i).current().snapshotRetaining(0))
	}
}

func (c *cluster) restartAll() {
	c.crash(0, 1, 2)
	c.start(0, 1, 2)
	c.agree()
}

func (f fork) play(c *cluster) {
	restore0, restore1 := c.backUp(0), c.backUp(1)
	for range f.restarts {
		c.restartAll()
	}
	for _, topic := range []string{"new", "new2", "new3"} {
		c.create(2, topic)
	}
	c.agree("new")
	if f.running {
		c.isolate(2)
	} else {
		c.crash(2)
	}
	restore0()
	restore1()
	c.start(0, 1)
	c.await(c.store(0).Confirm)
	for i := range f.changes {
		c.create(0, fmt.Sprint("other", i))
	}
	if f.snapshot {
		c.await(c.store(1).Confirm)
		c.compact(0, 1)
	}
	c.heal()
	c.start(2)
}

func (c *cluster) requireForked() {
	c.t.Helper()
	time.Sleep(10 * time.Second)
	require.ErrorContains(c.t, c.store(2).Ready(), "narad cluster restored")
	require.Equal(c.t, []string{"new", "new2", "new3"}, c.store(2).State().TopicNames())
	require.Equal(c.t, []string{"n0", "n1"}, c.store(2).Forked())
	for i := range 2 {
		require.Equal(c.t, []string{"n2"}, c.store(i).Forked())
		require.NoError(c.t, c.store(i).Confirm())
	}
}

// An intact node and a majority of older copies refuse each other, whether the fork is shorter,
// equally long or longer, and whether its terms are the same, higher or lower. (V10)
func TestForkIsDetected(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	forks := []fork{{changes: 9, snapshot: true}, {restarts: 1, changes: 9, snapshot: true}}
	for restarts := range 3 {
		for _, changes := range []int{0, 3, 9} {
			forks = append(forks, fork{restarts: restarts, changes: changes, running: changes == 3})
		}
	}
	for _, f := range forks {
		t.Run(fmt.Sprintf("%+v", f), func(t *testing.T) {
			withThree(t, func(t *testing.T, c *cluster) {
				f.play(c)
				c.requireForked()
				c.crash(0, 1, 2)
				c.start(2, 1, 0)
				c.requireForked()
			})
		})
	}
}

// The fork may begin with an election after all streams are open. (V10)
func TestForkAfterHandshake(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		restore0, restore1 := c.backUp(0), c.backUp(1)
		for _, topic := range []string{"new", "new2", "new3"} {
			c.create(2, topic)
		}
		c.crash(2)
		restore0()
		restore1()
		c.start(2, 1, 0)
		candidate, intact := c.store(0).current(), c.store(2).current()
		var pooling sync.WaitGroup
		for range idleStreams {
			pooling.Go(func() {
				q := &hraft.RequestPreVoteRequest{RPCHeader: hraft.RPCHeader{ProtocolVersion: hraft.ProtocolVersionMax}}
				require.NoError(t, candidate.trans.RequestPreVote(intact.id, "", q, new(hraft.RequestPreVoteResponse)))
			})
		}
		pooling.Wait()
		candidate.trans.campaign()
		c.requireForked()
	})
}

func TestForkRemedies(t *testing.T) {
	remedies := map[string]func(*cluster){
		"other0": func(c *cluster) {
			c.stop(2)
			require.NoError(c.t, MarkRestored(c.dir(2)))
		},
		"new": func(c *cluster) {
			c.crash(0, 1, 2)
			_, err := Recover(c.dir(2))
			require.NoError(c.t, err)
			require.NoError(c.t, MarkRestored(c.dir(0)))
			require.NoError(c.t, MarkRestored(c.dir(1)))
		},
	}
	for survivor, remedy := range remedies {
		withThree(t, func(t *testing.T, c *cluster) {
			fork{changes: 1}.play(c)
			c.requireForked()
			remedy(c)
			c.start(2, 1, 0)
			c.agree(survivor)
			for _, s := range c.running() {
				require.Empty(t, s.Forked())
			}
		})
	}
}

// A node that misses a deletion gets its topic tombstone with the snapshot, and keeps it. (M14)
func TestSnapshotCarriesTopicTombstones(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		id := metastoretest.Topic("t", 1).ID
		c.create(2, "t")
		c.crash(2)
		c.agree("t")
		require.NoError(t, c.store(0).Delete("t", id))
		c.agree()
		c.compact(0, 1)
		for range 2 {
			c.start(2)
			c.agree()
			require.True(t, c.store(2).State().HasTopicTombstone(id))
			c.crash(2)
		}
	})
}
