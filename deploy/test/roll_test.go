//go:build integration

package test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
)

// A rolling update of the chart keeps a replicated topic available and loses nothing, although a
// node has to be refilled. (REP-02)
func TestChartRollsReplicatedTopics(t *testing.T) {
	needs(t, "helm")
	r := render(t, "narad", minimal)
	c := boot(t, r.pods(t, "narad"))
	container := r["StatefulSet/narad"].at("spec.template.spec.containers").list()[0]
	readiness := container.at("readinessProbe.httpGet.path").String()

	admin := c.nodes[0].admin()
	for _, spec := range []client.TopicSpec{
		{Name: "orders", Partitions: len(c.nodes), Replicas: 3, VisibilityMs: 2000},
		{Name: "ballast", Partitions: 3, Replicas: 3}, // makes a refill outlast a start
	} {
		_, err := admin.CreateTopic(t.Context(), spec)
		require.NoError(t, err)
	}
	for range 90 {
		m := client.Outgoing{Topic: "ballast", Payload: bytes.Repeat([]byte("x"), 1<<20)}
		require.NoError(t, admin.Produce(t.Context(), m))
	}
	load := c.produceEverywhere("orders", "ballast")

	wipe := func(n *node) { require.NoError(t, os.RemoveAll(n.root+"/var/lib/narad")) }
	// roll does what the StatefulSet's controller would. It leaves out minReadySeconds, as a drain
	// does, since a larger volume would outlast any such time.
	roll := func(wiped *node) (lingered bool) {
		for i, n := range slices.Backward(c.nodes) {
			load.unready[i].Store(true)
			require.NoError(t, n.Stop())
			lingered = lingered || strings.Contains(n.Log(), "not stopping yet")
			load.awaitProgress("without " + n.host)
			if n == wiped {
				wipe(n)
			}
			n.Process = launch(t, n.root, n.env, n.args...)
			require.NoError(t, n.Await(func() error { return probe(n.url() + readiness) }))
			load.unready[i].Store(false)
		}
		return lingered
	}
	t.Log("a node had to delay its stop:", roll(c.nodes[1]))

	if !testing.Short() { // the controller does not wait for a pod that it has yet to replace
		n := c.nodes[0]
		load.unready[0].Store(true)
		require.NoError(t, n.Stop())
		wipe(n)
		n.Process = launch(t, n.root, n.env, n.args...)
		t.Log("a node had to delay its stop:", roll(nil))
	}

	load.awaitProgress("at the end")
	receive(t, admin).await(t, load.stop())
}

// steadyLoad has a producer for each partition, which tries the Service's nodes in turn.
type steadyLoad struct {
	t         *testing.T
	cancel    func()
	producers sync.WaitGroup
	successes []*atomic.Int64 // by producer
	unready   []atomic.Bool   // by node

	mu         sync.Mutex
	accepted   []string // by the topic "orders"
	longestGap time.Duration
}

func (c *cluster) produceEverywhere(topics ...string) *steadyLoad {
	t := c.t
	ctx, cancel := context.WithCancel(t.Context())
	l := &steadyLoad{t: t, cancel: cancel, unready: make([]atomic.Bool, len(c.nodes))}
	var clients []*client.Client
	for _, n := range c.nodes {
		to, err := client.New(n.url(), client.Options{Username: "admin", Password: adminPassword, Attempts: 1})
		require.NoError(t, err)
		t.Cleanup(to.Close)
		clients = append(clients, to)
	}
	t.Cleanup(l.producers.Wait)
	for _, name := range topics {
		topic, err := clients[0].Topic(ctx, name)
		require.NoError(t, err)
		for p := range topic.Partitions {
			count := new(atomic.Int64)
			l.successes = append(l.successes, count)
			l.producers.Go(func() { l.produce(ctx, clients, client.Outgoing{Topic: name, Partition: &p}, count) })
		}
	}
	return l
}

func (l *steadyLoad) produce(ctx context.Context, to []*client.Client, m client.Outgoing, count *atomic.Int64) {
	for i, last := 0, time.Now(); ctx.Err() == nil; i++ {
		time.Sleep(20 * time.Millisecond)
		if l.unready[i%len(to)].Load() {
			continue
		}
		m.Payload = fmt.Append(nil, "message ", *m.Partition, "-", i)
		if err := to[i%len(to)].Produce(ctx, m); err != nil {
			// A node says this only after it has waited for longer than any failover takes.
			assert.NotContains(l.t, err.Error(), "the replica group has no leader")
			continue
		}
		count.Add(1)
		l.mu.Lock()
		if m.Topic == "orders" {
			l.accepted = append(l.accepted, string(m.Payload))
		}
		l.longestGap, last = max(l.longestGap, time.Since(last)), time.Now()
		l.mu.Unlock()
	}
}

// awaitProgress waits until every partition has accepted some more messages.
func (l *steadyLoad) awaitProgress(when string) {
	for _, count := range l.successes {
		goal := count.Load() + 5
		require.Eventually(l.t, func() bool { return count.Load() >= goal }, testcluster.Timeout,
			10*time.Millisecond, "a partition accepts nothing %s", when)
	}
}

func (l *steadyLoad) stop() (accepted []string) {
	l.cancel()
	l.producers.Wait()
	l.t.Logf("%d produces accepted; the longest pause of a partition was %v", len(l.accepted), l.longestGap)
	return l.accepted
}
