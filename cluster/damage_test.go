package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/cluster/operator"
	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim/simcluster"
)

// Two partitions of the first group, and the jobs in each.
var (
	first, second = engine.Key{Topic: "t"}, engine.Key{Topic: "u", Partition: metastore.Groups - 1}
	jobs          = []string{"job-0", "job-1", "job-2", "job-3"}
)

const firstSegment = "00000000000000000000.log"

// aged is a cluster whose jobs each have a frame of their own, and have left the Raft log.
type aged struct {
	*simcluster.Cluster
	t *testing.T
}

func runAged(t *testing.T, test func(aged)) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := c.Members[0]
		createReplicated(c, first.Topic)
		spec := engine.TopicSpec{Name: second.Topic, Partitions: metastore.Groups}
		spec.Replicas = 3
		m.Create(spec)
		for _, job := range jobs {
			m.Produce(first.Topic, first.Partition, job)
			m.Produce(second.Topic, second.Partition, job)
			c.Sleep(4 * time.Second)
		}
		test(aged{c, t})
	})
}

// restart runs damage while all nodes are down.
func (c aged) restart(damage func()) {
	c.Sleep(10 * time.Second)
	for _, m := range c.Members {
		m.Kill()
	}
	damage()
	for _, m := range c.Members {
		m.Start()
	}
}

func (c aged) flip(member int, key engine.Key, job string) {
	dir, err := dataDir(c.t, c.Members[member]).OpenDir(topicdir.PartitionPath(key))
	require.NoError(c.t, err)
	b, err := vfs.ReadFile(dir, firstSegment, 1<<20)
	require.NoError(c.t, err)
	b[bytes.Index(b, []byte(job))] ^= 1
	f, err := dir.Open(firstSegment)
	require.NoError(c.t, err)
	_, err = f.WriteAt(b, 0)
	require.NoError(c.t, errors.Join(err, f.Sync(), f.Close()))
}

func (c aged) remove(member int, key engine.Key, files ...string) {
	for _, name := range files {
		require.NoError(c.t, dataDir(c.t, c.Members[member]).Remove(topicdir.PartitionPath(key)+"/"+name))
	}
}

// finish consumes and acks up to count jobs.
func (c aged) finish(key engine.Key, count int) (got []string) {
	for m := c.Members[0]; len(got) < count; {
		d, _ := m.Consume(key.Topic, key.Partition, 5*time.Second)
		if d == nil {
			break
		}
		require.NoError(c.t, m.Ack(d))
		got = append(got, string(d.Payload))
	}
	return got
}

func (c aged) drain(key engine.Key) []string { return c.finish(key, 2*len(jobs)) }

// recover waits until the first group needs a recovery, makes one, and returns what it reports.
func (c aged) recover() (skipped []string) {
	c.Await("a recovery", time.Minute, func() (stranded bool) {
		c.Members[0].Do(func(n *node.Node) {
			result, _ := n.RecoverGroups()
			stranded = slices.Contains(result.Stranded, 1)
		})
		return stranded
	})
	awaitGroups(c.Cluster)
	for _, m := range c.Members {
		m.Do(func(n *node.Node) { skipped = append(skipped, n.Groups()[0].Skipped...) })
	}
	return skipped
}

func (c aged) mended() (all []event.ReplicaMended) {
	for _, m := range c.Members {
		all = append(all, simcluster.EventsOf[event.ReplicaMended](m)...)
	}
	return all
}

// REP-02: no node has an intact share of the group, but nothing is lost on all of them.
func TestDamagedCopiesRepairEachOther(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for name, damage := range map[string]func(aged){
		"records of one partition": func(c aged) {
			for i := range c.Members {
				c.flip(i, first, jobs[i+1])
			}
		},
		"acks of two partitions": func(c aged) {
			c.remove(0, first, committer.AheadFile)
			c.remove(1, second, committer.AheadFile)
			c.remove(2, first, committer.AheadFile)
			c.remove(2, second, committer.AheadFile)
		},
		"records and acks": func(c aged) {
			c.flip(0, first, jobs[1])
			c.remove(1, first, committer.AheadFile)
			c.remove(2, first, firstSegment)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runAged(t, func(c aged) {
				c.finish(first, 1)
				c.finish(second, 1)
				c.restart(func() { damage(c) })
				awaitGroups(c.Cluster)
				require.Equal(t, jobs[1:], c.drain(first))
				require.Equal(t, jobs[1:], c.drain(second))
			})
		})
	}
}

// A list is the first to read the record, and another copy has it. (MSG-01)
func TestListWaitsForADamagedLeader(t *testing.T) {
	runAged(t, func(c aged) {
		c.restart(func() {}) // so that no record is cached
		awaitGroups(c.Cluster)
		c.Sleep(10 * time.Second)
		for i := range c.Members {
			c.flip(i, first, jobs[i])
		}
		c.Members[0].Do(func(n *node.Node) {
			page, err := n.Operator().ListMessages(operator.ListRequest{Topic: "t", Limit: 100})
			require.NoError(t, err)
			require.Empty(t, page.Skipped)
			require.Len(t, page.Messages, len(jobs))
		})
		require.NotEmpty(t, c.mended())
	})
}

func TestDamageAmongFinishedJobsStopsNothing(t *testing.T) {
	for _, down := range []int{0, 1} {
		t.Run(fmt.Sprint(down, " down"), func(t *testing.T) {
			runAged(t, func(c aged) {
				c.finish(first, 2)
				c.restart(func() {
					for i := range c.Members {
						c.flip(i, first, jobs[1])
					}
				})
				if down > 0 {
					c.Members[2].Kill()
				}
				c.Await("two mends", time.Minute, func() bool { return len(c.mended()) >= 2 })
				require.True(t, slices.ContainsFunc(c.mended(), func(v event.ReplicaMended) bool { return v.GivenUp == 1 }))
				require.Equal(t, jobs[2:], c.drain(first))
			})
		})
	}
}

// One replica finds a record that all have lost, as a scrub would.
func TestMendStopsNoOtherReplica(t *testing.T) {
	runAged(t, func(c aged) {
		c.Sleep(10 * time.Second)
		finder := c.Others(c.Owner(first.Topic, first.Partition))[0]
		finder.Kill()
		for i := range c.Members {
			c.flip(i, first, jobs[3])
		}
		finder.Start()
		c.Sleep(30 * time.Second)
		finder.Do(func(n *node.Node) { require.Contains(t, n.Groups()[0].Error, "offsets 3 to 3") })
		for _, m := range c.Others(finder) {
			m.Do(func(n *node.Node) { require.Empty(t, n.Groups()[0].Error) })
		}
		require.Equal(t, jobs, c.drain(second))
	})
}

// A recovery gives up only what no copy has, and the group's other partition loses nothing.
func TestRecoveryWithoutAnIntactCopy(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for name, s := range map[string]struct {
		damage  func(c aged, member int)
		want    []string
		skipped string
	}{
		"an open job": {
			func(c aged, i int) {
				c.flip(i, first, jobs[2])
				c.flip(i, first, jobs[i%2*2+1]) // another copy has this one
			},
			[]string{jobs[1], jobs[3]}, "offsets 2 to 2 of " + first.String(),
		},
		"the last frame": {
			func(c aged, i int) { c.flip(i, first, jobs[3]) },
			jobs[1:3], "offsets 3 to 3",
		},
		"the segment": {
			func(c aged, i int) { c.remove(i, first, firstSegment) },
			nil, "offsets 0 to 3",
		},
		"the bounds": {
			func(c aged, i int) { c.remove(i, first, segment.BoundsFile) },
			jobs[1:], "consumer state",
		},
		"the ledger": {
			func(c aged, i int) { c.remove(i, first, ledger.JournalName) },
			jobs[1:], "consumer state",
		},
		"all consumer state": {
			func(c aged, i int) { c.remove(i, first, ledger.JournalName, committer.AheadFile) },
			jobs, "consumer state",
		},
	} {
		t.Run(name, func(t *testing.T) {
			runAged(t, func(c aged) {
				c.finish(first, 1)
				c.restart(func() {
					for i := range c.Members {
						s.damage(c, i)
						c.flip(i, second, jobs[i])
					}
				})
				skipped := c.recover()
				require.Len(t, skipped, 1)
				require.Contains(t, skipped[0], s.skipped)
				c.Members[0].Produce(first.Topic, first.Partition, "new")
				require.Equal(t, append(slices.Clone(s.want), "new"), c.drain(first))
				require.Equal(t, jobs, c.drain(second))

				kept := 0
				for _, m := range c.Members {
					if _, err := dataDir(t, m).Stat(topicdir.PartitionPath(first) + ".aside-0"); err == nil {
						kept++
					}
				}
				require.Equal(t, 2, kept, "the other copies must stay for salvage")
			})
		})
	}
}
