package torture

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"narad/client"
)

func (r *run) produceLoop(rng *rand.Rand) {
	// Pauses are uniform up to this maximum, so they average half of it.
	pause := 2 * time.Second * time.Duration(r.Producers) / time.Duration(r.Rate)
	for !r.halt.Load() {
		if r.backlog.Load() > int64(r.Backlog) {
			time.Sleep(2 * r.retryBackoff)
			continue
		}
		switch {
		case r.volleys && rng.IntN(24) == 0:
			r.volley(rng)
		case r.batches && rng.IntN(8) == 0:
			r.sendBatch(rng)
		default:
			m, number := r.newMessage(rng)
			r.repeat(m, number, r.send(m, number), rng)
		}
		time.Sleep(time.Duration(rng.Int64N(int64(pause) + 1)))
	}
}

func (r *run) send(m client.Outgoing, number int) outcome {
	l := r.now()
	call := r.clock()
	err := l.client.Produce(context.Background(), m)
	return r.noteProduce(l, call, err, number)
}

// repeat sends an idempotent message again, to any node, until it is accepted. Sometimes it goes on
// after that, like a producer that has lost the response.
func (r *run) repeat(m client.Outgoing, number int, last outcome, rng *rand.Rand) {
	if !isIdempotent(m) {
		return
	}
	for n := 1; n < maxAttempts; n++ {
		if last == ok && rng.IntN(4) != 0 {
			return
		}
		time.Sleep(time.Duration(rng.Int64N(int64(4 * r.retryBackoff))))
		last = r.send(m, number)
	}
}

// sendBatch produces a few messages to one topic in one request.
func (r *run) sendBatch(rng *rand.Rand) {
	topic := topicName(rng.IntN(r.Topics))
	batch := make([]client.Outgoing, 1+rng.IntN(6))
	numbers := make([]int, len(batch))
	for i := range batch {
		batch[i], numbers[i] = r.newMessageTo(topic, rng)
	}
	r.sendAll(topic, batch, numbers, rng)
}

func (r *run) sendAll(topic string, batch []client.Outgoing, numbers []int, rng *rand.Rand) {
	l := r.now()
	call := r.clock()
	err := l.client.ProduceBatch(context.Background(), topic, batch)
	result := r.noteProduce(l, call, err, numbers...)
	for i, m := range batch {
		r.repeat(m, numbers[i], result, rng)
	}
}

// noteProduce records the result of a request that carried the given messages.
func (r *run) noteProduce(l *server, call time.Duration, err error, numbers ...int) outcome {
	result, ret := outcomeOf(err), r.clock()
	if result == refused {
		time.Sleep(r.retryBackoff)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if e, _ := errors.AsType[*client.Error](err); e != nil && e.NotDone() && r.seen.evidence != nil {
		result = refused // a rejected message must never be delivered
	}
	for _, number := range numbers {
		r.seen.produced = append(r.seen.produced, produceOp{number, result, call, ret, l.name})
		s := &r.messages[number]
		s.nodes = append(s.nodes, l.name)
		s.attempts.add(result)
		if result == ok && s.attempts.OK == 1 {
			s.called = call
			s.returned = r.clock()
			r.backlog.Add(1)
			r.accepted++
		}
	}
	r.noteStatus(l, "produce", err)
	return result
}

// newMessage creates a unique message of random size, in one of three encodings.
func (r *run) newMessage(rng *rand.Rand) (client.Outgoing, int) {
	return r.newMessageTo(topicName(rng.IntN(r.Topics)), rng)
}

func (r *run) newMessageTo(topic string, rng *rand.Rand) (client.Outgoing, int) {
	pad := make([]byte, rng.IntN(400))
	if rng.IntN(500) == 0 {
		pad = make([]byte, rng.IntN(200_000))
	}
	for i := range pad {
		pad[i] = byte(rng.Uint32())
	}

	m := client.Outgoing{Topic: topic}
	switch rng.IntN(4) {
	case 0:
		m.Key = fmt.Appendf(nil, "key %d", rng.IntN(50))
	case 1:
		m.Partition = new(rng.IntN(r.Partitions))
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	number := len(r.messages)
	text := base64.StdEncoding.EncodeToString(pad)
	switch number % 3 {
	case 0:
		m.Payload = fmt.Appendf(nil, `{"message": %d,  "pad":"%s"}`, number, text)
	case 1:
		m.Payload = fmt.Appendf(nil, "message %d <%s>\n", number, text)
	default:
		m.Payload = append(fmt.Appendf(nil, "\xff%d\x00", number), pad...)
	}
	r.payloads[string(m.Payload)] = number
	r.messages = append(r.messages, sent{topic: m.Topic, key: string(m.Key)})
	r.seen.sentAt = append(r.seen.sentAt, r.clock())
	if r.isTracked(topic) {
		r.addFields(&m, number, rng)
	}
	return m, number
}

// noteStatus counts unexpected error responses by their text. A dying server's failure to respond
// is not counted. The caller must hold mu.
func (r *run) noteStatus(l *server, what string, err error) {
	var e *client.Error
	if !errors.As(err, &e) || r.callerChecksStatuses || errors.Is(err, errGaveUp) {
		return
	}
	expected := r.expects(e.Status)
	if r.Nodes > 1 {
		expected = l.mayFail(what, e.Status) || r.failoverExplains(what, e.Status)
	}
	if !expected {
		r.statuses[fmt.Sprintf("%s: %v", what, err)]++
	}
}

// mayFail reports whether a cluster node may fail a request with this status, where 0 means no
// response. Produces and consumes must succeed whatever happens to other nodes (INV-31).
func (l *server) mayFail(what string, status int) bool {
	switch status {
	case 0:
		if what != "produce" || l.ending.Load() {
			return true
		}
		// A request can race with the server closing an idle connection.
		return l.noResponse.Add(1) <= 2
	case http.StatusServiceUnavailable:
		return what == "settle" || l.ending.Load()
	}
	return what == "settle" && (status == http.StatusGone || status == http.StatusBadGateway)
}

// failoverExplains reports whether a replicated topic may fail a request with this status, which it
// may not if its leaders only change gracefully (REP-03).
func (r *run) failoverExplains(what string, status int) bool {
	failsOver := r.Replicated && (r.Plan == Wipe || r.Plan == Deploy)
	return failsOver && what == "produce" &&
		(status == http.StatusInternalServerError || status == http.StatusServiceUnavailable)
}

// expects reports whether a single-node server may currently return this status.
func (r *run) expects(status int) bool {
	switch status {
	case 0, http.StatusGone:
		return true
	case http.StatusServiceUnavailable:
		return r.diskFailed.Load() || r.stopping.Load()
	}
	return status >= 500 && r.diskFailed.Load()
}

// holding is a lease that a consumer keeps for a while.
type holding struct {
	delivery delivery
	until    time.Duration
}

// consumer acks most messages immediately. The rest it nacks, forgets, extends, acks twice, or
// holds past the end of the lease or of the server.
type consumer struct {
	run  *run
	rng  *rand.Rand
	held []holding

	ofQueue bool // it reads QueueTopic, in batches, and no other topic
}

func (c *consumer) below(d time.Duration) time.Duration { return below(c.rng, d) }

func (c *consumer) loop() {
	r := c.run
	for !r.halt.Load() {
		c.ackDue()

		ctx, cancel := context.Background(), context.CancelFunc(func() {})
		// Sometimes disconnect while waiting, or at the moment of delivery.
		if c.rng.IntN(30) == 0 && !r.Prompt {
			ctx, cancel = context.WithTimeout(ctx, c.below(30*time.Millisecond))
		}
		topic, limit, wait := topicName(c.rng.IntN(r.Topics)), 1, 500*time.Millisecond
		if c.ofQueue {
			topic, limit = QueueTopic, 1+c.rng.IntN(10)
		} else if r.Tracked > 0 && c.rng.IntN(16) == 0 { // seldom, so that redrives find some
			topic, wait = DeadLetterTopic, 0
		}
		batch := c.consumeUpTo(ctx, topic, limit, wait)
		cancel()
		for _, d := range batch {
			c.handle(d)
		}
	}
	for _, h := range c.held {
		r.settle(h.delivery, ack)
	}
}

// ackDue acks held leases, oldest first, until it finds one whose time is not up and whose server
// process is still the current one.
func (c *consumer) ackDue() {
	r := c.run
	for len(c.held) > 0 {
		h := c.held[0]
		if h.until >= r.clock() && h.delivery.process == r.now().number {
			return
		}
		r.settle(h.delivery, ack)
		c.held = c.held[1:]
	}
}

// handle chooses at random what to do with a delivery.
func (c *consumer) handle(d delivery) {
	r := c.run
	switch n := c.rng.IntN(100); {
	case r.Prompt:
		r.finish(d)
	case n < 8 || (d.poison && n >= 25):
		r.settle(d, r.failure(d))
	case n < 14 || d.poison: // forgotten
	case n < 22:
		c.held = append(c.held, holding{d, r.clock() + c.below(2*r.Visibility)})
	case n < 30:
		r.settle(d, extend)
		time.Sleep(c.below(20 * time.Millisecond))
		r.settle(d, ack)
	case n < 34:
		r.settle(d, ack)
		r.settle(d, verb(c.rng.IntN(3)))
	default:
		r.settle(d, ack)
	}
}

// consume asks the current server for a message.
func (c *consumer) consume(ctx context.Context, topic string, wait time.Duration) (delivery, bool) {
	if batch := c.consumeUpTo(ctx, topic, 1, wait); len(batch) > 0 {
		return batch[0], true
	}
	return delivery{}, false
}

// consumeUpTo is consume for up to limit messages. Only the queue returns more than one.
func (c *consumer) consumeUpTo(
	ctx context.Context, topic string, limit int, wait time.Duration,
) (batch []delivery) {
	r := c.run
	l := r.now()
	call := r.clock()
	messages, err := l.receive(ctx, topic, limit, wait)
	ret := r.clock()
	if errors.Is(err, client.ErrEmpty) {
		return nil
	}
	if err != nil {
		r.mu.Lock()
		r.noteStatus(l, "consume", err)
		if outcomeOf(err) == unknown && topic != QueueTopic { // only failure counts need them
			r.seen.lostConsumes = append(r.seen.lostConsumes, lostConsume{topic, call, r.clock()})
		}
		r.mu.Unlock()
		time.Sleep(r.retryBackoff)
		return nil
	}
	for i := range messages {
		if d, known := r.noteDelivery(l, topic, &messages[i], call, ret); known {
			batch = append(batch, d)
		}
	}
	return batch
}

func (l *server) receive(
	ctx context.Context, topic string, limit int, wait time.Duration,
) ([]client.Message, error) {
	if topic == QueueTopic {
		return l.queue.Receive(ctx, limit, wait)
	}
	m, err := l.client.Consume(ctx, topic, client.ConsumeOptions{Wait: wait})
	if err != nil {
		return nil, err
	}
	return []client.Message{*m}, nil
}

// noteDelivery checks and records a message that a consumer got.
func (r *run) noteDelivery(
	l *server, topic string, m *client.Message, call, ret time.Duration,
) (delivery, bool) {
	d := delivery{
		copy:    copyID{topic, m.Partition, m.Offset},
		handle:  m.Handle,
		process: l.number,
		call:    call,
		ret:     ret,
		id:      m.ID,
		count:   m.DeliveryCount,
		dead:    m.DeadLetter,
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	number, known := r.payloads[string(m.Payload)]
	if !known {
		r.violations = append(r.violations,
			fmt.Sprintf("%v: no client produced %.200q", d.copy, m.Payload))
		return delivery{}, false
	}
	d.message = number
	if !d.isDeadLetter() {
		d.poison = r.messages[number].poison
	}
	r.checkDelivery(d, m)
	r.seen.deliveries = append(r.seen.deliveries, d)
	return d, true
}

// isDeadLetter reports whether d came from the dead-letter topic with a note of its origin.
func (d delivery) isDeadLetter() bool { return d.copy.topic == DeadLetterTopic && d.dead != nil }

// checkDelivery compares the message m, delivered as d, with what was produced. The caller must
// hold mu.
func (r *run) checkDelivery(d delivery, m *client.Message) {
	s := r.messages[d.message]
	source := d.copy.topic
	if d.isDeadLetter() {
		source = d.dead.Topic
	}

	if s.tracked && d.count == 0 {
		r.violations = append(r.violations, fmt.Sprintf("RTY-08: %v has no delivery count", d.copy))
	}
	r.checkFields(m, d.message)
	note := m.DeadLetter
	if note != nil && (note.Reason == "rejected") != (note.Error == client.ErrReject.Error()) {
		r.violations = append(r.violations,
			fmt.Sprintf("RTY-09: %v has %+v, but only rejections have a text", d.copy, *note))
	}
	if s.topic != source || m.Topic != d.copy.topic || s.key != string(m.Key) {
		r.violations = append(r.violations,
			fmt.Sprintf("%v: message %d has topic %q and key %q, but was produced to %q with %q",
				d.copy, d.message, m.Topic, m.Key, s.topic, s.key))
	}
	position := fmt.Sprintf("%d:%d:", m.Partition, m.Offset)
	if d.copy.topic != QueueTopic && !strings.HasPrefix(m.Handle, position) {
		r.violations = append(r.violations, fmt.Sprintf("%v: handle %q", d.copy, m.Handle))
	}
}

// finish acks a delivery, or fails it if it is poison. It retries until the outcome is known or the
// lease has expired.
func (r *run) finish(d delivery) {
	what := ack
	if d.poison {
		what = r.failure(d)
	}
	for r.settle(d, what) == unknown && r.clock() < d.ret+r.Visibility {
		time.Sleep(50 * time.Millisecond)
	}
}

// settle sends a request for a lease to the current server, even if an earlier process issued the
// handle.
func (r *run) settle(d delivery, what verb) outcome { return r.settleAt(r.now(), d, what) }

func (r *run) settleAt(l *server, d delivery, what verb) outcome {
	do := [...]func(context.Context, string, string) error{
		ack: l.client.Ack, nack: l.client.Nack, extend: l.client.Extend, release: l.client.Release,
		reject: func(ctx context.Context, topic, handle string) error {
			return l.client.Fail(ctx, topic, handle, client.ErrReject)
		},
		postpone: func(ctx context.Context, topic, handle string) error {
			return l.client.NackAfter(ctx, topic, handle, postponement)
		},
	}[what]
	if d.copy.topic == QueueTopic {
		do = func(_ context.Context, _, handle string) error { return r.settleInQueue(l, handle, what) }
	}
	call := r.clock()
	err := do(context.Background(), d.copy.topic, d.handle)
	s := settleOp{d.copy, d.handle, what, l.number, call, r.clock(), unknown}
	var e *client.Error
	errors.As(err, &e)
	switch {
	case err == nil:
		s.outcome = ok
	case e != nil && e.Unsent:
		return unknown // the request never left the client
	case e != nil && e.Status == http.StatusServiceUnavailable && r.Nodes > 1:
		return unknown // definitely not applied, so the history must be valid without it
	case errors.Is(err, client.ErrLeaseLost):
		s.outcome = refused
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if what == ack && s.outcome == ok {
		r.backlog.Add(-1)
		r.acked++
	}
	r.seen.settled = append(r.seen.settled, s)
	r.noteStatus(l, "settle", err)
	return s.outcome
}
