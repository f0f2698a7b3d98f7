package cluster_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/segment"
	"narad/sim/simcluster"
)

// commitScript has a topic t. Partition 0 is on owner, and sender is a follower.
type commitScript struct {
	*simcluster.Cluster
	topic         metastore.Topic
	owner, sender *simcluster.Member
}

func withCommits(t *testing.T, partitions int, script func(s commitScript)) {
	largeBuffer := func(_ *simcluster.Member, o *node.Options) { o.Engine.DispatchBytes = 8 * wire.MaxBody }
	simcluster.Run(t, simcluster.Config{Options: largeBuffer}, func(c *simcluster.Cluster) {
		topic := c.Leader().Create(engine.TopicSpec{Name: "t", Partitions: partitions})
		owner := c.Owner("t", 0)
		script(commitScript{c, topic, owner, c.Others(owner, c.Leader())[0]})
	})
}

// stored returns the payloads in a partition of t.
func (s commitScript) stored(partition int32) (payloads []string) {
	s.Owner("t", partition).Do(func(n *node.Node) {
		for {
			d, err := n.Engine.Replay("t", partition, int64(len(payloads)))
			if err != nil {
				return
			}
			payloads = append(payloads, string(d.Payload))
		}
	})
	return payloads
}

func (s commitScript) awaitStored(partition int32, n int) time.Duration {
	s.T.Helper()
	return s.Await("the commit", time.Minute, func() bool { return len(s.stored(partition)) >= n })
}

func (s commitScript) awaitNoBacklog() {
	s.T.Helper()
	s.Await("an empty ingress log", time.Minute, func() (empty bool) {
		s.sender.Do(func(n *node.Node) { empty = n.Engine.Backlog() == 0 })
		return empty
	})
}

// WAL-26, FAIL-15, TIM-07, ORD-07: a reroute takes 3 s, whether the owner rejects or ignores
// commits.
func TestRerouteAroundAnOwner(t *testing.T) {
	for _, silent := range []bool{false, true} {
		withCommits(t, 3, func(s commitScript) {
			s.sender.Produce("t", 0, "before")
			s.awaitNoBacklog()
			if silent {
				s.World.Net().Isolate(s.owner.ID)
			} else {
				s.owner.Kill()
			}
			s.sender.Produce("t", 0, "first")
			s.Sleep(100 * time.Millisecond)
			s.sender.Produce("t", 0, "second")
			require.InDelta(t, 3, s.awaitStored(1, 1).Seconds(), 0.4)
			s.awaitNoBacklog()
			require.ElementsMatch(t, []string{"first", "second"}, s.stored(1))

			if s.World.Net().Heal(); !silent {
				s.owner.Start()
			}
			s.Sleep(5 * time.Second)
			s.sender.Produce("t", 0, "after")
			s.awaitNoBacklog()
			require.Subset(t, s.stored(0), []string{"before", "after"})
		})
	}
}

// WAL-21, Q-49
func TestRerouteAtTheDeadMark(t *testing.T) {
	withCommits(t, 3, func(s commitScript) {
		s.owner.Kill()
		awaitDead(s.Cluster, s.owner)
		s.Sleep(time.Second)
		s.sender.Produce("t", 0, "a")
		require.Less(t, s.awaitStored(1, 1), 500*time.Millisecond)
	})
}

// WAL-20, Q-66: the owner stores a commit, its response is lost, and both nodes restart.
func TestLostCommitResponse(t *testing.T) {
	withCommits(t, 1, func(s commitScript) {
		s.sender.Produce("t", 0, "a")
		s.awaitNoBacklog()
		s.World.Net().Partition(s.owner.ID, s.sender.ID)
		s.sender.Produce("t", 0, "b")
		s.awaitStored(0, 2)
		s.Sleep(20 * time.Second)
		require.NotEmpty(t, simcluster.EventsOf[dispatch.Spilled](s.sender))
		s.owner.Kill()
		s.sender.Kill()
		s.World.Net().Heal()
		s.owner.Start()
		s.sender.Start()
		s.awaitNoBacklog()
		require.Equal(t, []string{"a", "b"}, s.stored(0))
	})
}

func TestOwnerChecksACommit(t *testing.T) {
	withCommits(t, 3, func(s commitScript) {
		status := func(change func(*wire.Commit)) wire.Status {
			m := wire.Commit{Topic: "t", Incarnation: s.topic.ID, Epoch: 1, Records: []segment.Record{
				{Origin: record.Origin{Log: 7 << 32, Seq: 1}, Payload: []byte("a")},
			}}
			change(&m)
			return wire.StatusOf(s.sender.Try(func(n *node.Node) error {
				return n.Calls().Call(rpc.Call{Peer: s.owner.ID, Op: wire.OpCommit, Body: &m}, nil)
			}))
		}
		require.Equal(t, wire.Conflict, status(func(m *wire.Commit) { m.Incarnation = "old" }))
		require.Equal(t, wire.Elsewhere, status(func(m *wire.Commit) { m.Topic, m.Version = "new", 1000 }))
		require.Equal(t, wire.Elsewhere, status(func(m *wire.Commit) { m.Epoch = 2 }))
		require.Equal(t, wire.Elsewhere, status(func(m *wire.Commit) { m.Partition = 1 }))
		require.Equal(t, wire.Elsewhere, status(func(m *wire.Commit) { m.Partition = -1 }))
		require.Equal(t, wire.Invalid, status(func(m *wire.Commit) { m.Epoch = 0 }))
		require.Equal(t, wire.Invalid, status(func(m *wire.Commit) { m.Records[0].Payload = nil }))
		for _, r := range []segment.Record{
			{Payload: make([]byte, engine.MaxPayload+1)},
			{Payload: []byte("a"), Key: make([]byte, engine.MaxKey+1)},
			{Payload: []byte("a"), Fields: (&segment.Attributes{
				Typed: []record.Attribute{{Name: "a", Type: "S", Value: strings.Repeat("x", 2*engine.MaxPayload)}},
			}).Append(nil)},
		} {
			r.Origin = record.Origin{Log: 7 << 32, Seq: 1}
			require.Equal(t, wire.Invalid, status(func(m *wire.Commit) { m.Records[0] = r }))
		}
		require.Empty(t, s.stored(0))
		for range 2 {
			require.Equal(t, wire.OK, status(func(*wire.Commit) {}))
		}
		require.Equal(t, []string{"a"}, s.stored(0))
	})
}

// API-14: a backlog of maximum-size messages is sent in commits that fit in a frame.
func TestCommitsFitIntoFrames(t *testing.T) {
	withCommits(t, 1, func(s commitScript) {
		batch := make([]engine.Message, wire.MaxBody/engine.MaxPayload+1)
		payload := []byte(strings.Repeat("x", engine.MaxPayload))
		for i := range batch {
			batch[i].Payload = payload
		}
		s.World.Net().Partition(s.sender.ID, s.owner.ID)
		s.sender.Produce("t", 0, "holds the others back")
		s.Sleep(100 * time.Millisecond)
		require.NoError(t, s.sender.Try(func(n *node.Node) error { return n.ProduceBatch("t", batch) }))
		s.Sleep(500 * time.Millisecond)
		s.World.Net().Heal()
		s.awaitNoBacklog()
		require.Empty(t, simcluster.EventsOf[dispatch.DispatchFailed](s.sender))
	})
}

// WAL-23: messages linger only while no consumer is waiting at the owner.
func TestOwnerReportsWaitingConsumers(t *testing.T) {
	withCommits(t, 1, func(s commitScript) {
		const bursts, each = 40, 7 // a trickle would hardly linger
		produceBurst := func() {
			batch := slices.Repeat([]engine.Message{{Partition: engine.Pin(0), Payload: []byte("a")}}, each)
			require.NoError(t, s.sender.Try(func(n *node.Node) error { return n.ProduceBatch("t", batch) }))
		}
		commits := func() int {
			s.sender.Events = nil
			for range bursts {
				produceBurst()
				s.Sleep(10 * time.Millisecond)
			}
			s.Sleep(time.Second)
			return len(simcluster.EventsOf[dispatch.Stored](s.sender))
		}
		for range bursts * each {
			s.Others(s.owner, s.sender)[0].Go(func(n *node.Node) {
				n.Consume(&private.ConsumeRequest{Topic: "t", Wait: 5 * time.Second})
			})
		}
		s.Sleep(time.Second)
		require.Greater(t, commits(), bursts*3/4)
		s.Sleep(10 * time.Second)
		require.Less(t, commits(), bursts/2)
	})
}

// FAIL-31: a stopping node first dispatches its backlog, but does not wait forever.
func TestStopDeliversTheBacklog(t *testing.T) {
	withCommits(t, 3, func(s commitScript) {
		s.World.Net().Partition(s.sender.ID, s.owner.ID)
		s.sender.Produce("t", 0, "a")
		s.Sleep(100 * time.Millisecond)
		s.sender.Produce("t", 0, "b")
		s.World.Go("repair", func() {
			s.Sleep(dispatch.RerouteAfter / 2)
			s.World.Net().Heal()
		})
		s.sender.Stop()
		require.Equal(t, []string{"a", "b"}, s.stored(0))

		s.sender.Start()
		s.sender.AwaitReady()
		s.World.Net().Isolate(s.sender.ID)
		s.sender.Produce("t", 0, "c")
		require.Less(t, s.Took(s.sender.Stop), 8*time.Second)
	})
}

// a node that was partitioned redirects its provisional messages, and no others, to their
// topic's successor. With one partition it had spilled them; with three it had stored them locally.
func TestProvisionalMessagesGoToTheSuccessor(t *testing.T) {
	for i := range 4 {
		partitions, restart := 1+i&2, i&1 == 1
		withCommits(t, partitions, func(s commitScript) {
			s.World.Net().Isolate(s.sender.ID)
			s.sender.Produce("t", 0, "sure")
			awaitDead(s.Cluster, s.sender)
			require.NoError(t, deleteAt(s.owner, "t"))
			s.owner.Create(engine.TopicSpec{Name: "t", Partitions: 1})
			s.sender.Produce("t", 0, "unsure")
			s.Sleep(10 * time.Second)
			if restart {
				s.sender.Stop()
				s.sender.Start()
			}
			s.World.Net().Heal()
			s.awaitNoBacklog()
			require.Equal(t, []string{"unsure"}, s.stored(0))
		})
	}
}

// A deletion seen only in the local replica is not enough to discard a message.
func TestDiscardNeedsTheLeader(t *testing.T) {
	withCommits(t, 1, func(s commitScript) {
		s.owner.Kill()
		s.sender.Produce("t", 0, "a")
		s.Sleep(20 * time.Second)
		s.Others(s.owner, s.sender)[0].Go(func(n *node.Node) { n.DeleteTopic("t") })
		s.Await("the deletion", time.Minute, func() bool { return s.sender.Node.State().Topics() == 0 })
		s.World.Net().Isolate(s.sender.ID)
		s.Sleep(time.Minute)
		require.Empty(t, simcluster.EventsOf[dispatch.RecordDiscarded](s.sender))
		s.World.Net().Heal()
		s.awaitNoBacklog()
		require.Len(t, simcluster.EventsOf[dispatch.RecordDiscarded](s.sender), 1)
	})
}

// An owner that lags stores at once what its settings suffice for. The fields of a tracked topic
// need its settings, and a full or stalled disk stores nothing.
func TestCommitAtAnImpairedOwner(t *testing.T) {
	stalled := false
	config := simcluster.Config{Options: func(m *simcluster.Member, o *node.Options) {
		smallDisks.Options(m, o)
		o.Engine.Stalled = func() bool { return stalled }
	}}
	simcluster.Run(t, config, func(c *simcluster.Cluster) {
		plain := c.Leader().Create(engine.TopicSpec{Name: "plain"})
		tracked := c.Leader().Create(engine.TopicSpec{Name: "tracked", Tracked: true})
		r := segment.Record{Origin: record.Origin{Log: 7 << 32, Seq: 1}, Payload: []byte("a")}
		find := false
		commit := func(to metastore.Topic, want wire.Status) time.Duration {
			t.Helper()
			m := wire.Commit{Topic: to.Name, Incarnation: to.ID, Epoch: 1, Version: 1000, Find: find}
			m.Records = []segment.Record{r}
			owner := c.Owner(to.Name, 0)
			call := rpc.Call{Peer: owner.ID, Op: wire.OpCommit, Body: &m}
			send := func(n *node.Node) error { return n.Calls().Call(call, nil) }
			var err error
			took := c.Took(func() { err = c.Others(owner)[0].Try(send) })
			require.Equal(t, want, wire.StatusOf(err), "%v", err)
			return took
		}
		require.Less(t, commit(plain, wire.OK), time.Second)
		r.Fields = (&segment.Attributes{
			Typed: []record.Attribute{{Name: "a", Type: "S", Value: "x"}},
		}).Append(nil)
		commit(plain, wire.Elsewhere)
		require.Less(t, commit(tracked, wire.OK), time.Second)

		stalled = true
		commit(tracked, wire.Unavailable)
		stalled = false
		c.Owner("tracked", 0).Machine.Disk().SetCapacity(floor / 2)
		c.Sleep(3 * time.Second)
		commit(tracked, wire.Unavailable)
		r, find = segment.Record{Origin: r.Origin}, true // a search needs no payloads and no space
		commit(tracked, wire.OK)
	})
}

// The dispatcher may send records elsewhere without repeating them only if none was stored.
func TestSenderKnowsWhetherACommitWasStored(t *testing.T) {
	withCommits(t, 3, func(s commitScript) {
		owners := cluster.CommitSenderOf(s.sender.Node.Node)
		at := dispatch.Address{Topic: "t", Incarnation: s.topic.ID}
		calls := 0
		s.sender.Node.Calls().Observe(func(op wire.Op, _ time.Duration, _ error) {
			if op == wire.OpCommit {
				calls++
			}
		})
		send := func(at dispatch.Address) (reach dispatch.Reach, err error) {
			s.sender.Do(func(*node.Node) {
				_, err = owners.Send(routing.Commit{At: at, Records: make([]segment.Record, 1)})
				reach = owners.Reach(at)
			})
			return reach, err
		}
		statuses := []wire.Status{wire.Conflict, wire.Elsewhere, wire.Unavailable, wire.Failed}
		for _, status := range statuses {
			fake(s.owner, wire.OpCommit, nil, wire.Errorf(status, "no"))
			_, err := send(at)
			require.ErrorContains(t, err, "node "+s.owner.ID)
			require.Equal(t, status == wire.Conflict, errors.Is(err, dispatch.ErrLater))
			require.Equal(t, status == wire.Elsewhere || status == wire.Unavailable,
				errors.Is(err, dispatch.ErrNotStored))
		}
		own := at
		for s.Owner("t", own.Partition) != s.sender {
			own.Partition++
		}
		for _, nowhere := range []dispatch.Address{own, {Topic: "new"}} {
			reach, err := send(nowhere)
			require.ErrorIs(t, err, dispatch.ErrNotStored)
			require.Equal(t, dispatch.Unreachable, reach)
		}
		require.Equal(t, 4, calls)

		s.World.Net().Isolate(s.owner.ID)
		_, err := send(at)
		require.NotErrorIs(t, err, dispatch.ErrNotStored, "it may have arrived")
		_, _ = send(at) // finds that the owner cannot be dialled
		calls = 0
		require.Less(t, s.Took(func() {
			reach, err := send(at)
			require.ErrorIs(t, err, dispatch.ErrNotStored)
			require.Equal(t, dispatch.Unreachable, reach)
		}), 300*time.Millisecond)
		require.Equal(t, 1, calls, "no records follow a probe that could not be sent")
	})
}

// An owner that is behind the sender stores a commit or refuses it at each step of a move. Any
// other error would leave the outcome unknown, and rule out a reroute.
func TestCommitAtALaggingOwnerDuringAMove(t *testing.T) {
	withCommits(t, 1, func(s commitScript) {
		s.sender.Do(func(n *node.Node) {
			at := metastore.PartitionEpoch{Topic: "t", Incarnation: s.topic.ID, Epoch: 1}
			require.NoError(t, n.Store().Propose(func(*metastore.State) (metastore.Change, error) {
				return metastore.SetTarget(at, s.sender.ID), nil
			}))
		})
		m := wire.Commit{Topic: "t", Incarnation: s.topic.ID, Epoch: 1, Version: 1000}
		call := rpc.Call{Peer: s.owner.ID, Op: wire.OpCommit, Body: &m}
		s.Await("the move", time.Minute, func() bool {
			s.sender.Go(func(n *node.Node) {
				if err := n.Calls().Call(call, nil); err != nil {
					require.Equal(t, wire.Elsewhere, wire.StatusOf(err), "%v", err)
				}
			})
			return s.Owner("t", 0) == s.sender
		})
		s.Sleep(2 * time.Second)
	})
}

// A freeze ends soon, so the sender must keep the records in order and not reroute them.
func TestCommitToAFrozenPartitionIsPutOff(t *testing.T) {
	withCommits(t, 1, func(s commitScript) {
		frozen := false
		s.sender.Machine.Hold = func(point string) time.Duration {
			if point != "move: copy complete, flip not proposed" {
				return 0
			}
			frozen = true
			return time.Second
		}
		s.sender.Do(func(n *node.Node) {
			at := metastore.PartitionEpoch{Topic: "t", Incarnation: s.topic.ID, Epoch: 1}
			require.NoError(t, n.Store().Propose(func(*metastore.State) (metastore.Change, error) {
				return metastore.SetTarget(at, s.sender.ID), nil
			}))
		})
		s.Await("the freeze", time.Minute, func() bool { return frozen })
		s.sender.Do(func(n *node.Node) {
			at := dispatch.Address{Topic: "t", Incarnation: s.topic.ID}
			_, err := cluster.CommitSenderOf(n.Node).Send(routing.Commit{At: at})
			require.ErrorIs(t, err, dispatch.ErrLater)
		})
	})
}

// An owner may forget what it has stored only if every member that could resend it has reported.
func TestEverySenderMustReport(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 4}, func(c *simcluster.Cluster) {
		leader, away := c.Leader(), aFollower(c)
		expect := func(want string) (reports []routing.Senders) {
			t.Helper()
			var silent string
			leader.Do(func(n *node.Node) { reports, silent = cluster.CommitSenderOf(n.Node).Senders() })
			require.Equal(t, want, silent)
			return reports
		}
		require.Len(t, expect(""), 3)
		away.Kill()
		expect(away.ID)
		awaitDead(c, away)
		c.Sleep(time.Second)
		require.Empty(t, expect(away.ID), "nobody is asked in vain")
		require.NoError(t, forget(c, away.ID))
		require.Len(t, expect(""), 2)
	})
}

func TestUndecodableRequestIsNotServed(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		c.Members[0].Do(func(n *node.Node) {
			for _, op := range []wire.Op{
				wire.OpCommit, wire.OpAck, wire.OpAckBatch, wire.OpReceipts, wire.OpCount, wire.OpStats,
				wire.OpHeartbeat, wire.OpFollow, wire.OpState, wire.OpOriginals,
			} {
				_, serve := n.Calls().Handler(op)
				_, err := serve(&rpc.Request{})
				require.ErrorIs(t, err, wire.ErrMalformed, "%v", op)
			}
		})
	})
}
