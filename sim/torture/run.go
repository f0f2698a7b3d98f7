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
	"narad/sim/history"
	"narad/sim/traffic"
)

const deadLetterTopic = "torture-dead"

// smallLedgers makes a few delayed messages enough to be spilled to disk.
const smallLedgers = "NARAD_LEDGER_ENTRIES=8"

// server is one server process.
type server struct {
	name       string // the node; "" for a single one
	process    *testcluster.Process
	client     *client.Client
	ending     atomic.Bool  // it is about to exit, so its requests may fail
	noResponse atomic.Int32 // produces that got no response before that
}

// run is the state of one call of Run. Only the goroutine that injects the faults changes it,
// except through its atomic fields.
type run struct {
	Config
	ctx      context.Context
	rng      *rand.Rand
	started  time.Time
	traffic  *traffic.Traffic
	current  *server  // of a single node
	statuses sync.Map // the unexpected responses that have been reported

	disk       *faultdisk.Disk // nil: the disk does not fail
	diskFailed atomic.Bool     // the disk has failed under this process, so responses may report it
	diskFaults map[string]int  // by kind

	report   Report
	wiped    int // kills with the loss of the disk
	starting int // kills during startup
	boots    []time.Duration
}

// Run injects the configured faults and returns a report of what the clients observed, including
// any violations. It returns an error if the run could not be checked, for example because a server
// did not start or stop. When ctx is cancelled, Run stops injecting faults, then drains and checks
// as usual.
func Run(ctx context.Context, c Config) (*Report, error) {
	r := newRun(ctx, c.withDefaults())
	if r.Nodes > 1 {
		return r.runCluster()
	}
	if err := r.mountDisk(); err != nil {
		return nil, err
	}
	defer r.cleanUp()
	for _, step := range []func() error{
		r.boot,
		func() error { return r.createTopics(r.current.client) },
		func() error { return r.traffic.Load(r.killAll) },
		r.drainTwice,
	} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return r.check(), nil
}

func newRun(ctx context.Context, c Config) *run {
	load := traffic.Config{
		RetryBackoff: 2 * time.Millisecond, Backlog: 2000, Poison: 50,
		Prompt: c.Prompt, Bursts: c.Bursts, Batches: true, Large: true,
	}
	if c.Plan == Calm {
		load.Poison = 0
	}
	r := &run{
		Config: c, ctx: ctx, rng: rand.New(rand.NewPCG(c.Seed, 0)), started: time.Now(),
		traffic: traffic.New(load), diskFaults: map[string]int{},
	}
	header := history.Header{Nodes: c.Nodes, CrashWindow: c.Window}
	if c.Nodes > 1 {
		header.Slack = clusterSlack
	}
	r.traffic.SetHeader(header)
	for _, t := range r.topics() {
		r.traffic.SetTopic(t)
	}
	return r
}

func topicName(i int) string { return fmt.Sprintf("torture-%d", i) }

// plainTopic returns the settings that all topics share.
func (c Config) plainTopic() history.Topic {
	t := history.Topic{Kind: history.Plain, Replicas: 1, Partitions: c.Partitions, Visibility: c.Visibility}
	if c.Replicated {
		t.Replicas = 3
	}
	return t
}

// topics returns the topics of the traffic, in the order of their creation.
func (c Config) topics() (all []traffic.Topic) {
	if c.Tracked > 0 {
		dead := traffic.Topic{Topic: c.plainTopic(), Consumers: 2}
		dead.Name, dead.Kind = deadLetterTopic, history.Tracked
		all = append(all, dead)
	}
	for i := range c.Topics {
		share := func(clients int) int { return max((clients+i)/c.Topics, 1) }
		t := traffic.Topic{
			Topic: c.plainTopic(), PerSecond: float64(c.Rate) / float64(c.Topics),
			Producers: share(c.Producers), Consumers: share(c.Consumers),
		}
		if t.Name = topicName(i); i < c.Tracked {
			t = t.WithRetries(deadLetterTopic)
		}
		all = append(all, t)
	}
	return all
}

// specs returns all topics to create, in order.
func (c Config) specs() (all []client.TopicSpec) {
	if c.Nodes > 1 && c.Plan == Deploy {
		all = traffic.JobTopics(c.plainTopic())
	}
	for _, t := range c.topics() {
		all = append(all, t.Spec())
	}
	return all
}

func (r *run) createTopics(at *client.Client) error {
	for _, spec := range r.specs() {
		if _, err := at.CreateTopic(context.Background(), spec); err != nil && !errors.Is(err, client.ErrExists) {
			return fmt.Errorf("torture: %w", err)
		}
	}
	return nil
}

func (r *run) connect(addr string) (*client.Client, error) {
	o := client.Options{Name: "torture", Attempts: 1, Connections: r.Producers + r.Consumers}
	return client.New("http://"+addr, o)
}

func (r *run) clock() time.Duration { return r.traffic.Now() }

func (r *run) below(d time.Duration) time.Duration { return time.Duration(r.rng.Int64N(int64(d))) }

func (r *run) cleanUp() {
	if l := r.current; l != nil {
		l.process.Kill() // fails only if the process has already exited
		l.client.Close()
	}
	if r.disk != nil {
		r.disk.Close() // the disk is temporary, like the process
	}
}

func (r *run) reportProgress(phase string) {
	if n := r.traffic.Counts(); r.Progress != nil {
		r.Progress(Progress{phase, cmp.Or(r.wiped, r.report.Kills), r.Kills, n.Accepted, n.Acked, r.starting, r.clock()})
	}
}

func (r *run) start() (*testcluster.Process, error) {
	return testcluster.Start(r.Binary, r.Dir, []string{"NARAD_SECURITY_ENABLED=false", smallLedgers})
}

// boot starts a single node and gives it the traffic.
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
	c, err := r.connect(addr)
	if err != nil {
		return errors.Join(err, p.Kill())
	}
	if r.current != nil {
		r.current.client.Close()
	}
	r.current = &server{process: p, client: c}
	r.traffic.SetNodes(r.node(r.current))
	return nil
}

// drainTwice drains a single node, restarts it gracefully, and consumes anything that is delivered
// again (REC-07).
func (r *run) drainTwice() error {
	r.reportProgress("draining")
	if err := r.traffic.Drain(func() error { return r.traffic.AwaitDrained(testcluster.Timeout) }); err != nil {
		return err
	}
	if err := errors.Join(r.terminate(), r.checkLog()); err != nil {
		return err
	}
	if err := r.boot(); err != nil {
		return err
	}
	return r.traffic.Drain(func() error { return r.traffic.AwaitQuiet(0, testcluster.Timeout) })
}

// check judges a drained run.
func (r *run) check() *Report {
	r.reportProgress("checking")
	v := &r.report
	v.Verdict, v.History, v.Counts = r.traffic.Check(), r.traffic.History(), r.traffic.Counts()
	for _, m := range r.traffic.Messages() {
		v.count(m)
	}
	measured := v.Figures
	v.Figures = nil
	r.figure("load", "%d topics (%d tracked) × %d partitions, %d producers, %d consumers",
		r.Topics, r.Tracked, r.Partitions, r.Producers, r.Consumers)
	if r.Nodes > 1 {
		r.figure("cluster", "%d nodes, plan %s, replicas %d", r.Nodes, r.Plan, r.plainTopic().Replicas)
	}
	r.figure("seed of the faults", "%d", r.Seed)
	r.figure("kills", "%d while serving, %d while recovering; %d pauses", v.Kills, r.starting, v.Pauses)
	r.figure("graceful stops", "%d under load", v.Stops)
	if r.disk != nil {
		r.figure("disk faults", "%s", counted(r.diskFaults))
	}
	r.figure("starts", "%d, the slowest took %s", len(r.boots), rounded(slices.Max(r.boots)))
	r.figure("messages", "%d sent, %d accepted, %d stored more than once", v.Sent, v.Accepted, v.Duplicates)
	r.figure("deliveries", "%d, of which %d were acked", v.Deliveries, v.Acked)
	r.figure("dead letters", "%d of %d poison messages, %d others", v.DeadPoison, v.Poison, v.DeadOthers)
	r.figure("porcupine", "%d histories with overlapping calls, %d timed out", v.Tally.Searched(), v.Undecided)
	v.Figures = append(v.Figures, measured...)
	return v
}

func (r *run) figure(name, format string, args ...any) {
	r.report.Figures = append(r.report.Figures, [2]string{name, fmt.Sprintf(format, args...)})
}
