package consume_test

import (
	"testing"
	"time"

	"narad/cluster/consume"
	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/engine/waitqueue"
	"narad/sim/simcluster"
)

// These tests script the token protocol on real nodes. "Rule X" labels a rule of the protocol
// without which the test fails. A notification, a claim and its response take three hops.

// CON-16, CON-23, TOK-01, TOK-10, TOK-13, TOK-20, TOK-21, TOK-42.
// Rule ClaimEndsHold, Rule ForgetSpent, Rule ForgetOnlyThat, Rule RenewOnNotify, Rule ReleasePumps.
func TestSparseStream(t *testing.T) {
	run(t, 2, func(s *stage) {
		free, freeOther := s.addMessages(0, 3), s.addMessages(1, 1)
		line := []*consumer{s.park(s.a1), s.park(s.a1), s.park(s.a1), s.park(s.a1)}
		before := atOwner(s.b2, waitqueue.TokenReplaced)
		clear(s.calls)
		for _, c := range line[:3] {
			free(1)
			s.served(3*hop, c)
		}
		s.Equal(before, atOwner(s.b2, waitqueue.TokenReplaced), "the other token was not spent")
		freeOther(1)
		s.served(3*hop, line[3])
		s.Equal(4, s.calls[wire.OpConsume], "one claim for each message")
	})
}

// TOK-40
func TestBurstReachesAll(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 3)
		line := []*consumer{s.park(s.a1), s.park(s.a1), s.park(s.a1)}
		free(3)
		s.served(7*hop, line...)
	})
}

// TOK-02, TOK-04, TOK-05, TOK-07, TOK-09.
// Rule GateByHolds, Rule ReserveByClaim, Rule ReserveFirst, Rule CountLeased.
func TestOneMessageWakesOneNode(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.addMessages(0, 1) // stays leased, so that the next one is acked ahead
		s.store(0, 1)
		s.NoError(s.b1.Ack(s.ask(s.b1, 0, 1).gets(1)[0]))
		free := s.addMessages(0, 20)
		first := s.park(s.a1)
		for i := range 20 {
			second := s.park([]*member{s.a2, s.a1}[i%2])
			free(1)
			s.Sleep(hop)
			s.Equal(20, s.leases(), "a notification leases nothing")
			s.served(2*hop, first)
			s.Equal(i+1, atOwner(s.b1, waitqueue.TokenSpent))
			first = second
		}
	})
}

// TOK-11, TOK-39, Q-26. Rule ProbeKeepsHold, Rule RegisterOnPark.
func TestProbeTakesAHeldMessage(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 2)
		c := s.park(s.a1)
		free(1)
		thief := s.ask(s.a1, 0, 1)
		s.Sleep(3 * hop / 2)
		s.Zero(atOwner(s.b1, waitqueue.HoldClaimed))
		thief.gets(1)
		c.parked()
		s.Equal(1, atOwner(s.b1, waitqueue.HoldClaimed), "an empty claim ends its hold, too")
		free(1)
		s.served(3*hop, c)
	})
}

// TOK-08, TOK-16, TOK-28, TOK-36. Rule PassEndsHold, Rule PumpAfterHold, Rule LetLapse.
func TestStaleTokenPasses(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 2)
		s.park(s.a1).Cancel()
		c := s.park(s.a2)
		free(1)
		s.served(5*hop, c)
		free(1)
		s.Sleep(time.Second)
		s.Equal(1, atOwner(s.b1, waitqueue.HoldPassed))
	})
}

// PUMP-21, TOK-19. Rule LocalWaitsForHold, Rule KeepPlace, Rule ReplaceToken.
func TestTokensAndLocalConsumersTakeTurns(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 3)
		first, second, third := s.park(s.b1), s.park(s.a1), s.park(s.b1)
		s.Sleep(5 * time.Second)
		s.Equal(2, atOwner(s.b1, waitqueue.TokenReplaced))
		for _, c := range []*consumer{first, second, third} {
			free(1)
			s.served(3*hop, c)
		}
	})
}

// Rule CountCap, Rule AckPumps.
func TestNoHoldBeyondTheCap(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 1, MaxInFlight: 1}, func(s *stage) {
		s.store(0, 2)
		d := s.ask(s.b1, 0, 1).gets(1)[0]
		c := s.park(s.a1)
		s.Zero(atOwner(s.b1, waitqueue.TokenSpent))
		s.NoError(s.b1.Ack(d))
		s.served(3*hop, c)
	})
}

// TOK-30, TOK-32. Rule RegisterPumps.
func TestMessageBetweenProbeAndRegistration(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 1)
		c := s.ask(s.a1, long, 1)
		s.Sleep(3 * hop / 2)
		s.Zero(atHome(s.a1, consume.Registered))
		free(1)
		s.served(5*hop, c)
	})
}

// TOK-26. Rule MarkWhenSent: the owner spends the token before it responds to the registration.
func TestNotificationOvertakesTheResponse(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.b1.Node.Calls().Handle(wire.OpRegister, rpc.Unbounded, func(*rpc.Request) (wire.Message, error) {
			notify := rpc.Call{Peer: s.a1.ID, Op: wire.OpNotify, Body: &wire.Hold{Topic: "t", ID: 1}}
			s.b1.Node.Calls().Start(notify)
			s.b1.Node.Env().Sleep(hop)
			return &wire.Registered{}, nil
		})
		s.park(s.a1)
		s.Equal(2, atHome(s.a1, consume.Registered))
	})
}

// TOK-17, TOK-24, TOK-25, Q-30. Rule WindowInTTL, Rule ShareOnlyIfLong, Rule LongestTTL. Consumers
// that park together cost one registration (PERF-15).
func TestSharing(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 2)
		first := s.ask(s.a1, 500*time.Millisecond, 1)
		s.Sleep(hop)
		s.ask(s.a1, 500*time.Millisecond, 1).parked()
		s.Equal(1, atHome(s.a1, consume.Registered))
		waitForSlow := s.park(s.a1)
		s.Equal(2, atHome(s.a1, consume.Registered))
		s.ask(s.a1, 300*time.Millisecond, 1).parked()
		free(1)
		s.served(3*hop, first)
		s.Sleep(time.Second)
		free(1)
		s.served(3*hop, waitForSlow)
	})
}

// TOK-24, TOK-25, Q-30: a registration is shared only within its window, and covers only the
// consumers that are parked.
func TestRegistrationsThatAreNotShared(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 1)
		first := s.ask(s.a1, time.Second, 1)
		s.Sleep(4 * hop)
		free(1)
		first.gets(1)
		s.park(s.a1).Cancel()
		s.Zero(atHome(s.a1, consume.ShareRefused), "a spent token is not there to share")

		s.Sleep(consume.ShareWindow)
		s.a1.Events = nil
		clear(s.calls)
		s.ask(s.a1, time.Second, 1).fails(engine.ErrEmpty)
		steps := simcluster.EventsOf[consume.Event](s.a1)
		s.Len(steps, 1)
		s.Equal(consume.Registered, steps[0].Step)
		s.LessOrEqual(steps[0].TTL, time.Second+consume.ShareWindow)
		s.Equal(1, s.calls[wire.OpConsume], "no probe follows the end of the wait")
	})
}

// CON-35
func TestClaimFromACurrentOwnerIsNotToppedUp(t *testing.T) {
	run(t, 2, func(s *stage) {
		free, freeLocal := s.addMessages(0, 1), s.addMessages(1, 1)
		c := s.ask(s.b2, long, 10).parked()
		free(1)
		s.Sleep(2 * hop)
		freeLocal(1)
		c.gets(1)
	})
}

// TOK-34, TOK-17. Rule DurationNotTime.
func TestClockSkew(t *testing.T) {
	for _, skew := range []time.Duration{-time.Hour, time.Hour} {
		run(t, 1, func(s *stage) {
			free := s.addMessages(0, 2)
			s.a1.Machine.JumpWall(skew)
			c := s.park(s.a1)
			free(1)
			s.served(3*hop, c)
			s.ask(s.a1, time.Second, 1).fails(engine.ErrEmpty)
			s.Sleep(consume.ShareWindow + 2*hop)
			free(1)
			s.Sleep(hop)
			s.Equal(1, atOwner(s.b1, waitqueue.TokenSpent), "the second token has lapsed")
		})
	}
}

// Rule NeverShorten.
func TestShorterRegistration(t *testing.T) {
	run(t, 1, func(s *stage) {
		topic, _ := s.Quorum.State().Topic("t")
		register := func(ttl time.Duration) {
			body := &wire.Register{Tokens: []wire.Token{{Topic: "t", Incarnation: topic.ID, TTL: ttl}}}
			s.NoError(s.a1.Try(func(n *node.Node) error {
				return n.Calls().Call(rpc.Call{Peer: s.b1.ID, Op: wire.OpRegister, Body: body}, nil)
			}))
			s.Sleep(2 * time.Second)
		}
		register(long)
		register(hop)
		s.Zero(atOwner(s.b1, waitqueue.TokenLeft))
		s.Sleep(long)
		s.Equal(1, atOwner(s.b1, waitqueue.TokenLeft), "a token lapses without a message")
	})
}

// TOK-27. Rule PassOn: the notification arrives while its consumer is collecting a local batch.
func TestWakeUpIsPassedOn(t *testing.T) {
	for _, neighbour := range []bool{true, false} {
		run(t, 2, func(s *stage) {
			free, freeLocal := s.addMessages(0, 1), s.addMessages(1, 1)
			slow := func(*engine.Delivery) bool { s.b2.Node.Env().Sleep(2 * hop); return true }
			s.startFitting(s.b2, &private.ConsumeRequest{Wait: long}, 2, slow).parked()
			home, within := s.a1, 6*hop
			if neighbour {
				home, within = s.b2, 4*hop
			}
			next := s.park(home)
			freeLocal(1)
			free(1)
			s.served(within, next)
			s.Equal(neighbour, atOwner(s.b1, waitqueue.HoldPassed) == 0)
		})
	}
}

//
func TestBatchClaimRespectsOtherHolds(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 5)
		first, second := s.ask(s.a1, long, 100).parked(), s.ask(s.a2, long, 100).parked()
		s.World.Net().ConfigureLink(s.a2.ID, s.b1.ID, delay(2*hop))
		free(5)
		first.gets(4)
		second.gets(1)
	})
}

// CON-03, TOK-23, TOK-31, Q-90: the cost of waiting does not grow with the number of consumers.
func TestParkedConsumersDoNotPoll(t *testing.T) {
	run(t, 2, func(s *stage) {
		for range 50 {
			s.ask(s.a1, long, 1)
			s.ask(s.b1, long, 1)
		}
		s.Sleep(time.Second)
		clear(s.calls)
		s.Sleep(5 * consume.Refresh)
		s.Equal(5*3, s.calls[wire.OpRegister])
		s.Equal(5*2, s.calls[wire.OpConsume], "only the gateway probes")
		s.Equal(5*2, atHome(s.a1, consume.Refreshed))
	})
}

func TestTokensAreRenewedAfterAnIdlePeriod(t *testing.T) {
	run(t, 2, func(s *stage) {
		s.ask(s.b2, time.Second, 1).fails(engine.ErrEmpty)
		clear(s.calls)
		s.Sleep(5 * consume.Refresh)
		s.Zero(s.calls[wire.OpRegister], "nobody waits")
		s.grow(4) // the keeper looks at all its topics, and forgets this one
		s.Sleep(time.Second)
		s.park(s.b2)
		s.Sleep(time.Second)
		clear(s.calls)
		s.Sleep(2 * consume.Refresh)
		s.Positive(s.calls[wire.OpRegister])
	})
}
