package client

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"
)

// ErrBatcherClosed is returned for messages submitted after [Batcher.Close].
var ErrBatcherClosed = errors.New("batcher is closed")

// BatcherOptions configures a [Batcher]. Zero fields take their defaults.
type BatcherOptions struct {
	// Messages is the maximum number of messages in a batch. Default 100; the server accepts up to
	// 1,000.
	Messages int
	// Bytes is the approximate encoded size at which a batch is full. Default 1 MiB.
	Bytes int
	// Linger is how long a batch waits for more messages. Default 5 ms. If negative, each message
	// is sent immediately.
	Linger time.Duration
	// InFlight is the maximum number of concurrent requests. Default 4.
	InFlight int
}

// Batcher coalesces messages from many callers into batch requests. A batch is sent when it is full
// or BatcherOptions.Linger has elapsed. Batches are retried like any other operation, so a whole
// batch may be stored twice. A Batcher is safe for concurrent use.
type Batcher struct {
	client *Client
	opts   BatcherOptions
	slots  chan struct{}   // semaphore for requests in flight
	ctx    context.Context // of all requests, since a batch belongs to no single caller
	cancel context.CancelFunc

	mu      sync.Mutex          // guards the fields below, and the contents of open batches
	open    map[batchKey]*batch // batches still accepting messages
	pending map[*batch]struct{} // batches not yet finished, including the open ones
	closed  bool
}

// batchKey is what the messages of a batch have in common.
type batchKey struct {
	topic   string
	noDedup bool
}

// batch holds the messages for one request to one topic. Once it has left Batcher.open, it belongs
// to whoever took it from there, who must dispatch it.
type batch struct {
	batchKey
	messages []Outgoing
	done     []func(error) // one per message
	bytes    int           // estimated by wireSize
	timer    *time.Timer   // nil if Linger is negative
	finished chan struct{} // closed once every done callback has returned
}

// NewBatcher returns a batcher that sends through c. The caller must close it.
func (c *Client) NewBatcher(o BatcherOptions) *Batcher {
	o.Messages = cmp.Or(o.Messages, 100)
	o.Bytes = cmp.Or(o.Bytes, 1<<20)
	o.Linger = cmp.Or(o.Linger, 5*time.Millisecond)
	o.InFlight = cmp.Or(max(o.InFlight, 0), 4)
	b := &Batcher{
		client: c, opts: o, slots: make(chan struct{}, o.InFlight),
		open: map[batchKey]*batch{}, pending: map[*batch]struct{}{},
	}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b
}

// Produce adds a message to a batch and waits for the result, which is as for [Client.Produce]. If
// ctx is cancelled first, the message may still be stored, and the batcher may still be reading its
// key, headers and payload.
func (b *Batcher) Produce(ctx context.Context, m Outgoing) error {
	result := make(chan error, 1)
	if err := b.Send(ctx, m, func(err error) { result <- err }); err != nil {
		return err
	}
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Send adds a message to a batch without waiting for the result. The batcher later calls done,
// unless it is nil, from another goroutine; done must not block. The key, headers and payload must
// not be modified until then.
//
// Send blocks only if its message fills a batch while BatcherOptions.InFlight requests are running.
// Cancelling ctx unblocks it but does not withdraw the message. If Send returns an error, the
// message is not sent and done is not called.
func (b *Batcher) Send(ctx context.Context, m Outgoing, done func(error)) error {
	if done == nil {
		done = func(error) {}
	}
	key := batchKey{m.Topic, m.refusesDedup()}
	size := wireSize(m)

	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return ErrBatcherClosed
	}
	full := b.addLocked(key, m, size, done)
	b.mu.Unlock()

	// dispatch may block, so it runs without the lock.
	for _, f := range full {
		b.dispatch(ctx, f)
	}
	return nil
}

// addLocked adds a message to the open batch for key, and returns the batches that are now ready to
// send. There can be two: the one that the message did not fit into, and the one that it filled.
func (b *Batcher) addLocked(key batchKey, m Outgoing, size int, done func(error)) (full []*batch) {
	if open := b.open[key]; open != nil && open.bytes+size > b.opts.Bytes {
		full = append(full, b.takeLocked(open))
	}

	open := b.open[key]
	if open == nil {
		open = b.newBatchLocked(key)
	}
	open.messages = append(open.messages, m)
	open.done = append(open.done, done)
	open.bytes += size

	filled := len(open.messages) >= b.opts.Messages || open.bytes >= b.opts.Bytes
	if filled || b.opts.Linger < 0 {
		full = append(full, b.takeLocked(open))
	}
	return full
}

// newBatchLocked opens a batch and starts its linger timer.
func (b *Batcher) newBatchLocked(key batchKey) *batch {
	open := &batch{batchKey: key, finished: make(chan struct{})}
	b.open[key] = open
	b.pending[open] = struct{}{}
	if b.opts.Linger > 0 {
		open.timer = time.AfterFunc(b.opts.Linger, func() { b.lingered(open) })
	}
	return open
}

// takeLocked closes a batch to further messages.
func (b *Batcher) takeLocked(open *batch) *batch {
	delete(b.open, open.batchKey)
	if open.timer != nil {
		open.timer.Stop()
	}
	return open
}

// lingered sends a batch whose timer has expired.
func (b *Batcher) lingered(open *batch) {
	b.mu.Lock()
	if b.open[open.batchKey] != open {
		b.mu.Unlock()
		return // it filled up and was sent in the meantime
	}
	delete(b.open, open.batchKey)
	b.mu.Unlock()
	b.dispatch(b.ctx, open)
}

// dispatch waits for a request slot and sends f on a new goroutine. If ctx is cancelled first, the
// goroutine takes over the wait, because the batch also holds other callers' messages.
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

// rejectedMessage matches the server's error for a batch rejected because of one message.
var rejectedMessage = regexp.MustCompile(`^message (\d+): `)

// send sends a batch and reports each message's result. If the server rejects the batch because of
// one message it has stored none of them, so send fails that message and retries the rest.
func (b *Batcher) send(f *batch) {
	defer b.finish(f)
	defer func() { <-b.slots }()
	for {
		err := b.client.ProduceBatch(b.ctx, f.topic, f.messages)
		i, ok := f.rejected(err)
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

// finish wakes any Flush that is waiting for f.
func (b *Batcher) finish(f *batch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.pending, f)
	close(f.finished)
}

// rejected returns the index of the message that caused the batch to be rejected. It returns false
// if err has another cause or the batch has no other messages.
func (f *batch) rejected(err error) (int, bool) {
	var e *Error
	if !errors.As(err, &e) || e.Status < 400 || e.Status >= 500 || len(f.messages) < 2 {
		return 0, false
	}
	found := rejectedMessage.FindStringSubmatch(e.Text)
	if found == nil {
		return 0, false
	}
	i, err := strconv.Atoi(found[1])
	return i, err == nil && i < len(f.messages)
}

// Flush sends all open batches and waits until every message submitted before the call has a
// result. It returns an error only if ctx is cancelled first, in which case sending continues in
// the background.
func (b *Batcher) Flush(ctx context.Context) error {
	b.mu.Lock()
	var taken []*batch
	for _, open := range b.open {
		taken = append(taken, b.takeLocked(open))
	}
	pending := slices.Collect(maps.Keys(b.pending))
	b.mu.Unlock()

	for _, f := range taken {
		b.dispatch(ctx, f)
	}
	for _, f := range pending {
		select {
		case <-f.finished:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Close stops accepting messages, sends all open batches and waits for their results. If ctx is
// cancelled first, Close aborts the remaining requests and returns ctx.Err(); their messages get an
// error but may still be stored. No callback runs after Close returns.
func (b *Batcher) Close(ctx context.Context) error {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()

	stop := context.AfterFunc(ctx, b.cancel)
	defer stop()
	_ = b.Flush(context.Background()) // cannot fail; cancelling b.ctx ends the requests instead
	b.cancel()
	return ctx.Err()
}
