// Package simcluster runs scripts on real nodes in the simulator. Time is virtual and
// there are no random faults; a script injects its own.
//
// This package is not a stable API.
package simcluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/fanout"
	"narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/quorum"
)

// Config describes a cluster.
type Config struct {
	Nodes int // default 3
	Seed  uint64
	Limit time.Duration // virtual time limit; default 24 hours
	// Options, if set, adjusts a member's options before each start.
	Options func(m *Member, o *node.Options)
}

// Cluster is the environment of one script.
type Cluster struct {
	T       testing.TB
	World   *sim.World
	Quorum  *quorum.Quorum
	Members []*Member // n1, n2, …
	config  Config
}

// Member is one machine and the node that runs on it.
type Member struct {
	ID      string
	Machine *sim.Machine
	Node    *node.Node // from the latest start; use it only inside Do or Go
	Events  []any      // engine and node events, across all restarts

	cluster *Cluster
	store   *quorum.Store
}

// Run starts a cluster, waits until all nodes are ready, and runs script as a simulated task.
func Run(t testing.TB, config Config, script func(c *Cluster)) {
	t.Helper()
	c := &Cluster{T: t, World: sim.New(sim.Options{Seed: config.Seed}), config: config}
	var founders []*sim.Machine
	for range cmp.Or(config.Nodes, 3) {
		founders = append(founders, c.Add().Machine)
	}
	c.Quorum = quorum.New(c.World, founders...)
	c.World.Go("script", func() {
		for _, m := range c.Members {
			m.Start()
		}
		for _, m := range c.Members {
			m.AwaitReady()
		}
		script(c)
		c.World.Stop()
	})
	require.NoError(t, c.World.Run(cmp.Or(config.Limit, 24*time.Hour)))
}

// Add adds a machine with an empty disk. It joins the cluster when it is started.
func (c *Cluster) Add() *Member {
	latency := sim.DefaultLatency()
	latency.Stalls = 0
	m := &Member{ID: fmt.Sprintf("n%d", len(c.Members)+1), cluster: c}
	m.Machine = c.World.Machine(m.ID, sim.MachineConfig{Latency: latency})
	c.Members = append(c.Members, m)
	return m
}

// Member returns the member with the given ID.
func (c *Cluster) Member(id string) *Member {
	return c.Members[slices.IndexFunc(c.Members, func(m *Member) bool { return m.ID == id })]
}

// Others returns all members but the given ones.
func (c *Cluster) Others(except ...*Member) []*Member {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m *Member) bool {
		return slices.Contains(except, m)
	})
}

// Leader waits for a leader and returns it.
func (c *Cluster) Leader() *Member {
	c.T.Helper()
	c.Await("a leader", time.Minute, func() bool { return c.Quorum.Leader() != "" })
	return c.Member(c.Quorum.Leader())
}

// Owner returns the owner of a partition.
func (c *Cluster) Owner(topic string, partition int32) *Member {
	return c.Member(c.Quorum.State().Placement(topic).Of(partition).Owner)
}

// Sleep lets virtual time pass. Call it only from the outer world's tasks, not inside Do.
func (c *Cluster) Sleep(d time.Duration) { c.World.Env().Sleep(d) }

// Took returns the virtual time that fn takes.
func (c *Cluster) Took(fn func()) time.Duration {
	start := c.World.Now()
	fn()
	return c.World.Now().Sub(start)
}

// Await polls until done returns true and reports how long that took. It fails the test after
// limit.
func (c *Cluster) Await(what string, limit time.Duration, done func() bool) time.Duration {
	c.T.Helper()
	start := c.World.Now()
	for !done() {
		require.Less(c.T, c.World.Now().Sub(start), limit, "waiting for %s", what)
		c.Sleep(10 * time.Millisecond)
	}
	return c.World.Now().Sub(start)
}

// Start opens the node in a new process. It does not wait for other nodes.
func (m *Member) Start() {
	m.cluster.T.Helper()
	require.NoError(m.cluster.T, m.TryStart())
}

// TryStart is like Start, but returns the error with which the node has refused to open.
func (m *Member) TryStart() error {
	c := m.cluster
	c.T.Helper()
	var err error
	opened := c.World.Env().NewEvent()
	m.Machine.Boot(func(e *env.Env) {
		m.store = c.Quorum.Open(m.Machine)
		var o node.Options
		o.Engine.Env = e
		o.Store = m.store
		o.Net = m.Machine.Net()
		o.Engine.Listener = func(v engine.Event) { m.Events = append(m.Events, v) }
		o.Listener = func(v cluster.Event) { m.Events = append(m.Events, v) }
		o.Fanout.Event = func(v fanout.Event) { m.Events = append(m.Events, v) }
		if c.config.Options != nil {
			c.config.Options(m, &o)
		}
		m.Node, err = node.Open("data", o)
		opened.Set()
	})
	require.True(c.T, opened.WaitUntil(c.World.Now().Add(time.Minute)), "%s did not open", m.ID)
	return err
}

// AwaitReady waits until the node is ready.
func (m *Member) AwaitReady() {
	m.cluster.T.Helper()
	m.cluster.Await(m.ID+" to be ready", time.Minute, func() bool {
		return m.Try((*node.Node).Ready) == nil
	})
}

// Stop stops the node gracefully and fails the test if it leaks a task.
func (m *Member) Stop() {
	c := m.cluster
	c.T.Helper()
	p := m.Machine.Process()
	require.NoError(c.T, m.Try(func(n *node.Node) error {
		return errors.Join(n.Close(), m.store.Close())
	}))
	require.True(c.T, p.WaitUntil(c.World.Now().Add(time.Minute)), "%s leaked tasks", m.ID)
}

// Kill crashes the node's process.
func (m *Member) Kill() {
	p := m.Machine.Process()
	m.Machine.CrashProcess()
	p.Wait()
}

// Do runs fn as a task of the node and fails the test if the node dies first.
func (m *Member) Do(fn func(n *node.Node)) {
	m.cluster.T.Helper()
	if m.Machine.Process().Call("request", env.Forever, func() { fn(m.Node) }) != sim.Done {
		m.cluster.T.Fatalf("%s died during a request", m.ID)
	}
}

// Try is like Do but returns fn's error.
func (m *Member) Try(fn func(n *node.Node) error) (err error) {
	m.cluster.T.Helper()
	m.Do(func(n *node.Node) { err = fn(n) })
	return err
}

// Go starts fn as a task of the node. wait returns when fn or the process has ended.
func (m *Member) Go(fn func(n *node.Node)) (wait func()) {
	w := m.cluster.World
	// A restart replaces both, and fn belongs to the current ones.
	p, n := m.Machine.Process(), m.Node

	done := w.Env().NewEvent()
	w.Go("client", func() {
		p.Call("request", env.Forever, func() { fn(n) })
		done.Set()
	})
	return done.Wait
}

// Create creates a topic through this node.
func (m *Member) Create(spec engine.TopicSpec) (t metastore.Topic) {
	m.cluster.T.Helper()
	require.NoError(m.cluster.T, m.Try(func(n *node.Node) (err error) {
		t, err = n.CreateTopic(spec)
		return err
	}))
	return t
}

// Produce produces a message through this node.
func (m *Member) Produce(topic string, partition int32, payload string) {
	m.cluster.T.Helper()
	message := engine.Message{Topic: topic, Partition: engine.Pin(partition), Payload: []byte(payload)}
	require.NoError(m.cluster.T, m.Try(func(n *node.Node) error { return n.Produce(message) }))
}

// Consume asks this node for a message.
func (m *Member) Consume(
	topic string, partition int32, wait time.Duration,
) (d *engine.Delivery, err error) {
	m.Do(func(n *node.Node) {
		d, err = n.Consume(&private.ConsumeRequest{
			Topic:     topic,
			Partition: engine.Pin(partition),
			Wait:      wait,
		})
	})
	return d, err
}

// Ack acks a message through this node.
func (m *Member) Ack(d *engine.Delivery) error {
	return m.Try(func(n *node.Node) error { return n.Ack(d.Topic, d.Handle) })
}

// EventsOf returns the events of one type that a member has emitted.
func EventsOf[T any](m *Member) (found []T) {
	for _, v := range m.Events {
		if v, ok := v.(T); ok {
			found = append(found, v)
		}
	}
	return found
}
