package traffic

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
	"narad/sim/history"
)

// Config describes the load, apart from its topics.
type Config struct {
	// RetryBackoff follows a request that has failed, so that an outage does not flood the history.
	RetryBackoff time.Duration
	// Producers pause while more than Backlog messages are unacked. 0 is no limit.
	Backlog int
	// One in Poison messages fails at every delivery, if its topic has a dead-letter topic. 0:
	// none.
	Poison int
	// Prompt makes consumers ack every other message at once, and producers wait for every outcome.
	Prompt bool

	Batches bool // some produces have several messages
	Large   bool // a few messages have up to 200 kB
	// Bursts and Volleys add simultaneous calls, some of them invalid; see burst.go.
	Bursts, Volleys bool
}

// Node is a server that gets requests. Its clients must not retry, because each attempt is a call
// of its own in the history.
type Node struct {
	Name   string
	Client *client.Client
	Queue  Queue // only needed for a [Topic] with SQS
	// Failed is told of each valid request that has returned an error. It may be nil.
	Failed func(op history.Op, err error)
}

// Traffic is a set of clients and what they have seen. It is safe for concurrent use, and works in
// a testing/synctest bubble.
type Traffic struct {
	config  Config
	started time.Time
	nodes   atomic.Pointer[[]Node]

	mu         sync.Mutex // guards the fields below
	history    history.History
	topics     []*topic
	messages   []*Message // by number
	byPayload  map[string]*Message
	counts     Counts
	requests   int
	redriven   map[string]bool // the topics that a redrive may have sent messages to
	objections []*history.Violation

	lastDelivery         time.Duration // from any topic
	drainStart, drainEnd time.Duration // drainEnd is 0 until a drain has succeeded
}

// Counts say how far the clients have come.
type Counts struct {
	Sent, Accepted    int // messages
	Deliveries, Acked int
}

// New returns idle clients without topics or nodes.
func New(c Config) *Traffic {
	return &Traffic{config: c, started: time.Now(), byPayload: map[string]*Message{}, redriven: map[string]bool{}}
}

// Now returns the time since New, which is the clock of the history.
func (t *Traffic) Now() time.Duration { return time.Since(t.started) }

// SetNodes sets the nodes among which each request chooses. There must be at least one.
func (t *Traffic) SetNodes(nodes ...Node) { t.nodes.Store(&nodes) }

func (t *Traffic) anyNode() Node { return pick(*t.nodes.Load()...) }

// SetHeader describes the deployment to the checker.
func (t *Traffic) SetHeader(h history.Header) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.history.Header = h
}

// Declare adds faults to the history. Nothing else excuses a broken promise.
func (t *Traffic) Declare(faults ...history.Fault) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.history.Faults = append(t.history.Faults, faults...)
}

// Counts returns the counts so far.
func (t *Traffic) Counts() Counts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counts
}

// Load runs the producers and consumers until faults returns, and returns its error.
func (t *Traffic) Load(faults func() error) error {
	// The context only ends loops. It cancels no request, whose outcome would then be unknown.
	loading, stop := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for _, topic := range t.allTopics() {
		for range topic.current().Producers {
			clients.Go(func() { t.produce(loading, topic) })
		}
		for range topic.current().Consumers {
			clients.Go(func() { t.consume(loading, topic) })
		}
	}
	if t.config.Bursts {
		clients.Go(func() { t.sendBursts(loading) })
	}
	return faults()
}

// Drain runs consumers that finish every message, until untilEmpty returns. If that is without an
// error, the history says that the topics were drained. Several drains count as one.
func (t *Traffic) Drain(untilEmpty func() error) error {
	t.mu.Lock()
	t.drainStart = cmp.Or(t.drainStart, t.Now())
	t.mu.Unlock()

	draining, stop := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for _, topic := range t.allTopics() {
		for range topic.current().Consumers {
			clients.Go(func() {
				for draining.Err() == nil {
					for _, l := range t.receive(context.Background(), topic, maxBatch, consumeWait) {
						t.Finish(l)
					}
				}
			})
		}
	}
	err := untilEmpty()
	stop()
	clients.Wait()
	if err == nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.drainEnd = t.Now()
	}
	return err
}

// AwaitQuiet waits during a Drain until each topic has been found empty, at a time when no topic
// had delivered anything for the given duration. Consumes that fail prove nothing, and do not
// count.
func (t *Traffic) AwaitQuiet(quiet, timeout time.Duration) error {
	for start := t.Now(); ; time.Sleep(100 * time.Millisecond) {
		t.mu.Lock()
		since := max(start, t.lastDelivery)
		i := slices.IndexFunc(t.topics, func(topic *topic) bool { return topic.lastEmpty < since+quiet })
		t.mu.Unlock()
		if i < 0 {
			return nil
		}
		if t.Now() > start+quiet+timeout {
			return fmt.Errorf("the topics are not drained after %v: messages keep arriving, "+
				"or consumes of %s fail", (quiet + timeout).Round(time.Second), t.Topics()[i])
		}
	}
}

// AwaitDrained is AwaitQuiet for a caller that cannot ask the nodes what is left. It waits for
// longer than any lease or delay, and longer again if messages are missing.
func (t *Traffic) AwaitDrained(timeout time.Duration) error {
	var lease time.Duration
	for _, topic := range t.allTopics() {
		lease = max(lease, topic.current().Visibility)
	}
	if err := t.AwaitQuiet(lease+2*time.Second, timeout); err != nil || t.Missing() == 0 {
		return err
	}
	// A delayed message can be late by several seconds after a fault, and a lease whose response
	// was lost can last 10 s (RTY-16).
	return t.AwaitQuiet(lease+12*time.Second, timeout)
}

// Missing counts the messages that would be lost if a drain ended now.
func (t *Traffic) Missing() int { return len(t.History().Missing(t.Now())) }

// History returns what has been recorded so far. Later calls only append to its lists.
func (t *Traffic) History() *history.History {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.history
	h.Topics, h.Calls, h.Faults = slices.Clip(h.Topics), slices.Clip(h.Calls), slices.Clip(h.Faults)
	for i := 0; t.drainEnd > 0 && i < len(t.topics); i++ {
		h.Calls = append(h.Calls, history.Call{
			Op: history.Drained, Start: t.drainStart, End: t.drainEnd, Outcome: history.OK,
			Topic: t.topics[i].current().Name,
		})
	}
	return &h
}

// Check judges the history, and adds what the clients have objected to. They must be idle.
func (t *Traffic) Check() *history.Verdict {
	h := t.History()
	if err := h.Validate(); err != nil {
		t.Object("recorder", "%v", err)
	}
	v := history.Check(h)
	v.Violations = append(v.Violations, t.objections...)
	return v
}

// Object records a violation of a rule that a history cannot show.
func (t *Traffic) Object(rule, format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := &history.Violation{Rule: rule, Text: fmt.Sprintf(format, args...), At: t.Now()}
	t.objections = append(t.objections, v)
}

// request makes a request, and returns the fields that all of its calls share.
func (t *Traffic) request(ctx context.Context, to Node, op history.Op, do func() error) (history.Call, error) {
	c := history.Call{Op: op, Node: to.Name, Start: t.Now()}
	err := do()
	c.End, c.Outcome = t.Now(), outcomeOf(err)
	if err != nil && !errors.Is(err, client.ErrEmpty) && ctx.Err() == nil && to.Failed != nil {
		to.Failed(op, err)
	}
	return c, err
}

func outcomeOf(err error) history.Outcome {
	e, _ := errors.AsType[*client.Error](err)
	switch {
	case err == nil:
		return history.OK
	case errors.Is(err, client.ErrLeaseLost):
		return history.Gone
	case e != nil && e.NotDone():
		return history.Refused
	}
	return history.Unknown
}

// record adds the calls of one request to the history. The caller must hold mu.
func (t *Traffic) record(calls ...history.Call) {
	t.requests++
	for _, c := range calls {
		if len(calls) > 1 {
			c.Batch = t.requests
		}
		t.history.Calls = append(t.history.Calls, c)
	}
}

func oneIn(n int) bool { return rand.IntN(n) == 0 }

func pick[T any](from ...T) T { return from[rand.IntN(len(from))] }

// Sleep reports whether d has passed before ctx was cancelled.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
