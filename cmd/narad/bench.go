package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/spf13/cobra"

	"narad/client"
)

// benchRetentionMs is the minimum retention. It limits the damage if the command fails to delete
// its topic.
const benchRetentionMs = 3600_000

// benchRun is one run of the bench command.
type benchRun struct {
	app        *app
	client     *client.Client
	topic      string
	randomName bool // topic is a random name
	count      int64
	size       int
	workers    int
	batch      int
	partitions int
	consume    bool
}

func (a *app) benchCommand() *cobra.Command {
	b := benchRun{app: a}
	cmd := &cobra.Command{
		Use:   "bench [TOPIC]",
		Short: "Measure produce and consume throughput and latency",
		Long: `Produce messages as fast as possible and print the rate and the latencies. With --consume, also
consume and ack them afterwards.

The command creates a temporary plain topic and deletes it at the end, even after an interrupt.
TOPIC defaults to a random name. An existing topic is never used, because it may hold real messages.

Each worker waits for a response before sending its next request. A client and server on the same
machine compete for CPU.`,
		Args: args(0, 1, "at most one argument, the name of a new topic"),
		RunE: func(cmd *cobra.Command, names []string) (err error) {
			if err := b.check(); err != nil {
				return err
			}
			b.randomName = len(names) == 0
			if b.randomName {
				b.topic = "bench-" + strings.ToLower(rand.Text()[:12])
			} else {
				b.topic = names[0]
			}
			if b.client, err = a.client(); err != nil {
				return err
			}
			ctx, stop := untilInterrupt(cmd.Context())
			defer stop()
			return b.runInTempTopic(ctx)
		},
	}
	f := cmd.Flags()
	f.Int64Var(&b.count, "count", 10000, "number of messages")
	f.IntVar(&b.size, "size", 256, "message size in bytes")
	f.IntVar(&b.workers, "workers", 8, "number of concurrent requests")
	f.IntVar(&b.batch, "batch", 1, "messages per request")
	f.IntVar(&b.partitions, "partitions", 0, "number of partitions (default: the server's default)")
	f.BoolVar(&b.consume, "consume", false, "also consume and ack the messages")
	return cmd
}

func (b *benchRun) check() error {
	switch {
	case b.count < 1:
		return usagef("--count is %d, but must be at least 1", b.count)
	case b.size < 1 || b.size > maxPayload:
		return usagef("--size is %d, but must be from 1 to %d", b.size, maxPayload)
	case b.workers < 1 || b.workers > 4096:
		return usagef("--workers is %d, but must be from 1 to 4096", b.workers)
	case b.batch < 1 || b.batch > 1000:
		return usagef("--batch is %d, but must be from 1 to 1000", b.batch)
	case b.partitions < 0:
		return usagef("--partitions is %d, but must be at least 1", b.partitions)
	}
	return nil
}

// runInTempTopic runs the benchmark in a temporary topic.
func (b *benchRun) runInTempTopic(ctx context.Context) error {
	if err := b.createTopic(ctx); err != nil {
		return err
	}
	err := b.run(ctx)
	return errors.Join(err, b.deleteTopic(ctx))
}

// createTopic creates the topic. It waits for the response even after an interrupt, because the
// command must know whether there is a topic to delete.
func (b *benchRun) createTopic(ctx context.Context) error {
	ctx, done := cleanupContext(ctx)
	defer done()
	if _, err := b.client.Topic(ctx, b.topic); err == nil {
		return fmt.Errorf("topic %s already exists and may be in use: "+
			"omit the name, or choose a new one", b.topic)
	} else if !errors.Is(err, client.ErrNotFound) {
		return err
	}

	retention := int64(benchRetentionMs)
	spec := client.TopicSpec{Name: b.topic, Partitions: b.partitions, RetentionMs: &retention}
	_, err := b.client.CreateTopic(ctx, spec)
	switch {
	case b.randomName && errors.Is(err, client.ErrExists):
		// An earlier attempt created it and its response was lost; nobody else uses this random
		// name.
		return nil
	case errors.Is(err, client.ErrNoResponse):
		return fmt.Errorf("topic %s may have been created: %w", b.topic, err)
	}
	return err
}

// deleteTopic deletes the topic, even after an interrupt.
func (b *benchRun) deleteTopic(ctx context.Context) error {
	ctx, done := cleanupContext(ctx)
	defer done()
	err := b.client.DeleteTopic(ctx, b.topic)
	if err == nil || errors.Is(err, client.ErrNotFound) {
		return nil
	}
	return fmt.Errorf("cannot delete topic %s; delete it with \"narad topic rm %[1]s\": %w",
		b.topic, err)
}

// run measures the produces, and then the consumes if they were asked for.
func (b *benchRun) run(ctx context.Context) error {
	payload := make([]byte, b.size)
	rand.Read(payload)
	err := b.measure(ctx, "produce", func(ctx context.Context, n int64) (int64, error) {
		return n, b.produce(ctx, payload, int(n))
	})
	if err != nil || !b.consume {
		return err
	}
	return b.measure(ctx, "consume and ack", b.consumeAndAck)
}

// produce sends n messages in one request.
func (b *benchRun) produce(ctx context.Context, payload []byte, n int) error {
	m := client.Outgoing{Topic: b.topic, Payload: payload}
	if n == 1 {
		return b.client.Produce(ctx, m)
	}
	messages := make([]client.Outgoing, n)
	for i := range messages {
		messages[i] = m
	}
	return b.client.ProduceBatch(ctx, b.topic, messages)
}

// consumeAndAck consumes and acks up to n messages and returns how many it got.
func (b *benchRun) consumeAndAck(ctx context.Context, n int64) (int64, error) {
	if n == 1 {
		m, err := b.client.Consume(ctx, b.topic, client.ConsumeOptions{Wait: subWait})
		if err != nil {
			return 0, err
		}
		return 1, b.client.Ack(ctx, b.topic, m.Handle)
	}
	o := client.ConsumeOptions{Wait: subWait, Max: int(min(n, 100))}
	messages, err := b.client.ConsumeBatch(ctx, b.topic, o)
	if err != nil {
		return 0, err
	}
	handles := make([]string, len(messages))
	for i, m := range messages {
		handles[i] = m.Handle
	}
	errs := b.client.Settle(ctx, b.topic, client.VerbAck, handles)
	return int64(len(messages)), errors.Join(errs...)
}

// benchRequest handles up to n messages in one request, and returns how many it handled.
type benchRequest func(ctx context.Context, n int64) (int64, error)

// measure runs the workers until b.count messages are done or a request fails. It then prints the
// rate and the latencies of what was done.
func (b *benchRun) measure(ctx context.Context, name string, request benchRequest) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	p := &benchPhase{
		count:     b.count,
		batch:     int64(b.batch),
		unclaimed: b.count,
		progress:  newProgress(b.app.stderr),
		latencies: newHistogram(),
	}

	var workers sync.WaitGroup
	began := time.Now()
	for range b.workers {
		workers.Go(func() {
			if err := p.work(ctx, request); err != nil {
				stop(err)
			}
		})
	}
	workers.Wait()
	elapsed := time.Since(began)
	p.progress.clear()

	if p.done > 0 {
		if err := b.print(name, p.done, elapsed, p.latencies); err != nil {
			return err
		}
	}
	err := context.Cause(ctx)
	if errors.Is(err, context.Canceled) {
		return errInterrupted
	}
	return err
}

// benchPhase shares the messages of one measurement between its workers.
type benchPhase struct {
	count, batch int64

	mu        sync.Mutex // guards the fields below
	unclaimed int64      // neither done nor in a request
	done      int64
	progress  *progress
	latencies *hdrhistogram.Histogram // of the workers that have returned
}

// work sends one request after another until no message is left.
func (p *benchPhase) work(ctx context.Context, request benchRequest) error {
	latencies := newHistogram()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.latencies.Merge(latencies)
	}()

	for ctx.Err() == nil {
		want := p.claim()
		if want == 0 {
			break
		}
		start := time.Now()
		got, err := request(ctx, want)
		if err != nil {
			return err
		}
		latencies.RecordValue(int64(time.Since(start)))
		p.complete(want, got)
	}
	return nil
}

// claim returns the number of messages for the next request, or 0 if none is left.
func (p *benchPhase) claim() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := min(p.batch, p.unclaimed)
	p.unclaimed -= n
	return n
}

// complete records that a request handled got of the messages that it claimed. A later request
// makes up any shortfall.
func (p *benchPhase) complete(claimed, got int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unclaimed += claimed - got
	p.done += got
	p.progress.set(p.done, p.count)
}

// newHistogram returns a histogram for durations from a microsecond to ten minutes, with three
// significant digits.
func newHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(int64(time.Microsecond), int64(10*time.Minute), 3)
}

func (b *benchRun) print(name string, n int64, elapsed time.Duration, h *hdrhistogram.Histogram) error {
	at := func(q float64) time.Duration {
		return time.Duration(h.ValueAtQuantile(q)).Round(time.Microsecond)
	}
	rate := float64(n) / elapsed.Seconds()
	return b.app.print("%s: %d messages of %d bytes in %s: %.0f msg/s, %.1f MiB/s; "+
		"request p50 %s, p95 %s, p99 %s, max %s\n",
		name, n, b.size, elapsed.Round(time.Millisecond), rate, rate*float64(b.size)/(1<<20),
		at(50), at(95), at(99), at(100))
}
