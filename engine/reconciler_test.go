package engine

import (
	"io/fs"
	"math"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/sim"
)

// holdChanges keeps the reconciler waiting for a while, as a slow disk would.
func (l *lab) holdChanges(d time.Duration) {
	l.start(func(e *core) {
		e.changing.Lock()
		defer e.changing.Unlock()
		e.env.Sleep(d)
	})
	l.sleep(time.Millisecond)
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
		inTrio(t, Options{}, func(c *trio) {
			s, confirms := &moveSource{peer: c.nodes[1]}, 0
			me := metastore.Member{ID: "x", Volume: "x", Level: metastore.Level, Removed: removed}
			s.decide(metastore.PutMember(me))
			s.m.CrashProcess()
			o := s.clusterOptions()
			o.Metastore = leaderlessStore{raftStore{peerStore{s.store}}, &confirms}
			require.NoError(t, s.boot(o))
			c.sleep(time.Second)
			require.Equal(t, removed, confirms > 0)
		})
	}
}

// A change may be the first to hear from the leader. Even if it is refused, the node then sets up
// the directories that it was waiting to create.
func TestRefusedChangeConfirmsTheState(t *testing.T) {
	inTrio(t, Options{}, func(c *trio) {
		n := c.nodes[1]
		n.m.CrashProcess()
		c.leader.topic(one(0))
		c.metaErr = metastore.ErrNoLeader
		n.up()
		c.sleep(time.Second)
		n.call(func(e *core) {
			c.metaErr = nil
			require.ErrorIs(t, e.DeleteTopic("none"), ErrTopicNotFound)
		})
		c.sleep(time.Second)
		require.Equal(t, []string{"t"}, n.directories())
	})
}

// A change returns once this node has applied it, unless the disk stalls or the engine closes.
func TestChangeWaitsForTheReconciler(t *testing.T) {
	for _, trouble := range []string{"", "stall", "close"} {
		stalled := false
		inTrio(t, Options{Stalled: func() bool { return stalled }}, func(c *trio) {
			n, start := c.nodes[1], c.w.Now()
			n.cut, stalled = true, trouble == "stall"
			n.holdChanges(5 * time.Second)
			created := n.start(func(e *core) {
				_, err := e.CreateTopic(one(0))
				require.NoError(t, err)
				require.Equal(t, trouble == "", n.since(start) > 2*time.Second, trouble)
			})
			if c.sleep(time.Second / 2); trouble == "close" {
				n.call(func(e *core) {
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
		inTrio(t, Options{}, func(c *trio) {
			c.leader.topic(one(0))
			c.leader.call(func(e *core) {
				change := func(now metastore.Topic) (metastore.Topic, error) {
					if now.MaxInFlight == 7 {
						return now, nil
					}
					_, err := e.AlterTopic("t", TopicPatch{MaxInFlight: new(7)}) // the rival
					require.NoError(t, err)
					return now, first
				}
				_, err := e.changeInCluster("alter", "t", change)
				require.ErrorIs(t, err, want)
			})
		})
	}
}

// partitionDirs returns the names of the partition directories under the name t.
func (l *lab) partitionDirs() (names []string) {
	l.tamper("topics/t/p", func(topic vfs.Dir, _ string) error {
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
	inTrio(t, Options{}, func(c *trio) {
		c.leader.topic(TopicSpec{Name: "other"})
		c.leader.topic(one(0))
		c.sleep(time.Second)
		for _, n := range c.nodes {
			n.hide("topics/other")
		}
		c.leader.alter("t", TopicPatch{Partitions: new(3)})
		c.sleep(time.Second)
		var dirs []string
		for _, n := range c.nodes {
			dirs = append(dirs, n.partitionDirs()...)
			require.Zero(t, count[event.PartitionLeft](n.lab)+count[event.FollowFailed](n.lab))
		}
		require.ElementsMatch(t, []string{"p00000", "p00001", "p00002"}, dirs)
	})
}

// A state may be of the topic's successor, or lack partitions that it has. Its assignments then say
// nothing about the topic's directories.
func TestTopicIsArrangedOnlyByItsOwnState(t *testing.T) {
	inTrio(t, Options{}, func(c *trio) {
		n := c.leader
		n.topic(TopicSpec{Name: "t", Partitions: 3})
		before := c.meta
		n.alter("t", TopicPatch{Partitions: new(6)})
		c.sleep(time.Second)
		n.cut = true
		c.nodes[1].call(func(e *core) {
			_, err := e.PurgeTopic("t")
			require.NoError(t, err)
		})
		successor, _ := c.meta.Topic("t")
		s := &moveSource{peer: n}
		for i, a := range c.meta.Placement("t").All() {
			at := metastore.PartitionEpoch{Topic: "t", Incarnation: successor.ID, Epoch: a.Epoch}
			at.Partition = int32(i)
			if a.Owner == n.name {
				s.decide(metastore.SetTarget(at, c.nodes[1].name))
				s.decide(metastore.Flip(at))
			}
		}
		for _, state := range []*metastore.State{before, c.meta} {
			n.call(func(e *core) {
				e.changing.Lock()
				defer e.changing.Unlock()
				require.NoError(t, e.topics["t"].arrange(state, false))
			})
			require.Zero(t, count[event.PartitionLeft](n.lab))
		}
	})
}

// A member starts with an unreadable directory, and a state in which the partition is still
// elsewhere. Once the state has caught up, it gives the real reason for not serving.
func TestListedPartitionAwaitsItsTopicDirectory(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		s.m.CrashProcess()
		s.hide("topics/t")
		s.up()
		s.sleep(time.Second)
		s.call(func(e *core) {
			e.changing.Lock()
			defer e.changing.Unlock()
			p := s.first()
			p.Vacate(event.Elsewhere) // as the older state would have
			require.Error(t, e.topics["t"].arrange(s.c.meta, true))
			_, err := p.Status()
			require.ErrorIs(t, err, syscall.EIO)
		})
	})
}

// A partition that leaves unsealed saves its acks while the committer may be rebuilding the same
// file, whose first write has failed.
func TestVacatedPartitionKeepsItsAcks(t *testing.T) {
	inWorld(t, func(l *lab) {
		const ahead = "data/topics/t/p00000/" + committer.AheadFile
		latency := sim.DefaultLatency()
		latency.Stalls, latency.Stall = 0, sim.Range{Min: 2 * time.Second, Max: 2 * time.Second}
		l.m.SetLatency(latency)
		l.mustBoot()
		l.topic(one(0))
		l.into(0, []byte("a"), []byte("b"))
		d := l.mustConsume("t")
		l.m.ArmFault(sim.FailNoSpace, sim.OpWrite, ahead, 2) // the first window write
		require.NoError(t, l.ack(d))
		for l.m.Armed() > 0 {
			l.sleep(time.Millisecond)
		}

		l.m.ArmFault(sim.Stall, sim.OpSync, ahead+".tmp", 1)
		l.call(func(e *core) {
			e.changing.Lock()
			defer e.changing.Unlock()
			l.first().Vacate(event.Elsewhere)
		})
		l.sleep(5 * time.Second)
		saved, _, err := committer.Recover(l.partitionDir(), identityOf(l.first()), 2)
		require.NoError(t, err)
		require.Equal(t, d.Offset, saved.Committed)
	})
}

// A deleted topic's directory loses its name before its consumer state is dropped, as on a single
// node.
func TestMemberReleasesTheNameOfADeletedTopic(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		var err error
		s.m.Hold = func(point string) time.Duration {
			if point == "engine: directory quarantined, consumer state not dropped" {
				_, _, err = s.m.Disk().Lookup(s.m.Disk().Root(), "data/topics/t")
			}
			return 0
		}
		s.call(func(e *core) { require.NoError(t, e.DeleteTopic("t")) })
		require.ErrorIs(t, err, fs.ErrNotExist)
	})
}

// A member says why it cannot use a directory, neither serves nor changes it, and checks it again.
func TestMemberRefusesAForeignDirectory(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		consume := func() (err error) {
			s.call(func(e *core) {
				_, err = e.Consume(&private.ConsumeRequest{Topic: "t", Partition: Pin(0)})
			})
			return err
		}
		s.m.CrashProcess()
		s.onDisk(func(topics vfs.Dir) { setID(t, topics, "t", "0123456789abcdef") })
		s.hide("topics/t")
		s.events = nil
		s.up()
		s.sleep(time.Second)
		require.ErrorIs(t, consume(), syscall.EIO)

		s.m.ClearFaults()
		s.sleep(2 * topicdir.Retry)
		require.Equal(t, 1, s.engine.RefusedPartitions())
		require.ErrorIs(t, consume(), ErrTopicRefused)
		s.alter("t", TopicPatch{Partitions: new(6)})
		require.Len(t, s.partitionDirs(), 1)
		require.Zero(t, count[event.PartitionArrived](s.lab))
		require.Zero(t, s.repairs, "it is in no group")
		require.Contains(t, s.partition().View().Refused, "incarnation")

		s.onDisk(func(topics vfs.Dir) { setID(t, topics, "t", s.at.Incarnation) })
		s.sleep(recheckInterval + time.Second)
		require.NoError(t, consume())
	})
}

// raftStore is a peerStore that implements [metastore.Replicated].
type raftStore struct{ peerStore }

func (raftStore) Self() metastore.Server      { return metastore.Server{} }
func (raftStore) Leader() (string, uint64)    { return "leader", 1 }
func (raftStore) Servers() []metastore.Server { return nil }
func (raftStore) RemoveServer(string) error   { return nil }
func (raftStore) TransferLeadership() error   { return nil }
func (raftStore) Ready() error                { return nil }

// The reconciler may adopt a topic from a state that is no longer the latest.
func TestTopicEndsBeforeItsGroupIsKnown(t *testing.T) {
	inTrio(t, Options{}, func(c *trio) {
		n := c.nodes[1]
		n.cut = true
		c.topic(TopicSpec{Name: "t"})
		older := c.meta
		c.leader.delete("t")
		n.call(func(e *core) {
			e.changing.Lock()
			defer e.changing.Unlock()
			n.store.Publish(c.meta)
			require.NoError(t, e.follow(older, "t"))
			require.Error(t, e.Produce(Message{Topic: "t", Payload: []byte("a")}))
		})
	})
}

// A visit clears a topic's error, so the one planted here shows that there has been none.
func TestChangeVisitsNoOtherTopic(t *testing.T) {
	inTrio(t, Options{}, func(c *trio) {
		n, planted := c.leader, error(syscall.EIO)
		n.topic(TopicSpec{Name: "bystander", Partitions: 3})
		c.sleep(time.Second)
		n.call(func(e *core) { e.topics["bystander"].dirErr.Store(&planted) })

		n.topic(TopicSpec{Name: "t", Partitions: 3})
		n.alter("t", TopicPatch{Partitions: new(6)})
		n.purge("t")
		n.call(func(e *core) {
			deleted, _ := e.Topic("t")
			require.NoError(t, e.DeleteTopic("t"))
			require.False(t, e.dirs.HasList(deleted.ID))
			require.Same(t, &planted, e.topics["bystander"].dirErr.Load())
		})
	})
}
