package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"narad/client"
)

// The topics of the [Workers].
const (
	jobTopic     = "jobs"
	deadJobTopic = "jobs-dead"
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
	r       *run
	connect func() *client.Client

	// busy ends the production, the deploys and the marathons, and alive the last workers.
	busy, alive  context.Context
	finish, stop context.CancelFunc
	running      sync.WaitGroup

	history jobHistory // guarded by run.mu
}

// jobTopics returns the topics of the Workers in the order of their creation, or nil without them.
func (r *run) jobTopics() []client.TopicSpec {
	if !r.Workers {
		return nil
	}
	dead := client.TopicSpec{Name: deadJobTopic, Partitions: r.Partitions}
	dead.VisibilityMs = r.Visibility.Milliseconds()
	jobs := dead
	jobs.Name, jobs.Retry = jobTopic, Retry()
	jobs.DeadLetterTopic = deadJobTopic
	dead.Tracked = true
	return []client.TopicSpec{dead, jobs}
}

// startWorkers starts the application. connect returns a new client for all nodes.
func (r *run) startWorkers(connect func() *client.Client) *Workers {
	w := &Workers{r: r, connect: connect, history: jobHistory{byPayload: map[string]*job{}}}
	w.alive, w.stop = context.WithCancel(context.Background())
	w.busy, w.finish = context.WithCancel(w.alive)
	r.workers = w

	stream := func(n uint64) *rand.Rand { return rand.New(rand.NewPCG(r.Seed, 1<<21+n)) }
	w.running.Go(func() { w.produce(stream(0)) })
	plain := client.WorkOptions{Workers: handlers, Drain: r.Visibility / 8}
	prefetching := plain
	prefetching.Workers, prefetching.Prefetch = 2, handlers // so that jobs wait for a handler
	w.running.Go(func() { w.redeploy(plain, stream(1)) })
	w.running.Go(func() { w.redeploy(prefetching, stream(2)) })
	w.running.Go(func() { w.work(w.alive, deadJobTopic, client.WorkOptions{}, w.noteDeadLetter) })
	return w
}

// Finish ends the production and the deploys. The last workers go on, to empty the topics.
func (w *Workers) Finish() { w.finish() }

// Stop stops the workers and waits for them.
func (w *Workers) Stop() {
	w.stop()
	w.running.Wait()
}

// sleep reports whether d has passed before ctx was cancelled.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// produce sends the jobs in groups, so that some wait in a prefetch buffer.
func (w *Workers) produce(rng *rand.Rand) {
	c := w.connect()
	defer c.Close()
	var calls sync.WaitGroup
	defer calls.Wait()
	for w.busy.Err() == nil {
		group := 1 + rng.IntN(4*handlers)
		for range group {
			j := w.newJob(rng)
			calls.Go(func() { w.send(c, j) })
		}
		sleep(w.busy, time.Duration(group)*w.r.Visibility/jobsPerLease)
	}
}

func (w *Workers) newJob(rng *rand.Rand) *job {
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	j := &job{number: len(w.history.jobs), sent: w.r.clock()}
	j.payload = fmt.Sprintf("job %d <%x>", j.number, rng.Uint64())
	switch n := rng.IntN(16); {
	case j.number < marathons:
		j.marathon = true
	case n == 0:
		j.flaw = returnsError
	case n == 1:
		j.flaw = panics
	case n < 8:
		j.length = below(rng, 2*w.r.Visibility)
	}
	w.history.jobs = append(w.history.jobs, j)
	w.history.byPayload[j.payload] = j
	return j
}

func (w *Workers) send(c *client.Client, j *job) {
	m := client.Outgoing{Topic: jobTopic, ID: fmt.Sprint(j.number), Payload: []byte(j.payload)}
	err := c.Produce(w.busy, m)
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	j.accepted = err == nil
}

// redeploy runs one worker after another. As in a rolling deploy, each starts while its predecessor
// drains.
func (w *Workers) redeploy(o client.WorkOptions, rng *rand.Rand) {
	for {
		ctx, stop := context.WithCancel(w.alive)
		w.running.Go(func() { w.work(ctx, jobTopic, o, w.handle) })
		if !sleep(w.busy, below(rng, 3*w.r.Visibility)) {
			<-w.alive.Done()
		}
		stop()
		if w.alive.Err() != nil {
			return
		}
		w.r.mu.Lock()
		w.history.deploys++
		w.r.mu.Unlock()
	}
}

// work is one worker process. Like a service manager, it starts Work again after an error.
func (w *Workers) work(
	ctx context.Context, topic string, o client.WorkOptions,
	handle func(context.Context, *client.Message) error,
) {
	c := w.connect()
	defer c.Close()
	for ; ctx.Err() == nil; sleep(ctx, time.Second) {
		if err := c.Work(ctx, topic, o, handle); err != nil {
			w.r.mu.Lock()
			w.history.exits = append(w.history.exits, exit{w.r.clock(), err})
			w.r.mu.Unlock()
		}
	}
}

// jobOf returns the job that a message holds, or records a violation and returns nil.
func (w *Workers) jobOf(m *client.Message) *job {
	w.r.mu.Lock()
	j := w.history.byPayload[string(m.Payload)]
	w.r.mu.Unlock()
	if j == nil || m.ID != fmt.Sprint(j.number) {
		w.r.violate("no client produced %.200q with the ID %q to %s", m.Payload, m.ID, m.Topic)
		return nil
	}
	return j
}

func (w *Workers) handle(ctx context.Context, m *client.Message) error {
	j := w.jobOf(m)
	if j == nil {
		return nil
	}
	a := &attempt{copy: copyID{m.Topic, m.Partition, m.Offset}, count: m.DeliveryCount}
	w.r.mu.Lock()
	a.began = w.r.clock()
	j.attempts = append(j.attempts, a)
	w.r.mu.Unlock()

	end := w.perform(ctx, j)
	w.r.mu.Lock()
	a.end, a.ended = end, w.r.clock()
	w.r.mu.Unlock()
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
		w.r.mu.Lock()
		defer w.r.mu.Unlock()
		j.letter, j.died = m.DeadLetter, w.r.clock()
	}
	return nil
}
