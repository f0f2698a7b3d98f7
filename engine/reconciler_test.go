package engine_test

import (
	"io/fs"
	"math"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/enginetest"
)

// holdChanges keeps the reconciler waiting for a while, as a slow disk would.
func holdChanges(l *enginetest.Lab, d time.Duration) {
	l.Start(func(e *engine.Core) {
		e.Changing().Lock()
		defer e.Changing().Unlock()
		e.Env().Sleep(d)
	})
	l.Sleep(time.Millisecond)
}

// leaderlessStore knows of no leader, and counts the requests for one.
type leaderlessStore struct {
	raftStore
	confirms *int
}

func (leaderlessStore) Self() metastore.Server   { return metastore.Server{Node: "x"} }
func (leaderlessStore) Leader() (string, uint64) { return "", 0 }
func (s leaderlessStore) Confirm() error         { *s.confirms++; return metastore.ErrNoLeader }

// Confirm would wait for an election, and delay a shutdown. A removed node never learns of a
// leader, and must ask all the same.
func TestStartAsksOnlyAKnownLeader(t *testing.T) {
	for _, removed := range []bool{false, true} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			s, confirms := &enginetest.MoveSource{Peer: c.Nodes[1]}, 0
			me := metastore.Member{ID: "x", Volume: "x", Level: metastore.Level, Removed: removed}
			s.Decide(metastore.PutMember(me))
			s.Machine.CrashProcess()
			o := clusterOptions(s.Peer)
			o.Metastore = leaderlessStore{raftStore{s.Metastore()}, &confirms}
			require.NoError(t, s.Boot(o))
			c.Sleep(time.Second)
			require.Equal(t, removed, confirms > 0)
		})
	}
}

// A change may be the first to hear from the leader. Even if it is refused, the node then sets up
// the directories that it was waiting to create.
func TestRefusedChangeConfirmsTheState(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		n := c.Nodes[1]
		n.Machine.CrashProcess()
		c.Leader.CreateTopic(enginetest.PlainSpec(0))
		c.MetaErr = metastore.ErrNoLeader
		n.Up()
		c.Sleep(time.Second)
		n.Call(func(e *engine.Core) {
			c.MetaErr = nil
			require.ErrorIs(t, e.DeleteTopic("none"), engine.ErrTopicNotFound)
		})
		c.Sleep(time.Second)
		require.Equal(t, []string{"t"}, directories(n.Lab))
	})
}

// A change returns once this node has applied it, unless the disk stalls or the engine closes.
func TestChangeWaitsForTheReconciler(t *testing.T) {
	for _, trouble := range []string{"", "stall", "close"} {
		stalled := false
		enginetest.RunTrio(t, engine.Options{Stalled: func() bool { return stalled }}, func(c *enginetest.Trio) {
			n, start := c.Nodes[1], c.World.Now()
			n.Cut, stalled = true, trouble == "stall"
			holdChanges(n.Lab, 5*time.Second)
			created := n.Start(func(e *engine.Core) {
				_, err := e.CreateTopic(enginetest.PlainSpec(0))
				require.NoError(t, err)
				require.Equal(t, trouble == "", n.Since(start) > 2*time.Second, trouble)
			})
			if c.Sleep(time.Second / 2); trouble == "close" {
				n.Call(func(e *engine.Core) {
					require.NoError(t, e.Close())
					require.False(t, e.AwaitApplied(math.MaxUint64, env.Forever))
				})
			}
			created()
		})
	}
}

// A change that has lost a race is repeated. One that may have been applied is not.
func TestOnlyARefusedChangeIsRepeated(t *testing.T) {
	for first, want := range map[error]error{
		metastore.ErrNotFound:  nil,
		metastore.ErrInvalid:   nil,
		metastore.ErrUncertain: metastore.ErrUncertain,
	} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			c.Leader.CreateTopic(enginetest.PlainSpec(0))
			c.Leader.Call(func(e *engine.Core) {
				change := func(now metastore.Topic) (metastore.Topic, error) {
					if now.MaxInFlight == 7 {
						return now, nil
					}
					_, err := e.AlterTopic("t", engine.TopicPatch{MaxInFlight: new(7)}) // the rival
					require.NoError(t, err)
					return now, first
				}
				_, err := e.ChangeInCluster("alter", "t", change)
				require.ErrorIs(t, err, want)
			})
		})
	}
}

// partitionDirs returns the names of the partition directories under the name t.
func partitionDirs(l *enginetest.Lab) (names []string) {
	l.Tamper("topics/t/p", func(topic vfs.Dir, _ string) error {
		entries, err := topic.List()
		for _, entry := range entries {
			if entry.Dir {
				names = append(names, entry.Name)
			}
		}
		return err
	})
	return names
}

// A new partition appears only on its owner, and other topics' files are not read again.
func TestTopicGrowsInACluster(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.Leader.CreateTopic(engine.TopicSpec{Name: "other"})
		c.Leader.CreateTopic(enginetest.PlainSpec(0))
		c.Sleep(time.Second)
		for _, n := range c.Nodes {
			n.Hide("topics/other")
		}
		c.Leader.AlterTopic("t", engine.TopicPatch{Partitions: new(3)})
		c.Sleep(time.Second)
		var dirs []string
		for _, n := range c.Nodes {
			dirs = append(dirs, partitionDirs(n.Lab)...)
			require.Zero(t, enginetest.Count[event.PartitionLeft](n.Lab)+enginetest.Count[event.FollowFailed](n.Lab))
		}
		require.ElementsMatch(t, []string{"p00000", "p00001", "p00002"}, dirs)
	})
}

// A state may be of the topic's successor, or lack partitions that it has. Its assignments then say
// nothing about the topic's directories.
func TestTopicIsArrangedOnlyByItsOwnState(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		n := c.Leader
		n.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
		before := c.Meta
		n.AlterTopic("t", engine.TopicPatch{Partitions: new(6)})
		c.Sleep(time.Second)
		n.Cut = true
		c.Nodes[1].Call(func(e *engine.Core) {
			_, err := e.PurgeTopic("t")
			require.NoError(t, err)
		})
		successor, _ := c.Meta.Topic("t")
		s := &enginetest.MoveSource{Peer: n}
		for i, a := range c.Meta.Placement("t").All() {
			at := metastore.PartitionEpoch{Topic: "t", Incarnation: successor.ID, Epoch: a.Epoch}
			at.Partition = int32(i)
			if a.Owner == n.Name {
				s.Decide(metastore.SetTarget(at, c.Nodes[1].Name))
				s.Decide(metastore.Flip(at))
			}
		}
		for _, state := range []*metastore.State{before, c.Meta} {
			n.Call(func(e *engine.Core) {
				e.Changing().Lock()
				defer e.Changing().Unlock()
				require.NoError(t, e.TopicsByName()["t"].Arrange(state, false))
			})
			require.Zero(t, enginetest.Count[event.PartitionLeft](n.Lab))
		}
	})
}

// A member starts with an unreadable directory, and a state in which the partition is still
// elsewhere. Once the state has caught up, it gives the real reason for not serving.
func TestListedPartitionAwaitsItsTopicDirectory(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.Machine.CrashProcess()
		s.Hide("topics/t")
		s.Up()
		s.Sleep(time.Second)
		s.Call(func(e *engine.Core) {
			e.Changing().Lock()
			defer e.Changing().Unlock()
			p := firstPartition(s.Lab)
			p.Vacate(event.Elsewhere) // as the older state would have
			require.Error(t, e.TopicsByName()["t"].Arrange(s.Trio.Meta, true))
			_, err := p.Status()
			require.ErrorIs(t, err, syscall.EIO)
		})
	})
}

// A partition that leaves unsealed saves its acks while the committer may be rebuilding the same
// file, whose first write has failed.
func TestVacatedPartitionKeepsItsAcks(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		const ahead = "data/topics/t/p00000/" + committer.AheadFile
		latency := sim.DefaultLatency()
		latency.Stalls, latency.Stall = 0, sim.Range{Min: 2 * time.Second, Max: 2 * time.Second}
		l.Machine.SetLatency(latency)
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.ProduceInto(0, []byte("a"), []byte("b"))
		d := l.MustConsume("t")
		l.Machine.ArmFault(sim.FailNoSpace, sim.OpWrite, ahead, 2) // the first window write
		require.NoError(t, l.Ack(d))
		for l.Machine.Armed() > 0 {
			l.Sleep(time.Millisecond)
		}

		l.Machine.ArmFault(sim.Stall, sim.OpSync, ahead+".tmp", 1)
		l.Call(func(e *engine.Core) {
			e.Changing().Lock()
			defer e.Changing().Unlock()
			firstPartition(l).Vacate(event.Elsewhere)
		})
		l.Sleep(5 * time.Second)
		saved, _, err := committer.Recover(l.PartitionDir(), identityOf(firstPartition(l)), 2)
		require.NoError(t, err)
		require.Equal(t, d.Offset, saved.Committed)
	})
}

// A deleted topic's directory loses its name before its consumer state is dropped, as on a single
// node.
func TestMemberReleasesTheNameOfADeletedTopic(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		var err error
		s.Machine.Hold = func(point string) time.Duration {
			if point == "engine: directory quarantined, consumer state not dropped" {
				_, _, err = s.Machine.Disk().Lookup(s.Machine.Disk().Root(), "data/topics/t")
			}
			return 0
		}
		s.Call(func(e *engine.Core) { require.NoError(t, e.DeleteTopic("t")) })
		require.ErrorIs(t, err, fs.ErrNotExist)
	})
}

// A member says why it cannot use a directory, neither serves nor changes it, and checks it again.
func TestMemberRefusesAForeignDirectory(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		consume := func() (err error) {
			s.Call(func(e *engine.Core) {
				_, err = e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0)})
			})
			return err
		}
		s.Machine.CrashProcess()
		s.EditTopics(func(topics vfs.Dir) { enginetest.SetID(t, topics, "t", "0123456789abcdef") })
		s.Hide("topics/t")
		s.Events = nil
		s.Up()
		s.Sleep(time.Second)
		require.ErrorIs(t, consume(), syscall.EIO)

		s.Machine.ClearFaults()
		s.Sleep(2 * topicdir.Retry)
		require.Equal(t, 1, s.Engine.RefusedPartitions())
		require.ErrorIs(t, consume(), engine.ErrTopicRefused)
		s.AlterTopic("t", engine.TopicPatch{Partitions: new(6)})
		require.Len(t, partitionDirs(s.Lab), 1)
		require.Zero(t, enginetest.Count[event.PartitionArrived](s.Lab))
		require.Zero(t, s.Repairs, "it is in no group")
		require.Contains(t, firstPartition(s.Lab).View().Refused, "incarnation")

		s.EditTopics(func(topics vfs.Dir) { enginetest.SetID(t, topics, "t", s.At.Incarnation) })
		s.Sleep(engine.RecheckInterval + time.Second)
		require.NoError(t, consume())
	})
}

// raftStore is a peer's store that implements [metastore.Replicated].
type raftStore struct{ enginetest.PeerStore }

func (raftStore) Self() metastore.Server      { return metastore.Server{} }
func (raftStore) Leader() (string, uint64)    { return "leader", 1 }
func (raftStore) Servers() []metastore.Server { return nil }
func (raftStore) RemoveServer(string) error   { return nil }
func (raftStore) TransferLeadership() error   { return nil }
func (raftStore) Ready() error                { return nil }

// The reconciler may adopt a topic from a state that is no longer the latest.
func TestTopicEndsBeforeItsGroupIsKnown(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		n := c.Nodes[1]
		n.Cut = true
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		older := c.Meta
		c.Leader.DeleteTopic("t")
		n.Call(func(e *engine.Core) {
			e.Changing().Lock()
			defer e.Changing().Unlock()
			n.Store.Publish(c.Meta)
			require.NoError(t, e.Follow(older, "t"))
			require.Error(t, e.Produce(engine.Message{Topic: "t", Payload: []byte("a")}))
		})
	})
}

// A visit clears a topic's error, so the one planted here shows that there has been none.
func TestChangeVisitsNoOtherTopic(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		n, planted := c.Leader, error(syscall.EIO)
		n.CreateTopic(engine.TopicSpec{Name: "bystander", Partitions: 3})
		c.Sleep(time.Second)
		n.Call(func(e *engine.Core) { e.TopicsByName()["bystander"].DirErr().Store(&planted) })

		n.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
		n.AlterTopic("t", engine.TopicPatch{Partitions: new(6)})
		n.PurgeTopic("t")
		n.Call(func(e *engine.Core) {
			deleted, _ := e.Topic("t")
			require.NoError(t, e.DeleteTopic("t"))
			require.False(t, e.Dirs().HasList(deleted.ID))
			require.Same(t, &planted, e.TopicsByName()["bystander"].DirErr().Load())
		})
	})
}
