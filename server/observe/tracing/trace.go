package tracing

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/internal/base"
	"narad/server/observe/metrics"
)

// Limits of the tracer.
const (
	traceQueue    = 8192  // queued events; further ones are dropped
	maxTraced     = 16384 // messages being traced; the oldest are dropped beyond this
	traceStopTime = 5 * time.Second
)

// Tracer builds traces from events. The engine emits events while holding locks, so Listen only
// queues them, and one goroutine does the rest. All methods may be called concurrently.
type Tracer struct {
	provider *sdktrace.TracerProvider
	spans    trace.Tracer
	queue    chan tracedEvent
	lost     atomic.Int64 // events dropped because the queue was full
	done     sync.WaitGroup
	mu       sync.RWMutex // guards closed and the close of queue
	closed   bool

	// Only run uses the fields below.
	accepted map[uint64]*tracedMessage    // by WAL sequence number
	early    map[uint64]bool              // dispatched before the tracer received Accepted
	stored   map[messageID]*tracedMessage // those that have reached their partition
	order    []*tracedMessage             // oldest first, for evict
}

// tracedEvent is an event with the time at which it was queued.
type tracedEvent struct {
	event engine.Event
	at    time.Time
}

// messageID identifies a stored message.
type messageID struct {
	key    engine.Key
	offset int64
}

// tracedMessage is the open trace of one message.
type tracedMessage struct {
	ctx      context.Context // of the root span
	root     trace.Span
	step     trace.Span // dispatch, wait or process; nil between them
	leased   bool       // step is a process span
	nonce    base.Nonce // of the latest lease
	attempts int        // deliveries so far
	seq      uint64     // its key in Tracer.accepted
	at       messageID  // its key in Tracer.stored
	over     bool       // the root span has ended
}

// startTracer starts a tracer that sends its spans to provider.
func startTracer(provider *sdktrace.TracerProvider) *Tracer {
	t := &Tracer{
		provider: provider,
		spans:    provider.Tracer("narad"),
		queue:    make(chan tracedEvent, traceQueue),
		accepted: map[uint64]*tracedMessage{},
		early:    map[uint64]bool{},
		stored:   map[messageID]*tracedMessage{},
	}
	t.done.Go(t.run)
	return t
}

// Listen receives an event without blocking.
func (t *Tracer) Listen(v engine.Event) {
	switch v.(type) {
	case event.Accepted, dispatch.Dispatched, event.Delivered, event.Acked, event.LeaseEnded,
		event.LedgerChanged, event.DeadLettered:
	default:
		return
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.closed {
		return
	}
	select {
	case t.queue <- tracedEvent{v, time.Now()}:
	default:
		t.lost.Add(1)
	}
}

// Close ends open spans and sends the remaining ones. It does nothing on a nil tracer.
func (t *Tracer) Close() error {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	if !t.closed {
		t.closed = true
		close(t.queue)
	}
	t.mu.Unlock()
	t.done.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), traceStopTime)
	defer cancel()
	return t.provider.Shutdown(ctx)
}

// run follows the queued events until Close, and then ends the traces that are still open.
func (t *Tracer) run() {
	for v := range t.queue {
		t.follow(v.event, v.at)
	}
	now := time.Now()
	for _, m := range t.order {
		m.end("unfinished", now)
	}
}

// follow applies an event to its message's trace.
func (t *Tracer) follow(v engine.Event, at time.Time) {
	switch v := v.(type) {
	case event.Accepted:
		if t.early[v.Seq] {
			delete(t.early, v.Seq)
			return
		}
		if m := t.begin(v.Key, at); m != nil {
			m.seq = v.Seq
			t.accepted[v.Seq] = m
			m.step = t.child(m, "dispatch", at)
		}
	case dispatch.Dispatched:
		t.dispatched(v, at)
	case event.Delivered:
		t.delivered(v, at)
	case event.Acked:
		t.settled(messageID{v.Key, v.Offset}, "ack", at)
	case event.DeadLettered:
		t.settled(messageID{v.Key, v.Entry.Offset}, "dead_letter", at)
	case event.LedgerChanged:
		t.changed(v, at)
	case event.LeaseEnded:
		// The nonce tells whether the event is about the lease that the trace shows.
		m := t.stored[messageID{v.Key, v.Offset}]
		if m != nil && m.leased && m.nonce == v.Nonce {
			m.endStep(metrics.CauseLabel(v.Cause), at)
			m.step = t.child(m, "wait", at)
		}
	}
}

// settled ends the trace of a message that will not be delivered again.
func (t *Tracer) settled(id messageID, outcome string, at time.Time) {
	if m := t.stored[id]; m != nil {
		m.end(outcome, at)
		delete(t.stored, id)
	}
}

// changed ends the trace of a duplicate, and adds a ledger's other decisions to it as span events.
func (t *Tracer) changed(v event.LedgerChanged, at time.Time) {
	id := messageID{v.Key, v.Offset}
	if v.Kind == ledger.Duplicate {
		t.settled(id, "duplicate", at)
	} else if m := t.stored[id]; m != nil {
		m.root.AddEvent(changeNames[v.Kind], trace.WithTimestamp(at), trace.WithAttributes(
			attribute.Int("narad.failures", int(v.Failures)),
			attribute.Int64("narad.due_in_ms", max(v.DueMs-v.NowMs, 0)),
		))
	}
}

var changeNames = map[ledger.Kind]string{
	ledger.Delayed: "delayed", ledger.Failed: "failed", ledger.Died: "dying", ledger.Revived: "revived",
}

// dispatched records that a message has reached its partition.
func (t *Tracer) dispatched(v dispatch.Dispatched, at time.Time) {
	m := t.accepted[v.Seq]
	delete(t.accepted, v.Seq)
	if m == nil {
		// The Accepted event may be yet to come. It must not begin a second trace.
		if len(t.early) < maxTraced {
			t.early[v.Seq] = true
		}
		m = t.begin(v.Key, at)
		if m == nil {
			return
		}
	}

	t.place(m, messageID{v.Key, v.Offset})
	m.endStep("stored", at)
	m.step = t.child(m, "wait", at)
}

// place records where a message is stored, so that later events can find its trace.
func (t *Tracer) place(m *tracedMessage, id messageID) {
	m.at = id
	m.root.SetAttributes(offsetOf(id.offset))
	t.stored[id] = m
}

// delivered starts a process span. It begins a trace for a message that has none, for example
// because it was stored before a restart.
func (t *Tracer) delivered(v event.Delivered, at time.Time) {
	id := messageID{v.Key, v.Offset}
	m := t.stored[id]
	if m == nil {
		m = t.begin(v.Key, at)
		if m == nil {
			return
		}
		t.place(m, id)
	}

	m.attempts++
	if m.leased {
		m.endStep("expired", at) // only an expired lease allows a second delivery
	} else {
		m.endStep("delivered", at)
	}

	m.step = t.child(m, "process", at)
	m.leased = true
	m.nonce = v.Nonce
	m.step.SetAttributes(
		offsetOf(v.Offset),
		attribute.Int("narad.delivery", m.attempts),
		attribute.Int("messaging.message.body.size", v.Bytes),
	)
}

// begin starts a message's trace, or returns nil if it is not sampled.
func (t *Tracer) begin(key engine.Key, at time.Time) *tracedMessage {
	attrs := trace.WithAttributes(
		attribute.String("messaging.system", "narad"),
		attribute.String("messaging.destination.name", key.Topic),
		attribute.String("messaging.destination.partition.id", strconv.Itoa(int(key.Partition))),
	)
	ctx, root := t.spans.Start(context.Background(), "message "+key.Topic, trace.WithTimestamp(at),
		attrs)
	if !root.IsRecording() {
		root.End()
		return nil
	}
	m := &tracedMessage{ctx: ctx, root: root}
	t.order = append(t.order, m)
	t.evict(at)
	return m
}

// evict drops finished messages, and the oldest ones if there are too many.
func (t *Tracer) evict(at time.Time) {
	for len(t.order) > 0 && (t.order[0].over || len(t.order) > maxTraced) {
		m := t.order[0]
		t.order[0] = nil
		t.order = t.order[1:]
		if t.stored[m.at] == m {
			delete(t.stored, m.at)
		}
		if t.accepted[m.seq] == m {
			delete(t.accepted, m.seq)
		}
		m.end("let_go", at)
	}
}

// child starts a span under the message's root span.
func (t *Tracer) child(m *tracedMessage, name string, at time.Time) trace.Span {
	_, s := t.spans.Start(m.ctx, name, trace.WithTimestamp(at))
	return s
}

// endStep ends the current step, if there is one.
func (m *tracedMessage) endStep(outcome string, at time.Time) {
	if m.step != nil {
		m.step.SetAttributes(attribute.String("narad.outcome", outcome))
		m.step.End(trace.WithTimestamp(at))
	}
	m.step = nil
	m.leased = false
}

// end ends the trace. Only the first call counts.
func (m *tracedMessage) end(outcome string, at time.Time) {
	if m.over {
		return
	}
	m.over = true
	m.endStep(outcome, at)
	m.root.SetAttributes(attribute.String("narad.outcome", outcome),
		attribute.Int("narad.deliveries", m.attempts))
	m.root.End(trace.WithTimestamp(at))
}

func offsetOf(offset int64) attribute.KeyValue {
	return attribute.Int64("messaging.message.offset", offset)
}
