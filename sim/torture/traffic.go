package torture

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"narad/client"
)

// Traffic is torture's producers, consumers and checks, for a cluster that the caller runs and
// injects faults into. The caller creates the topics and checks HTTP statuses. Traffic is safe for
// concurrent use, and works in a testing/synctest bubble.
type Traffic struct{ r *run }

// NewTraffic returns idle clients. Only the fields of c that describe the load apply. With batches,
// some produces carry several messages. Producers also send volleys: see [MustBeRefused].
func NewTraffic(c Config, batches bool) *Traffic {
	c.Nodes = 3 // any cluster
	r := newRun(context.Background(), c)
	r.batches, r.volleys = batches, true
	r.retryBackoff = 100 * time.Millisecond
	r.callerChecksStatuses = true
	r.seen.evidence = &evidence{run: r}
	return &Traffic{r}
}

// Now returns the time since NewTraffic. All times in the history and in a [Fault] use this clock.
func (t *Traffic) Now() time.Duration { return t.r.clock() }

// Topics returns the names of the topics that the clients use. The first Config.Tracked are to be
// tracked; if there are any, the last is [DeadLetterTopic].
func (t *Traffic) Topics() []string { return t.r.topics() }

// JobTopics returns the topics to create for Config.Workers, in order.
func (t *Traffic) JobTopics() []client.TopicSpec { return t.r.jobTopics() }

// StartWorkers starts the application of Config.Workers. connect returns a new client for all
// nodes. The caller must finish the workers, let them empty their topics, and stop them before
// Check.
func (t *Traffic) StartWorkers(connect func() *client.Client) *Workers {
	return t.r.startWorkers(connect)
}

// Track tells the clients that every node knows those topics as tracked, with the settings of
// [Retry]. Until then they treat them as plain.
func (t *Traffic) Track() {
	t.r.mu.Lock()
	defer t.r.mu.Unlock()
	t.r.trackedAt = t.r.clock()
	t.r.tracking.Store(true)
}

// SendDelayed produces n messages with delays of up to longest to one partition of a tracked topic.
// It requires Track.
func (t *Traffic) SendDelayed(n int, longest time.Duration, rng *rand.Rand) {
	t.r.sendDelayed(n, longest, rng)
}

// Redrive moves up to limit dead letters back to their sources.
func (t *Traffic) Redrive(limit int) { t.r.redrive(limit) }

// CheckCopy makes Check fail if m, which comes from a child of one of the topics, lacks the ID or
// the headers of its original.
func (t *Traffic) CheckCopy(m *client.Message) {
	t.r.mu.Lock()
	defer t.r.mu.Unlock()
	if number, known := t.r.payloads[string(m.Payload)]; known && t.r.messages[number].tracked {
		t.r.checkFields(m, number)
	}
}

// SetNodes sets the nodes that get requests, by name. There must be at least one, and their clients
// must not retry. With Config.Queue, each also needs an entry in queues.
func (t *Traffic) SetNodes(nodes map[string]*client.Client, queues map[string]Queue) {
	var targets []*server
	for name, c := range nodes {
		targets = append(targets, &server{name: name, client: c, queue: queues[name]})
	}
	t.r.targets.Store(&targets)
}

// During runs the producers and consumers until faults returns.
func (t *Traffic) During(faults func()) {
	_ = t.r.underLoad(func() error { faults(); return nil }) // it only passes the error on
}

// Draining consumes and acks everything that is delivered until wait returns.
func (t *Traffic) Draining(wait func()) {
	_ = t.r.draining(2*time.Second, func() error { wait(); return nil }) // as in During
}

// Message is what the clients observed of one message.
type Message struct {
	Topic, Payload string
	Sent           time.Duration
	Accepted       bool // it got a 202
	// Resent and AcceptedAt are when the first produce that got one was sent, and when it returned.
	Resent, AcceptedAt time.Duration
	Repeats            int // further produces with its ID that may have been stored
	Copies             int // positions in Topic that it was delivered from
	// Redriven is how many of those certainly came from the dead-letter topic.
	Redriven int
}

// Messages returns every message that a producer has sent.
func (t *Traffic) Messages() []Message {
	r := t.r
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make([]Message, len(r.messages))
	for payload, i := range r.payloads {
		s := r.messages[i]
		all[i] = Message{
			Topic: s.topic, Payload: payload, Sent: r.seen.sentAt[i],
			Accepted: s.attempts.OK > 0, Resent: s.called, AcceptedAt: s.returned, Repeats: s.repeats(),
		}
	}

	seen, acked := map[delivery]bool{}, map[delivery]bool{}
	ends := make([]int, len(all))
	for _, l := range r.seen.newChecker().order {
		d := l.delivery
		key := delivery{copy: d.copy, message: d.message}
		if !seen[key] && d.copy.topic != DeadLetterTopic {
			all[d.message].Copies++
		}
		seen[key] = true
		if !acked[key] && l.mayBeAcked() {
			acked[key] = true
			ends[d.message]++
		}
	}

	for i := range all { // each original ends with an ack of its own, wherever that is
		if len(r.seen.redrives) > 0 && r.seen.hasLimit[all[i].Topic] {
			all[i].Redriven = max(all[i].Copies-max(ends[i], 1), 0)
		}
	}
	return all
}

// Check checks the history of a drained cluster. The clients must be idle.
func (t *Traffic) Check(e Evidence) *Report {
	r := t.r
	r.seen.evidence.Evidence = e

	v := &Report{Seed: r.Seed, Visibility: r.Visibility, Took: r.clock()}
	r.judge(v, r.clock())
	return v
}

// WriteHistory writes one line for each request. The clients must be idle.
func (t *Traffic) WriteHistory(w io.Writer) {
	h := &t.r.seen
	if t.r.workers != nil {
		t.r.workers.history.write(w)
	}
	for _, p := range h.produced {
		m := t.r.messages[p.message]
		fmt.Fprintf(w, "%v produce message %d to %s at %s: %s\n",
			h.sentAt[p.message], p.message, m.topic, m.nodes, outcomeNames[p.outcome])
	}
	for _, d := range h.deliveries {
		fmt.Fprintf(w, "%v..%v deliver message %d from %v as %s, count %d, dead letter %v\n",
			d.call, d.ret, d.message, d.copy, d.handle, d.count, d.dead)
	}
	for _, l := range h.lostConsumes {
		fmt.Fprintf(w, "%v..%v consume from %s: unknown\n", l.call, l.ret, l.topic)
	}
	for _, op := range h.redrives {
		fmt.Fprintf(w, "%v..%v redrive %d: %s\n", op.call, op.ret, op.moved, outcomeNames[op.outcome])
	}
	for _, s := range h.settled {
		fmt.Fprintf(w, "%v..%v %s %v as %s: %s\n",
			s.call, s.ret, verbNames[s.verb], s.copy, s.handle, outcomeNames[s.outcome])
	}
}
