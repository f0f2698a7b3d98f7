//go:build integration

package systemtest

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"narad/client"
)

// workload is one of the application's topics, and the jobs that it gets.
type workload struct {
	topic    string
	replicas int
	retry    client.Retry
	lease    time.Duration
	length   time.Duration // of a job, on average
	// Each partition, or each of as many keys, gets a job at this interval unless maxOpen jobs are
	// unfinished. Without an interval, only the steps send jobs.
	interval time.Duration
	maxOpen  int
	exposed  bool // its workers may be cut off or killed
}

const (
	appPartitions = 3
	// The defaults of a topic and of client.Work.
	defaultLease    = 30 * time.Second
	defaultHandlers = 8
	defaultWait     = time.Second
	defaultDrain    = 10 * time.Second

	longJob     = 20 * time.Second // outlasts a restart
	deadLetters = "letters"
)

var (
	tracked = client.Retry{Tracked: true}
	ordered = client.Retry{Ordered: true}

	// These have long leases, so that one which no worker has received stands out.
	quickJobs = &workload{
		topic: "quick", replicas: 3, retry: tracked, lease: time.Hour,
		length: 30 * time.Millisecond, interval: 600 * time.Millisecond, maxOpen: 100,
	}
	keyedJobs = &workload{
		topic: "keyed", replicas: 3, retry: ordered, lease: time.Hour,
		length: 30 * time.Millisecond, interval: 600 * time.Millisecond, maxOpen: 100,
	}
	// busyJobs keep every handler busy, so that no consume ever waits.
	busyJobs = &workload{
		topic: "busy", replicas: 3, retry: tracked, lease: time.Hour,
		length: 700 * time.Millisecond, interval: 150 * time.Millisecond, maxOpen: 40,
	}
	longJobs = &workload{
		topic: "long", replicas: 3, retry: tracked, lease: defaultLease,
		length: longJob, interval: 2 * time.Second, maxOpen: 5, exposed: true,
	}
	longKeyedJobs = &workload{
		topic: "long-keyed", replicas: 3, retry: ordered, lease: defaultLease,
		length: longJob, interval: 2 * time.Second, maxOpen: 3, exposed: true,
	}
	longSingleJobs = &workload{
		topic: "long-single", replicas: 1, retry: tracked, lease: defaultLease,
		length: longJob, interval: 2 * time.Second, maxOpen: 5, exposed: true,
	}
	// burstJobs are short enough for Work to prefetch them.
	burstJobs = &workload{
		topic: "burst", replicas: 3, retry: client.Retry{Ordered: true, BackoffMs: []int64{1000}},
		lease: 10 * time.Second, length: time.Millisecond, exposed: true,
	}
	doomedJobs = &workload{
		topic: "doomed", replicas: 1, lease: defaultLease, length: time.Millisecond,
		retry: client.Retry{Ordered: true, MaxDeliveries: 3, DeadLetterTopic: deadLetters},
	}

	workloads = []*workload{
		quickJobs, keyedJobs, busyJobs, longJobs, longKeyedJobs, longSingleJobs, burstJobs, doomedJobs,
	}
)

// application uses the cluster through the Go client with its default options, and records what
// its callers and handlers see.
type application struct {
	*run
	producer *pod
	// Each runs the workers of some workloads. They belong to whoever holds run.operating.
	sheltered, exposed *pod
	ending             chan struct{} // closed to cut the long jobs short
	tasks              sync.WaitGroup

	history sync.Mutex // guards the fields below, and those that change in jobs, attempts and pods
	jobs    []*job
	open    map[*workload]int // unfinished jobs
	errs    []callError
	victims []*pod          // those that were cut off or killed
	reached map[string]bool // situations
}

// job is a message that the application has tried to produce.
type job struct {
	*workload
	id             int
	key            string
	partition      int
	poison         bool          // its handler rejects it
	sent, accepted time.Duration // the latter is 0 unless the produce has succeeded
	finished       time.Duration // when a handler first completed it, or 0
	attempts       []*attempt
}

func (j *job) String() string {
	return fmt.Sprintf("job %d (%s/%d %q)", j.id, j.topic, j.partition, j.key)
}

// attempt is one call of a handler.
type attempt struct {
	pod         *pod
	from, to    time.Duration
	delivery    int
	offset      int64
	interrupted error // why its context ended, if that ended the attempt
}

// callError is an error that a call has returned, or that Work has reported.
type callError struct {
	*workload
	pod *pod
	at  time.Duration
	err error
}

// pod is a process of the application.
type pod struct {
	host   *host
	client *client.Client
	stop   context.CancelFunc
	killed chan struct{}
	// When it was asked to stop, and when it was cut off or killed; forever until then.
	stopped, harmed time.Duration
	lingers         time.Duration // for how long after harmed the nodes may still hold its polls
}

// runApplication performs the plan's steps one at a time under the application, and judges it.
func (r *run) runApplication() {
	a := &application{
		run: r, ending: make(chan struct{}), open: map[*workload]int{}, reached: map[string]bool{},
	}
	r.app = a
	r.create(client.TopicSpec{Name: deadLetters, Partitions: appPartitions, Retry: ordered})
	for _, w := range workloads {
		r.create(client.TopicSpec{
			Name: w.topic, Partitions: appPartitions, Replicas: w.replicas,
			VisibilityMs: w.lease.Milliseconds(), Retry: w.retry,
		})
	}
	a.createQueues()
	actOnFilter := a.newFilterActions()
	services := a.newTroubledServices()
	if !r.awaitThreeCopies() {
		return
	}

	r.loaded = r.now()
	r.isSetUp.Store(true)
	r.loading.Store(true)
	ctx, stopPolls := context.WithCancel(context.Background())
	a.producer, a.sheltered, a.exposed = a.newPod(), a.startWorkers(false), a.startWorkers(true)
	finishAlarms := a.watchAlarms()
	finishBackups := r.startBackups()
	a.pollQuietQueues(ctx)
	var callers sync.WaitGroup
	callers.Go(actOnFilter)
	for _, serve := range services {
		callers.Go(serve)
	}
	callers.Go(a.useFIFOQueue)
	callers.Go(a.watchAdvice)
	for _, w := range workloads {
		for i := range appPartitions {
			callers.Go(func() { a.supply(w, i) })
		}
	}
	for _, s := range r.plan.Steps {
		r.perform(s)
	}
	r.await("the cluster to settle", healTimeout, r.settled)
	time.Sleep(3 * time.Second)
	r.loading.Store(false)
	callers.Wait()

	close(a.ending)
	r.await("every job to finish", 2*defaultLease, a.isFinished)
	a.stopPod(a.sheltered)
	a.stopPod(a.exposed)
	stopPolls()
	a.tasks.Wait()
	finishBackups()
	finishAlarms()
	a.judge()
	r.save("jobs.txt", a.writeJobs)
}

// newPod returns a process that knows the addresses of the current members, and no later ones.
func (a *application) newPod() *pod {
	ip := a.newIP()
	p := &pod{
		host: &host{machine: "pod " + ip, ip: ip}, killed: make(chan struct{}),
		stopped: forever, harmed: forever,
	}
	o := client.Options{HTTP: &http.Client{Transport: &http.Transport{
		MaxIdleConnsPerHost: 64, IdleConnTimeout: 30 * time.Second, DisableCompression: true,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return a.net.dial(ctx, p.host, addr)
		},
	}}}
	if a.plan.has("users") {
		o.Username, o.Password = "admin", rootPassword
	}
	var urls []string
	for _, node := range a.latest() {
		urls = append(urls, node.url)
	}
	p.client = must(client.New(strings.Join(urls, ","), o))
	return p
}

// startWorkers starts a pod for the workloads that are exposed, or for the others.
func (a *application) startWorkers(exposed bool) *pod {
	p := a.newPod()
	ctx, stop := context.WithCancel(context.Background())
	p.stop = stop
	var shared []*workload
	for _, w := range workloads {
		// Two workloads are about the state of a worker that has nothing else to do.
		needsOwnWorker := w == busyJobs || w == burstJobs
		switch {
		case w.exposed != exposed:
		case a.sharesWorkers() && !needsOwnWorker:
			shared = append(shared, w)
		default:
			a.tasks.Go(func() { a.serve(ctx, p, w) })
		}
	}
	if len(shared) > 0 {
		a.tasks.Go(func() { a.serve(ctx, p, shared...) })
	}
	return p
}

// sharesWorkers reports whether the run's pods serve several topics with one worker (CON-51). That is
// so in half of the runs, even if only every fourth seed has an application.
func (a *application) sharesWorkers() bool { return (a.plan.Seed/4+a.plan.Seed)%2 == 0 }

// serve runs one worker for some workloads, with as many handlers as they would have apart.
func (a *application) serve(ctx context.Context, p *pod, all ...*workload) {
	var topics []client.WeightedTopic
	for i, w := range all {
		topics = append(topics, client.WeightedTopic{Name: w.topic, Weight: 1 + i})
	}
	report := func(err error) {
		isAbout := func(w *workload) bool { return strings.HasPrefix(err.Error(), "topic "+w.topic+":") }
		a.noteError(all[max(slices.IndexFunc(all, isAbout), 0)], p, err)
	}
	o := client.WorkOptions{Workers: defaultHandlers * len(all), Report: report}
	handle := func(ctx context.Context, m *client.Message) error { return a.handle(ctx, p, m) }
	if err := p.client.WorkTopics(ctx, topics, o, handle); err != nil {
		a.violation("Work on %v has given up: %v", topics, err)
	}
}

func (a *application) stopPod(p *pod) {
	a.record(func() { p.stopped = a.now() })
	p.stop()
}

// record runs f under the history's lock.
func (a *application) record(f func()) {
	a.history.Lock()
	defer a.history.Unlock()
	f()
}

func (a *application) reach(situation string) { a.record(func() { a.reached[situation] = true }) }

// errHandler marks the errors of the application's own handlers.
var errHandler = errors.New("the job was not done")

func (a *application) noteError(w *workload, p *pod, err error) {
	if !errors.Is(err, errHandler) {
		a.record(func() { a.errs = append(a.errs, callError{w, p, a.now(), err}) })
	}
}

// handle does a job, and obeys its context at once.
func (a *application) handle(ctx context.Context, p *pod, m *client.Message) error {
	select {
	case <-p.killed: // its goroutines are winding down
		return errHandler
	default:
	}
	var j *job
	at := &attempt{pod: p, from: a.now(), to: forever, delivery: m.DeliveryCount, offset: m.Offset}
	a.record(func() {
		j = a.jobs[must(strconv.Atoi(string(m.Payload)))]
		j.attempts = append(j.attempts, at)
	})
	err := a.work(ctx, p, j.length/2+rand.N(j.length))
	a.record(func() {
		at.to, at.interrupted = a.now(), err
		if err == nil && j.finished == 0 {
			j.finished = at.to
			a.open[j.workload]--
		}
	})
	switch {
	case err != nil:
		return errHandler
	case j.poison:
		return errors.Join(errHandler, client.ErrReject)
	}
	return nil
}

// work takes the given time, or returns why it was interrupted. A pod that is cut off finishes
// nothing, so that its handlers are still running when their leases expire.
func (a *application) work(ctx context.Context, p *pod, length time.Duration) error {
	for done := time.After(length); ; {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-p.killed:
			return errors.New("killed")
		case <-a.ending:
			return nil
		case <-done:
		}
		var connected bool
		a.record(func() { connected = p.harmed == forever })
		if connected {
			return nil
		}
	}
}

// supply keeps sending jobs to one partition.
func (a *application) supply(w *workload, partition int) {
	for w.interval > 0 && a.loading.Load() {
		var hasRoom bool
		a.record(func() { hasRoom = a.open[w] < w.maxOpen })
		if hasRoom {
			a.produce(&job{workload: w, partition: partition}, "steady")
		}
		time.Sleep(w.interval/2 + rand.N(w.interval))
	}
}

// produce sends a job. In an ordered topic, those with one partition and prefix have one key.
func (a *application) produce(j *job, keyPrefix string) {
	m := client.Outgoing{Topic: j.topic, Partition: &j.partition}
	if j.retry.Ordered {
		j.key = keyIn(j.partition, keyPrefix)
		m.Key, m.Partition = []byte(j.key), nil
	}
	a.record(func() {
		j.id, j.sent = len(a.jobs), a.now()
		a.jobs = append(a.jobs, j)
		a.open[j.workload]++
	})
	m.Payload = []byte(strconv.Itoa(j.id))
	if err := a.producer.client.Produce(context.Background(), m); err != nil {
		a.noteError(j.workload, a.producer, fmt.Errorf("produce %v: %w", j, err))
		a.record(func() { a.open[j.workload]-- })
		return
	}
	a.record(func() { j.accepted = a.now() })
}

// keyIn returns a key that belongs to a partition.
func keyIn(partition int, prefix string) string {
	for i := 0; ; i++ {
		key, h := fmt.Sprint(prefix, "-", i), fnv.New32a()
		h.Write([]byte(key))
		if int(h.Sum32()%appPartitions) == partition {
			return key
		}
	}
}

// isFinished returns nil once every accepted job is done, and the cluster knows that.
func (a *application) isFinished() (err error) {
	a.record(func() {
		for _, j := range a.jobs {
			if err == nil && j.accepted > 0 && j.finished == 0 {
				err = fmt.Errorf("%v is not done", j)
			}
		}
	})
	for _, w := range workloads {
		if err == nil {
			err = a.any().isEmpty(w.topic)
		}
	}
	return err
}
