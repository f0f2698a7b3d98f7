package consume_test

import (
	"strings"
	"testing"
	"time"

	"narad/cluster/consume"
	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/inflight"
)

// CON-01, CON-02, CON-20, CON-21, CON-23, CON-33, CON-34, CON-36, CON-40
func TestOwnPartitionsThenProbes(t *testing.T) {
	run(t, 2, func(s *stage) {
		s.store(0, 1)
		s.store(1, 1)
		s.served(0, s.ask(s.b2, long, 10))
		s.served(2*hop, s.ask(s.b2, long, 10))

		s.store(0, 5)
		s.store(1, 5)
		first, second := s.ask(s.a1, 0, 3).gets(3), s.ask(s.a1, 0, 10).gets(5)
		s.NotEqual(first[0].Partition, second[0].Partition, "the owners take turns")
		s.NoError(s.a2.Ack(s.ask(s.a1, 0, 10).gets(2)[1]))
		clear(s.calls)
		s.ask(s.a1, 0, 1).fails(engine.ErrEmpty)
		s.Equal(2, s.calls[wire.OpConsume])
		s.Zero(atHome(s.a1, consume.Registered))
	})
}

// CON-37, CON-38, CON-39
func TestForwardedBatchLimits(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(0, 103)
		s.ask(s.a1, 0, 1000).gets(100)
		noRoom := func(*engine.Delivery) bool { return false }
		s.startFitting(s.a1, &private.ConsumeRequest{Partition: engine.Pin(0)}, 10, noRoom).gets(1)
		s.ask(s.b1, 0, 10).gets(2) // they were returned before the response

		for range 5 {
			s.b1.Produce("t", 0, strings.Repeat("x", engine.MaxPayload))
		}
		s.Sleep(time.Second)
		s.ask(s.a1, 0, 100).gets(4)
		s.Less(engine.MaxConsumeBytes+2*(engine.MaxPayload+engine.MaxKey), wire.MaxBody/2)
	})
}

// CON-32
func TestForwardedBatchKeepsWhatFits(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(0, 5)
		firstThree := func(d *engine.Delivery) bool { return d.Offset < 3 }
		s.startFitting(s.a1, &private.ConsumeRequest{}, 10, firstThree).gets(3)
		s.Equal(3, s.leases())

		seen := 0
		count := func(*engine.Delivery) bool { seen++; return true }
		s.startFitting(s.b1, &private.ConsumeRequest{}, 1, count).gets(1)
		s.Equal(1, seen, "the caller counts the size of a lone message too")
	})
}

// CON-22, CON-48, Q-33
func TestPinnedConsumeWaitsAtTheOwner(t *testing.T) {
	run(t, 2, func(s *stage) {
		free := s.addMessages(0, 3)
		s.store(1, 1)
		c := s.start(s.b2, &private.ConsumeRequest{Wait: long, Partition: engine.Pin(0)}, 10)
		s.Sleep(20 * time.Second)
		free(3)
		s.Less(s.Took(func() { c.gets(3) }), 2*hop)
		s.Zero(s.calls[wire.OpRegister])
		s.start(s.b2, &private.ConsumeRequest{Wait: long, Partition: engine.Pin(0)}, 1).fails(engine.ErrEmpty)
		s.start(s.b2, &private.ConsumeRequest{Partition: engine.Pin(2)}, 1).fails(engine.ErrInvalid)
		s.ask(s.a1, 0, 0).fails(engine.ErrInvalid)
	})
}

func (s *stage) replay(m *member, offset int64) (d *engine.Delivery, err error) {
	m.Do(func(n *node.Node) { d, err = n.Replay("t", 0, offset) })
	return d, err
}

func TestReplayAnywhere(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(0, 2)
		want, _ := s.replay(s.b1, 1)
		got, err := s.replay(s.a1, 1)
		s.NoError(err)
		want.Key = nil // the wire format does not distinguish an empty key from nil
		s.Equal(want, got)
		_, err = s.replay(s.a1, 2)
		s.ErrorIs(err, engine.ErrEmpty)
		s.Zero(s.leases())
	})
}

// The offset at which to continue reaches another node as a field of the reply.
func TestReplayOfDeletedMessages(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 1, DeleteAcked: true, Visibility: time.Hour}, func(s *stage) {
		for range 4 { // a small log is not compacted
			s.b1.Produce("t", 0, strings.Repeat("x", 64<<10))
		}
		s.Sleep(time.Second)
		s.b1.Do(func(n *node.Node) {
			for offset := range 4 {
				d, err := n.Engine.Consume(&private.ConsumeRequest{Topic: "t"})
				if s.NoError(err); offset > 0 {
					s.Equal([]error{nil}, n.Engine.AckBatch("t", []inflight.Handle{d.Handle}, private.OpAck))
				}
			}
		})
		s.Sleep(5 * time.Minute)
		for _, m := range []*member{s.b1, s.a1} {
			_, err := s.replay(m, 1)
			s.ErrorIs(err, engine.ErrOffsetGone)
			s.ErrorIs(err, private.DeletedError{Next: 4})
		}
	})
}

// CON-11, AVL-08, API-07, Q-34
func TestSilentAndDeadOwner(t *testing.T) {
	run(t, 1, func(s *stage) {
		both := func(want error) {
			pinned := s.start(s.a1, &private.ConsumeRequest{Wait: long, Partition: engine.Pin(0)}, 1)
			s.Less(s.Took(func() { pinned.fails(want) }), 7*time.Second)
			_, err := s.replay(s.a1, 0)
			s.ErrorIs(err, want)
		}
		s.World.Net().Isolate(s.b1.ID)
		both(private.ErrOwnerSilent)
		s.awaitDead(s.b1)
		both(private.ErrOwnerDead)
	})
}

// CON-18, AVL-06. Rule GoOn.
func TestSlowOwnerHidesNoOther(t *testing.T) {
	run(t, 2, func(s *stage) {
		s.store(0, 1)
		s.store(1, 2)
		s.World.Net().ConfigureLink(s.b1.ID, s.a1.ID, delay(10*hop))
		for range 2 {
			s.served(consume.ProbeTimeout+2*hop, s.ask(s.a1, 0, 1))
		}
		s.Sleep(2 * hop)
		s.Zero(s.leases(), "the slow probe was abandoned")
		s.ask(s.a1, 0, 1).gets(1) // a request with no wait still waits for the last remaining owner
	})
}

// CON-18, INV-18: the slow owner's reply comes before, while or after the next owner serves.
func TestAbandonedProbeKeepsNoLease(t *testing.T) {
	run(t, 2, func(s *stage) {
		s.store(0, 10)
		s.store(1, 10)
		delivered := 0
		for i := range time.Duration(10) { // each delay with each owner first
			s.World.Net().ConfigureLink(s.b1.ID, s.a1.ID, delay(consume.ProbeTimeout+(i/2-2)*hop+hop/2))
			if s.ask(s.a1, 0, 1).gets(1)[0].Handle.Partition == 0 {
				delivered++
			}
			s.Sleep(time.Second)
			s.Equal(delivered, s.leases())
		}
	})
}

// CON-46, INV-18. Rule CancelCalls: cancelling the call is enough to release the whole batch.
func TestClientLeavesWithReplyInFlight(t *testing.T) {
	for _, partition := range []int32{0, engine.AnyPartition} {
		run(t, 1, func(s *stage) {
			s.store(0, 5)
			s.World.Net().Partition(s.b1.ID, s.a1.ID)
			c := s.start(s.a1, &private.ConsumeRequest{Partition: engine.Pin(partition), Wait: long}, 10)
			s.Sleep(3 * hop / 2)
			s.Equal(5, s.leases())
			c.Cancel()
			c.fails(private.ErrCancelled)
			s.Sleep(2 * hop)
			s.Zero(s.leases())
		})
	}
}

// Rule GiveBack: the owner has already forgotten the reply when the cancellation arrives.
func TestLateReplyGoesBack(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(0, 5)
		s.World.Net().Partition(s.b1.ID, s.a1.ID)
		c := s.start(s.a1, &private.ConsumeRequest{Wait: long, Partition: engine.Pin(0)}, 10)
		s.Sleep(3 * time.Second)
		c.Cancel()
		s.Sleep(2 * hop)
		s.Equal(5, s.leases())
		s.World.Net().Heal()
		s.Await("the nacks", time.Second, func() bool { return s.leases() == 0 })
	})
}

func TestProbingEndsWhenTheClientLeaves(t *testing.T) {
	run(t, 2, func(s *stage) {
		c := s.ask(s.a1, long, 1)
		s.Sleep(hop)
		c.Cancel()
		c.fails(private.ErrCancelled)
		s.Equal(1, s.calls[wire.OpConsume])
	})
}

func TestClientThatHasLeftIsNotServed(t *testing.T) {
	run(t, 1, func(s *stage) {
		for _, m := range []*member{s.b1, s.a1} {
			r := &private.ConsumeRequest{Wait: long}
			r.Cancel()
			s.Less(s.Took(func() { s.start(m, r, 1).fails(private.ErrCancelled) }), hop)
		}
		s.Zero(s.calls[wire.OpConsume])

		free := s.addMessages(0, 1)
		c := s.park(s.a1)
		free(1)
		s.Sleep(3 * hop / 2) // the claim is on its way
		c.Cancel()
		c.fails(private.ErrCancelled)
		s.Zero(atHome(s.a1, consume.CallFailed), "the owner is not to blame")
	})
}

func TestStopEndsAllWaits(t *testing.T) {
	run(t, 2, func(s *stage) {
		here, pinned := s.park(s.b1), s.start(s.a1, &private.ConsumeRequest{Wait: long, Partition: engine.Pin(0)}, 1).parked()
		s.Less(s.Took(s.b1.Stop), 2*time.Second)
		here.fails(engine.ErrClosed)
		pinned.fails(private.ErrOwnerSilent)
	})
}

// A long poll accepts a distant owner's reply if that is the only owner, and otherwise falls back
// to a claim.
func TestDistantOwners(t *testing.T) {
	for partitions, hops := range map[int]time.Duration{1: 2, 2: 5} {
		run(t, partitions, func(s *stage) {
			s.store(0, 1)
			s.World.Net().Configure(delay(5 * hop))
			s.served(hops*5*hop, s.ask(s.a1, long, 1))
		})
	}
}

func TestOnlyASlowProbeWatchesTheClient(t *testing.T) {
	run(t, 1, func(s *stage) {
		for _, latency := range []time.Duration{hop, 10 * hop} {
			s.World.Net().Configure(delay(latency))
			watched := false
			s.start(s.a1, &private.ConsumeRequest{Waiting: func() { watched = true }}, 1).wait()
			s.Equal(latency > hop, watched)
		}
	})
}

func TestPinnedRequestWaitsForTheNextLeader(t *testing.T) {
	spec := engine.TopicSpec{Partitions: 1}
	spec.Replicas = 3
	runOn(t, spec, func(s *stage) {
		s.World.Net().Configure(delay(time.Millisecond))
		s.Sleep(10 * time.Second) // for the preferred leader
		s.store(0, 1)
		leader := s.Owner("t", 0)
		leader.Kill()
		s.start(s.Others(leader)[0], &private.ConsumeRequest{Partition: engine.Pin(0)}, 1).gets(1)
	})
}

func TestOnlyASilentLeaderIsWaitedOut(t *testing.T) {
	spec := engine.TopicSpec{Partitions: 1}
	spec.Replicas = 3
	runOn(t, spec, func(s *stage) {
		s.World.Net().Configure(delay(time.Millisecond))
		s.Sleep(10 * time.Second) // for the preferred leader
		s.store(0, 1)
		leader := s.Owner("t", 0)
		pinned := func() *consumer {
			return s.start(s.Others(leader)[0], &private.ConsumeRequest{Partition: engine.Pin(0)}, 1)
		}
		s.served(5*hop, pinned())

		at := leader.Node
		at.Calls().Handle(wire.OpConsume, rpc.Unbounded, func(*rpc.Request) (wire.Message, error) {
			at.Env().Sleep(3 * time.Second) // too late, but the node stays the leader
			return &wire.Deliveries{}, nil
		})
		s.Less(s.Took(func() { pinned().fails(private.ErrOwnerSilent) }), 5*time.Second)
	})
}
