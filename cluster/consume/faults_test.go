package consume_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"narad/cluster/consume"
	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/engine/waitqueue"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
)

// TOK-03, TOK-12, Q-25. Rule LapsedToBack is in package waitqueue.
func TestVanishedHolderCostsOneHold(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 1)
		s.park(s.a1)
		c := s.park(s.a2)
		s.World.Net().Isolate(s.a1.ID)
		free(1)
		s.served(time.Second+3*hop, c)
		s.Equal(1, atOwner(s.b1, waitqueue.HoldLapsed))
	})
}

//
func TestFailedNotificationIsAPass(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 1)
		s.park(s.a1)
		c := s.park(s.a2)
		fake(s.a1, wire.OpNotify, nil, errors.New("broken"))
		free(1)
		s.served(5*hop, c)
	})
}

// TOK-18. Rule BelongToLink.
func TestTokensEndWithTheirSession(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 2)
		s.park(s.a1)
		first, second := s.park(s.a2), s.park(s.a2)
		fake(s.a1, wire.OpNotify, &wire.Notified{Woken: true}, nil)
		free(1)
		s.Sleep(3 * hop)
		s.a1.Kill()
		s.served(4*hop, first)

		s.World.Net().Break(s.a2.ID, s.b1.ID)
		free(1)
		s.served(15*hop, second)
	})
}

// The peer is still there, and registers again only once a new session has started.
func TestTokensOutlastTheOwnersOwnSession(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.park(s.a1)
		s.b1.Do(func(*node.Node) {
			for _, session := range s.dialled[s.b1] {
				session.Close()
			}
		})
		s.Sleep(10 * hop)
		s.Zero(atOwner(s.b1, waitqueue.TokenLeft))
	})
}

// TOK-06, TOK-33, TOK-22: a token is enough to make the owner load a closed partition's state.
func TestOwnerReturnsWithABacklog(t *testing.T) {
	run(t, 2, func(s *stage) {
		s.addMessages(0, 1)
		s.store(0, 1)
		s.NoError(s.b1.Ack(s.ask(s.b1, 0, 1).gets(1)[0]))
		first := s.park(s.b2)
		s.park(s.b2)
		s.b1.Stop()
		s.b1.Start()
		s.served(25*hop, first)
		s.Sleep(time.Second)
		s.Equal(1, atOwner(s.b1, waitqueue.TokenSpent), "the acked message is not promised")
	})
}

// TOK-23, TOK-41
func TestKeeperRepairsALostToken(t *testing.T) {
	run(t, 2, func(s *stage) {
		free := s.addMessages(0, 1)
		c := s.park(s.b2)
		loseTokens(s.b1)
		free(1)
		s.served(2*time.Second, c)
	})
}

// CON-24, CON-36
func TestGatewayRetriesProbe(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 3)
		fake(s.b1, wire.OpRegister, &wire.Registered{}, nil)
		first, second := s.ask(s.a1, long, 2).parked(), s.park(s.a1)
		free(3)
		s.served(2*time.Second, second)
		first.gets(2)
	})
}

// Rule DoubtAfterFailure.
func TestFailedRegistrationIsRetried(t *testing.T) {
	run(t, 1, func(s *stage) {
		fake(s.b1, wire.OpRegister, nil, errors.New("broken"))
		s.ask(s.a1, 1900*time.Millisecond, 1).fails(engine.ErrEmpty)
		s.InDelta(7, s.calls[wire.OpRegister], 1)
	})
}

func TestFailingClaimsDoNotSpin(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(0, 50)
		s.b1.Do(func(n *node.Node) { n.Calls().Drain(rpc.Messaging, env.Forever) })
		s.ask(s.a1, 1900*time.Millisecond, 1).fails(engine.ErrEmpty)
		s.InDelta(6, atOwner(s.b1, waitqueue.HoldPassed), 1)
	})
}

// TOK-41: the two nodes learn of a new incarnation at different times.
func TestTokensFollowAPurge(t *testing.T) {
	for late := range 2 {
		run(t, 2, func(s *stage) {
			c := s.park(s.b2)
			s.Quorum.Stall([]*member{s.b1, s.b2}[late].Machine, 200*time.Millisecond)
			s.NoError(s.a1.Try(func(n *node.Node) error { _, err := n.PurgeTopic("t"); return err }))
			s.b1.Produce("t", 0, "new")
			s.served(500*time.Millisecond, c)

			c = s.park(s.a2)
			s.NoError(s.a1.Try(func(n *node.Node) error { return n.DeleteTopic("t") }))
			s.Less(s.Took(func() { c.fails(engine.ErrTopicNotFound) }), time.Second)
		})
	}
}

// TOK-22
func TestTokensReachNewOwners(t *testing.T) {
	run(t, 1, func(s *stage) {
		c := s.park(s.b1)
		s.grow(2)
		s.NotEqual(s.b1.ID, s.Owner("t", 1).ID)
		s.Owner("t", 1).Produce("t", 1, "m")
		s.served(5*hop, c)
	})
}

func (s *stage) grow(partitions int) {
	s.NoError(s.a2.Try(func(n *node.Node) error {
		_, err := n.AlterTopic("t", engine.TopicPatch{Partitions: &partitions})
		return err
	}))
}

func (s *stage) awaitDead(m *member) {
	s.Await("the dead mark", 2*time.Minute, func() bool {
		record, _ := s.Quorum.State().Member(m.ID)
		return record.Dead
	})
	s.Sleep(time.Second)
}

// CON-04, CON-05, CON-06, CON-18, Q-34, Q-35
func TestTopicWithoutALiveOwner(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(0, 1)
		s.b1.Kill()
		s.awaitDead(s.b1)
		s.GreaterOrEqual(s.Took(func() { s.ask(s.a1, long, 1).fails(engine.ErrEmpty) }), long)
		s.Zero(s.calls[wire.OpConsume])
		c := s.park(s.a1)
		s.b1.Start()
		s.b1.AwaitReady()
		s.served(time.Second, c)

		s.b1.Kill()
		s.awaitDead(s.b1)
		c = s.park(s.a1)
		s.grow(4)
		s.Less(s.Took(func() { c.fails(engine.ErrEmpty) }), hop)
	})
}

// CON-26
func TestPollingWhereTokensCannotWork(t *testing.T) {
	run(t, 2, func(s *stage) {
		free := s.addMessages(0, 1)
		fake(s.b1, wire.OpRegister, &wire.Registered{Unreachable: true}, nil)
		c := s.ask(s.b2, long, 1)
		s.Sleep(5 * time.Second)
		s.Equal(8, s.calls[wire.OpConsume], "after 0, 0.1, 0.3, 0.7, 1.5, 2.5, 3.5 and 4.5 s")
		s.Zero(atHome(s.b2, consume.CallFailed))
		free(1)
		s.served(time.Second, c)
	})
}

// An owner tells a peer to poll if it has no address for it, or cannot dial it.
func TestOwnerSaysThatItCannotNotify(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.a1.Kill()
		s.b1.Do(func(n *node.Node) {
			for range 2 { // the first call may still find the old session
				s.Error(n.Calls().Call(rpc.Call{Peer: s.a1.ID, Op: wire.OpPass, Body: &wire.Hold{}}, nil))
			}
		})
		for _, m := range []*sim.Machine{s.a1.Machine, s.World.Machine("new", sim.MachineConfig{})} {
			var reply wire.Registered
			m.Boot(func(e *env.Env) { // it calls, but does not listen
				calls := rpc.New(rpc.Options{Env: e, Net: m.Net(), Addr: func(id string) string { return id }})
				register := rpc.Call{Peer: s.b1.ID, Op: wire.OpRegister, Body: &wire.Register{}}
				s.NoError(calls.Call(register, &reply))
			})
			s.Sleep(time.Second)
			s.True(reply.Unreachable, m.Name())
		}
	})
}

// CON-18
func TestOnlyOwnerReportsItsRefusal(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(0, 1)
		s.b1.Stop()
		s.b1.Start()
		isLog := func(path string) bool { return strings.Contains(path, "t/p00000/0") }
		s.b1.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: isLog})
		s.b1.AwaitReady()
		s.ask(s.b1, 0, 1).fails(engine.ErrRefused)
	})
}

// CON-18: the engine refuses the only partition that it knows of, but the topic has grown.
func TestRefusingNodeAsksTheOtherOwners(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(0, 1)
		s.a2.Create(engine.TopicSpec{Name: "other", Partitions: 4})
		s.b1.Stop()
		s.b1.Start()
		isLog := func(path string) bool { return strings.Contains(path, "t/p00000/0") }
		s.b1.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: isLog})
		s.b1.AwaitReady()
		s.b1.Machine.Hold = func(point string) time.Duration {
			if point == "engine: topic retired, directory in place" {
				return time.Minute
			}
			return 0
		}
		s.a2.Go(func(n *node.Node) { _ = n.DeleteTopic("other") })
		s.Sleep(time.Second)
		s.a2.Go(func(n *node.Node) { _, _ = n.AlterTopic("t", engine.TopicPatch{Partitions: new(2)}) })
		s.Sleep(time.Second)
		s.store(1, 1)
		s.ask(s.b1, 0, 1).gets(1)
	})
}

// A pinned request waits for its node's engine to apply a move or a deletion that the node knows.
func TestPinnedRequestWaitsForItsOwnEngine(t *testing.T) {
	for _, want := range []error{nil, engine.ErrTopicNotFound} {
		run(t, 1, func(s *stage) {
			s.store(0, 1)
			s.a2.Create(engine.TopicSpec{Name: "other", Partitions: 4})
			remove := func(name string) { s.a2.Go(func(n *node.Node) { _ = n.DeleteTopic(name) }) }
			s.a1.Machine.Hold = func(point string) time.Duration {
				switch point {
				case "move: copy complete, flip not proposed":
					remove("other")
					return 10 * hop
				case "engine: topic retired, directory in place":
					return time.Second
				}
				return 0
			}
			if want == nil {
				s.move(s.a1)
			} else {
				remove("other")
				s.Sleep(10 * hop)
				remove("t")
				s.Sleep(10 * hop)
			}
			_, err := s.replay(s.a1, 0)
			s.ErrorIs(err, want)
			s.Zero(s.calls[wire.OpReplay])
		})
	}
}

// TOK-38: a claim that gets no reply keeps its consumer from a local message for 500 ms at most.
func TestClaimHasABudget(t *testing.T) {
	run(t, 2, func(s *stage) {
		free, freeLocal := s.addMessages(0, 1), s.addMessages(1, 1)
		c := s.ask(s.b2, long, 10).parked()
		s.World.Net().ConfigureLink(s.b2.ID, s.b1.ID, delay(time.Second))
		free(1)
		s.Sleep(2 * hop)
		freeLocal(1)
		s.served(consume.CallBudget+4*hop, c)
	})
}

// MOV-15: consumers that parked before a move are served by the new owner.
func TestParkedConsumersFollowAMove(t *testing.T) {
	run(t, 1, func(s *stage) {
		var all []*consumer
		for _, m := range []*member{s.b1, s.a1, s.a2} {
			all = append(all, s.park(m), s.start(m, &private.ConsumeRequest{Wait: long, Partition: engine.Pin(0)}, 1).parked())
		}
		topic, _ := s.Quorum.State().Topic("t")
		place := metastore.PartitionEpoch{Topic: "t", Incarnation: topic.ID, Epoch: 1}
		s.NoError(s.a2.Try(func(n *node.Node) error {
			return n.Store().Propose(func(*metastore.State) (metastore.Change, error) {
				return metastore.SetTarget(place, s.a1.ID), nil
			})
		}))
		s.Await("the flip", 10*time.Second, func() bool { return s.Owner("t", 0) == s.a1 })
		s.Sleep(10 * hop)
		for range all {
			s.a1.Produce("t", 0, "m")
		}
		s.served(4*hop, all...)
	})
}

func TestMalformedConsumeCallsAreRefused(t *testing.T) {
	run(t, 1, func(s *stage) {
		for _, op := range []wire.Op{
			wire.OpConsume, wire.OpReplay, wire.OpRegister, wire.OpNotify, wire.OpPass,
		} {
			err := s.callB1(op, &wire.Notified{Woken: true}, nil)
			s.Equal(wire.Refused, wire.StatusOf(err), op)
		}
	})
}

func (s *stage) callB1(op wire.Op, body, reply wire.Message) error {
	return s.a1.Try(func(n *node.Node) error {
		return n.Calls().Call(rpc.Call{Peer: s.b1.ID, Op: op, Body: body}, reply)
	})
}

// A call can arrive after its topic was deleted, or after the node has restarted.
func TestTokenCallsAboutAnUnknownTopic(t *testing.T) {
	run(t, 1, func(s *stage) {
		hold := &wire.Hold{Topic: "gone", ID: 1}
		s.NoError(s.callB1(wire.OpPass, hold, nil))
		var notified wire.Notified
		s.NoError(s.callB1(wire.OpNotify, hold, &notified))
		s.False(notified.Woken)
		var registered wire.Registered
		tokens := &wire.Register{Tokens: []wire.Token{{Topic: "gone", TTL: long}}}
		s.NoError(s.callB1(wire.OpRegister, tokens, &registered))
		s.Equal([]string{"gone"}, registered.Unknown)
	})
}
