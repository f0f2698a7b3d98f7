//go:build integration

package systemtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"narad/client"
)

const (
	ownFailures rule = "only a job's own failure uses a delivery"

	outcomeLetters = "outcome-letters"
	// recoveryTime is how long the jobs may take once their trouble is over. It allows for a worker
	// that has slowed down, for isolations, and for the steps that go on meanwhile.
	recoveryTime = 90 * time.Second
)

// troubles are what can be wrong with a handler while its jobs are not to blame.
var troubles = []string{"throttled", "broken", "crashing"}

// troubledService is the feature "outcomes". While the steps go on, a worker passes a backlog to a
// service that has one of the troubles, and all jobs but the poisonous ones must get done.
type troubledService struct {
	*application
	trouble    string // also the name of its topic
	deliveries int
	lasts      time.Duration // from the first job, unless it is crashing
	poison     int           // the job that crashes it, or -1

	serviceMu sync.Mutex // guards the fields below
	backlog   []troubledJob
	began     time.Duration // when the first job started, or 0
	slowed    bool          // Work has reported a slowdown
	hung      bool          // a job has begun to hang
	process   chan struct{} // closed when the service crashes
	downUntil time.Duration // 0 until it has crashed
}

// troubledJob is a job of a troubledService. Its payload and its ID are its index.
type troubledJob struct {
	failures int // results that may use a delivery
	done     bool
}

// newTroubledServices creates the topics, and returns a task for each service.
func (a *application) newTroubledServices() (tasks []func()) {
	if !a.plan.has("outcomes") {
		return nil
	}
	rng := a.rng(107)
	a.create(client.TopicSpec{Name: outcomeLetters, Partitions: appPartitions, Replicas: 3, Retry: tracked})
	for _, trouble := range troubles {
		s := &troubledService{
			application: a, trouble: trouble, deliveries: 2 + rng.IntN(3), poison: -1,
			lasts: time.Duration(8+rng.IntN(8)) * time.Second, process: make(chan struct{}),
			backlog: make([]troubledJob, 30+rng.IntN(50)),
		}
		switch trouble {
		case "broken": // each partition has more jobs than a slow worker gets through
			s.backlog = make([]troubledJob, 300)
		case "crashing":
			s.backlog = make([]troubledJob, defaultHandlers)
			s.poison = rng.IntN(defaultHandlers)
		}
		a.create(client.TopicSpec{
			Name: trouble, Partitions: appPartitions, Replicas: 3,
			Retry: client.Retry{MaxDeliveries: s.deliveries, BackoffMs: []int64{1000}, DeadLetterTopic: outcomeLetters},
		})
		s.fill()
		tasks = append(tasks, s.serve)
	}
	return tasks
}

func (s *troubledService) fill() {
	var all []client.Outgoing
	for i := range s.backlog {
		id := strconv.Itoa(i)
		all = append(all, client.Outgoing{ID: id, Payload: []byte(id), Partition: new(i % appPartitions)})
	}
	producer := s.newPod().client
	s.await("the backlog to be accepted", time.Minute, func() error {
		return producer.ProduceBatch(context.Background(), s.trouble, all)
	})
}

func (s *troubledService) locked(f func()) {
	s.serviceMu.Lock()
	defer s.serviceMu.Unlock()
	f()
}

// serve runs the worker until the topic is empty, and judges what has become of the jobs.
func (s *troubledService) serve() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	o := client.WorkOptions{Report: func(err error) {
		s.locked(func() { s.slowed = s.slowed || errors.Is(err, client.ErrSlowdown) })
	}}
	worker, from := s.newPod().client, s.now()
	s.tasks.Go(func() {
		if err := worker.Work(ctx, s.trouble, o, s.handle); err != nil {
			s.violation("Work on %s has given up: %v", s.trouble, err)
		}
	})
	time.Sleep(s.lasts)
	s.await("the jobs of "+s.trouble+" to end", recoveryTime, func() error { return s.any().isEmpty(s.trouble) })

	s.serviceMu.Lock()
	defer s.serviceMu.Unlock()
	for i, j := range s.backlog {
		if i != s.poison && !j.done && !s.waiveAfterCrash("healthy job dead-lettered", from, s.now()) {
			s.broken(ownFailures, "job %d of %s is healthy, but was never done", i, s.trouble)
			return
		}
	}
	wasHit := func(j troubledJob) bool { return j.done && j.failures > 0 }
	switch {
	case s.poison >= 0 && !slices.ContainsFunc(s.backlog, wasHit):
		s.violation("no job of %s ran beside a crash", s.trouble)
	case s.poison < 0 && !s.slowed:
		s.broken(ownFailures, "no job of %s succeeded for %v, but Work reported no slowdown", s.trouble, s.lasts)
	}
}

// handle is Work's handler.
func (s *troubledService) handle(ctx context.Context, m *client.Message) error {
	i := must(strconv.Atoi(string(m.Payload)))
	var failures int
	var began time.Duration
	s.locked(func() {
		if s.began == 0 {
			s.began = s.now()
		}
		failures, began = s.backlog[i].failures, s.began
	})
	if m.DeliveryCount > failures+1 && !s.waiveAfterCrash("delivery used", s.loaded, s.now()) {
		s.broken(ownFailures, "job %d of %s is in delivery %d after %d failures", i, s.trouble, m.DeliveryCount, failures)
	}

	var err error
	switch {
	case s.trouble == "crashing":
		err = s.runInProcess(i)
	case s.startsToHang():
		s.awaitOthers(ctx)
	case s.now() >= began+s.lasts:
	case s.trouble == "throttled":
		return client.Later(time.Second + rand.N(time.Second))
	default:
		err = errors.New("status 404")
	}
	s.locked(func() {
		switch {
		case err == nil:
			s.backlog[i].done = true
		case err != client.ErrNotReady:
			s.backlog[i].failures++
		}
	})
	return err
}

// startsToHang returns true once, for a job that starts during the slowdown.
func (s *troubledService) startsToHang() (hangs bool) {
	s.locked(func() {
		hangs = s.slowed && !s.hung && s.now() > s.began+s.lasts/2
		s.hung = s.hung || hangs
	})
	return hangs
}

// awaitOthers hangs until most other jobs are done, which they are only if the worker goes on.
func (s *troubledService) awaitOthers(ctx context.Context) {
	for done := 0; ctx.Err() == nil && done < len(s.backlog)/2; time.Sleep(time.Second) {
		s.locked(func() {
			done = len(slices.DeleteFunc(slices.Clone(s.backlog), func(j troubledJob) bool { return !j.done }))
		})
	}
}

// runInProcess runs a job in the service's one process. The poisonous job ends that process, and
// with it all jobs that are running. The others take longer, so that they are still running then.
func (s *troubledService) runInProcess(job int) error {
	var process chan struct{}
	var down, hasCrashed bool
	s.locked(func() { process, down, hasCrashed = s.process, s.now() < s.downUntil, s.downUntil > 0 })
	if down {
		return client.ErrNotReady
	}
	length := 2 * time.Second
	switch {
	case job == s.poison:
		length = time.Second
	case !hasCrashed: // the poisonous job may be late, if a step has hit its partition
		length = recoveryTime
	}
	select {
	case <-process:
	case <-time.After(length):
		if job != s.poison {
			return nil
		}
		s.locked(func() {
			close(s.process)
			s.process, s.downUntil = make(chan struct{}), s.now()+rand.N(time.Second)
		})
	}
	return fmt.Errorf("job %d: %w", job, client.ErrCrashed)
}
