package torture

import (
	"context"
	"fmt"
	"io"
	"time"

	"narad/client"
)

// Traffic is torture's producers, consumers and checks, for a cluster that the caller runs and
// injects faults into. The caller creates the topics and judges HTTP statuses. Traffic is safe for
// concurrent use, and works in a testing/synctest bubble.
type Traffic struct{ r *run }

// NewTraffic returns idle clients. Only the fields of c that describe the load apply. With batches,
// some produces carry several messages.
func NewTraffic(c Config, batches bool) *Traffic {
	c.Nodes = 3 // any cluster
	r := newRun(context.Background(), c)
	r.batches, r.retryPause, r.history.evidence = batches, 100*time.Millisecond, &evidence{run: r}
	return &Traffic{r}
}

// Now returns the time since NewTraffic. All times in the history and in a [Fault] use this clock.
func (t *Traffic) Now() time.Duration { return t.r.clock() }

// Topics returns the names of the topics that the clients use.
func (t *Traffic) Topics() (names []string) {
	for i := range t.r.Topics {
		names = append(names, topicName(i))
	}
	return names
}

// SetNodes sets the nodes that get requests, by name. There must be at least one, and their clients
// must not retry.
func (t *Traffic) SetNodes(nodes map[string]*client.Client) {
	var targets []*server
	for name, c := range nodes {
		targets = append(targets, &server{name: name, client: c})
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
	Accepted       bool          // it got a 202
	AcceptedAt     time.Duration // when the 202 arrived
	Copies         int           // positions that it was delivered from
}

// Messages returns every message that a producer has sent.
func (t *Traffic) Messages() []Message {
	r := t.r
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make([]Message, len(r.messages))
	for payload, i := range r.payloads {
		all[i] = Message{Topic: r.messages[i].topic, Payload: payload, Sent: r.history.sentAt[i]}
	}
	for _, p := range r.history.produced {
		all[p.message].Accepted, all[p.message].AcceptedAt = p.outcome == ok, r.messages[p.message].returned
	}
	seen := map[delivery]bool{}
	for _, d := range r.history.deliveries {
		if key := (delivery{copy: d.copy, message: d.message}); !seen[key] {
			seen[key] = true
			all[d.message].Copies++
		}
	}
	return all
}

// Check checks the history of a drained cluster. The clients must be idle.
func (t *Traffic) Check(e Evidence) *Report {
	r := t.r
	r.history.visibility, r.history.evidence.Evidence = r.Visibility, e
	v := &Report{Seed: r.Seed, Visibility: r.Visibility, Took: r.clock()}
	v.check(&r.history, r.clock())
	v.Violations = append(v.Violations, r.violations...)
	return v
}

// WriteHistory writes one line for each request. The clients must be idle.
func (t *Traffic) WriteHistory(w io.Writer) {
	h, outcomes := &t.r.history, [...]string{unknown: "unknown", ok: "ok", refused: "refused"}
	for _, p := range h.produced {
		m := t.r.messages[p.message]
		fmt.Fprintf(w, "%v produce message %d to %s at %s: %s\n",
			h.sentAt[p.message], p.message, m.topic, m.node, outcomes[p.outcome])
	}
	for _, d := range h.deliveries {
		fmt.Fprintf(w, "%v..%v deliver message %d from %v as %s\n", d.call, d.ret, d.message, d.copy, d.handle)
	}
	for _, s := range h.settled {
		fmt.Fprintf(w, "%v..%v %s %v as %s: %s\n", s.call, s.ret,
			[...]string{ack: "ack", nack: "nack", extend: "extend"}[s.verb], s.copy, s.handle, outcomes[s.outcome])
	}
}
