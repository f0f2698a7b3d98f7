package workload

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	clusternode "narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
)

// This file has what the workloads for durable leases, ordered topics, named messages and a steady
// load share: their faults, their way of calling a node, and their phases.

// serviceRun is the base of a workload that treats a cluster, or a single node, as a black box, and
// judges it by its responses. A workload that uses play, produceAt and consumeAt gets the history
// and every check of outside.go.
type serviceRun struct {
	*clusterRun
	history *recorder

	sent, accepted int // messages
	acked          int // successful acks
}

// service returns the feature that makes the plan that of a serviceRun, or "".
func (p *plan) service() feature {
	for _, f := range []feature{durableLeases, ordering, namedActions, steadyLoad} {
		if slices.Contains(p.Mix, string(f)) {
			return f
		}
	}
	return ""
}

// drawServiceFaults completes the plan of a serviceRun. Its wall clocks are off by up to skew.
func drawServiceFaults(w *sim.World, p *plan, skew time.Duration) {
	c := &clusterPlan{
		Net: healthyNet, Lag: 10 * time.Millisecond, Skew: skew,
		Outage: pick(w, time.Second, 5*time.Second, 8*time.Second),
	}
	p.Cluster, p.Latency = c, steadyLatency()
	// The guarantees can be checked only between faults, and Raft groups take longer to recover
	// from each, so they get fewer.
	gap := 8 * time.Second
	if p.Topics[0].Replicas > 1 {
		c.TailBytes, gap = pick(w, 8<<20, 1<<12), 15*time.Second
	}
	p.Crashes = max(1, int(p.Traffic/gap))
	c.Strikes = drawStrikes(w, slices.DeleteFunc(FaultNames(), p.excludes))
	if slices.Contains(c.Strikes, "full disk") {
		c.Features = append(c.Features, spaceFloor)
	}
	// Most of the code under test saves, recovers or hands over state, so every run gets the faults
	// that exercise it.
	c.Strikes = append(c.Strikes, "restart", "crash", pick(w, "disk", "disk", "torn write", "clock"))
	if p.Machines > 1 {
		c.Strikes = append(c.Strikes, "move", "move")
	}
}

func (f *clusterRun) newServiceRun() *serviceRun {
	s := &serviceRun{clusterRun: f, history: f.recorders[0]}
	f.service = s
	if f.quorum != nil {
		f.quorum.OnCommit = members(f).Committed
	}
	return s
}

// skewClocks sets the wall clocks apart at random.
func (s *serviceRun) skewClocks() {
	for _, n := range s.nodes {
		n.stepClock(pick[time.Duration](s.w, 0, 1, -1) * s.plan.Cluster.Skew)
	}
}

// heal ends the traffic and the faults, and waits until the cluster has recovered.
func (s *serviceRun) heal() {
	s.stopping = true
	s.clients.Wait()
	s.endFaults()
	s.awaitGroups()
	s.throttler.removeLimits(s.nodes[0])
}

// restart stops a node gracefully, and waits until it is back.
func (s *serviceRun) restart(n *node) { s.stopFor(s.w.Duration(0, 2*time.Second), n) }

// stopFor stops nodes gracefully, keeps them down for d, and waits until they are back. No fault
// may be active.
func (s *serviceRun) stopFor(d time.Duration, nodes ...*node) {
	until := s.e.Now().Add(d)
	var releases []func()
	for _, n := range nodes {
		releases = append(releases, n.keepDown())
		if !n.stopGracefully() {
			s.fail("INV-10", "%s did not stop gracefully within a minute", n)
		}
	}
	s.e.Sleep(until.Sub(s.e.Now()))
	callAll(releases)
	s.awaitReady()
}

// awaitGroups waits until every Raft group has all its replicas, and keeps them. No fault may be
// active.
func (s *serviceRun) awaitGroups() {
	s.await("REP-02", "a group lacks a copy despite having no faults", drainLimit, func() string {
		if !s.replicated() || s.staysComplete() {
			return ""
		}
		return s.incomplete()
	})
}

// staysComplete watches the groups for longer than it takes a leader to notice a loss. It returns
// false as soon as one lacks a current voter.
func (s *serviceRun) staysComplete() bool {
	for end := s.e.Now().Add(2 * time.Second); s.e.Now() < end; s.e.Sleep(100 * time.Millisecond) {
		if s.incomplete() != "" {
			return false
		}
	}
	return true
}

// call runs fn at any node.
func (s *serviceRun) call(fn func(*clusternode.Node) error) error {
	return s.callAt(s.anyNode(), fn)
}

func (s *serviceRun) callAt(at *node, fn func(*clusternode.Node) error) error {
	n := at.member
	if !at.inService() {
		return engine.ErrUnavailable
	}
	s.requests++
	s.spending.calls++
	s.checkRates()
	s.history.look()
	defer s.history.look()
	var err error
	if at.proc.Call("request", env.Forever, func() { err = fn(n) }) != sim.Done {
		return engine.ErrOutcomeUnknown
	}
	if errors.Is(err, metastore.ErrFailed) { // a single node's store, which now needs a restart
		at.failedChange(err)
	}
	return err
}

// insist retries a call until it succeeds, and fails the run after drainLimit. No fault may be
// active.
func (s *serviceRun) insist(what string, fn func(*clusternode.Node) error) {
	end := s.e.Now().Add(drainLimit)
	for err := s.call(fn); err != nil; err = s.call(fn) {
		if s.e.Now() > end {
			s.fail("AVL-01", "could not %s without faults: %v", what, err)
		}
		s.e.Sleep(500 * time.Millisecond)
	}
}

func (s *serviceRun) createTopic(spec engine.TopicSpec) {
	s.insist("create a topic", func(n *clusternode.Node) error {
		_, err := n.CreateTopic(spec)
		s.usage.note("CreateTopic", &spec, err)
		if errors.Is(err, engine.ErrTopicExists) {
			return nil
		}
		return err
	})
}

// produceAt makes one attempt to produce a batch, whose messages must name their topic.
func (s *serviceRun) produceAt(at *node, batch []engine.Message) error {
	accepted, end := s.producing(batch, s.replicated())
	defer end()
	s.spending.calls += len(batch)
	return s.callAt(at, func(n *clusternode.Node) error {
		err := send(s.queueOf(n), batch)
		s.logProduced(err, batch...)
		if err == nil {
			accepted()
		}
		return err
	})
}

// consumeAt leases up to count messages.
func (s *serviceRun) consumeAt(at *node, req *private.ConsumeRequest, count int) ([]*engine.Delivery, error) {
	var ds []*engine.Delivery
	err := s.callAt(at, func(n *clusternode.Node) (err error) {
		ds, err = s.queueOf(n).ConsumeBatch(req, count, nil)
		s.logDelivered("consume", ds...)
		return err
	})
	if err != nil {
		return nil, err
	}
	if len(ds) > count {
		s.fail("INV-28", "a consume of %d messages got %d", count, len(ds))
	}
	return ds, nil
}

// draft returns the next message for the first topic.
func (s *serviceRun) draft(size int) engine.Message {
	spec := s.plan.Topics[0]
	m := engine.Message{Topic: spec.Name}
	m.Payload = fmt.Appendf(nil, "m%09d %s", s.sent, strings.Repeat("x", size))
	if spec.Tracked || spec.DurableLeases || spec.Ordered {
		decorate(&m, s.sent)
	}
	s.sent++
	return m
}

// play starts the nodes and runs a script, which must leave the topics drained. It then checks that
// the nodes have released their resources. The epilogues run after that check, so they may leave
// messages behind.
func (s *serviceRun) play(script func(), epilogues ...func()) error {
	s.w.Go("script", func() {
		for _, n := range s.nodes {
			s.switchOn(n)
		}
		s.awaitReady()
		script()
		s.drainedPlan()
		s.checkRetainedState()
		callAll(epilogues)
		s.outlastDelays()
		s.w.Stop()
	})
	return s.w.Run(s.watch.limit(2*time.Hour + s.plan.Retention + s.delayTime()))
}

func (s *serviceRun) replicated() bool { return s.plan.hasReplicas() }
