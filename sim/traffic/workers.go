package traffic

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"narad/client"
	"narad/sim/history"
)

// The topics of the [Workers].
const (
	JobTopic     = "jobs"
	DeadJobTopic = "jobs-dead"
)

const (
	jobsPerLease = 6 // jobs produced per visibility timeout
	handlers     = 6 // of the deployment without a prefetch
	// marathons is how many jobs run until the deploys are over, so that each one interrupts them.
	marathons = 2
)

// Workers is an application that uses [client.Client.Work] as the guide recommends, with clients
// that know every node and retry. It has a producer and two deployments, one of which prefetches.
// Each is stopped in mid-job and replaced again and again. See jobs.go for what it is promised.
type Workers struct {
	t       *Traffic
	lease   time.Duration
	connect func() *client.Client

	// busy ends the production, the deploys and the marathons, and alive the last workers.
	busy, alive  context.Context
	finish, stop context.CancelFunc
	running      sync.WaitGroup

	mu        sync.Mutex // guards the fields below, and the jobs
	jobs      []*job
	byPayload map[string]*job
	exits     []exit
	deploys   int
}

// JobTopics returns the topics that the [Workers] need, in the order of their creation. They take
// their other settings from like.
func JobTopics(like history.Topic) []client.TopicSpec {
	dead, jobs := Topic{Topic: like}, Topic{Topic: like}.WithRetries(DeadJobTopic)
	dead.Name, dead.Kind, jobs.Name = DeadJobTopic, history.Tracked, JobTopic
	return []client.TopicSpec{dead.Spec(), jobs.Spec()}
}

// StartWorkers starts the application. lease is the visibility timeout of its topics, and connect
// returns a new client for all nodes. The caller must finish the workers, let them empty their
// topics, stop them and check them.
func (t *Traffic) StartWorkers(lease time.Duration, connect func() *client.Client) *Workers {
	w := &Workers{t: t, lease: lease, connect: connect, byPayload: map[string]*job{}}
	w.alive, w.stop = context.WithCancel(context.Background())
	w.busy, w.finish = context.WithCancel(w.alive)

	w.running.Go(w.produce)
	plain := client.WorkOptions{Workers: handlers, Drain: lease / 8}
	prefetching := plain
	prefetching.Workers, prefetching.Prefetch = 2, handlers // so that jobs wait for a handler
	w.running.Go(func() { w.redeploy(plain) })
	w.running.Go(func() { w.redeploy(prefetching) })
	w.running.Go(func() { w.work(w.alive, DeadJobTopic, client.WorkOptions{}, w.noteDeadLetter) })
	return w
}

// Finish ends the production and the deploys. The last workers go on, to empty the topics.
func (w *Workers) Finish() { w.finish() }

// Stop stops the workers and waits for them.
func (w *Workers) Stop() {
	w.stop()
	w.running.Wait()
}

// produce sends the jobs in groups, so that some wait in a prefetch buffer.
func (w *Workers) produce() {
	c := w.connect()
	defer c.Close()
	var calls sync.WaitGroup
	defer calls.Wait()
	for w.busy.Err() == nil {
		group := 1 + rand.IntN(4*handlers)
		for range group {
			j := w.newJob()
			calls.Go(func() { w.send(c, j) })
		}
		Sleep(w.busy, time.Duration(group)*w.lease/jobsPerLease)
	}
}

func (w *Workers) newJob() *job {
	w.mu.Lock()
	defer w.mu.Unlock()
	j := &job{number: len(w.jobs), sent: w.t.Now()}
	j.payload = fmt.Sprintf("job %d <%x>", j.number, rand.Uint64())
	switch n := rand.IntN(16); {
	case j.number < marathons:
		j.marathon = true
	case n == 0:
		j.flaw = returnsError
	case n == 1:
		j.flaw = panics
	case n < 8:
		j.length = rand.N(2 * w.lease)
	}
	w.jobs = append(w.jobs, j)
	w.byPayload[j.payload] = j
	return j
}

func (w *Workers) send(c *client.Client, j *job) {
	m := client.Outgoing{Topic: JobTopic, ID: fmt.Sprint(j.number), Payload: []byte(j.payload)}
	err := c.Produce(w.busy, m)
	w.mu.Lock()
	defer w.mu.Unlock()
	j.accepted = err == nil
}

// redeploy runs one worker after another. As in a rolling deploy, each starts while its predecessor
// drains.
func (w *Workers) redeploy(o client.WorkOptions) {
	for {
		ctx, stop := context.WithCancel(w.alive)
		w.running.Go(func() { w.work(ctx, JobTopic, o, w.handle) })
		if !Sleep(w.busy, rand.N(3*w.lease)) {
			<-w.alive.Done()
		}
		stop()
		if w.alive.Err() != nil {
			return
		}
		w.mu.Lock()
		w.deploys++
		w.mu.Unlock()
	}
}

// work is one worker process. Like a service manager, it starts Work again after an error.
func (w *Workers) work(
	ctx context.Context, topic string, o client.WorkOptions,
	handle func(context.Context, *client.Message) error,
) {
	o.Report = func(error) {} // jobs fail on purpose, and their log would bury a violation
	c := w.connect()
	defer c.Close()
	for ; ctx.Err() == nil; Sleep(ctx, time.Second) {
		if err := c.Work(ctx, topic, o, handle); err != nil {
			w.mu.Lock()
			w.exits = append(w.exits, exit{w.t.Now(), err})
			w.mu.Unlock()
		}
	}
}

// jobOf returns the job that a message holds, or records a violation and returns nil.
func (w *Workers) jobOf(m *client.Message) *job {
	w.mu.Lock()
	j := w.byPayload[string(m.Payload)]
	w.mu.Unlock()
	if j == nil || m.ID != fmt.Sprint(j.number) {
		w.t.Object("INV-01", "no client produced %.200q with the ID %q to %s", m.Payload, m.ID, m.Topic)
		return nil
	}
	return j
}

func (w *Workers) handle(ctx context.Context, m *client.Message) error {
	j := w.jobOf(m)
	if j == nil {
		return nil
	}
	a := &attempt{at: offset{history.Partition{Topic: m.Topic, Index: m.Partition}, m.Offset}, count: m.DeliveryCount}
	w.mu.Lock()
	a.began = w.t.Now()
	j.attempts = append(j.attempts, a)
	w.mu.Unlock()

	end := w.perform(ctx, j)
	w.mu.Lock()
	a.end, a.ended = end, w.t.Now()
	w.mu.Unlock()
	switch {
	case end == completed:
		return nil
	case end != failed:
		return ctx.Err()
	case j.flaw == panics:
		panic(j.errorText())
	}
	return errors.New(j.errorText())
}

// perform takes as long as the job does, unless it is interrupted.
func (w *Workers) perform(ctx context.Context, j *job) ending {
	if j.flaw != healthy {
		return failed
	}
	finished := w.busy.Done()
	if !j.marathon {
		timer, cancel := context.WithTimeout(context.Background(), j.length)
		defer cancel()
		finished = timer.Done()
	}
	select {
	case <-finished:
		return completed
	case <-ctx.Done():
	}
	if errors.Is(context.Cause(ctx), client.ErrLeaseLost) {
		return lostLease
	}
	return interrupted
}

func (w *Workers) noteDeadLetter(_ context.Context, m *client.Message) error {
	if j := w.jobOf(m); j != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		j.letter, j.died = m.DeadLetter, w.t.Now()
	}
	return nil
}
