package live

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize/english"

	"narad/client"
	"narad/sim/history"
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
	started time.Time
	admin   *client.Client // knows all nodes, and retries
	nodes   []node
	topics  []*topic // those that may exist, in the order of their creation

	reporting sync.Mutex // serializes the callbacks

	mu       sync.Mutex // guards the fields below
	history  history.History
	progress Progress
	batches  int
	// lastDelivery is when a consumer last got a message, from any topic.
	lastDelivery time.Duration
}

// node is a client for one server. It does not retry, because each attempt is a call of its own.
type node struct {
	url string
	*client.Client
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
	r := &recording{Config: c, started: time.Now(), history: history.History{Header: c.Header}}
	defer r.disconnect()
	if err := r.connect(); err != nil {
		return nil, err
	}
	if r.history.Nodes, err = r.checkHealth(ctx); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.deleteTopics()) }()
	if err := r.createTopics(ctx); err != nil {
		return nil, err
	}
	if _, err := r.awaitHealth(ctx); err != nil { // for the replicas to be filled
		return nil, fmt.Errorf("after the topics were created: %w", err)
	}
	return &r.history, r.run(ctx)
}

func (r *recording) connect() (err error) {
	o := r.Client
	o.Name, o.Timeout = "narad-sim", requestTimeout
	if r.admin, err = client.New(strings.Join(r.Servers, ","), o); err != nil {
		return err
	}
	o.Attempts = 1
	for _, url := range r.Servers {
		c, err := client.New(url, o)
		if err != nil {
			return err
		}
		r.nodes = append(r.nodes, node{url, c})
	}
	return nil
}

func (r *recording) disconnect() {
	if r.admin != nil {
		r.admin.Close()
	}
	for _, n := range r.nodes {
		n.Close()
	}
}

// run applies the load and the faults, and drains the topics.
func (r *recording) run(ctx context.Context) error {
	// These contexts only end loops. They cancel no request, whose outcome would then be unknown.
	running, stop := context.WithCancel(context.Background())
	loading, stopLoad := context.WithCancel(running)
	var producers, others sync.WaitGroup
	defer others.Wait()
	defer stop()

	others.Go(func() { r.reportProgress(running) })
	for _, t := range r.topics {
		owners := r.watchOwners(t)
		others.Go(func() { owners.follow(running) })
		for range t.producers() {
			producers.Go(func() { r.produce(loading, t) })
		}
		for range t.consumers() {
			c := &consumer{recording: r, topic: t, loading: loading}
			others.Go(func() { c.run(running) })
		}
	}

	err := r.injectFaults(ctx)
	stopLoad()
	producers.Wait()
	if err != nil { // a node may still be down, so a missing message would prove nothing
		return err
	}
	return r.drain()
}

const (
	// quietTime is how long the topics must deliver nothing to count as drained. It exceeds every
	// lease, delay and backoff.
	quietTime = visibility + 2*time.Second
	// lossTime replaces it if messages are missing. A delayed message can be late by several
	// seconds after a fault, and a lease whose response was lost can last 10 s (RTY-16).
	lossTime = visibility + 12*time.Second
)

// drain waits until the consumers, which now ack everything, have emptied the topics.
func (r *recording) drain() error {
	if _, err := r.checkHealth(context.Background()); err != nil {
		if _, err := r.awaitHealth(context.Background()); err != nil {
			return fmt.Errorf("cannot drain, although no fault is under way: %w", err)
		}
	}
	r.note("draining")
	start := r.now()
	// The backlog is at most what was produced, and consumers are faster than producers.
	deadline := start + r.Duration + r.Timeout + lossTime
	if err := r.awaitQuiet(start, quietTime, deadline); err != nil {
		return err
	}
	if n := r.missing(); n > 0 {
		r.note("waiting for %s", english.Plural(n, "missing message", ""))
		if err := r.awaitQuiet(start, lossTime, deadline); err != nil {
			return err
		}
		if _, err := r.checkHealth(context.Background()); err != nil {
			return fmt.Errorf("%d messages are missing, but may yet arrive: %w", n, err)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range r.topics {
		r.history.Calls = append(r.history.Calls, history.Call{
			Op: history.Drained, Start: start, End: r.now(), Outcome: history.OK, Topic: t.name,
		})
	}
	return nil
}

// missing counts the messages that would be lost if the drain ended now.
func (r *recording) missing() int {
	r.mu.Lock()
	h := r.history // calls are only appended, so the consumers can go on meanwhile
	r.mu.Unlock()
	return len(h.Missing(r.now()))
}

// awaitQuiet waits until each topic has been found empty, at a time when no topic had delivered
// anything for the given duration. Consumes that fail do not count, as they prove nothing.
func (r *recording) awaitQuiet(start, quiet, deadline time.Duration) error {
	for ; ; time.Sleep(pollInterval) {
		r.mu.Lock()
		since := max(start, r.lastDelivery)
		i := slices.IndexFunc(r.topics, func(t *topic) bool { return t.lastEmpty < since+quiet })
		r.mu.Unlock()
		if i < 0 {
			return nil
		}
		if r.now() > deadline {
			return fmt.Errorf("the topics are not drained after %v: messages keep arriving, "+
				"or consumes of %s fail", (deadline - start).Round(time.Second), r.topics[i].name)
		}
	}
}

func (r *recording) now() time.Duration { return time.Since(r.started) }

func (r *recording) note(format string, args ...any) {
	if r.Note != nil {
		r.reporting.Lock()
		defer r.reporting.Unlock()
		r.Note(fmt.Sprintf(format, args...))
	}
}

func (r *recording) reportProgress(ctx context.Context) {
	for start := r.now(); r.Progress != nil && sleep(ctx, time.Second); {
		r.mu.Lock()
		p := r.progress
		r.mu.Unlock()
		p.Elapsed = r.now() - start
		r.reporting.Lock()
		r.Progress(p)
		r.reporting.Unlock()
	}
}

// sleep reports whether d has passed before ctx was cancelled.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
