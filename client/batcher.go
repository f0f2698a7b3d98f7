package client

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"strconv"
	"sync"
	"time"
)

// ErrBatcherClosed reports that the batcher was closed and accepts no more messages.
var ErrBatcherClosed = errors.New("the batcher is closed")

// BatcherOptions configure a [Batcher]. The zero value of every field means its default.
type BatcherOptions struct {
	// Messages is the largest number of messages in a batch. Default 100; the server accepts 1,000.
	Messages int
	// Bytes is the approximate size at which a batch is full, measured in JSON. Default 1 MiB.
	Bytes int
	// Linger is how long a batch waits for more messages. Default 5 ms. If it is negative, each
	// message is sent at once.
	Linger time.Duration
	// InFlight is the largest number of concurrent requests. Default 4.
	InFlight int
}

// Batcher combines messages of many callers into few requests. It sends a batch when the batch is
// full or when BatcherOptions.Linger has passed. It retries a batch like any other operation. A
// retry may store the whole batch twice.
type Batcher struct {
	client *Client
	opts   BatcherOptions
	slots  chan struct{} // holds one element for each request in flight
	ctx    context.Context
	cancel context.CancelFunc
	sends  sync.WaitGroup

	mu     sync.Mutex
	open   map[string]*batch // by topic
	closed bool
}

// batch holds messages of one topic that are sent in one request.
type batch struct {
	topic    string
	messages []Outgoing
	done     []func(error)
	bytes    int
	timer    *time.Timer
}

// NewBatcher returns a batcher. Call Close when you no longer need it.
func (c *Client) NewBatcher(o BatcherOptions) *Batcher {
	o.Messages = cmp.Or(o.Messages, 100)
	o.Bytes = cmp.Or(o.Bytes, 1<<20)
	o.Linger = cmp.Or(o.Linger, 5*time.Millisecond)
	o.InFlight = cmp.Or(o.InFlight, 4)
	b := &Batcher{client: c, opts: o, slots: make(chan struct{}, o.InFlight), open: map[string]*batch{}}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b
}

// Produce stores a message and waits until its batch is answered. If ctx ends first, the message
// may still be stored.
func (b *Batcher) Produce(ctx context.Context, m Outgoing) error {
	answered := make(chan error, 1)
	if err := b.Send(ctx, m, func(err error) { answered <- err }); err != nil {
		return err
	}
	select {
	case err := <-answered:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Send puts a message into a batch and returns. Later the batcher calls done with the outcome, from
// a goroutine of its own; done must return quickly. Do not modify key and payload before that.
//
// Send blocks only if its message fills a batch while BatcherOptions.InFlight requests are running.
// If Send returns an error, it does not send the message and does not call done.
func (b *Batcher) Send(ctx context.Context, m Outgoing, done func(error)) error {
	size := wireSize(m)
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return ErrBatcherClosed
	}
	var full []*batch
	if open := b.open[m.Topic]; open != nil && open.bytes+size > b.opts.Bytes {
		full = append(full, b.takeLocked(open))
	}
	open := b.open[m.Topic]
	if open == nil {
		open = b.newBatchLocked(m.Topic)
	}
	open.messages, open.done = append(open.messages, m), append(open.done, done)
	open.bytes += size
	if len(open.messages) >= b.opts.Messages || open.bytes >= b.opts.Bytes || b.opts.Linger < 0 {
		full = append(full, b.takeLocked(open))
	}
	b.sends.Add(len(full))
	b.mu.Unlock()
	for _, f := range full {
		b.dispatch(ctx, f)
	}
	return nil
}

// newBatchLocked opens a batch and starts the timer that sends it.
func (b *Batcher) newBatchLocked(topic string) *batch {
	open := &batch{topic: topic}
	b.open[topic] = open
	if b.opts.Linger > 0 {
		open.timer = time.AfterFunc(b.opts.Linger, func() { b.lingered(open) })
	}
	return open
}

// takeLocked removes a batch from the open ones, so that it gets no more messages.
func (b *Batcher) takeLocked(open *batch) *batch {
	delete(b.open, open.topic)
	if open.timer != nil {
		open.timer.Stop()
	}
	return open
}

// lingered sends a batch whose timer has expired.
func (b *Batcher) lingered(open *batch) {
	b.mu.Lock()
	if b.open[open.topic] != open {
		b.mu.Unlock()
		return // the batch became full meanwhile and was sent
	}
	delete(b.open, open.topic)
	b.sends.Add(1)
	b.mu.Unlock()
	b.dispatch(b.ctx, open)
}

// dispatch waits for a free request slot and sends a batch from a new goroutine. If ctx ends first,
// dispatch returns and the goroutine waits for the slot, because the batch has messages of other
// callers as well.
func (b *Batcher) dispatch(ctx context.Context, f *batch) {
	select {
	case b.slots <- struct{}{}:
		go b.send(f)
	case <-ctx.Done():
		go func() {
			b.slots <- struct{}{}
			b.send(f)
		}()
	}
}

// refusedMessage matches the server's error when one message makes it refuse the whole batch.
var refusedMessage = regexp.MustCompile(`^message (\d+): `)

// send sends a batch and reports the outcome of each message. If the server refuses the batch
// because of one message, it has stored none of them. Then this message gets the error, and send
// tries again with the others.
func (b *Batcher) send(f *batch) {
	defer b.sends.Done()
	defer func() { <-b.slots }()
	for {
		err := b.client.ProduceBatch(b.ctx, f.topic, f.messages)
		i, ok := f.refused(err)
		if !ok {
			for _, done := range f.done {
				done(err)
			}
			return
		}
		f.done[i](err)
		f.messages = append(f.messages[:i:i], f.messages[i+1:]...)
		f.done = append(f.done[:i:i], f.done[i+1:]...)
	}
}

// refused returns the index of the message because of which the server refused the batch. It
// returns false if the error has another reason or the batch has no other message.
func (f *batch) refused(err error) (int, bool) {
	var e *Error
	if !errors.As(err, &e) || e.Status < 400 || e.Status >= 500 || len(f.messages) < 2 {
		return 0, false
	}
	found := refusedMessage.FindStringSubmatch(e.Text)
	if found == nil {
		return 0, false
	}
	i, err := strconv.Atoi(found[1])
	return i, err == nil && i < len(f.messages)
}

// Flush sends all open batches and waits until the server has answered them and all earlier ones.
func (b *Batcher) Flush() {
	b.mu.Lock()
	var all []*batch
	for _, open := range b.open {
		all = append(all, b.takeLocked(open))
	}
	b.sends.Add(len(all))
	b.mu.Unlock()
	for _, f := range all {
		b.dispatch(b.ctx, f)
	}
	b.sends.Wait()
}

// Close stops the batcher: it accepts no more messages, sends all open batches and waits for their
// answers. If ctx ends first, Close cancels the remaining requests; their messages get an error but
// may still be stored. After Close returns, no goroutine of the batcher is running.
func (b *Batcher) Close(ctx context.Context) error {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	stop := context.AfterFunc(ctx, b.cancel)
	defer stop()
	b.Flush()
	b.cancel()
	return ctx.Err()
}
