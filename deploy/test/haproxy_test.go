//go:build integration

package test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
)

// A rolling restart behind haproxy.cfg fails no produce and loses no message. (AVL-02)
func TestRollingRestart(t *testing.T) {
	needs(t, "haproxy")
	require.Empty(t, rollingRestart(t, (*cluster).haproxy))
}

// The same restart fails produces with a weaker configuration, so the test above can fail.
func TestRollingRestartNeedsRedispatch(t *testing.T) {
	needs(t, "haproxy")
	if testing.Short() {
		t.Skip("waits for HAProxy's retries to run out")
	}
	require.NotEmpty(t, rollingRestart(t, (*cluster).haproxy, "option redispatch 1", ""))
}

// The client chooses among these routes by itself, so they need the same retries and timeouts.
func TestProxiesTreatAllProducesAlike(t *testing.T) {
	for _, file := range []string{"../haproxy.cfg", "../nginx.conf"} {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		rules := regexp.MustCompile(`\S+\(produce\S+`).FindAllString(string(text), -1)
		require.Len(t, rules, 2, file)
		for _, path := range []string{"/v1/topics/t/produce", "/v1/topics/t/produce/batch", "/v1/produce"} {
			require.Regexp(t, rules[0], path, file)
			require.Regexp(t, rules[1], path, file)
		}
	}
}

func TestHAProxyEndsAbandonedPolls(t *testing.T) {
	needs(t, "haproxy")
	abandonPolls(t, (*cluster).haproxy)
}

func TestHAProxyLeavesAFrozenNode(t *testing.T) {
	needs(t, "haproxy")
	freezeNode(t, (*cluster).haproxy)
}

// freezeNode checks that the proxy ends a produce to a frozen node before its client gives up, and
// does not repeat it.
func freezeNode(t *testing.T, proxy func(*cluster, ...string) [2]*client.Client) {
	c := boot(t, composeNodes(t))
	require.NoError(t, c.nodes[0].sh("narad topic add orders"))
	clients := proxy(c)
	require.NoError(t, c.nodes[2].Signal(syscall.SIGSTOP))
	defer c.nodes[2].Signal(syscall.SIGCONT)

	var producers sync.WaitGroup
	var ended atomic.Int32
	for i := range 12 { // these share no request, so each node gets some
		producers.Go(func() {
			err := clients[i%2].Call(t.Context(), "POST", "/v1/topics/orders/produce", nil, i, nil)
			if e, ok := errors.AsType[*client.Error](err); ok {
				assert.Equal(t, http.StatusGatewayTimeout, e.Status, e)
				assert.False(t, e.NotDone())
				ended.Add(1)
			}
		})
	}
	producers.Wait()
	require.NotZero(t, ended.Load())
}

// abandonPolls checks that a long poll ends when its client leaves the proxy. It would otherwise
// lease a message that no worker receives.
func abandonPolls(t *testing.T, proxy func(*cluster, ...string) [2]*client.Client) {
	const polls, wait = 6, 10 * time.Second
	c := boot(t, composeNodes(t))
	admin := c.nodes[0].admin()
	_, err := admin.CreateTopic(t.Context(), client.TopicSpec{Name: "orders"})
	require.NoError(t, err)
	awaitPolls := func(n int) {
		require.Eventually(t, func() bool {
			topic, err := admin.Topic(t.Context(), "orders")
			return err == nil && topic.Consumers == n
		}, testcluster.Timeout, 10*time.Millisecond)
	}
	for i, worker := range proxy(c) {
		ctx, leave := context.WithCancel(t.Context())
		began := time.Now()
		for range polls {
			go worker.Consume(ctx, "orders", client.ConsumeOptions{Wait: wait})
		}
		awaitPolls(polls)
		leave()
		awaitPolls(0)
		assert.Less(t, time.Since(began), wait, "the polls of client %d ran to their end", i)
	}
}

// rollingRestart restarts each node under load, and returns the errors of the produces that failed.
// The clients do not retry. edits are pairs of strings to replace in the proxy's configuration.
func rollingRestart(t *testing.T, proxy func(*cluster, ...string) [2]*client.Client, edits ...string) (failures []error) {
	c := boot(t, composeNodes(t))
	// A consume whose response is lost leaves a lease, so keep those short.
	_, err := c.nodes[0].admin().CreateTopic(t.Context(), client.TopicSpec{Name: "orders", VisibilityMs: 2000})
	require.NoError(t, err)
	clients := proxy(c, edits...)
	received := receive(t, clients[0])

	var (
		producers sync.WaitGroup
		mu        sync.Mutex
		accepted  []string
		attempts  [8]atomic.Int64
	)
	load, stop := context.WithCancel(t.Context())
	defer producers.Wait()
	defer stop()
	for i := range attempts {
		producers.Go(func() {
			for ; load.Err() == nil; time.Sleep(10 * time.Millisecond) {
				payload := fmt.Sprint("message ", i, "-", attempts[i].Add(1))
				err := clients[i%2].Produce(t.Context(), client.Outgoing{Topic: "orders", Payload: []byte(payload)})
				mu.Lock()
				if err == nil {
					accepted = append(accepted, payload)
				} else {
					failures = append(failures, err)
				}
				mu.Unlock()
			}
		})
	}
	// Waiting for every producer keeps a node down until the requests sent to it have ended.
	progress := func() {
		var goals [len(attempts)]int64
		for i := range goals {
			goals[i] = attempts[i].Load() + 50
		}
		for i, goal := range goals {
			require.Eventually(t, func() bool { return attempts[i].Load() >= goal }, testcluster.Timeout, 10*time.Millisecond)
		}
	}
	for _, n := range c.nodes {
		progress()
		require.NoError(t, n.Stop())
		progress()
		c.start(n)
	}
	progress()
	stop()
	producers.Wait()
	received.await(t, accepted)
	t.Logf("%d produces accepted, %d failed", len(accepted), len(failures))
	return failures
}

// haproxy starts HAProxy in front of the nodes. It returns an HTTP/1.1 and an HTTP/2 client.
func (c *cluster) haproxy(edits ...string) [2]*client.Client {
	proxy, addr := c.launchHAProxy(edits...)
	return clientsOf(c.t, proxy, addr)
}

func (c *cluster) launchHAProxy(edits ...string) (*testcluster.Process, string) {
	t, dir, addr := c.t, c.t.TempDir(), c.endpoint().API
	host, _, _ := strings.Cut(addr, ":")
	pair := issue(host)
	write(t, dir+"/narad.pem", pair.Cert+pair.Key)
	edits = append(edits, "bind :8443", "bind "+addr, "/etc/haproxy", dir, "log stdout", "log stderr")
	write(t, dir+"/haproxy.cfg", c.dns.Replace(shipped(t, "haproxy.cfg", edits...)))
	_, err := run(dir, nil, "haproxy", "-c", "-dW", "-f", "haproxy.cfg") // -dW: fail on a warning
	require.NoError(t, err)
	return launch(t, dir, nil, "haproxy", "-db", "-f", "haproxy.cfg"), addr
}

// clientsOf waits for a proxy and returns two clients, of which the second prefers HTTP/2.
func clientsOf(t *testing.T, proxy *testcluster.Process, addr string) (clients [2]*client.Client) {
	for i := range clients {
		var err error
		clients[i], err = client.New("https://"+addr, client.Options{
			Username: "admin", Password: adminPassword, Attempts: 1,
			HTTP: &http.Client{Transport: &http.Transport{
				TLSClientConfig:   authority.ClientConfig(),
				ForceAttemptHTTP2: i == 1, MaxIdleConnsPerHost: 16,
			}},
		})
		require.NoError(t, err)
		require.NoError(t, proxy.Await(func() error { _, err := clients[i].Topics(t.Context()); return err }))
	}
	return clients
}

// inbox holds the payloads that have been delivered.
type inbox struct{ sync.Map }

// receive consumes and acks the topic "orders" until the test ends.
func receive(t *testing.T, c *client.Client) *inbox {
	var (
		in       inbox
		consumer sync.WaitGroup
	)
	t.Cleanup(consumer.Wait)
	consumer.Go(func() {
		for ctx := t.Context(); ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			// Errors are expected while an owner is down. Its messages are delivered later.
			messages, _ := c.ConsumeBatch(ctx, "orders", client.ConsumeOptions{Wait: time.Second})
			var handles []string
			for _, m := range messages {
				in.Store(string(m.Payload), true)
				handles = append(handles, m.Handle)
			}
			c.Settle(ctx, "orders", client.VerbAck, handles)
		}
	})
	return &in
}

func (in *inbox) has(payload string) bool {
	_, ok := in.Load(payload)
	return ok
}

func (in *inbox) await(t *testing.T, payloads []string) {
	t.Helper()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		assert.Empty(t, slices.DeleteFunc(slices.Clone(payloads), in.has), "accepted, but never delivered")
	}, testcluster.Timeout, 50*time.Millisecond)
}
