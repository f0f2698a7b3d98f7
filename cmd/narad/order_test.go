package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/engine"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// These tests are "make order-test".

const (
	orderedTopic      = "accounts"
	orderedPartitions = 6
	orderedKeys       = 200
	jobsPerKey        = 500
	// undoWindow is the ack window of a kill, with slack for a busy machine.
	undoWindow = 3 * time.Second
)

// ORD-11..ORD-14, ORD-16: keys take turns through a rolling restart, then through a kill of each
// node and, with three copies, a wipe.
func TestOrderThroughFaults(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	for _, replicas := range []int{1, 3} {
		t.Run(fmt.Sprint("replicas=", replicas), func(t *testing.T) {
			c := newOrdered(t, replicas)
			a := startAccounts(c)
			stop := func(n *testcluster.Node) { require.NoError(t, n.Stop()) }
			kill := func(n *testcluster.Node) {
				a.noteKill()
				require.NoError(t, n.Kill())
			}
			wipe := func(n *testcluster.Node) {
				kill(n)
				require.NoError(t, n.Wipe())
			}
			// Each fault has its own share of the jobs, so that none meets an idle cluster.
			strike := func(fault func(*testcluster.Node), nodes ...*testcluster.Node) {
				const share = jobsPerKey / 7
				for _, n := range nodes {
					a.awaitJobs(int(a.limit.Add(share)) - share*9/10)
					fault(n)
					time.Sleep(rand.N(3 * time.Second))
					c.start(n)
					c.healthy(n)
				}
			}

			strike(stop, c.Nodes...)
			a.awaitJobs(int(a.limit.Load()))
			strike(kill, c.Nodes...)
			if replicas > 1 {
				strike(wipe, c.ownerOfFirst())
			}
			a.limit.Store(jobsPerKey)
			a.awaitJobs(jobsPerKey)
			c.until(func() error { // a key may still have to repeat its last jobs
				stats := c.describe(c.Nodes[0], orderedTopic).PartitionStats
				return unless(!slices.ContainsFunc(stats, func(p client.PartitionStats) bool {
					return p.Backlog == nil || p.FirstUnconsumed < p.HighWatermark
				}), stats)
			})
		})
	}
}

// newOrdered starts three nodes with an ordered topic. Its leases outlast a restart.
func newOrdered(t *testing.T, replicas int) *processes {
	c := newProcesses(t, 3)
	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])
	spec := client.TopicSpec{Name: orderedTopic, Partitions: orderedPartitions, VisibilityMs: 20_000}
	spec.Ordered, spec.Replicas = true, replicas
	c.until(func() error {
		_, err := c.at(c.Nodes[0]).CreateTopic(t.Context(), spec)
		return unless(err == nil || errors.Is(err, client.ErrExists), err)
	})
	c.healthy(c.Nodes[0])
	return c
}

// atAll returns a client as an application has it, which knows every node and retries.
func (c *processes) atAll() *client.Client {
	var urls []string
	for _, n := range c.Nodes {
		urls = append(urls, n.URL())
	}
	api, err := client.New(strings.Join(urls, ","), client.Options{})
	require.NoError(c.t, err)
	c.t.Cleanup(api.Close)
	return api
}

// ownerOfFirst returns the node that serves the ordered topic's first partition.
func (c *processes) ownerOfFirst() *testcluster.Node {
	var at int
	c.until(func() error {
		p := c.describe(c.Nodes[0], orderedTopic).PartitionStats[0]
		at = slices.IndexFunc(c.Nodes, func(n *testcluster.Node) bool { return n.ID == p.Owner })
		return unless(at >= 0, p)
	})
	return c.Nodes[at]
}

// accounts is an application that numbers each key's jobs, and checks the order in which they run.
type accounts struct {
	*processes
	limit atomic.Int64 // how many jobs of each key may be produced so far

	mu         sync.Mutex // guards the fields below
	keys       [orderedKeys]account
	kills      []time.Time
	violations []string

	completed, failed, rewinds, overlaps int
}

// account is what the workers have seen of one key.
type account struct {
	done    []jobRun    // the latest successful run of each job
	next    int         // the job whose turn it is
	running []time.Time // when each of its running jobs began
	latest  time.Time   // when its latest run began
}

type jobRun struct{ began, ended time.Time }

// startAccounts runs a producer for each key and three workers, until the test ends.
func startAccounts(c *processes) *accounts {
	a := &accounts{processes: c}
	ctx := c.t.Context()
	var clients sync.WaitGroup
	producers := []*client.Client{c.atAll(), c.atAll(), c.atAll()}
	for key := range orderedKeys {
		clients.Go(func() { a.produceJobs(ctx, producers, key) })
	}
	for _, prefetch := range []int{-1, 10, 300} {
		api, o := c.atAll(), client.WorkOptions{Workers: 32, Prefetch: prefetch}
		clients.Go(func() { assert.NoError(c.t, api.Work(ctx, orderedTopic, o, a.handle)) })
	}
	c.t.Cleanup(func() {
		clients.Wait()
		c.t.Logf("%d jobs completed, %d runs failed; %d kills, %d rewinds, %d overlaps",
			a.completed, a.failed, len(a.kills), a.rewinds, a.overlaps)
		assert.Zero(c.t, len(a.violations), strings.Join(a.violations[:min(len(a.violations), 20)], "\n"))
	})
	return a
}

// produceJobs sends a key's jobs in turn, in bursts so that they queue behind each other.
func (a *accounts) produceJobs(ctx context.Context, through []*client.Client, key int) {
	for n := 0; n < jobsPerKey && ctx.Err() == nil; {
		m := client.Outgoing{
			Topic: orderedTopic, Key: fmt.Append(nil, key), ID: fmt.Sprint(n), Payload: fmt.Append(nil, n),
		}
		accepted := n < int(a.limit.Load()) && through[rand.N(len(through))].Produce(ctx, m) == nil
		if accepted {
			n++
		}
		if !accepted || rand.N(4) == 0 {
			time.Sleep(rand.N(time.Second))
		}
	}
}

// handle runs a job. Some fail, and some take long enough to span a restart.
func (a *accounts) handle(_ context.Context, m *client.Message) (err error) {
	key, _ := strconv.Atoi(string(m.Key))
	n, _ := strconv.Atoi(string(m.Payload))
	began := a.begin(key, n)
	switch roll := rand.N(400); {
	case roll == 0:
		time.Sleep(rand.N(6 * time.Second))
	case roll < 10:
		err = errors.New("the job has failed")
	case roll < 20:
		err = client.RetryAfter(200 * time.Millisecond)
	default:
		time.Sleep(rand.N(10 * time.Millisecond))
	}
	a.end(key, n, began, err)
	return err
}

// begin checks that it is a job's turn, and returns the time.
func (a *accounts) begin(key, n int) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	k, now := &a.keys[key], time.Now()
	violate := func(what string) {
		a.violations = append(a.violations, fmt.Sprintf("%s: key %d %s: job %d runs, and %d is next",
			now.Format(time.StampMilli), key, what, n, k.next))
	}
	switch {
	case n > len(k.done):
		violate("is overtaken")
	case n > k.next && !a.nearKill(now): // a worker may start late on a forgotten lease
		violate("skips after a rewind")
	case n < k.next:
		a.rewinds++
		if last := k.done[n]; !a.nearKill(last.began) && !a.nearKill(last.ended) {
			violate("rewinds further than a kill explains")
		}
	}
	for _, began := range k.running {
		a.overlaps++
		if !a.nearKill(began) {
			violate("is in two workers")
		}
	}
	k.next = min(n, len(k.done))
	k.running = append(k.running, now)
	k.latest = now
	return now
}

// end records the result of a run.
func (a *accounts) end(key, n int, began time.Time, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	k, run := &a.keys[key], jobRun{began, time.Now()}
	k.running = slices.DeleteFunc(k.running, began.Equal)
	switch {
	case err != nil:
		a.failed++
		return
	case n > len(k.done): // begin has reported it
		return
	case n == len(k.done):
		a.completed++
		k.done = append(k.done, run)
	default:
		k.done[n] = run
	}
	if began.Equal(k.latest) { // or else the key has gone on without this run
		k.next = n + 1
	}
}

func (a *accounts) noteKill() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.kills = append(a.kills, time.Now())
}

// nearKill reports whether a kill may have undone a lease or an ack of that time. It requires a.mu.
func (a *accounts) nearKill(at time.Time) bool {
	return slices.ContainsFunc(a.kills, func(kill time.Time) bool { return kill.Sub(at).Abs() < undoWindow })
}

// awaitJobs waits until the keys have completed an average of perKey jobs. It ends the test at the
// first violation.
func (a *accounts) awaitJobs(perKey int) {
	a.t.Helper()
	for seen := 0; seen < perKey*orderedKeys; {
		a.until(func() error {
			time.Sleep(50 * time.Millisecond)
			a.mu.Lock()
			defer a.mu.Unlock()
			if len(a.violations) > 0 {
				a.t.FailNow()
			}
			before := seen
			seen = a.completed
			return unless(seen > before, fmt.Sprint("no progress after ", seen, " jobs"))
		})
	}
}

// ORD-15: other keys pass a stuck one, also after its owner is killed. The test logs how long they
// take, with and without a backlog behind the stuck message.
func TestOrderPastAStuckKey(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	for _, replicas := range []int{1, 3} {
		for _, behind := range []int{0, 120_000} {
			t.Run(fmt.Sprintf("replicas=%d,behind=%d", replicas, behind), func(t *testing.T) {
				c := newOrdered(t, replicas)
				c.stickKey(behind)
				var calm, resumed []time.Duration
				api := c.at(c.ownerOfFirst())
				for range 201 {
					calm = append(calm, c.passOtherKey(api, time.Now()))
				}
				for range 5 {
					owner := c.ownerOfFirst()
					survivor := c.Nodes[(slices.Index(c.Nodes, owner)+1)%len(c.Nodes)]
					killed := time.Now()
					require.NoError(t, owner.Kill())
					if replicas == 1 {
						require.NoError(t, owner.Start())
					}
					resumed = append(resumed, c.passOtherKey(c.at(survivor), killed))
					if replicas > 1 {
						c.start(owner)
					}
					c.healthy(owner)
				}
				slices.Sort(calm)
				slices.Sort(resumed)
				t.Logf("another key passes in a median of %v, and after a kill in %v", calm[len(calm)/2], resumed)
			})
		}
	}
}

// keyInFirst returns a key of the first partition that begins with prefix.
func keyInFirst(prefix string) []byte {
	for i := 0; ; i++ {
		if key := fmt.Append(nil, prefix, i); engine.PartitionOfKey(key, orderedPartitions) == 0 {
			return key
		}
	}
}

// stickKey leases the first message of a key, and puts others behind it.
func (c *processes) stickKey(behind int) {
	api, ctx := c.atAll(), c.t.Context()
	m := client.Outgoing{Topic: orderedTopic, Key: keyInFirst("stuck"), Payload: make([]byte, 256)}
	require.NoError(c.t, api.Produce(ctx, m))
	c.until(func() error {
		_, err := api.Consume(ctx, orderedTopic, client.ConsumeOptions{Visibility: time.Hour})
		return err
	})
	batch := slices.Repeat([]client.Outgoing{m}, 1000)
	for range behind / len(batch) {
		require.NoError(c.t, api.ProduceBatch(ctx, orderedTopic, batch))
	}
	time.Sleep(undoWindow) // so that no kill undoes the lease
}

// passOtherKey produces and acks a message with a new key, and returns the time since began.
func (c *processes) passOtherKey(api *client.Client, began time.Time) time.Duration {
	ctx, key := c.t.Context(), keyInFirst(fmt.Sprint(began.UnixNano()))
	c.until(func() error {
		return api.Produce(ctx, client.Outgoing{Topic: orderedTopic, Key: key, ID: "1", Payload: key})
	})
	for passed := false; !passed; { // a kill may bring back earlier ones
		c.until(func() error {
			m, err := api.Consume(ctx, orderedTopic, client.ConsumeOptions{Wait: time.Second})
			if err != nil {
				return err
			}
			require.NotEqual(c.t, keyInFirst("stuck"), m.Key)
			passed = slices.Equal(m.Key, key)
			return api.Ack(ctx, m.Topic, m.Handle)
		})
	}
	return time.Since(began).Round(10 * time.Microsecond)
}
