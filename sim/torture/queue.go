package torture

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"narad/client"
)

// QueueTopic is the SQS queue of Config.Queue. Its clients use nothing but a [Queue].
const QueueTopic = "sqs-queue"

// Queue is an SQS client for [QueueTopic] at one node. It must not retry. Its errors are
// [*client.Error] values: Unsent if the request certainly had no effect, status 410 if the message
// no longer exists, and no status otherwise.
type Queue interface {
	// Send sends up to ten messages, with their headers as attributes. Delays are whole seconds.
	Send(ctx context.Context, batch []client.Outgoing) error
	// Receive returns up to limit messages, or client.ErrEmpty. It may wait a little longer.
	Receive(ctx context.Context, limit int, wait time.Duration) ([]client.Message, error)
	Delete(ctx context.Context, handle string) error
	ChangeVisibility(ctx context.Context, handle string, to time.Duration) error
}

// startQueueClients starts a producer and two consumers, so that a handle can be overtaken.
func (r *run) startQueueClients() {
	r.clients.Go(func() { r.queueProduceLoop(rand.New(rand.NewPCG(r.Seed, 1<<23))) })
	for i := range uint64(2) {
		c := consumer{run: r, rng: rand.New(rand.NewPCG(r.Seed, 1<<23+1+i)), ofQueue: true}
		r.clients.Go(c.loop)
	}
}

func (r *run) queueProduceLoop(rng *rand.Rand) {
	for ; !r.halt.Load(); time.Sleep(below(rng, 4*time.Second/time.Duration(r.Rate))) {
		if r.backlog.Load() > int64(r.Backlog) {
			continue
		}
		size := 1
		if rng.IntN(6) == 0 {
			size += rng.IntN(10)
		}
		batch, numbers := make([]client.Outgoing, size), make([]int, size)
		for i := range batch {
			batch[i], numbers[i] = r.newQueueMessage(rng)
		}
		l, call := r.now(), r.clock()
		r.noteProduce(l, call, l.queue.Send(context.Background(), batch), numbers...)
	}
}

func (r *run) newQueueMessage(rng *rand.Rand) (client.Outgoing, int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	number := len(r.messages)
	m := client.Outgoing{
		Topic:   QueueTopic,
		Payload: fmt.Appendf(nil, "message %d <\"é\" & %x>\r\n", number, rng.Uint64()),
	}
	if rng.IntN(3) == 0 {
		m.Headers = map[string]string{"Number": fmt.Sprint(number), "x.y_z": ` "é" `}
	}
	if rng.IntN(4) == 0 {
		m.Delay = time.Duration(1+rng.IntN(3)) * time.Second
	}
	r.payloads[string(m.Payload)] = number
	r.messages = append(r.messages,
		sent{topic: QueueTopic, tracked: true, headers: m.Headers, delay: m.Delay})
	r.seen.sentAt = append(r.seen.sentAt, r.clock())
	return m, number
}

// settleInQueue is an ack, a nack or an extend in SQS's terms.
func (r *run) settleInQueue(l *server, handle string, what verb) error {
	switch what {
	case ack:
		return l.queue.Delete(context.Background(), handle)
	case extend:
		return l.queue.ChangeVisibility(context.Background(), handle, r.Visibility)
	}
	return l.queue.ChangeVisibility(context.Background(), handle, 0)
}

// receiveCounts checks that each receive of a copy in the queue has a higher count than the ones
// before it. A fault may undo receives, or keep an expiry from being counted (RTY-08).
func (c *checker) receiveCounts(leases []*lease, d *delivery) {
	for _, l := range leases {
		p := l.delivery
		if p == d || d.call < p.ret || d.count > p.count {
			continue
		}
		onOwner := func(f *Fault) bool { return f.hits(d.copy) }
		cause := c.evidence.find(UndoesAcks|Diverges, p.call, d.ret, onOwner)
		if d.count == p.count {
			stopped := c.evidence.find(EndsLeases|Freezes, p.call, d.ret, onOwner)
			unconfirmed := c.evidence.find(^SkewsClock, p.call, p.ret+time.Second, anywhere)
			cause = cmp.Or(cause, stopped, unconfirmed)
		}
		if !c.evidence.waive("receive not counted", cause) {
			c.violation("%v has the receive count %d at %v, and %d at %v",
				d.copy, p.count, p.ret, d.count, d.ret)
		}
	}
}
