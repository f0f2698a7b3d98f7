package consume_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"narad/cluster/consume"
	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/engine/waitqueue"
)

// addTopics creates topics of one partition, and returns them as sources.
func (s *stage) addTopics(n int) (sources []consume.Source) {
	for i := range n {
		name := fmt.Sprint("m", i)
		s.b1.Create(engine.TopicSpec{Name: name, Partitions: 1, Visibility: time.Hour})
		sources = append(sources, consume.Source{Topic: name, Weight: 1})
	}
	s.Sleep(time.Second)
	clear(s.calls)
	return sources
}

func (s *stage) fill(topic string, n int) {
	for range n {
		s.Owner(topic, 0).Produce(topic, 0, "m")
	}
}

func (s *stage) askTopics(m *member, sources []consume.Source, wait time.Duration, count int) *consumer {
	c := &consumer{ConsumeRequest: &private.ConsumeRequest{Wait: wait, Fair: true}, s: s}
	c.wait = m.Go(func(n *node.Node) {
		c.got, c.err = n.ConsumeTopics(c.ConsumeRequest, sources, count, nil)
		c.ended = s.World.Now()
	})
	return c
}

func countByTopic(ds []*engine.Delivery) map[string]int {
	counts := map[string]int{}
	for _, d := range ds {
		counts[d.Topic]++
	}
	return counts
}

// CON-50
func TestMessageOfAnyTopicAndNodeEndsTheWait(t *testing.T) {
	run(t, 1, func(s *stage) {
		sources := s.addTopics(8)
		for _, source := range sources {
			c := s.askTopics(s.a1, sources, long, 5).parked()
			s.fill(source.Topic, 1)
			s.served(4*hop, c)
			s.Equal(source.Topic, c.got[0].Topic)
		}
	})
}

// CON-50
func TestOneMessageWakesOneOfSeveralRequests(t *testing.T) {
	run(t, 1, func(s *stage) {
		sources := []consume.Source{{Topic: "t", Weight: 1}}
		var parked []*consumer
		for range 3 {
			parked = append(parked, s.askTopics(s.b1, sources, long, 1).parked())
		}
		for _, c := range parked {
			s.Zero(c.ended)
			s.fill("t", 1)
			s.served(hop, c)
		}
	})
}

// CON-50
func TestTopicsShareABatchByWeight(t *testing.T) {
	run(t, 1, func(s *stage) {
		var local []consume.Source
		for _, source := range s.addTopics(12) {
			if s.Owner(source.Topic, 0) == s.a1 {
				local = append(local, source)
				s.fill(source.Topic, 20)
			}
		}
		s.Sleep(time.Second)
		a, b, c := &local[0], &local[1], &local[2]
		a.Weight, b.Weight, c.Weight, c.Max = 4, 1, 5, 1
		got := s.askTopics(s.a1, local[:3], 0, 11).gets(11)
		s.Equal(map[string]int{a.Topic: 8, b.Topic: 2, c.Topic: 1}, countByTopic(got))
	})
}

// A worker that always finds messages on its own node never parks.
func TestBusyRequestsLearnOfOtherNodes(t *testing.T) { // CON-50
	run(t, 2, func(s *stage) {
		s.store(0, 30)
		s.store(1, 1)
		s.b1.Create(engine.TopicSpec{Name: "other", Partitions: 1})
		sources := []consume.Source{{Topic: "t", Weight: 1}, {Topic: "other", Weight: 1}}
		for range 20 {
			if s.askTopics(s.b1, sources, long, 1).gets(1)[0].Partition == 1 {
				return
			}
			s.Sleep(hop)
		}
		s.Fail("the message of the other node was not delivered")
	})
}

// CON-50
func TestRequestWithoutAWaitFindsRemoteMessages(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.World.Net().Configure(delay(time.Millisecond))
		s.store(0, 1)
		s.askTopics(s.a1, []consume.Source{{Topic: "t", Weight: 1}}, 0, 1).gets(1)
	})
}

// CON-50
func TestIdleTopicsCostOneFrameForEachOwner(t *testing.T) {
	run(t, 1, func(s *stage) {
		sources := s.addTopics(40)
		for range 10 {
			s.askTopics(s.a1, sources, time.Second, 8).fails(engine.ErrEmpty)
		}
		s.Zero(s.calls[wire.OpConsume] + s.calls[wire.OpConsumeOlder])
		const owners, refreshes = 3, 6
		s.LessOrEqual(s.calls[wire.OpRegister], owners*refreshes)
	})
}

// CON-50
func TestSilentOwnerCostsOneTimeoutForAllTopics(t *testing.T) {
	run(t, 1, func(s *stage) {
		sources := s.addTopics(16)
		s.askTopics(s.a1, sources, time.Second, 1).fails(engine.ErrEmpty)
		var healthy string
		for _, source := range sources {
			switch s.Owner(source.Topic, 0) {
			case s.b1:
				s.fill(source.Topic, 2) // it notifies a1, where nobody waits
			case s.a1:
				healthy = source.Topic
			}
		}
		s.Sleep(4 * hop)
		s.b1.Machine.Pause(time.Minute)

		began := s.World.Now()
		for range 3 {
			c := s.askTopics(s.a1, sources, long, 8)
			s.fill(healthy, 1)
			s.Equal(healthy, c.gets(1)[0].Topic)
		}
		s.Less(s.World.Now().Sub(began), 2*consume.CallBudget)
	})
}

// CON-50
func TestParkedRequestFollowsAPurge(t *testing.T) {
	run(t, 1, func(s *stage) {
		for _, m := range []*member{s.b1, s.a1} {
			c := s.askTopics(m, []consume.Source{{Topic: "t", Weight: 1}}, long, 1).parked()
			s.b1.Do(func(n *node.Node) {
				_, err := n.PurgeTopic("t")
				s.NoError(err)
			})
			s.Sleep(20 * hop)
			s.fill("t", 1)
			s.served(4*hop, c)
		}
	})
}

// The request would wake up by itself within WatchRefresh, but a stop must not wait for that.
func TestStopEndsAParkedRequestAtOnce(t *testing.T) { // CON-50
	run(t, 1, func(s *stage) {
		c := s.askTopics(s.b1, []consume.Source{{Topic: "t", Weight: 1}}, long, 1).parked()
		began := s.World.Now()
		s.b1.Stop()
		c.fails(engine.ErrClosed)
		s.Less(c.ended.Sub(began), waitqueue.WatchRefresh/4)
	})
}

// CON-50
func TestOwnerThatCannotNotifyIsPolled(t *testing.T) {
	run(t, 1, func(s *stage) {
		fake(s.b1, wire.OpRegister, &wire.Registered{Unreachable: true}, nil)
		c := s.askTopics(s.a1, []consume.Source{{Topic: "t", Weight: 1}}, long, 1).parked()
		s.fill("t", 1)
		s.served(time.Second, c)
	})
}

// CON-50
func TestHoldThatARequestHasNoRoomForIsPassedOn(t *testing.T) {
	run(t, 1, func(s *stage) {
		var local []consume.Source
		for _, source := range s.addTopics(8) {
			if s.Owner(source.Topic, 0) == s.a1 {
				local = append(local, source)
				s.fill(source.Topic, 1)
			}
		}
		s.Sleep(time.Second)
		held := s.askTopics(s.a1, local[:2], 0, 2).gets(2)
		first := s.askTopics(s.a1, slices.Clone(local[:2]), long, 1).parked()
		second := s.askTopics(s.a1, slices.Clone(local[:2]), long, 1).parked()
		s.a1.Do(func(n *node.Node) {
			for _, d := range held {
				s.NoError(n.Nack(d.Topic, d.Handle))
			}
		})
		s.served(hop, first, second)
		s.Zero(atOwner(s.a1, waitqueue.HoldLapsed))
		s.Equal(atOwner(s.a1, waitqueue.TokenSpent), atOwner(s.a1, waitqueue.HoldClaimed)+atOwner(s.a1, waitqueue.HoldPassed))
	})
}

// A notification can arrive after its sender has ceased to be an owner, as far as this node knows.
// No parked request claims it then, so they must not hand it to each other forever.
func TestNotificationOfAFormerOwnerIsReturned(t *testing.T) { // CON-50
	run(t, 1, func(s *stage) {
		first := s.askTopics(s.a1, []consume.Source{{Topic: "t", Weight: 1}}, long, 1).parked()
		second := s.askTopics(s.a1, []consume.Source{{Topic: "t", Weight: 1}}, long, 1).parked()
		s.a2.Do(func(n *node.Node) {
			notify := rpc.Call{Peer: s.a1.ID, Op: wire.OpNotify, Body: &wire.Hold{Topic: "t", ID: 1}}
			s.NoError(n.Calls().Call(notify, &wire.Notified{}))
		})
		s.Sleep(4 * hop)
		s.Zero(atHome(s.a1, consume.PassedOn))

		s.fill("t", 2)
		s.served(12*hop, first, second)
	})
}

// CON-50
func TestTopicOfASilentOwnerIsReported(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.b1.Machine.Pause(time.Minute)
		sources := []consume.Source{{Topic: "t", Weight: 1}}
		s.askTopics(s.a1, sources, 8*time.Second, 1).fails(engine.ErrEmpty)
		s.ErrorIs(sources[0].Err, private.ErrOwnerSilent)
	})
}

func TestWatchersCountAsConsumers(t *testing.T) {
	run(t, 1, func(s *stage) {
		c := s.askTopics(s.b1, []consume.Source{{Topic: "t", Weight: 1}}, time.Second, 1).parked()
		s.b1.Do(func(n *node.Node) {
			v, err := n.Engine.Describe("t")
			s.NoError(err)
			s.Equal(1, v.Parked)
		})
		c.fails(engine.ErrEmpty)
	})
}
