package engine_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"narad/engine"
	"narad/engine/event"
)

// Open an engine, create a topic, and produce, consume and ack one message.
func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "narad-example-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	e, err := engine.Open(dir, engine.Options{})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := e.CreateTopic(ctx, engine.TopicSpec{Name: "orders"}); err != nil {
		log.Fatal(err)
	}

	// When Produce returns nil, the message survives any crash.
	m := engine.Message{Topic: "orders", Key: []byte("customer-42"), Payload: []byte("two coffees")}
	if err := e.Produce(ctx, m); err != nil {
		log.Fatal(err)
	}

	// Lease the next message from any partition, waiting for one until ctx ends.
	d, err := e.Consume(ctx, engine.ConsumeRequest{Topic: "orders"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s: %s\n", d.Key, d.Payload)

	// Without an ack, the message would be redelivered after the visibility timeout.
	if err := e.Ack(ctx, d); err != nil {
		log.Fatal(err)
	}
	// Close makes the ack durable.
	if err := e.Close(); err != nil {
		log.Fatal(err)
	}
	// Output: customer-42: two coffees
}

// One invalid message rejects the whole batch. Messages with the same key go to the same partition.
func ExampleEngine_ProduceBatch() {
	ctx := context.Background()
	e, done := openExample(engine.Options{})
	defer done()

	key := []byte("customer-42")
	orders := []engine.Message{
		{Key: key, Payload: []byte("two coffees")},
		{Key: key, Payload: []byte("one tea")},
		{Key: key}, // invalid: no payload
	}
	var rejected *engine.BatchError
	if err := e.ProduceBatch(ctx, "orders", orders); errors.As(err, &rejected) {
		fmt.Println("rejected because of message", rejected.Index)
	}
	must(e.ProduceBatch(ctx, "orders", orders[:2]))

	// ConsumeBatch returns what is available instead of waiting for a full batch.
	for got := 0; got < 2; {
		deliveries, err := e.ConsumeBatch(ctx, engine.ConsumeRequest{Topic: "orders"}, 100)
		must(err)
		for _, d := range deliveries {
			fmt.Printf("%d: %s\n", d.Offset, d.Payload)
			must(e.Ack(ctx, d))
		}
		got += len(deliveries)
	}
	// Output:
	// rejected because of message 2
	// 0: two coffees
	// 1: one tea
}

// A worker loop that runs until its context is cancelled.
func ExampleEngine_Consume() {
	ctx := context.Background()
	e, done := openExample(engine.Options{})
	defer done()
	must(e.Produce(ctx, engine.Message{Topic: "orders", Payload: []byte("two coffees")}))

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for {
		d, err := e.Consume(ctx, engine.ConsumeRequest{Topic: "orders"})
		if errors.Is(err, context.Canceled) {
			fmt.Println("stopped")
			return
		}
		must(err)
		fmt.Printf("serving %s\n", d.Payload)
		must(e.Ack(ctx, d))
		stop()
	}
	// Output:
	// serving two coffees
	// stopped
}

func ExampleOptions_compression() {
	ctx := context.Background()
	e, done := openExample(engine.Options{Codec: engine.CodecZstd, CompressionLevel: engine.LevelBetter})
	defer done()

	must(e.Produce(ctx, engine.Message{Topic: "orders", Payload: []byte("two coffees")}))
	fmt.Printf("%s\n", take(e).Payload)
	// Output: two coffees
}

// Extend the lease during slow work, and nack on failure to redeliver the message immediately.
func ExampleEngine_Nack() {
	ctx := context.Background()
	e, done := openExample(engine.Options{})
	defer done()
	must(e.Produce(ctx, engine.Message{Topic: "orders", Payload: []byte("two coffees")}))

	first := take(e)
	must(e.Extend(ctx, first, 0)) // one visibility timeout from now
	must(e.Nack(ctx, first, engine.NackOptions{}))
	fmt.Println("lease gone:", errors.Is(e.Ack(ctx, first), engine.ErrLeaseGone))

	second := take(e)
	fmt.Println("same message:", second.Offset == first.Offset, "new lease:", second.Handle != first.Handle)
	must(e.Ack(ctx, second))
	// Output:
	// lease gone: true
	// same message: true new lease: true
}

// A tracked topic counts failures, and moves a message that keeps failing to a dead-letter topic.
func ExampleEngine_Redrive() {
	ctx := context.Background()
	e, done := openExample(engine.Options{})
	defer done()
	_, err := e.CreateTopic(ctx, engine.TopicSpec{Name: "dead"})
	must(err)
	_, err = e.AlterTopic(ctx, "orders", engine.TopicPatch{MaxDeliveries: new(5), DeadLetterTopic: new("dead")})
	must(err)
	must(e.Produce(ctx, engine.Message{Topic: "orders", Payload: []byte("two coffees")}))
	must(e.Nack(ctx, take(e), engine.NackOptions{Reject: true, Error: "out of beans"}))

	// Look at the dead letter, and put it back without counting a failure.
	letter, err := e.Consume(ctx, engine.ConsumeRequest{Topic: "dead"})
	must(err)
	fmt.Printf("failed in %s: %s\n", letter.DeadLetter.Topic, letter.DeadLetter.Error)
	must(e.Release(ctx, letter, 0))

	result, err := e.Redrive(ctx, engine.RedriveRequest{Topic: "dead"})
	must(err)
	fmt.Printf("moved %d: %s\n", result.Moved, take(e).Payload)
	// Output:
	// failed in orders: out of beans
	// moved 1: two coffees
}

// Replay reads a message by position, even after it was acked.
func ExampleEngine_Replay() {
	ctx := context.Background()
	e, done := openExample(engine.Options{})
	defer done()
	must(e.Produce(ctx, engine.Message{Topic: "orders", Payload: []byte("two coffees")}))
	acked := take(e)
	must(e.Ack(ctx, acked))

	d, err := e.Replay(ctx, "orders", acked.Partition, acked.Offset)
	must(err)
	fmt.Printf("%s\n", d.Payload)
	_, err = e.Replay(ctx, "orders", acked.Partition, acked.Offset+1)
	fmt.Println(errors.Is(err, engine.ErrEmpty))
	// Output:
	// two coffees
	// true
}

// Stats shows the consumer lag of each partition. Pin chooses a partition explicitly.
func ExampleEngine_Stats() {
	ctx := context.Background()
	e, done := openExample(engine.Options{})
	defer done()
	must(e.Produce(ctx, engine.Message{Topic: "orders", Partition: engine.Pin(2), Payload: []byte("two coffees")}))
	take(e)

	stats, err := e.Stats(ctx, "orders")
	must(err)
	for _, s := range stats {
		fmt.Printf("partition %d: lag %d, leases %d\n", s.Partition, s.HighWatermark-1-s.Committed, s.Leases)
	}
	// Output:
	// partition 0: lag 0, leases 0
	// partition 1: lag 0, leases 0
	// partition 2: lag 1, leases 1
}

// Add partitions to a topic, purge it and delete it.
func ExampleEngine_AlterTopic() {
	ctx := context.Background()
	e, done := openExample(engine.Options{})
	defer done()

	partitions := 6
	t, err := e.AlterTopic(ctx, "orders", engine.TopicPatch{Partitions: &partitions})
	must(err)
	fmt.Println("partitions:", t.Partitions)

	purged, err := e.PurgeTopic(ctx, "orders")
	must(err)
	fmt.Println("new incarnation:", purged.ID != t.ID)

	must(e.DeleteTopic(ctx, "orders"))
	_, err = e.Topic(ctx, "orders")
	fmt.Println(errors.Is(err, engine.ErrTopicNotFound))
	// Output:
	// partitions: 6
	// new incarnation: true
	// true
}

// A listener receives typed events. It runs with engine locks held, so it should do little work.
func ExampleOptions_listener() {
	ctx := context.Background()
	accepted := 0
	e, done := openExample(engine.Options{Listener: func(v engine.Event) {
		if _, ok := v.(event.Accepted); ok {
			accepted++
		}
	}})
	must(e.Produce(ctx, engine.Message{Topic: "orders", Payload: []byte("two coffees")}))
	done()
	fmt.Println("accepted:", accepted)
	// Output: accepted: 1
}

// openExample opens an engine with one topic in a temporary directory. done closes and removes it.
func openExample(o engine.Options) (e *engine.Engine, done func()) {
	dir, err := os.MkdirTemp("", "narad-example-")
	must(err)
	e, err = engine.Open(dir, o)
	must(err)
	_, err = e.CreateTopic(context.Background(), engine.TopicSpec{Name: "orders"})
	must(err)
	return e, func() {
		must(e.Close())
		must(os.RemoveAll(dir))
	}
}

// take leases the next message of the topic.
func take(e *engine.Engine) *engine.Delivery {
	d, err := e.Consume(context.Background(), engine.ConsumeRequest{Topic: "orders", Wait: 5 * time.Second})
	must(err)
	return d
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
