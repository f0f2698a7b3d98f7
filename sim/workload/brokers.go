package workload

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	clusternode "narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/quorum"
)

// brokers are the nodes of a run with durable leases, an ordered topic or a steady load. A workload
// that uses play, produceAt and consumeAt gets every check that needs no model; see outside.go.
type brokers struct {
	*run
	servers []*server
	quorum  *quorum.Quorum // nil for a single node

	sent, accepted int // messages
	acked          int // successful acks
}

// server is a machine, and its node while that is open.
type server struct {
	m    *sim.Machine
	node *clusternode.Node
	host *node // for the checks
}

// newBrokers adds the plan's machines, and sets the wall clock of each forward by its skew.
func (r *run) newBrokers(skew func(machine int) time.Duration) *brokers {
	b := &brokers{run: r}
	r.brokers, r.deliveries.SteadyClocks = b, true
	var machines []*sim.Machine
	for i := range r.plan.Machines {
		m := r.w.Machine(fmt.Sprint("n", i+1), sim.MachineConfig{Latency: calm(), RatePPM: r.rate()})
		m.JumpWall(skew(i))
		machines = append(machines, m)
		host := r.newNode(m)
		m.OnCall = host.beforeFileCall
		b.servers = append(b.servers, &server{m: m, host: host})
	}
	if len(machines) > 1 {
		b.quorum = quorum.New(r.w, machines...)
	}
	return b
}

// start opens a server's node in a new process.
func (b *brokers) start(s *server) {
	opened, h := b.e.NewEvent(), s.host
	h.boots++
	h.stopping, h.faulted = false, false
	h.proc = s.m.Boot(func(e *env.Env) {
		var o clusternode.Options
		o.Engine = engine.Options{
			Env: e.WithLimitDivisor(b.plan.LimitDivisor),

			CommitInterval: b.plan.Interval, TickInterval: b.plan.Tick,
			LedgerEntries: b.plan.Tracked.Entries, SegmentBytes: b.plan.Segment,
			IdleAfter: b.plan.IdleAfter, WALSegmentBytes: b.plan.WALSegment,
			Listener: h.listen(h.check.ListenCoarse()), Coarse: true,
		}
		h.observe(&o)
		if b.plan.expiresEarly() {
			o.Engine.RetentionInterval = time.Second
		}
		if c := b.plan.Cluster; c != nil {
			o.AckWindow = c.AckWindow
		}
		if b.quorum != nil {
			o.Store, o.Net, o.Expected = b.quorum.Open(s.m), s.m.Net(), len(b.servers)
		}
		n, err := clusternode.Open("data", o)
		if err != nil {
			b.fail("INV-02", "%s failed to start: %v", s.m.Name(), err)
			return
		}
		s.node, h.member, h.engine = n, n, n.Engine
		s.m.Mark(phaseServing)
		opened.Set()
	})
	opened.Wait()
}

// restart stops a server gracefully, and starts it again after a while.
func (b *brokers) restart(s *server) {
	b.stop(s)
	b.e.Sleep(b.w.Duration(0, 2*time.Second))
	b.start(s)
}

func (b *brokers) stop(s *server) {
	n, proc := s.node, s.m.Process()
	s.node, s.host.engine, s.host.stopping = nil, nil, true
	proc.Call("stop", env.Forever, func() {
		if q := b.served[n.Engine]; q != nil {
			q.Drain()
		}
		if err := n.Close(); err != nil {
			b.fail("INV-10", "%s failed to stop: %v", s.m.Name(), err)
		}
		if b.quorum != nil {
			n.Store().Close()
		}
		s.host.check.Stopped()
	})
	proc.Wait()
	b.stops++
}

// reboot ends a server's process with kill, and starts it again.
func (b *brokers) reboot(s *server, kill func()) {
	proc := s.m.Process()
	s.node = nil
	kill()
	proc.Wait()
	s.m.ClearFaults()
	b.start(s)
}

// awaitGroups waits until every group has had three current voters for longer than it takes a
// leader to notice a loss.
func (b *brokers) awaitGroups() {
	began := b.e.Now()
	for since := began; b.e.Now() < since.Add(2*time.Second); b.e.Sleep(100 * time.Millisecond) {
		complete := 0
		for _, s := range b.servers {
			for _, g := range s.node.Groups() {
				if g.Complete {
					complete++
				}
			}
		}
		if complete != metastore.Groups {
			since = b.e.Now()
		}
		if b.e.Now() > began.Add(drainLimit) {
			b.fail("REP-02", "only %d groups are complete despite having no faults", complete)
		}
	}
}

// move asks for a partition to be moved to a server. It does not matter if that is refused.
func (b *brokers) move(to *server) {
	spec := b.plan.Topics[0]
	partition := int32(b.w.Choose(spec.Partitions))
	_ = b.call(func(n *clusternode.Node) error {
		return n.Store().Propose(func(s *metastore.State) (metastore.Change, error) {
			t, _ := s.Topic(spec.Name)
			at := metastore.PartitionEpoch{
				Topic: t.Name, Incarnation: t.ID, Partition: partition,
				Epoch: s.Placement(t.Name).Of(partition).Epoch,
			}
			return metastore.SetTarget(at, to.m.Name()), nil
		})
	})
}

// call runs fn at any server.
func (b *brokers) call(fn func(*clusternode.Node) error) error {
	return b.callAt(pick(b.w, b.servers...), fn)
}

func (b *brokers) callAt(s *server, fn func(*clusternode.Node) error) error {
	n := s.node
	if n == nil {
		return engine.ErrUnavailable
	}
	b.requests++
	b.spending.calls++
	b.checkRates()
	var err error
	if s.m.Process().Call("request", env.Forever, func() { err = fn(n) }) != sim.Done {
		return engine.ErrOutcomeUnknown
	}
	return err
}

// insist repeats a call until it succeeds.
func (b *brokers) insist(what string, fn func(*clusternode.Node) error) {
	end := b.e.Now().Add(drainLimit)
	for err := b.call(fn); err != nil; err = b.call(fn) {
		if b.e.Now() > end {
			b.fail("AVL-01", "could not %s without faults: %v", what, err)
		}
		b.e.Sleep(500 * time.Millisecond)
	}
}

func (b *brokers) createTopic(spec engine.TopicSpec) {
	b.insist("create a topic", func(n *clusternode.Node) error {
		_, err := n.CreateTopic(spec)
		b.usage.note("CreateTopic", &spec, err)
		if errors.Is(err, engine.ErrTopicExists) {
			return nil
		}
		return err
	})
}

// produceAt makes one attempt to produce a batch, whose messages must name their topic.
func (b *brokers) produceAt(s *server, batch []engine.Message) error {
	accepted, end := b.producing(batch, b.replicated())
	defer end()
	b.spending.calls += len(batch)
	return b.callAt(s, func(n *clusternode.Node) error {
		err := send(b.queueOf(n), batch)
		b.logProduced(err, batch...)
		if err == nil {
			accepted()
		}
		return err
	})
}

// consumeAt leases up to count messages, and checks them.
func (b *brokers) consumeAt(s *server, req *private.ConsumeRequest, count int) ([]*engine.Delivery, error) {
	asked, visibility := b.e.Now(), cmp.Or(req.Visibility, b.plan.Topics[0].Visibility)
	// Any receipt may shorten a lease, and a restart may end that of a dead letter.
	if b.uses(durableLeases) || b.uses(ordering) && req.Visibility == 0 {
		visibility = 0
	}
	var ds []*engine.Delivery
	err := b.callAt(s, func(n *clusternode.Node) (err error) {
		ds, err = b.queueOf(n).ConsumeBatch(req, count, nil)
		b.logDelivered("consume", ds...)
		return err
	})
	if err != nil {
		return nil, err
	}
	if len(ds) > count {
		b.fail("INV-28", "a consume of %d messages got %d", count, len(ds))
	}
	for _, d := range ds {
		b.verify(b.deliveries.Received(d, asked, visibility))
	}
	return ds, nil
}

// draft returns the next message for the first topic.
func (b *brokers) draft(size int) engine.Message {
	spec := b.plan.Topics[0]
	m := engine.Message{Topic: spec.Name}
	m.Payload = fmt.Appendf(nil, "m%09d %s", b.sent, strings.Repeat("x", size))
	if spec.Tracked || spec.DurableLeases || spec.Ordered {
		decorate(&m, b.sent)
	}
	b.sent++
	return m
}

// play runs a script, which must leave the topics drained, and checks what the nodes then keep.
// The epilogues may leave anything.
func (b *brokers) play(script func(), epilogues ...func()) error {
	b.w.Go("script", func() {
		script()
		b.checkRetainedState()
		callAll(epilogues)
		b.outlastDelays()
		b.w.Stop()
	})
	return b.w.Run(b.watch.limit(2*time.Hour + b.delayTime()))
}

func (b *brokers) replicated() bool { return b.plan.Topics[0].Replicas > 1 }
