package workload

import (
	"errors"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"

	"narad/engine"
	"narad/engine/private"
	"narad/inflight"
	"narad/sim/check"
	"narad/sim/history"
)

// This file records the clients' calls in the history, with their times and outcomes. Each error is
// classified as a refusal, which promises that the call had no effect, or as an unknown outcome.

// recordedQueue records the calls to a node's queue in the history.
//
// It runs in the node's process. A history therefore has every response that a node has sent, even
// if its client had given up, and its times leave out the client's network. Both make the checks
// stricter. A call is recorded as unknown before it is made, and stays so if the process dies.
type recordedQueue struct {
	queue
	node *node
	eng  *engine.Internals
}

// recorded returns q, which eng serves, with its calls recorded. Call it from the node's process.
func (n *node) recorded(q queue, eng *engine.Internals) recordedQueue {
	return recordedQueue{q, n, eng}
}

// begin adds a call without an outcome, and returns its index.
func (n *node) begin(c history.Call) int {
	h := n.history
	c.Start, c.End, c.Outcome, c.Node = h.now(), h.now(), history.Unknown, n.name
	h.Calls = append(h.Calls, c)
	return len(h.Calls) - 1
}

// end gives a call its outcome.
func (h *recorder) end(index int, err error) {
	c := &h.Calls[index]
	c.End, c.Outcome = h.now(), outcomeOf(err)
	c.TopicFull = c.Op == history.Produce && errors.Is(err, engine.ErrTopicFull)
	// A produce that meets a shutdown may have reached the WAL.
	if c.Op == history.Produce && errors.Is(err, engine.ErrClosed) {
		c.Outcome = history.Unknown
	}
}

// refusals are the errors that promise that a call has had no effect.
var refusals = []error{
	engine.ErrInvalid, engine.ErrTooLarge, engine.ErrTopicNotFound, engine.ErrTopicChanged,
	engine.ErrNotTracked, engine.ErrNoDeadLetterTopic, engine.ErrUnavailable, engine.ErrClosed,
	private.ErrReceiptExpired, private.ErrNotOpen, private.ErrLeased, private.ErrWrongState,
	engine.ErrTopicFull,
}

func outcomeOf(err error) history.Outcome {
	switch {
	case err == nil:
		return history.OK
	case errors.Is(err, engine.ErrOutcomeUnknown), errors.Is(err, private.ErrOwnerSilent):
		return history.Unknown
	case errors.Is(err, engine.ErrLeaseGone), errors.Is(err, engine.ErrMessageGone):
		return history.Gone
	case isAny(err, refusals):
		return history.Refused
	}
	return history.Unknown
}

// nextBatch returns the number for a request with this many messages.
func (h *recorder) nextBatch(messages int) int {
	if messages < 2 {
		return 0
	}
	h.batches++
	return h.batches
}

// messageName returns the history's name for a payload: the number that the checkers use, or else
// its digest.
func messageName(payload []byte) string {
	if len(payload) > 0 && payload[0] == 'm' {
		if id, err := check.MessageID(payload); err == nil {
			return strconv.Itoa(id)
		}
	}
	return "#" + digest(payload)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func digest(b []byte) string { return strconv.FormatUint(uint64(crc32.Checksum(b, castagnoli)), 36) }

func headersDigest(headers map[string]string, attributes []engine.Attribute) string {
	if len(headers)+len(attributes) == 0 {
		return ""
	}
	var lines []string
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		lines = append(lines, name+"\x00"+headers[name])
	}
	for _, a := range attributes {
		lines = append(lines, a.Name+"\x01"+a.Type+"\x01"+a.Value)
	}
	slices.Sort(lines)
	var b []byte
	for _, line := range lines {
		b = append(append(b, line...), '\n')
	}
	return digest(b)
}

func messageBytes(m *engine.Message) int64 {
	n := len(m.Key) + len(m.Payload)
	for name, value := range m.Headers { // order-free: a sum
		n += len(name) + len(value)
	}
	for _, a := range m.Attributes {
		n += len(a.Name) + len(a.Value)
	}
	return int64(n)
}

func handleName(partition int32, offset int64, nonce int64) string {
	b := strconv.AppendInt(make([]byte, 0, 48), int64(partition), 10)
	b = strconv.AppendInt(append(b, ':'), offset, 10)
	return string(strconv.AppendInt(append(b, ':'), nonce, 10))
}

func nameOfHandle(h inflight.Handle) string { return handleName(h.Partition, h.Offset, int64(h.Nonce)) }

// incarnationOf returns the incarnation of a topic that the node serves, or "".
func (q recordedQueue) incarnationOf(topic string) engine.Incarnation {
	t, _ := q.eng.Topic(topic)
	return t.ID
}

func (q recordedQueue) Produce(m engine.Message) error {
	return q.produce(m.Topic, []engine.Message{m}, func() error { return q.queue.Produce(m) })
}

func (q recordedQueue) ProduceBatch(topic string, messages []engine.Message) error {
	return q.produce(topic, messages, func() error { return q.queue.ProduceBatch(topic, messages) })
}

func (q recordedQueue) produce(topic string, messages []engine.Message, do func() error) error {
	h := q.node.history
	h.look()
	first, batch, served := len(h.Calls), h.nextBatch(len(messages)), q.incarnationOf(topic)
	for i := range messages {
		m := &messages[i]
		c := history.Call{
			Op: history.Produce, Topic: topic, Message: messageName(m.Payload), Key: string(m.Key),
			Content: digest(m.Payload), Headers: headersDigest(m.Headers, m.Attributes), Delay: m.Delay,
			Batch: batch, Incarnation: h.incarnation(m.Incarnation), Bytes: messageBytes(m),
		}
		if !m.NoDedup {
			c.ID = m.ID
		}
		q.node.begin(c)
	}
	err := do()

	if served != q.incarnationOf(topic) {
		served = ""
	}
	for i := first; i < first+len(messages); i++ {
		if h.end(i, err); h.Calls[i].Incarnation == "" {
			h.Calls[i].Incarnation = h.incarnation(served)
		}
	}
	h.look()
	return err
}

func (q recordedQueue) Consume(r *private.ConsumeRequest) (d *engine.Delivery, err error) {
	received := q.consuming(r)
	if d, err = q.queue.Consume(r); err == nil {
		received(d)
	}
	return d, err
}

func (q recordedQueue) ConsumeBatch(
	r *private.ConsumeRequest, count int, fit func(*engine.Delivery) bool,
) (ds []*engine.Delivery, err error) {
	received := q.consuming(r)
	if ds, err = q.queue.ConsumeBatch(r, count, fit); err == nil {
		received(ds...)
	}
	return ds, err
}

// consuming begins a consume, and returns the function that records its messages.
func (q recordedQueue) consuming(r *private.ConsumeRequest) (received func(...*engine.Delivery)) {
	h := q.node.history
	h.look()
	start := h.now()
	return func(ds ...*engine.Delivery) {
		h.look()
		batch := h.nextBatch(len(ds))
		for _, d := range ds {
			c := history.Call{
				Op: history.Deliver, Outcome: history.OK, Start: start, End: h.now(), Node: q.node.name,
				Topic: d.Topic, Message: messageName(d.Payload), Key: string(d.Key), ID: d.ID,
				Content: digest(d.Payload), Headers: headersDigest(d.Headers, d.Attributes), Batch: batch,
				Partition: int(d.Partition), Offset: d.Offset, Handle: nameOfHandle(d.Handle),
				Count: d.DeliveryCount, Visibility: r.Visibility, Embedded: !r.Tentative,
			}
			if d.Durable != nil {
				c.Incarnation = h.incarnation(d.Durable.Receipt.Incarnation)
				c.FirstReceived = d.Durable.FirstReceived.UnixMilli()
			}
			h.Calls = append(h.Calls, c)
		}
	}
}

// unsent removes deliveries from the history, because the server could not send them to the client.
// It removes the last entries, so call it immediately after their consume.
func (h *recorder) unsent(ds []*engine.Delivery) { h.Calls = h.Calls[:len(h.Calls)-len(ds)] }

// settleOpsInHistory has the operations on a lease that a client can ask for.
var settleOpsInHistory = map[private.AckOp]history.Op{
	private.OpAck: history.Ack, private.OpExtend: history.Extend, private.OpReject: history.Reject,
	private.OpNack: history.Nack, private.OpNackAfter: history.Nack,
	private.OpRelease: history.Release, private.OpReleaseAfter: history.Release,
	private.OpGiveBack: history.Release, private.OpRequeue: history.Release,
}

// settle records one request that applies an action to some leases.
func (q recordedQueue) settle(
	topic string, handles []inflight.Handle, a private.Action, do func() []error,
) []error {
	op, known := settleOpsInHistory[a.Op]
	if !known {
		return do()
	}
	h := q.node.history
	h.look()
	c, first := history.Call{Op: op, Topic: topic, Backoff: a.Op == private.OpNack}, len(h.Calls)
	c.Crashed = a.Crashed
	switch a.Op {
	case private.OpExtend:
		c.Visibility = a.For
	case private.OpNackAfter, private.OpReleaseAfter:
		c.Delay = a.For
	}
	for _, handle := range handles {
		c.Handle = nameOfHandle(handle)
		q.node.begin(c)
	}
	errs := do()
	for i, err := range errs {
		h.end(first+i, err)
	}
	h.look()
	return errs
}

func (q recordedQueue) settleOne(topic string, h inflight.Handle, a private.Action, do func() error) error {
	return q.settle(topic, []inflight.Handle{h}, a, func() []error { return []error{do()} })[0]
}

func (q recordedQueue) Ack(topic string, h inflight.Handle) error {
	return q.settleOne(topic, h, private.Action{Op: private.OpAck}, func() error { return q.queue.Ack(topic, h) })
}

func (q recordedQueue) Nack(topic string, h inflight.Handle) error {
	return q.settleOne(topic, h, private.Action{Op: private.OpNack}, func() error { return q.queue.Nack(topic, h) })
}

func (q recordedQueue) Extend(topic string, h inflight.Handle) error {
	a := private.Action{Op: private.OpExtend}
	return q.settleOne(topic, h, a, func() error { return q.queue.Extend(topic, h) })
}

func (q recordedQueue) Apply(topic string, h inflight.Handle, a private.Action) error {
	return q.settleOne(topic, h, a, func() error { return q.queue.Apply(topic, h, a) })
}

func (q recordedQueue) AckBatch(topic string, handles []inflight.Handle, op private.AckOp) []error {
	do := func() []error { return q.queue.AckBatch(topic, handles, op) }
	return q.settle(topic, handles, private.Action{Op: op}, do)
}

// AckDeliveries needs deliveries of one topic.
func (q recordedQueue) AckDeliveries(ds []*engine.Delivery, op private.AckOp) []error {
	if len(ds) == 0 {
		return nil
	}
	handles := make([]inflight.Handle, len(ds))
	for i, d := range ds {
		handles[i] = d.Handle
	}
	do := func() []error { return q.queue.AckDeliveries(ds, op) }
	return q.settle(ds[0].Topic, handles, private.Action{Op: op}, do)
}

// ApplyReceipts needs a queue that is a [nodeQueue].
func (q recordedQueue) ApplyReceipts(topic string, actions []private.ReceiptAction) []error {
	h := q.node.history
	h.look()
	first := len(h.Calls)
	for _, a := range actions {
		r := a.Receipt
		c := history.Call{Op: history.Delete, Topic: topic, Handle: handleName(r.Partition, r.Offset, int64(r.Nonce))}
		if !a.Delete {
			c.Op, c.Visibility = history.ChangeVisibility, a.Visibility
		}
		q.node.begin(c)
	}
	errs := q.queue.(nodeQueue).ApplyReceipts(topic, actions)
	for i, err := range errs {
		h.end(first+i, err)
	}
	h.look()
	return errs
}

// redriving records a redrive of a topic's dead letters. Its outcome always stays unknown: a
// redrive that fails may have moved some messages, and those that it has moved may arrive after its
// response.
func (n *node) redriving(topic string) { n.begin(history.Call{Op: history.Redrive, Topic: topic}) }

var verbsInHistory = map[private.Verb]history.Op{
	private.VerbDelete: history.Remove, private.VerbRun: history.Run,
	private.VerbDeadLetter: history.DeadLetter, private.VerbRedrive: history.Redrive,
}

// acting records an operator's action on a message, and returns the function that takes its result.
func (n *node) acting(topic string, payload []byte, a private.NamedAction) (result func(error)) {
	index := n.begin(history.Call{
		Op: verbsInHistory[a.Verb], Topic: topic, Message: messageName(payload), Force: a.Force,
	})
	return func(err error) {
		if a.Verb != private.VerbRedrive || err == nil { // see redriving
			n.history.end(index, err)
		}
	}
}
