package cluster_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/sim/simcluster"
)

func decommission(c *simcluster.Cluster, id string) error {
	return c.Leader().Try(func(n *node.Node) error { return n.Decommission(id) })
}

// A dry run agrees with the decommission, even with a repeated one that is blocked by now.
func TestDecommissionDryRunAgrees(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 4}, func(c *simcluster.Cluster) {
		c.Leader().Create(engine.TopicSpec{Name: "t", Partitions: 4})
		others := c.Others(c.Leader())
		both := func(id string) error {
			dry := c.Leader().Try(func(n *node.Node) error { return n.MayDecommission(id) })
			err := decommission(c, id)
			require.Equal(t, dry == nil, err == nil, "%v, but %v", dry, err)
			return dry
		}
		require.ErrorIs(t, both("nobody"), metastore.ErrMemberNotFound)
		others[0].Kill()
		require.NoError(t, both(others[0].ID))
		requireRefusal(t, "below_min_voters", both(others[1].ID))
		c.Sleep(time.Minute)
		require.NoError(t, both(others[0].ID))
	})
}

func forget(c *simcluster.Cluster, id string) error {
	return c.Leader().Try(func(n *node.Node) error {
		_, err := n.Forget(id)
		return err
	})
}

func requireRefusal(t *testing.T, code string, err error) {
	t.Helper()
	var r cluster.Refusal
	require.ErrorAs(t, err, &r)
	require.Equal(t, code, r[0].Code)
}

func awaitServers(c *simcluster.Cluster, count int) {
	c.T.Helper()
	c.Await("the removal", 2*time.Minute, func() bool { return len(c.Quorum.Servers()) == count })
}

// The operator stops a node once it is no longer listed. If it were still a voter, one more failure
// would cost the quorum.
func TestMemberIsListedWhileItVotes(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		fresh := c.Add()
		fresh.Start()
		fresh.AwaitReady()
		awaitServers(c, 4)
		require.NoError(t, decommission(c, fresh.ID))
		c.Await("the member to leave the list", 2*time.Minute, func() (gone bool) {
			c.Leader().Do(func(n *node.Node) { gone = len(n.Members()) == 3 })
			return gone
		})
		require.Len(t, c.Quorum.Servers(), 3)
	})
}

// Likewise, a forgotten node no longer votes when the operator is told so.
func TestForgetWaitsForTheVoterToGo(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		fresh := c.Add()
		fresh.Start()
		fresh.AwaitReady()
		awaitServers(c, 4)
		fresh.Kill()
		c.Sleep(time.Minute)
		require.NoError(t, forget(c, fresh.ID))
		require.Len(t, c.Quorum.Servers(), 3)
	})
}

// A server that died while joining has reported no feature level, which must not keep it there.
func TestForgetServerThatNeverBecameAMember(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		c.Leader().Create(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		fresh := c.Add()
		fresh.Start()
		for len(c.Quorum.Servers()) < 4 {
			c.Sleep(100 * time.Microsecond)
		}
		fresh.Kill()
		c.Sleep(time.Minute)
		_, isMember := c.Quorum.State().Member(fresh.ID)
		require.False(t, isMember)

		require.NoError(t, forget(c, fresh.ID))
		awaitServers(c, 3)
	})
}

// C6: a node accepts produces before its first heartbeat, whether its name is new or it replaces a
// dead member's volume. It is alive, and must not be forgotten with them.
func TestJoiningNodeIsNotForgotten(t *testing.T) {
	for name, replaces := range map[string]bool{"new name": false, "new volume": true} {
		t.Run(name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
				c.Leader().Create(engine.TopicSpec{Name: "a", Partitions: 1})
				m := c.Add()
				if replaces {
					m.Start()
					m.AwaitReady()
					m.Kill()
					awaitDead(c, m)
					m.Machine.Wipe()
				}
				c.Leader().Do(func(n *node.Node) {
					class, serve := n.Calls().Handler(wire.OpHeartbeat)
					n.Calls().Handle(wire.OpHeartbeat, class, func(r *rpc.Request) (wire.Message, error) {
						if r.Peer == m.ID {
							return nil, wire.Errorf(wire.Unavailable, "intercepted")
						}
						return serve(r)
					})
				})
				m.Start()
				c.Await("an accepted produce", time.Minute, func() bool { return produceAt(m, "a") == nil })

				requireRefusal(t, "member_alive", forget(c, m.ID))
				requireRefusal(t, "member_alive", m.Try(func(n *node.Node) error {
					_, err := n.Forget(m.ID)
					return err
				}))
				c.World.Net().Isolate(m.Machine.Name())
				wait := c.Leader().Go(func(n *node.Node) {
					n.Env().Sleep(3 * time.Second) // longer than one probe
					c.World.Net().Heal()
				})
				requireRefusal(t, "member_alive", forget(c, m.ID))
				wait()

				m.Kill()
				require.NoError(t, forget(c, m.ID))
			})
		})
	}
}

func TestAllMembersAreReplaced(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		c.Members[0].Create(engine.TopicSpec{Name: "a", Partitions: 12})
		var sent, got []string
		for _, old := range c.Members[:3] {
			requireRefusal(t, "below_min_voters", decommission(c, old.ID))
			fresh := c.Add()
			fresh.Start()
			fresh.AwaitReady()
			c.Await("its share", time.Minute, func() bool { return c.Quorum.State().Load(fresh.ID).Owned == 3 })
			require.NoError(t, decommission(c, old.ID))
			c.Await("a refused produce", time.Minute, func() bool {
				m := engine.Message{Topic: "a", Payload: fmt.Append(nil, len(sent))}
				err := old.Try(func(n *node.Node) error { return n.Produce(m) })
				if err == nil {
					sent = append(sent, string(m.Payload))
				}
				return err != nil
			})
			awaitServers(c, 3)
			require.ErrorIs(t, old.Try((*node.Node).Ready), metastore.ErrMemberRemoved)
			old.Kill()
		}
		for {
			d, err := c.Members[5].Consume("a", engine.AnyPartition, time.Second)
			if err != nil {
				break
			}
			require.NoError(t, c.Members[5].Ack(d))
			got = append(got, string(d.Payload))
		}
		require.ElementsMatch(t, sent, got)
	})
}

// withBacklog runs a script in which m owns no partitions and has accepted one message that
// cannot reach its owner.
func withBacklog(t *testing.T, script func(c *simcluster.Cluster, m, owner *simcluster.Member)) {
	simcluster.Run(t, simcluster.Config{Nodes: 5}, func(c *simcluster.Cluster) {
		c.Members[0].Create(engine.TopicSpec{Name: "a", Partitions: 1})
		owner := c.Owner("a", 0)
		owner.Stop()
		m := c.Others(owner, c.Leader())[0]
		m.Produce("a", 0, "x")
		script(c, m, owner)
	})
}

// RTY-03: a dead letter that has not reached its topic keeps its node in the cluster, after the
// partition that it came from has moved away.
func TestDecommissionWaitsForDeadLetters(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 5}, func(c *simcluster.Cluster) {
		c.Members[0].Create(engine.TopicSpec{Name: "dead", Partitions: 1, Tracked: true})
		c.Members[0].Create(engine.TopicSpec{Name: "a", Partitions: 1, MaxDeliveries: 1, DeadLetterTopic: "dead"})
		m, owner := c.Owner("a", 0), c.Owner("dead", 0)
		require.NotEqual(t, m.ID, owner.ID)
		m.Produce("a", 0, "x")
		d, err := m.Consume("a", 0, time.Second)
		require.NoError(t, err)
		owner.Stop()
		require.NoError(t, m.Try(func(n *node.Node) error { return n.Engine.Apply("a", d.Handle, private.Action{Op: private.OpReject}) }))
		c.Sleep(5 * time.Second)
		require.NoError(t, decommission(c, m.ID))
		c.Sleep(2 * time.Minute)
		require.NotEqual(t, m.ID, c.Owner("a", 0).ID)
		require.False(t, memberRecord(c, m).Removed)
		owner.Start()
		c.Await("the removal", time.Minute, func() bool { return memberRecord(c, m).Removed })
		m.Kill()
		letter, err := owner.Consume("dead", 0, time.Second)
		require.NoError(t, err)
		require.Equal(t, d.ID, letter.ID)
	})
}

// RTY-12: two nodes accept the same ID while its partition is away. Both copies wait for it, through
// a power loss and a decommission, and later messages overtake them.
func TestIdempotentProducesWaitForTheirPartition(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 5}, func(c *simcluster.Cluster) {
		c.Members[0].Create(engine.TopicSpec{Name: "a", Partitions: 2, Tracked: true})
		owner, sibling := c.Owner("a", 0), c.Owner("a", 1)
		owner.Stop()
		c.Sleep(5 * time.Second)
		senders := c.Others(owner, sibling, c.Leader())[:2]
		for _, m := range senders {
			require.NoError(t, m.Try(func(n *node.Node) error {
				return n.Produce(engine.Message{Topic: "a", Partition: engine.Pin(0), ID: "once", Payload: []byte("x")})
			}))
			m.Produce("a", 0, "rerouted")
			d, err := sibling.Consume("a", 1, 10*time.Second)
			require.NoError(t, err)
			require.Equal(t, "rerouted", string(d.Payload))
			require.NoError(t, sibling.Ack(d))
		}
		m := senders[0]
		m.Machine.PowerLoss()
		m.Machine.Process().Wait()
		m.Start()
		m.AwaitReady()
		require.NoError(t, decommission(c, m.ID))
		c.Sleep(time.Minute)
		c.Leader().Do(func(n *node.Node) {
			view := n.AskMembers(false)[slices.Index(c.Members, m)]
			require.ErrorContains(t, cluster.Refusal(n.Blocked(view)), "wait for a/0")
		})
		owner.Start()
		c.Await("the removal", time.Minute, func() bool { return memberRecord(c, m).Removed })
		c.Sleep(5 * time.Second)
		d, err := owner.Consume("a", 0, time.Second)
		require.NoError(t, err)
		require.Equal(t, "once", d.ID)
		_, err = owner.Consume("a", engine.AnyPartition, time.Second)
		require.ErrorIs(t, err, engine.ErrEmpty)
		require.NoError(t, owner.Try(func(n *node.Node) error { _, err := n.Replay("a", 0, 1); return err }), "both are stored")
	})
}

func TestDecommissionWaitsForTheBacklog(t *testing.T) {
	withBacklog(t, func(c *simcluster.Cluster, m, owner *simcluster.Member) {
		require.NoError(t, decommission(c, m.ID))
		c.Sleep(time.Minute)
		require.False(t, memberRecord(c, m).Removed)
		c.Leader().Do(func(n *node.Node) {
			view := n.AskMembers(false)[slices.Index(c.Members, m)]
			requireRefusal(t, "dispatch_backlog", cluster.Refusal(n.Blocked(view)))
			view.Dead, view.Owned = true, 2 // as it was before a slow member responded
			requireRefusal(t, "owner_dead", cluster.Refusal(n.Blocked(view)))
		})
		requireRefusal(t, "owner_dead", decommission(c, owner.ID))
		require.ErrorIs(t, decommission(c, "nobody"), metastore.ErrMemberNotFound)

		require.ErrorIs(t, produceAt(m, "a"), engine.ErrUnavailable)
		require.NoError(t, m.Try(func(n *node.Node) error { return n.CancelDecommission(m.ID) }))
		require.NoError(t, produceAt(m, "a"))
		require.NoError(t, decommission(c, m.ID))
		owner.Start()
		awaitServers(c, 4)
		m.Kill()
		for range 2 {
			_, err := owner.Consume("a", 0, 0)
			require.NoError(t, err)
		}
	})
}

func TestForgottenMemberHandsOver(t *testing.T) {
	withBacklog(t, func(c *simcluster.Cluster, m, owner *simcluster.Member) {
		requireRefusal(t, "member_alive", forget(c, m.ID))
		m.Kill()
		awaitDead(c, m)
		awaitDead(c, owner)
		requireRefusal(t, "owner_dead", forget(c, owner.ID))
		require.NoError(t, forget(c, m.ID))
		awaitServers(c, 4)
		owner.Start()
		owner.AwaitReady()
		require.NoError(t, decommission(c, owner.ID)) // makes the owner in m's replica stale
		awaitServers(c, 3)
		owner.Stop()

		m.Start()
		c.Sleep(30 * time.Second)
		_, err := c.Owner("a", 0).Consume("a", 0, 0)
		require.NoError(t, err)
		require.True(t, memberRecord(c, m).Removed)
		require.ErrorIs(t, produceAt(m, "a"), engine.ErrUnavailable)

		// It can confirm its state as long as the members can.
		require.NoError(t, m.Try((*node.Node).CatchUp))
		rest := c.Others(m, owner)
		rest[0].Kill()
		rest[1].Kill()
		c.Sleep(10 * time.Second)
		for range rest {
			require.ErrorIs(t, m.Try((*node.Node).CatchUp), engine.ErrUnavailable)
		}
	})
}

// A node's own replica may be out of date, so it does not answer operators from it.
func TestControlRequestsNeedACurrentReplica(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := aFollower(c)
		for _, other := range c.Others(m) {
			other.Kill()
		}
		m.Do(func(n *node.Node) {
			require.ErrorIs(t, n.MayDecommission("nobody"), engine.ErrUnavailable)
			_, err := n.AbortMove("t", 0, "")
			require.ErrorIs(t, err, engine.ErrUnavailable)
			_, err = n.RecoverGroups()
			require.Error(t, err)
		})
	})
}

// MOV-14
func TestAbortMove(t *testing.T) {
	simcluster.Run(t, throttled(3, 100), func(c *simcluster.Cluster) {
		leader := c.Leader()
		load(c, "a", 4, 10_000)
		fresh := c.Add()
		fresh.Start()
		c.Await("the member", time.Minute, func() bool { return memberRecord(c, fresh).Filling })
		c.Sleep(5 * time.Second)
		leader.Do(func(n *node.Node) {
			require.Len(t, n.Moves(), 1)
			partition := n.Moves()[0].Partition
			_, err := n.AbortMove("a", partition, "n9")
			requireRefusal(t, "other_target", err)
			veto := errors.New("veto")
			_, err = n.AbortMove("a", partition, fresh.ID, func(*metastore.State) (err error) {
				err, veto = veto, nil
				return err
			})
			require.ErrorContains(t, err, "veto", "the target is still filling, so the move would restart")
			_, err = n.AbortMove("a", partition, fresh.ID)
			require.NoError(t, err)
			n.Env().Sleep(5 * time.Second)
			_, err = n.AbortMove("a", partition, "")
			requireRefusal(t, "no_move", err)
		})
	})
}

// C6: only a current report from the member's own volume shows that it holds no messages.
func TestRemovalNeedsAConclusiveReport(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 4}, func(c *simcluster.Cluster) {
		m, spoil := aFollower(c), func(s *cluster.Status) { s.Backlog = 1 }
		calls := m.Node.Calls()
		calls.Handle(wire.OpStatus, rpc.Messaging, func(*rpc.Request) (wire.Message, error) {
			status := m.Node.Status()
			spoil(&status)
			return &wire.Report{Value: &status}, nil
		})
		require.NoError(t, decommission(c, m.ID))
		for i, next := range []func(*cluster.Status){
			func(s *cluster.Status) { s.Producing = 1 },
			func(s *cluster.Status) { s.Work.Owes = true },
			func(s *cluster.Status) { s.Leaving = false },
			func(s *cluster.Status) { s.Version = 0 },
			func(s *cluster.Status) { s.Volume = "another" },
		} {
			spoil = next
			c.Sleep(10 * time.Second)
			require.False(t, memberRecord(c, m).Removed, "report %d", i)
		}
		class, serve := calls.Handler(wire.OpStatus)
		fake(m, wire.OpStatus, &wire.Report{Value: map[string]any{
			"Volume": memberRecord(c, m).Volume, "Version": 1 << 30, "Leaving": true, "Backlog": "some",
		}}, nil)
		c.Sleep(10 * time.Second)
		require.False(t, memberRecord(c, m).Removed, "the report can be decoded only in part")

		spoil = func(*cluster.Status) {}
		calls.Handle(wire.OpStatus, class, serve)
		awaitServers(c, 3)
	})
}

func TestStatusNamesFewAwaitedPartitions(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		c.Leader().Create(engine.TopicSpec{Name: "a", Partitions: 18, Tracked: true})
		away := aFollower(c)
		away.Stop()
		awaitDead(c, away)
		c.Leader().Do(func(n *node.Node) {
			for p := range int32(18) {
				m := engine.Message{Topic: "a", Partition: engine.Pin(p), Payload: []byte("x")}
				m.ID = fmt.Sprint(p)
				require.NoError(t, n.Produce(m))
			}
			n.Env().Sleep(10 * time.Second)
			require.Len(t, n.Engine.SpillLogs(), 6)
			require.Len(t, n.Status().Awaits, 5)
		})
	})
}

// editRecord changes a member's record as a controller would. It runs in a task of n.
func editRecord(t *testing.T, n *node.Node, id string, change func(*metastore.Member)) {
	require.NoError(t, n.Store().Propose(func(s *metastore.State) (metastore.Change, error) {
		m, _ := s.Member(id)
		change(&m)
		return metastore.PutMember(m), nil
	}))
}

// precededStore calls before ahead of each proposal, which fails if before does.
type precededStore struct {
	metastore.Replicated
	before func(metastore.Change) error
}

func (s precededStore) Propose(plan metastore.Plan) error {
	change, _ := plan(s.State())
	if err := s.before(change); err != nil {
		return err
	}
	return s.Replicated.Propose(plan)
}

func beforeProposals(
	nodes int, before func(*simcluster.Member, metastore.Change) error,
) simcluster.Config {
	return simcluster.Config{Nodes: nodes, Options: func(m *simcluster.Member, o *node.Options) {
		o.Store = precededStore{o.Store, func(c metastore.Change) error { return before(m, c) }}
	}}
}

// While a drained report is on its way, the member returns to service and gets its share, which
// erases the trace of the cancellation. It may have accepted messages meanwhile.
func TestDrainedReportIsOvertaken(t *testing.T) {
	for _, drainsAgain := range []bool{false, true} {
		simcluster.Run(t, simcluster.Config{Nodes: 4}, func(c *simcluster.Cluster) {
			leader, m := c.Leader(), aFollower(c)
			var followed, asked, overtaken bool
			m.Node.ReportWork(func() cluster.Work {
				if !followed || asked {
					return cluster.Work{Owes: true}
				}
				for asked = true; !overtaken; {
					m.Node.Env().Sleep(time.Millisecond)
				}
				return cluster.Work{}
			})
			require.NoError(t, decommission(c, m.ID))
			// The planner asks for reports too, but only a removal starts with a request to follow.
			class, follow := m.Node.Calls().Handler(wire.OpFollow)
			m.Node.Calls().Handle(wire.OpFollow, class, func(r *rpc.Request) (wire.Message, error) {
				followed = true
				return follow(r)
			})
			c.Await("the request for a report", time.Minute, func() bool { return asked })
			leader.Do(func(n *node.Node) {
				require.NoError(t, n.CancelDecommission(m.ID))
				editRecord(t, n, m.ID, func(m *metastore.Member) { m.Filling = false })
				if drainsAgain {
					require.NoError(t, n.Decommission(m.ID))
					require.NoError(t, n.Store().TransferLeadership())
				}
			})
			overtaken = true
			c.Sleep(10 * time.Second)
			require.False(t, memberRecord(c, m).Removed)
		})
	}
}

// Without the proposal that precedes a report, the leader cannot tell how old that may be.
func TestOldDrainedReportAfterAFailedProposal(t *testing.T) {
	failing, proposals := false, 0
	config := beforeProposals(4, func(*simcluster.Member, metastore.Change) error {
		if proposals++; failing && proposals%2 == 0 {
			return metastore.ErrNoLeader
		}
		return nil
	})
	simcluster.Run(t, config, func(c *simcluster.Cluster) {
		m := aFollower(c)
		old := cluster.Status{Volume: memberRecord(c, m).Volume, Version: 1, Leaving: true}
		fake(m, wire.OpStatus, &wire.Report{Value: &old}, nil)
		require.NoError(t, decommission(c, m.ID))
		failing = true
		c.Sleep(20 * time.Second)
		require.False(t, memberRecord(c, m).Removed)
	})
}

// No member is draining or filling, yet the move needs the planner.
func TestMoveToADeadMemberIsCancelled(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		leader, target := c.Leader(), aFollower(c)
		topic := leader.Create(engine.TopicSpec{Name: "t", Partitions: 3})
		at := metastore.PartitionEpoch{Topic: "t", Incarnation: topic.ID, Epoch: 1}
		for c.Owner("t", at.Partition) != leader {
			at.Partition++
		}
		target.Kill()
		leader.Do(func(n *node.Node) {
			require.NoError(t, n.Store().Propose(func(*metastore.State) (metastore.Change, error) {
				return metastore.SetTarget(at, target.ID), nil
			}))
		})
		cancelled := func() bool { return len(c.Quorum.State().Moves()) == 0 }
		c.Await("the cancellation", time.Minute, cancelled)
	})
}

// A removed node has only a copy of the state, and does not pass it on.
func TestOnlyMembersServeTheState(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 5}, func(c *simcluster.Cluster) {
		asker, peer := aFollower(c), c.Others(c.Leader())[1]
		ask := func() error {
			return asker.Try(func(n *node.Node) error {
				body := &wire.StateRequest{Volume: n.Volume()}
				return n.Calls().Call(rpc.Call{Peer: peer.ID, Op: wire.OpState, Body: body}, new(wire.State))
			})
		}
		remove := func(m *simcluster.Member) {
			c.Leader().Do(func(n *node.Node) {
				editRecord(t, n, m.ID, func(m *metastore.Member) { m.Removed = true })
			})
			c.Sleep(10 * time.Second)
		}
		require.Equal(t, wire.Conflict, wire.StatusOf(ask()))
		remove(asker)
		require.NoError(t, ask())
		remove(peer)
		require.Equal(t, wire.Conflict, wire.StatusOf(ask()))
	})
}
