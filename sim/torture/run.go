package torture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/sim/faultdisk"
)

// server is one server process as its clients see it.
type server struct {
	number     int
	name       string // the node; "" for a single one
	process    *testcluster.Process
	client     *client.Client
	queue      Queue        // only with Config.Queue
	ending     atomic.Bool  // the cluster node is about to exit, so its requests may fail
	noResponse atomic.Int32 // produces that got no response before that
}

// run is the state of one call of Run. Clients append their observations under mu.
type run struct {
	Config
	ctx     context.Context
	rng     *rand.Rand // used by the killer
	started time.Time
	current atomic.Pointer[server]
	targets atomic.Pointer[[]*server] // the running nodes of a cluster; replaces current
	halt    atomic.Bool               // stops producers and consumers
	clients sync.WaitGroup
	backlog atomic.Int64
	// retryBackoff follows a request that found no server.
	retryBackoff         time.Duration
	workers              *Workers    // nil until they start
	batches              bool        // some produces are batches
	volleys              bool        // see volley.go
	callerChecksStatuses bool        // set for a Traffic
	tracking             atomic.Bool // the topics that will be tracked are so by now

	mu          sync.Mutex // guards the fields below
	seen        observations
	payloads    map[string]int // message numbers by payload
	messages    []sent         // by message number
	violations  []string       // violations that clients detected directly
	renames     []rename
	statuses    map[string]int // unexpected responses
	acked       int
	accepted    int
	trackedSent int           // messages sent to tracked topics
	trackedAt   time.Duration // when a Traffic was told to track

	disk       *faultdisk.Disk // nil: the disk does not fail
	diskFailed atomic.Bool     // the disk has failed under this process, so responses may report it
	stopping   atomic.Bool     // the server is shutting down, so it may return 503

	killed     int // kills while serving
	wiped      int // of those, with the loss of the disk
	stopped    int // stops by SIGTERM, under load
	starting   int // kills during startup
	pauses     int
	cuts       int
	diskFaults map[string]int // disk faults by kind
	boots      []time.Duration
	ports      map[string]bool
}

// sent describes a produced message.
type sent struct {
	topic    string
	key      string
	attempts Outcomes
	nodes    []string // where it was sent
	// These are the times of the first produce that was accepted.
	called, returned time.Duration

	tracked, poison bool // tracked: its producer knew that the topic is
	id              string
	copyIDs         map[copyID]string // unless tracked: the ID of each copy in its own topic
	headers         map[string]string
	delay           time.Duration
}

// repeats returns how many records beyond the first its produces may have stored.
func (s sent) repeats() int { return max(s.attempts.OK+s.attempts.Unknown-1, 0) }

// Run injects the configured faults and returns a report of what the clients observed, including
// any violations. It returns an error if the run could not be checked, for example because a server
// did not start or stop. When ctx is cancelled, Run stops injecting faults, then drains and checks
// as usual.
func Run(ctx context.Context, c Config) (*Report, error) {
	r := newRun(ctx, c)
	if r.Nodes > 1 {
		return r.runCluster()
	}
	if err := r.mountDisk(); err != nil {
		return nil, err
	}
	defer r.cleanUp()
	if err := r.boot(); err != nil {
		return nil, err
	}
	if err := r.createTopics(); err != nil {
		return nil, err
	}

	if err := r.underLoad(r.killAll); err != nil {
		return nil, err
	}

	r.reportProgress("draining")
	r.drain()
	drained := r.clock()
	if err := r.restartAndConsume(); err != nil {
		return nil, err
	}

	r.reportProgress("checking")
	return r.check(drained), nil
}

func newRun(ctx context.Context, c Config) *run {
	r := &run{
		Config:       c.withDefaults(),
		ctx:          ctx,
		rng:          rand.New(rand.NewPCG(c.Seed, 0)),
		started:      time.Now(),
		retryBackoff: 2 * time.Millisecond,
		payloads:     map[string]int{},
		statuses:     map[string]int{},
		ports:        map[string]bool{},
		diskFaults:   map[string]int{},
		seen:         observations{hasLimit: map[string]bool{}, idempotent: map[int]bool{}},
	}
	r.seen.visibility, r.seen.maxLostAckAge = r.Visibility, r.Window
	for i := range r.Tracked {
		r.seen.hasLimit[topicName(i)] = true
	}
	return r
}

func (r *run) createTopics() error {
	specs := r.jobTopics()
	for _, name := range slices.Backward(r.topics()) { // the dead-letter topic must exist first
		spec := client.TopicSpec{
			Name:         name,
			Partitions:   r.Partitions,
			VisibilityMs: r.Visibility.Milliseconds(),
		}
		spec.Tracked = name == DeadLetterTopic
		if r.seen.hasLimit[name] {
			spec.Retry = Retry()
		}
		specs = append(specs, spec)
	}
	for _, spec := range specs {
		if r.Replicated {
			spec.Replicas = 3
		}
		_, err := r.now().client.CreateTopic(context.Background(), spec)
		existsInCluster := r.Nodes > 1 && errors.Is(err, client.ErrExists)
		if err != nil && !existsInCluster {
			return fmt.Errorf("torture: %w", err)
		}
	}
	r.tracking.Store(true)
	return nil
}

func topicName(i int) string { return fmt.Sprintf("torture-%d", i) }

// now returns the server for the next request.
func (r *run) now() *server {
	if nodes := r.targets.Load(); nodes != nil {
		return (*nodes)[rand.IntN(len(*nodes))]
	}
	return r.current.Load()
}

func (r *run) connect(addr string) (*client.Client, error) {
	o := client.Options{Name: "torture", Attempts: 1, Connections: r.Producers + r.Consumers}
	return client.New("http://"+addr, o)
}

func (r *run) clock() time.Duration { return time.Since(r.started) }

func (r *run) cleanUp() {
	r.halt.Store(true)
	if l := r.now(); l != nil {
		l.process.Kill() // fails only if the process has already exited
		l.client.Close()
	}
	r.clients.Wait()
	if r.disk != nil {
		r.disk.Close() // the disk is temporary, like the process
	}
}

func (r *run) reportProgress(phase string) {
	if r.Progress == nil {
		return
	}
	r.mu.Lock()
	p := Progress{phase, cmp.Or(r.wiped, r.killed), r.Kills, r.accepted, r.acked, r.starting, r.clock()}
	r.mu.Unlock()
	r.Progress(p)
}

func (r *run) start() (*testcluster.Process, error) {
	return testcluster.Start(r.Binary, r.Dir, []string{"NARAD_SECURITY_ENABLED=false", smallLedgers})
}

// boot starts a server and makes it the current one.
func (r *run) boot() error {
	begin := time.Now()
	p, err := r.start()
	if err != nil {
		return err
	}
	addr, err := p.Serving()
	if err != nil {
		return errors.Join(err, p.Kill())
	}
	r.boots = append(r.boots, time.Since(begin))
	if r.ports[addr] {
		return r.bootElsewhere(p)
	}
	return r.serve(p, addr)
}

// bootElsewhere restarts the server when the kernel has reused an earlier process's port. A late
// request to the old process could otherwise reach the new one.
func (r *run) bootElsewhere(p *testcluster.Process) error {
	if err := r.killUnused(p); err != nil {
		return err
	}
	return r.boot()
}

func (r *run) serve(p *testcluster.Process, addr string) error {
	r.ports[addr] = true
	c, err := r.connect(addr)
	if err != nil {
		return errors.Join(err, p.Kill())
	}
	number := 0
	if l := r.now(); l != nil {
		number = l.number + 1
		l.client.Close()
	}
	r.current.Store(&server{number: number, process: p, client: c})
	return nil
}

// underLoad runs the clients until faults returns.
func (r *run) underLoad(faults func() error) error {
	for i := range r.Producers {
		rng := rand.New(rand.NewPCG(r.Seed, uint64(1+i)))
		r.clients.Go(func() { r.produceLoop(rng) })
	}
	if r.Queue {
		r.startQueueClients()
	}
	if r.Bursts {
		r.clients.Go(func() { r.burstLoop(rand.New(rand.NewPCG(r.Seed, 1<<22))) })
	}
	for i := range r.Consumers {
		c := consumer{run: r, rng: rand.New(rand.NewPCG(r.Seed, uint64(1+r.Producers+i)))}
		r.clients.Go(c.loop)
	}
	defer r.clients.Wait()
	defer r.halt.Store(true)
	return faults()
}

// drain consumes until every accepted message is acked and nothing has arrived for longer than any
// lease can last, or until it times out.
func (r *run) drain() {
	quietFor := r.Visibility + 2*time.Second
	topics := r.topics()
	deadline := time.Now().Add(testcluster.Timeout)
	for {
		var drainers sync.WaitGroup
		for i := range max(r.Consumers, len(topics)) {
			c := consumer{run: r, rng: rand.New(rand.NewPCG(r.Seed, uint64(1<<20+i)))}
			drainers.Go(func() { c.drainTopic(topics[i%len(topics)], quietFor) })
		}
		drainers.Wait()
		if !r.hasMissing() || time.Now().After(deadline) {
			return
		}
	}
}

// drainTopic finishes every delivery from topic until none has arrived for quietFor.
func (c *consumer) drainTopic(topic string, quietFor time.Duration) {
	last := time.Now()
	for time.Since(last) < quietFor {
		if d, got := c.consume(context.Background(), topic, quietFor); got {
			c.run.finish(d)
			last = time.Now()
		}
	}
}

// hasMissing reports whether the clients have yet to ack an accepted message.
func (r *run) hasMissing() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.history().Missing(r.clock())) > 0
}

// restartAndConsume restarts the server gracefully and checks that no message is left (REC-07).
func (r *run) restartAndConsume() error {
	p := r.now().process
	at := r.clock()
	if _, err := r.terminate(); err != nil {
		return err
	}
	if lines := p.ErrorLines(false); len(lines) > 0 {
		return fmt.Errorf("torture: the graceful stop logged errors:\n%s", p.Log())
	}
	r.died(death{at: at, graceful: true})
	if err := r.boot(); err != nil {
		return err
	}

	c := consumer{run: r, rng: r.rng}
	for _, topic := range r.topics() {
		for got := true; got; {
			_, got = c.consume(context.Background(), topic, time.Second)
		}
	}
	return nil
}

// check judges a run on real processes.
func (r *run) check(drained time.Duration) *Report {
	v := &Report{
		Kills:          r.killed,
		Cuts:           r.cuts,
		Stops:          r.stopped,
		DiskFaults:     r.diskFaults,
		KilledStarting: r.starting,
		Pauses:         r.pauses,
		Starts:         len(r.boots),
		SlowestStart:   slices.Max(r.boots),
		Visibility:     r.Visibility,
		Seed:           r.Seed,
		Shape: fmt.Sprintf("%d topics (%d tracked) × %d partitions, %d producers, %d consumers",
			r.Topics, r.Tracked, r.Partitions, r.Producers, r.Consumers),
	}
	r.judge(v, drained)
	for what, n := range r.statuses {
		v.Violations = append(v.Violations, fmt.Sprintf("unexpected response (%d times): %s", n, what))
	}
	v.Took = r.clock()
	return v
}
