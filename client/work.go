package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// WorkOptions configure [Client.Work]. The zero value of every field means its default.
type WorkOptions struct {
	Workers   int           // largest number of concurrent handlers; default 8
	Partition *int          // nil: all partitions
	Wait      time.Duration // how long one request waits for messages; default 10 s
	// Visibility is the visibility timeout of the topic. Work renews leases after a third of it.
	// Default: Work asks the server.
	Visibility time.Duration
	// Drain is how long running handlers may continue after the context of Work has ended. Then
	// their own context ends too. Default 10 s.
	Drain time.Duration
	// Report receives the errors that do not end Work: requests that failed after all tries, lost
	// leases, and errors of handlers. Several goroutines may call it at the same time.
	Report func(error)
}

// ErrNack makes Work nack a message without a report. A handler returns or wraps it.
var ErrNack = errors.New("give the message back")

// Work consumes a topic until ctx ends. It runs up to o.Workers handlers at the same time, each
// with one message. When a handler returns nil, Work acks the message. When a handler returns an
// error, Work nacks the message, and the server delivers it again at once.
//
// Work renews the lease of a message while its handler runs. If the lease is lost nevertheless, the
// handler's context ends with the cause [ErrLeaseLost], because another consumer may have the
// message.
//
// Work leases only as many messages as it has free workers. When ctx ends, Work leases no more
// messages, waits for the running handlers and returns nil. It returns an error at once if the
// server refuses the request, for example because the topic does not exist or the user may not
// consume it.
func (c *Client) Work(
	ctx context.Context, topic string, o WorkOptions, handle func(context.Context, *Message) error,
) error {
	o.Workers = cmp.Or(o.Workers, 8)
	o.Wait = cmp.Or(o.Wait, 10*time.Second)
	o.Drain = cmp.Or(o.Drain, 10*time.Second)
	if o.Report == nil {
		o.Report = func(error) {}
	}
	if o.Visibility == 0 {
		t, err := c.Topic(ctx, topic)
		if err != nil {
			return untilDone(ctx, err)
		}
		o.Visibility = time.Duration(t.VisibilityMs) * time.Millisecond
	}
	w := &work{client: c, topic: topic, opts: o, handle: handle, free: make(chan struct{}, o.Workers)}
	for range o.Workers {
		w.free <- struct{}{}
	}
	var stop context.CancelFunc
	w.handlers, stop = context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	err := w.fetch(ctx)
	drained := time.AfterFunc(o.Drain, stop)
	defer drained.Stop()
	w.running.Wait()
	return untilDone(ctx, err)
}

// untilDone returns err, or nil if ctx has ended: then the end of ctx caused the error.
func untilDone(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// work is one run of Work.
type work struct {
	client   *Client
	topic    string
	opts     WorkOptions
	handle   func(context.Context, *Message) error
	free     chan struct{}   // holds one element for each idle worker
	handlers context.Context // parent context of the handlers
	running  sync.WaitGroup
}

// fetch leases messages for idle workers until ctx ends or the server refuses a request.
func (w *work) fetch(ctx context.Context) error {
	for failures := 0; ; {
		free := w.wait(ctx)
		if free == 0 {
			return nil
		}
		got, err := w.client.ConsumeBatch(ctx, w.topic, ConsumeOptions{
			Wait: w.opts.Wait, Partition: w.opts.Partition, Max: free,
		})
		for i := range got {
			w.running.Go(func() { w.run(&got[i]) })
		}
		for range free - len(got) {
			w.free <- struct{}{}
		}
		switch {
		case err == nil || errors.Is(err, ErrEmpty):
			failures = 0
		case ctx.Err() != nil:
			return nil
		case !retryable(err):
			return err
		default:
			w.opts.Report(err)
			failures++
			sleep(ctx, w.client.pause(failures, asError(err)))
		}
	}
}

// asError returns the *Error in err, or an empty one.
func asError(err error) *Error {
	var e *Error
	if errors.As(err, &e) {
		return e
	}
	return &Error{}
}

// wait waits for an idle worker and reserves all idle workers, up to the size of one batch. It
// returns 0 if ctx ends.
func (w *work) wait(ctx context.Context) (free int) {
	select {
	case <-w.free:
		free = 1
	case <-ctx.Done():
		return 0
	}
	for ; free < settleMax; free++ {
		select {
		case <-w.free:
		default:
			return free
		}
	}
	return free
}

// run handles one message and settles it.
func (w *work) run(m *Message) {
	defer func() { w.free <- struct{}{} }()
	ctx, lose := context.WithCancelCause(w.handlers)
	defer lose(nil)
	stop := w.renew(ctx, m, lose)
	err := w.handle(ctx, m)
	stop()
	if errors.Is(context.Cause(ctx), ErrLeaseLost) {
		w.opts.Report(fmt.Errorf("[p%d @%d]: %w while the handler was running",
			m.Partition, m.Offset, ErrLeaseLost))
		return
	}
	w.settle(m, err)
}

// settle acks a message if its handler succeeded and nacks it otherwise. It does so even if the
// context of the handlers has ended.
func (w *work) settle(m *Message, handled error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.handlers), w.opts.Visibility)
	defer cancel()
	settle := w.client.Ack
	if handled != nil {
		settle = w.client.Nack
		if !errors.Is(handled, ErrNack) {
			w.opts.Report(fmt.Errorf("[p%d @%d]: the handler failed: %w", m.Partition, m.Offset, handled))
		}
	}
	if err := settle(ctx, m.Topic, m.Handle); err != nil {
		w.opts.Report(fmt.Errorf("[p%d @%d]: cannot settle the message, so it will be "+
			"delivered again: %w",
			m.Partition, m.Offset, err))
	}
}

// renew extends the lease of a message again and again until stop is called. stop waits for a
// renewal in progress. If the lease is lost, renew calls lose, which ends the handler's context.
func (w *work) renew(
	ctx context.Context, m *Message, lose context.CancelCauseFunc,
) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var renewals sync.WaitGroup
	renewals.Go(func() {
		every := max(w.opts.Visibility/3, time.Millisecond)
		ticker := time.NewTicker(every)
		defer ticker.Stop()
		renewed := time.Now()
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
			}
			began := time.Now()
			err := w.extend(ctx, m, every)
			switch {
			case err == nil:
				renewed = began
			case ctx.Err() != nil:
				return
			case errors.Is(err, ErrLeaseLost), !retryable(err), time.Since(renewed) > w.opts.Visibility:
				lose(errors.Join(ErrLeaseLost, err))
				return
			}
		}
	})
	return func() {
		cancel()
		renewals.Wait()
	}
}

// extend renews a lease once. It gives up after the given time, when the next renewal is due.
func (w *work) extend(ctx context.Context, m *Message, within time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	return w.client.Extend(ctx, m.Topic, m.Handle)
}
