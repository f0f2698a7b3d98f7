//go:build integration

package test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
)

// application is the load of TestSoak. Each topic has a producer and a worker, and each of those
// has a client of its own with the default settings.
type application struct {
	t             *testing.T
	url, caFile   string
	stopProducers func()
	producers     sync.WaitGroup

	mu       sync.Mutex
	accepted []job
	runs     map[job]int // those that have succeeded, or have found its dead letter
	refused  int
}

// job is a message of a topic, or its copy in a child.
type job struct {
	topic  string
	number int
}

// soakTopics returns 30 topics: seven kinds, each twice with one copy and twice with three, the
// topic for their dead letters, and one that fills its segments.
func soakTopics() []client.TopicSpec {
	retries := client.Retry{MaxDeliveries: 3, BackoffMs: []int64{200, 2000}, DeadLetterTopic: "dead"}
	ordered, durable := retries, retries
	ordered.Ordered, durable.DurableLeases = true, true
	all := []client.TopicSpec{{Name: "dead", Replicas: 3}, {Name: "bulk"}}
	for i, copies := range []int{1, 1, 3, 3} {
		for _, spec := range []client.TopicSpec{
			{Name: "plain"},
			{Name: "child", Parent: fmt.Sprint("plain-", i)},
			{Name: "schema", Schema: []byte(`{"type":"object","required":["n"]}`)},
			{Name: "delays", Retry: client.Retry{Tracked: true}},
			{Name: "retries", Retry: retries},
			{Name: "ordered", Retry: ordered},
			{Name: "queue", Retry: durable, DeleteAcked: true}, // as SQS makes it
		} {
			spec.Name, spec.Replicas = fmt.Sprint(spec.Name, "-", i), copies
			all = append(all, spec)
		}
	}
	return all
}

func startApplication(t *testing.T, proxy string) *application {
	producing, stop := context.WithCancel(t.Context())
	a := &application{t: t, url: "https://" + proxy, caFile: t.TempDir() + "/ca.crt", stopProducers: stop, runs: map[job]int{}}
	write(t, a.caFile, authority.PEM)
	admin, children := a.client("admin"), map[string]string{}
	_, err := admin.CreateUser(t.Context(), "app", adminPassword, []client.Grant{
		{Action: "produce", Patterns: []string{"*"}}, {Action: "consume", Patterns: []string{"*"}},
	})
	require.NoError(t, err)
	for _, spec := range soakTopics() {
		spec.RetentionMs = new(soakRetention.Milliseconds())
		_, err := admin.CreateTopic(t.Context(), spec)
		require.NoError(t, err, spec.Name)
		children[spec.Parent] = spec.Name
	}

	var workers sync.WaitGroup
	for _, spec := range soakTopics() {
		worker, producer := a.client("app"), a.client("app")
		handle := func(_ context.Context, m *client.Message) error { return a.run(spec, m) }
		workers.Go(func() { assert.NoError(t, worker.Work(t.Context(), spec.Name, client.WorkOptions{}, handle)) })
		if spec.Parent == "" && spec.Name != "dead" {
			a.producers.Go(func() { a.produce(producing, producer, spec, children[spec.Name]) })
		}
	}
	t.Cleanup(workers.Wait)
	t.Cleanup(a.producers.Wait)
	return a
}

func (a *application) client(user string) *client.Client {
	c, err := client.New(a.url, client.Options{Username: user, Password: adminPassword, CAFile: a.caFile})
	require.NoError(a.t, err)
	a.t.Cleanup(c.Close)
	return c
}

// produce sends two jobs a second.
func (a *application) produce(ctx context.Context, c *client.Client, spec client.TopicSpec, child string) {
	padding := make([]byte, 250)
	if spec.Name == "bulk" {
		padding = make([]byte, 100_000)
	}
	for n := 0; ctx.Err() == nil; n++ {
		rand.Read(padding)
		m := client.Outgoing{Topic: spec.Name, Payload: fmt.Appendf(nil, `{"n":%d,"padding":"%x"}`, n, padding)}
		if spec.Ordered {
			m.Key = fmt.Append(nil, n%20)
		}
		if spec.Tracked {
			m.ID, m.Delay = fmt.Sprint(n), time.Duration(n%20)*time.Second
		}
		err := c.Produce(a.t.Context(), m)
		a.mu.Lock()
		switch {
		case err != nil:
			a.refused++
			a.t.Errorf("a produce to %s has failed: %v", spec.Name, err)
		case child != "":
			a.accepted = append(a.accepted, job{spec.Name, n}, job{child, n})
		default:
			a.accepted = append(a.accepted, job{spec.Name, n})
		}
		a.mu.Unlock()
		time.Sleep(500 * time.Millisecond)
	}
}

// run fails one job in ten once, and one in a hundred until it is a dead letter.
func (a *application) run(spec client.TopicSpec, m *client.Message) error {
	j := job{topic: m.Topic}
	_, err := fmt.Sscanf(string(m.Payload), `{"n":%d`, &j.number)
	assert.NoError(a.t, err)
	if m.DeadLetter != nil {
		j.topic = m.DeadLetter.Topic
		assert.Zero(a.t, j.number%100, "%v is a dead letter, but would have succeeded", j)
	}
	if spec.MaxDeliveries > 0 && (j.number%100 == 0 || (j.number%10 == 0 && m.DeliveryCount == 1)) {
		return errors.New("the job has failed")
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.runs[j]++
	return nil
}

func (a *application) unfinished() (jobs []job) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, j := range a.accepted {
		if a.runs[j] == 0 {
			jobs = append(jobs, j)
		}
	}
	return jobs
}

func (a *application) repeats() (repeats int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, n := range a.runs {
		repeats += n - 1
	}
	return repeats
}

func (a *application) String() string {
	open, repeats := len(a.unfinished()), a.repeats()
	a.mu.Lock()
	defer a.mu.Unlock()
	return fmt.Sprintf("%d jobs accepted, %d refused, %d open, %d repeated", len(a.accepted), a.refused, open, repeats)
}

// finish stops the producers, and waits for every job that they were promised.
func (a *application) finish() {
	a.stopProducers()
	a.producers.Wait()
	assert.EventuallyWithT(a.t, func(t *assert.CollectT) {
		assert.Empty(t, a.unfinished(), "accepted, but never done")
	}, 3*time.Minute, time.Second)
	a.t.Log(a)
	// A restart repeats only the jobs that are running, and these take no time.
	assert.Less(a.t, a.repeats(), 100, "jobs that ran again after they had succeeded")
}
