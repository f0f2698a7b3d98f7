package main

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/cluster/health"
	"narad/internal/testutil/testcluster"
)

// processes is a cluster of real servers owned by one test. A loaded machine may cause an election
// at any time, so its methods retry.
type processes struct {
	*testcluster.Cluster
	t    *testing.T
	sent map[string][]string // accepted but undelivered payloads, by topic
}

func newProcesses(t *testing.T, nodes int, env ...string) *processes {
	binary := buildBinary(t)
	c, err := testcluster.New(testcluster.Config{Binary: binary, Dir: t.TempDir(), Nodes: nodes, Env: env})
	require.NoError(t, err)
	t.Cleanup(func() {
		c.Close()
		for _, n := range c.Nodes {
			if t.Failed() && n.Process() != nil {
				t.Logf("log of %s:\n%s", n.ID, n.Process().Log())
			}
		}
	})
	return &processes{c, t, map[string][]string{}}
}

func (c *processes) start(nodes ...*testcluster.Node) {
	c.t.Helper()
	require.NoError(c.t, testcluster.StartAll(nodes...))
}

func (c *processes) add() *testcluster.Node {
	n, err := c.Add()
	require.NoError(c.t, err)
	return n
}

// until calls try until it succeeds.
func (c *processes) until(try func() error) {
	c.t.Helper()
	err := try()
	for end := time.Now().Add(testcluster.Timeout); err != nil && time.Now().Before(end); err = try() {
		time.Sleep(50 * time.Millisecond)
	}
	require.NoError(c.t, err)
}

func unless(ok bool, problem any) error {
	if ok {
		return nil
	}
	return fmt.Errorf("not yet: %+v", problem)
}

func (c *processes) at(n *testcluster.Node) *client.Client {
	api, err := client.New(n.URL(), client.Options{Attempts: 1, Timeout: testcluster.Timeout})
	require.NoError(c.t, err)
	c.t.Cleanup(api.Close)
	return api
}

// command retries a command line until it exits with status and its output contains text.
func (c *processes) command(n *testcluster.Node, line string, status int, text string) {
	c.t.Helper()
	c.until(func() error {
		r := narad("", append(strings.Fields(line), "--server", n.URL())...)
		return unless(r.status == status && strings.Contains(r.stdout+r.stderr, text), r)
	})
}

func (c *processes) healthy(n *testcluster.Node) {
	c.t.Helper()
	c.command(n, "cluster status", exitOK, "The cluster is healthy.")
}

// members waits until n's member list satisfies ok.
func (c *processes) members(n *testcluster.Node, ok func([]health.Member) bool) {
	c.t.Helper()
	c.until(func() error {
		var list health.Cluster
		body, err := n.Get(membersPath)
		err = errors.Join(err, json.Unmarshal([]byte(body), &list))
		return errors.Join(err, unless(ok(list.Members), body))
	})
}

// leaderFirst returns the nodes, starting with the leader.
func (c *processes) leaderFirst() []*testcluster.Node {
	at := 0
	c.members(c.Nodes[0], func(all []health.Member) bool {
		at = slices.IndexFunc(all, func(m health.Member) bool { return m.Leader })
		return at >= 0 && len(all) == len(c.Nodes)
	})
	return slices.Concat(c.Nodes[at:], c.Nodes[:at])
}

// create creates a topic and returns how long it took.
func (c *processes) create(n *testcluster.Node, topic string, partitions int) time.Duration {
	c.t.Helper()
	api, began := c.at(n), time.Now()
	c.until(func() error {
		spec := client.TopicSpec{Name: topic, Partitions: partitions, VisibilityMs: 5000}
		_, err := api.CreateTopic(c.t.Context(), spec)
		return unless(err == nil || errors.Is(err, client.ErrExists), err)
	})
	return time.Since(began)
}

// describe fetches a topic from n, failing immediately if n does not know it.
func (c *processes) describe(n *testcluster.Node, name string) (topic client.Topic) {
	c.t.Helper()
	api := c.at(n)
	c.until(func() (err error) {
		topic, err = api.Topic(c.t.Context(), name)
		require.NotErrorIs(c.t, err, client.ErrNotFound, "%s at %s", name, n.ID)
		return err
	})
	return topic
}

// partitionOf returns a partition that n owns.
func (c *processes) partitionOf(n *testcluster.Node, topic string) int {
	c.t.Helper()
	stats := c.describe(n, topic).PartitionStats
	at := slices.IndexFunc(stats, func(p client.PartitionStats) bool { return p.Owner == n.ID })
	require.GreaterOrEqual(c.t, at, 0, "%s owns nothing of %s", n.ID, topic)
	return at
}

// produce sends one message to each of the partitions.
func (c *processes) produce(n *testcluster.Node, topic string, partitions ...int) {
	c.t.Helper()
	api := c.at(n)
	for _, p := range partitions {
		payload := fmt.Sprintf("from %s to %d: %s", n.ID, p, rand.Text())
		m := client.Outgoing{Topic: topic, Partition: &p, Payload: []byte(payload)}
		c.until(func() error { return api.Produce(c.t.Context(), m) })
		c.sent[topic] = append(c.sent[topic], payload)
	}
}

// drain consumes and acks until every accepted message has been delivered.
func (c *processes) drain(n *testcluster.Node, topic string) {
	c.t.Helper()
	api := c.at(n)
	c.until(func() error {
		batch, err := api.ConsumeBatch(c.t.Context(), topic, client.ConsumeOptions{})
		for _, m := range batch {
			_ = api.Ack(c.t.Context(), topic, m.Handle) // the lease may have expired
			came := func(payload string) bool { return payload == string(m.Payload) }
			c.sent[topic] = slices.DeleteFunc(c.sent[topic], came)
		}
		return errors.Join(err, unless(len(c.sent[topic]) == 0, c.sent[topic]))
	})
}
