package consume_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/consume"
	"narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/internal/testutil/testsize"
	"narad/sim/simcluster"
)

// history is what the clients of a tracked topic were told. Messages are numbered as they are sent.
type history struct {
	accepted  []env.Instant
	delivered map[int]env.Instant // each message's first delivery
	consumes  [][]consumed        // by worker
}

// consumed is a consume that returned first deliveries.
type consumed struct {
	began, ended env.Instant
	oldest       int // message
}

// The bounds of RTY-15. A consume overtakes a waiting message if all that it returns was accepted
// at least overtakeMargin later; the margin also covers the dispatcher's batching.
const (
	overtakeMargin   = 150 * time.Millisecond
	overtakeConsumes = 3
	overtakeTime     = 200 * time.Millisecond
)

// checkOvertaking returns an error if a worker overtakes a message more than overtakeConsumes
// times, not counting the first overtakeTime for which it does so.
func (h *history) checkOvertaking() error {
	for m, accepted := range h.accepted {
		for worker, consumes := range h.consumes {
			first, times := env.Forever, 0
			for _, c := range consumes {
				if c.ended >= h.delivered[m] || h.accepted[c.oldest].Sub(accepted) < overtakeMargin {
					continue
				}
				first = min(first, c.began)
				if c.began.Sub(first) >= overtakeTime {
					times++
				}
			}
			if times > overtakeConsumes {
				return fmt.Errorf("RTY-15: worker %d overtook message %d with %d consumes", worker, m, times)
			}
		}
	}
	return nil
}

// RTY-15: producers send faster than the workers consume, each worker stays with one node, and some
// jobs always fail.
func TestOvertakingIsBounded(t *testing.T) {
	for i := range testsize.Pick(1, 12, 40, 2000) {
		seed := testsize.Seed() + uint64(i)
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{Nodes: 4, Seed: seed, Limit: 5 * time.Minute}, func(c *simcluster.Cluster) {
				require.NoError(t, overload(c, rand.New(rand.NewPCG(seed, 0))).checkOvertaking())
			})
		})
	}
}

func overload(c *simcluster.Cluster, r *rand.Rand) *history {
	const messages = 300
	partitions := 2 + r.IntN(5)
	spec := engine.TopicSpec{Name: "t", Partitions: partitions, Visibility: time.Hour, Tracked: true}
	spec.Replicas = 1 + 2*r.IntN(2)
	c.Members[0].Create(spec)
	c.Sleep(5 * time.Second)
	c.World.Net().Configure(delay(time.Duration(r.IntN(3000)) * time.Microsecond))
	anyNode := func() *member { return c.Members[r.IntN(len(c.Members))] }

	h := &history{delivered: map[int]env.Instant{}, consumes: make([][]consumed, 1+r.IntN(3))}
	var workers []func()
	for w := range h.consumes {
		count, pace := 1+r.IntN(4), time.Duration(20<<r.IntN(6))*time.Millisecond
		workers = append(workers, anyNode().Go(func(n *node.Node) {
			for len(h.delivered) < messages {
				h.work(c, n, w, count)
				c.World.Env().Sleep(pace)
			}
		}))
	}
	for len(h.accepted) < messages {
		// Skew the load, so that taking turns is not enough.
		partition, at := int32(r.IntN(1+r.IntN(partitions))), anyNode()
		h.accepted = append(h.accepted, c.World.Now())
		m := len(h.accepted) - 1
		at.Produce("t", partition, strconv.Itoa(m))
		h.accepted[m] = c.World.Now()
		c.Sleep(time.Duration(r.IntN(10)) * time.Millisecond)
	}
	for _, wait := range workers {
		wait()
	}
	return h
}

// work makes one consume, and acks what it gets, except for every 50th message.
func (h *history) work(c *simcluster.Cluster, n *node.Node, worker, count int) {
	got := consumed{began: c.World.Now(), oldest: -1}
	ds, err := n.ConsumeBatch(&private.ConsumeRequest{Topic: "t", Wait: time.Second}, count, nil)
	if errors.Is(err, engine.ErrEmpty) {
		return
	}
	require.NoError(c.T, err)
	got.ended = c.World.Now()
	for _, d := range ds {
		m, _ := strconv.Atoi(string(d.Payload))
		if d.DeliveryCount == 1 {
			h.delivered[m] = got.ended
			if got.oldest < 0 || m < got.oldest {
				got.oldest = m
			}
		}
		settle := n.Ack
		if m%50 == 0 {
			settle = n.Nack
		}
		require.NoError(c.T, settle("t", d.Handle))
	}
	if got.oldest >= 0 {
		h.consumes[worker] = append(h.consumes[worker], got)
	}
}

// CON-02, RTY-15: a job that keeps failing hides another node's messages, unless the consume asks
// for fairness.
func TestFairConsumeOfAPlainTopic(t *testing.T) {
	for fair, want := range map[bool]int{false: 0, true: 10} {
		run(t, 2, func(s *stage) {
			s.store(0, 1)
			s.store(1, 10)
			remote := 0
			for range 25 {
				d := s.start(s.b1, &private.ConsumeRequest{Fair: fair}, 1).gets(1)[0]
				if d.Partition == 1 {
					remote++
				} else {
					s.NoError(s.b1.Try(func(n *node.Node) error { return n.Nack("t", d.Handle) }))
				}
				s.Sleep(hop)
			}
			s.Equal(want, remote)
		})
	}
}

// LIM-05: a consume that does not wait gets its permit from the grantor, wherever the two are.
func TestPollsFetchTheirPermits(t *testing.T) {
	for partition := range int32(2) {
		run(t, 2, func(s *stage) {
			s.store(partition, 10)
			s.NoError(s.b1.Try(func(n *node.Node) error {
				_, err := n.AlterTopic("t", engine.TopicPatch{Rate: &engine.Rate{N: 10, Per: time.Second}})
				return err
			}))
			for range 5 {
				for _, at := range []*member{s.b1, s.b2} {
					s.Sleep(time.Second)
					s.start(at, &private.ConsumeRequest{}, 1).gets(1)
				}
			}
		})
	}
}

// LIM-03: weights hold across nodes without a limit, wherever the consumes arrive.
func TestWeightsHoldAcrossNodes(t *testing.T) {
	for _, at := range [][]int{{0}, {1}, {2}, {0, 1, 2}, {0, 1, 2, 2, 1}} {
		simcluster.Run(t, simcluster.Config{Nodes: 3, Seed: 1, Limit: time.Minute}, func(c *simcluster.Cluster) {
			c.Members[0].Create(engine.TopicSpec{Name: "t", Partitions: 3, Weights: map[string]int{"critical": 5}})
			c.Sleep(5 * time.Second)
			for i := range int32(400) {
				key := []string{"critical", "bulk"}[i%2]
				m := engine.Message{Topic: "t", Partition: engine.Pin(i % 2), Key: []byte(key), Payload: []byte("m")}
				require.NoError(t, c.Members[0].Try(func(n *node.Node) error { return n.Produce(m) }))
			}
			c.Sleep(time.Second)

			const warmUp = 30 // until every node has the others' reports
			byKey := map[string]int{}
			for i := range warmUp + 120 {
				require.NoError(t, c.Members[at[i%len(at)]].Try(func(n *node.Node) error {
					d, err := n.Consume(&private.ConsumeRequest{Topic: "t"})
					if err == nil && i >= warmUp {
						byKey[string(d.Key)]++
					}
					return err
				}))
				c.Sleep(time.Millisecond)
			}
			// Waits that differ by less than a network delay may be served in either order.
			require.InDelta(t, 100, byKey["critical"], 8, "at %v: %v", at, byKey)
		})
	}
}

// Nodes that each have consumers, and messages of the same age, forward nothing.
func TestEvenlyServedNodesKeepTheirMessages(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		runOn(t, engine.TopicSpec{Partitions: 2, Tracked: tracked}, func(s *stage) {
			for range 40 {
				s.b1.Produce("t", 0, "m")
				s.b2.Produce("t", 1, "m")
			}
			s.Sleep(time.Second)
			for range 30 {
				for _, at := range []*member{s.b1, s.b2} {
					s.Empty(s.start(at, &private.ConsumeRequest{Fair: true}, 1).gets(1)[0].Peer)
				}
				s.Sleep(hop)
			}
		})
	}
}

// An owner that reported older messages and then fell silent delays one consume.
func TestSilentOwnerIsLeftOut(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 2, Tracked: true}, func(s *stage) {
		s.store(1, 1)
		s.store(0, 20)
		s.ask(s.b1, 0, 1).gets(1)
		s.Sleep(3 * hop)
		s.b2.Machine.Pause(time.Minute)
		took := s.Took(func() {
			for range 19 {
				s.ask(s.b1, 0, 1).gets(1)
				s.Sleep(10 * hop)
			}
		})
		s.InDelta(19*10*hop+consume.CallBudget, took, float64(hop))
	})
}

// An owner that has restarted is served again although this node's consumers never run dry.
func TestRestartedOwnerIsSoonServedAgain(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 2, Tracked: true}, func(s *stage) {
		s.store(1, 1)
		s.store(0, 100)
		s.b2.Stop()
		s.ask(s.b1, 0, 1).gets(1)
		s.Sleep(5 * hop)
		s.b2.Start()
		took := s.Took(func() {
			for s.ask(s.b1, 0, 1).gets(1)[0].Partition == 0 {
				s.Sleep(3 * hop)
			}
		})
		s.Less(took, time.Second)
	})
}

// A distant owner with older messages is served, but takes only a fifth of a consumer's time.
func TestDistantOwnerDoesNotHoldUpTheOthers(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 2, Tracked: true}, func(s *stage) {
		s.store(1, 100)
		s.store(0, 500)
		s.World.Net().Configure(delay(100 * time.Millisecond))
		var from [2]int
		for end := s.World.Now().Add(10 * time.Second); s.World.Now() < end; s.Sleep(hop) {
			from[s.ask(s.b1, 0, 1).gets(1)[0].Partition]++
		}
		s.InDelta(400, from[0], 20)
		s.InDelta(10, from[1], 2)
	})
}

// CON-01: an owner whose round trip exceeds the budget of a call is not taken for an empty one.
func TestDistantOwnerIsConsumed(t *testing.T) {
	for _, roundTrip := range []time.Duration{600 * time.Millisecond, 1500 * time.Millisecond} {
		for _, wait := range []time.Duration{0, time.Second, 5 * time.Second} {
			run(t, 2, func(s *stage) {
				s.store(1, 5)
				s.World.Net().Configure(delay(roundTrip / 2))
				got := 0
				s.Await("all messages", time.Minute, func() bool {
					c := s.ask(s.b1, wait, 1)
					c.wait()
					got += len(c.got)
					return got == 5
				})
			})
		}
	}
}
