package consume_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/consume"
	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/waitqueue"
	"narad/env"
	"narad/sim"
	"narad/sim/simcluster"
)

const (
	hop  = 20 * time.Millisecond // one-way latency between nodes; everything else is nearly instant
	long = 30 * time.Second
)

type member = simcluster.Member

// stage is a four-node cluster with the topic "t". Node b1 owns partition 0, b2 owns partition 1
// if there is one, and a1 and a2 are gateways.
type stage struct {
	*simcluster.Cluster
	*require.Assertions
	b1, b2, a1, a2 *member
	calls          map[wire.Op]int // completed calls, across all nodes
	dialled        map[*member][]env.Session
}

// dialLog records a member's outbound sessions.
type dialLog struct {
	env.Net
	s *stage
	m *member
}

func (d dialLog) Dial(node, addr string, until env.Instant) (env.Session, error) {
	session, err := d.Net.Dial(node, addr, until)
	if err == nil {
		d.s.dialled[d.m] = append(d.s.dialled[d.m], session)
	}
	return session, err
}

func run(t *testing.T, partitions int, script func(s *stage)) {
	runOn(t, engine.TopicSpec{Partitions: partitions}, script)
}

func runOn(t *testing.T, spec engine.TopicSpec, script func(s *stage)) {
	s := &stage{Assertions: require.New(t), calls: map[wire.Op]int{}}
	s.dialled = map[*member][]env.Session{}
	options := func(m *member, o *node.Options) { o.Net = dialLog{o.Net, s, m} }
	simcluster.Run(t, simcluster.Config{Nodes: 4, Options: options}, func(c *simcluster.Cluster) {
		s.Cluster = c
		spec.Name, spec.Visibility = "t", time.Hour
		c.Members[0].Create(spec)
		s.b1, s.b2 = c.Owner("t", 0), c.Owner("t", int32(spec.Partitions-1))
		gateways := c.Others(s.b1, s.b2)
		s.a1, s.a2 = gateways[0], gateways[1]
		for _, m := range c.Members {
			s.prepare(m)
		}
		c.World.Net().Configure(delay(hop))
		clear(s.calls)
		script(s)
	})
}

// prepare takes disk and dial latency out of the scripts.
func (s *stage) prepare(m *member) {
	m.Machine.SetLatency(sim.Latency{})
	m.Do(func(n *node.Node) {
		for _, peer := range s.Others(m) {
			s.NoError(n.Calls().Call(rpc.Call{Peer: peer.ID, Op: wire.OpPass, Body: &wire.Hold{}}, nil))
		}
		n.Calls().Observe(func(op wire.Op, _ time.Duration, _ error) { s.calls[op]++ })
	})
}

func delay(d time.Duration) sim.NetConfig { return sim.NetConfig{Delay: sim.Range{Min: d, Max: d}} }

// store commits n messages to a partition.
func (s *stage) store(partition int32, n int) {
	for range n {
		s.Owner("t", partition).Produce("t", partition, "m")
	}
	s.Sleep(time.Second)
}

// addMessages stores and leases n messages. The returned function releases some of them instantly.
func (s *stage) addMessages(partition int32, n int) (free func(n int)) {
	s.store(partition, n)
	owner := s.Owner("t", partition)
	ds := s.start(owner, &private.ConsumeRequest{Partition: engine.Pin(partition)}, n).gets(n)
	return func(n int) {
		owner.Do(func(at *node.Node) {
			for ; n > 0; n, ds = n-1, ds[1:] {
				s.NoError(at.Nack("t", ds[0].Handle))
			}
		})
	}
}

// consumer is an in-flight request.
type consumer struct {
	*private.ConsumeRequest
	s     *stage
	wait  func()
	ended env.Instant // 0 while in flight
	got   []*engine.Delivery
	err   error
}

func (s *stage) start(m *member, r *private.ConsumeRequest, count int) *consumer {
	return s.startFitting(m, r, count, nil)
}

// startFitting is like start, for a response of limited size.
func (s *stage) startFitting(m *member, r *private.ConsumeRequest, count int, fit func(*engine.Delivery) bool) *consumer {
	if r.Topic == "" {
		r.Topic = "t"
	}
	c := &consumer{ConsumeRequest: r, s: s}
	c.wait = m.Go(func(n *node.Node) {
		c.got, c.err = n.ConsumeBatch(r, count, fit)
		c.ended = s.World.Now()
	})
	return c
}

func (s *stage) ask(m *member, wait time.Duration, count int) *consumer {
	return s.start(m, &private.ConsumeRequest{Wait: wait}, count)
}

// park starts a consumer and waits until its tokens are registered.
func (s *stage) park(m *member) *consumer { return s.ask(m, long, 1).parked() }

func (c *consumer) parked() *consumer {
	c.s.Sleep(7 * hop)
	c.s.Zero(c.ended, "the consumer is not parked: %v", c.err)
	return c
}

func (c *consumer) gets(n int) []*engine.Delivery {
	c.wait()
	c.s.NoError(c.err)
	c.s.Len(c.got, n)
	return c.got
}

func (c *consumer) fails(err error) {
	c.wait()
	c.s.ErrorIs(c.err, err)
}

// served requires that each consumer receives one message within the given time.
func (s *stage) served(within time.Duration, consumers ...*consumer) {
	began := s.World.Now()
	for _, c := range consumers {
		c.gets(1)
		s.LessOrEqual(c.ended.Sub(began), within+hop/2)
	}
}

// leases returns the number of live leases on partition 0.
func (s *stage) leases() (n int) {
	s.b1.Do(func(at *node.Node) {
		v, err := at.Engine.Describe("t")
		s.NoError(err)
		n = v.Partitions[0].Leases
	})
	return n
}

// atOwner counts the steps of one kind in a member's wait queues.
func atOwner(m *member, step waitqueue.Step) (n int) {
	for _, v := range simcluster.EventsOf[event.Token](m) {
		if v.Event.Step == step {
			n++
		}
	}
	return n
}

// atHome counts the steps of one kind that a member took on behalf of its own consumers.
func atHome(m *member, step consume.Step) (n int) {
	for _, v := range simcluster.EventsOf[consume.Event](m) {
		if v.Step == step {
			n++
		}
	}
	return n
}

// fake replaces an operation's handler with a fixed response.
func fake(m *member, op wire.Op, reply wire.Message, err error) {
	m.Node.Calls().Handle(op, rpc.Inline, func(*rpc.Request) (wire.Message, error) { return reply, err })
}

// loseTokens makes an owner silently forget all tokens.
func loseTokens(m *member) {
	m.Do(func(n *node.Node) { n.Engine.DropTokens(func(string) bool { return true }) })
}
