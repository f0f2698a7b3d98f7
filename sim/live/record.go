package live

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"narad/client"
	"narad/sim/history"
	"narad/sim/traffic"
)

// Config describes a recording. Only Kinds, Replicas, Faults and the callbacks may be left out.
type Config struct {
	// Servers are the URLs that get requests, and Client has the credentials of an admin.
	Servers []string
	Client  client.Options

	// There is a topic for each of Kinds with each of Replicas. By default those are all of
	// [Kinds], with one copy and, if there are enough nodes, with three.
	Kinds    []Kind
	Replicas []int
	Rate     int // messages per second, for all topics together

	// Faults are injected in turn and over again, each after Interval without one. None begins
	// after Duration, except that each is injected at least once.
	Faults             []Fault
	Duration, Interval time.Duration
	// Timeout bounds each command, and each wait for the deployment to be healthy.
	Timeout time.Duration

	// Header is copied to the history, apart from its Nodes.
	Header history.Header

	// Note is told of each step, and Progress is called every second. Calls are not concurrent.
	Note     func(text string)
	Progress func(Progress)
	// Creating is told of each topic before it exists, for a caller that may not wait for Record.
	Creating func(topic string)
}

// Progress is the state of a recording.
type Progress struct {
	Elapsed                 time.Duration
	Accepted, Acked, Faults int
}

// recording is the state of one call of Record.
type recording struct {
	Config
	traffic *traffic.Traffic
	admin   *client.Client   // knows all nodes, and retries
	clients []*client.Client // one for each of Servers
	nodes   int
	topics  []string     // those that may exist, in the order of their creation
	faults  atomic.Int64 // injected so far

	reporting sync.Mutex // serializes the callbacks
}

// requestTimeout is how long a client waits for a node that is frozen or cut off. It exceeds the
// 5 s for which a healthy node waits for a partition's leader.
const requestTimeout = 10 * time.Second

// Record runs the load and the faults, and returns what the clients saw. When ctx is cancelled, it
// lets a running command finish, and then ends as usual.
//
// If the load has begun, Record returns the history even with an error. That history is valid, but
// may lack the drain. The topics are deleted in any case, or else the error names them.
func Record(ctx context.Context, c Config) (_ *history.History, err error) {
	load := traffic.Config{RetryBackoff: 200 * time.Millisecond, Poison: 25, Batches: true}
	r := &recording{Config: c, traffic: traffic.New(load)}
	defer r.disconnect()
	if err := r.connect(); err != nil {
		return nil, err
	}
	if r.nodes, err = r.checkHealth(ctx); err != nil {
		return nil, err
	}
	r.Header.Nodes = r.nodes
	r.traffic.SetHeader(r.Header)
	defer func() { err = errors.Join(err, r.deleteTopics()) }()
	if err := r.createTopics(ctx); err != nil {
		return nil, err
	}
	if _, err := r.awaitHealth(ctx); err != nil { // for the replicas to be filled
		return nil, fmt.Errorf("after the topics were created: %w", err)
	}
	err = r.run(ctx)
	return r.traffic.History(), err
}

func (r *recording) connect() (err error) {
	o := r.Client
	o.Name, o.Timeout = "narad-sim", requestTimeout
	if r.admin, err = client.New(strings.Join(r.Servers, ","), o); err != nil {
		return err
	}
	o.Attempts = 1
	var nodes []traffic.Node
	for _, url := range r.Servers {
		c, err := client.New(url, o)
		if err != nil {
			return err
		}
		r.clients, nodes = append(r.clients, c), append(nodes, traffic.Node{Name: url, Client: c})
	}
	r.traffic.SetNodes(nodes...)
	return nil
}

func (r *recording) disconnect() {
	if r.admin != nil {
		r.admin.Close()
	}
	for _, c := range r.clients {
		c.Close()
	}
}

// run applies the load and the faults, and drains the topics.
func (r *recording) run(ctx context.Context) error {
	running, stop := context.WithCancel(context.Background())
	var watchers sync.WaitGroup
	defer watchers.Wait()
	defer stop()
	watchers.Go(func() { r.reportProgress(running) })
	for _, name := range r.topics {
		owners := r.watchOwners(name)
		watchers.Go(func() { owners.follow(running) })
	}

	// After an error a node may still be down, so a missing message would prove nothing.
	if err := r.traffic.Load(func() error { return r.injectFaults(ctx) }); err != nil {
		return err
	}
	if _, err := r.checkHealth(context.Background()); err != nil {
		if _, err := r.awaitHealth(context.Background()); err != nil {
			return fmt.Errorf("cannot drain, although no fault is under way: %w", err)
		}
	}
	r.note("draining")
	return r.traffic.Drain(r.awaitDrained)
}

func (r *recording) awaitDrained() error {
	// The backlog is at most what was produced, and consumers are faster than producers.
	if err := r.traffic.AwaitDrained(r.Duration + r.Timeout); err != nil {
		return err
	}
	if n := r.traffic.Missing(); n > 0 {
		if _, err := r.checkHealth(context.Background()); err != nil {
			return fmt.Errorf("%d messages are missing, but may yet arrive: %w", n, err)
		}
	}
	return nil
}

func (r *recording) now() time.Duration { return r.traffic.Now() }

func (r *recording) note(format string, args ...any) {
	if r.Note != nil {
		r.reporting.Lock()
		defer r.reporting.Unlock()
		r.Note(fmt.Sprintf(format, args...))
	}
}

func (r *recording) reportProgress(ctx context.Context) {
	for start := r.now(); r.Progress != nil && traffic.Sleep(ctx, time.Second); {
		n := r.traffic.Counts()
		p := Progress{r.now() - start, n.Accepted, n.Acked, int(r.faults.Load())}
		r.reporting.Lock()
		r.Progress(p)
		r.reporting.Unlock()
	}
}
