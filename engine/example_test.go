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
	dir, err := os.MkdirTemp("", "narad-example-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	e, err := engine.Open(dir, engine.Options{})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := e.CreateTopic(engine.TopicSpec{Name: "orders"}); err != nil {
		log.Fatal(err)
	}

	// When Produce returns nil, the message survives any crash.
	m := engine.Message{Topic: "orders", Key: []byte("customer-42"), Payload: []byte("two coffees")}
	if err := e.Produce(m); err != nil {
		log.Fatal(err)
	}

	// Lease the next message from any partition, waiting up to five seconds for one.
	request := &engine.ConsumeRequest{Topic: "orders", Wait: 5 * time.Second}
	d, err := e.ConsumeContext(context.Background(), request)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s: %s\n", d.Key, d.Payload)

	// Without an ack, the message would be redelivered after the visibility timeout.
	if err := e.Ack(d.Topic, d.Handle); err != nil {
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
	e, done := openExample(engine.Options{})
	defer done()

	key := []byte("customer-42")
	orders := []engine.Message{
		{Key: key, Payload: []byte("two coffees")},
		{Key: key, Payload: []byte("one tea")},
		{Key: key}, // invalid: no payload
	}
	var rejected *engine.BatchError
	if err := e.ProduceBatch("orders", orders); errors.As(err, &rejected) {
		fmt.Println("rejected because of message", rejected.Index)
	}
	must(e.ProduceBatch("orders", orders[:2]))

	// ConsumeBatch returns what is available instead of waiting for a full batch.
	for got := 0; got < 2; {
		request := &engine.ConsumeRequest{Topic: "orders", Wait: 5 * time.Second}
		deliveries, err := e.ConsumeBatch(request, 100)
		must(err)
		for _, d := range deliveries {
			fmt.Printf("%d: %s\n", d.Offset, d.Payload)
			must(e.Ack(d.Topic, d.Handle))
		}
		got += len(deliveries)
	}
	// Output:
	// rejected because of message 2
	// 0: two coffees
	// 1: one tea
}

// A worker loop that runs until its context is cancelled.
func ExampleEngine_ConsumeContext() {
	e, done := openExample(engine.Options{})
	defer done()
	must(e.Produce(engine.Message{Topic: "orders", Payload: []byte("two coffees")}))

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	for {
		d, err := e.ConsumeContext(ctx, &engine.ConsumeRequest{Topic: "orders", Wait: time.Minute})
		if errors.Is(err, engine.ErrEmpty) {
			continue
		}
		if errors.Is(err, context.Canceled) {
			fmt.Println("stopped")
			return
		}
		must(err)
		fmt.Printf("serving %s\n", d.Payload)
		must(e.Ack(d.Topic, d.Handle))
		stop()
	}
	// Output:
	// serving two coffees
	// stopped
}

// A guard makes a topic change conditional, atomically.
func ExampleGuard() {
	e, done := openExample(engine.Options{})
	defer done()

	errKeep := errors.New("topic has no retention")
	err := e.DeleteTopic("orders", func(s *engine.MetastoreState) error {
		if t, _ := s.Topic("orders"); t.RetentionMs == 0 {
			return errKeep
		}
		return nil
	})
	fmt.Println(errors.Is(err, errKeep))
	// Output: true
}

func ExampleOptions_compression() {
	e, done := openExample(engine.Options{Codec: engine.CodecZstd, CompressionLevel: engine.LevelBetter})
	defer done()

	must(e.Produce(engine.Message{Topic: "orders", Payload: []byte("two coffees")}))
	fmt.Printf("%s\n", take(e).Payload)
	// Output: two coffees
}

// Extend the lease during slow work, and nack on failure to redeliver the message immediately.
func ExampleEngine_Nack() {
	e, done := openExample(engine.Options{})
	defer done()
	must(e.Produce(engine.Message{Topic: "orders", Payload: []byte("two coffees")}))

	first := take(e)
	must(e.Extend("orders", first.Handle)) // one visibility timeout from now
	must(e.Nack("orders", first.Handle))
	fmt.Println("lease gone:", errors.Is(e.Ack("orders", first.Handle), engine.ErrLeaseGone))

	second := take(e)
	fmt.Println("same message:", second.Offset == first.Offset, "new lease:", second.Handle != first.Handle)
	must(e.Ack("orders", second.Handle))
	// Output:
	// lease gone: true
	// same message: true new lease: true
}

// Replay reads a message by position, even after it was acked.
func ExampleEngine_Replay() {
	e, done := openExample(engine.Options{})
	defer done()
	must(e.Produce(engine.Message{Topic: "orders", Payload: []byte("two coffees")}))
	acked := take(e)
	must(e.Ack("orders", acked.Handle))

	d, err := e.Replay("orders", acked.Partition, acked.Offset)
	must(err)
	fmt.Printf("%s\n", d.Payload)
	_, err = e.Replay("orders", acked.Partition, acked.Offset+1)
	fmt.Println(errors.Is(err, engine.ErrEmpty))
	// Output:
	// two coffees
	// true
}

// Stats shows the consumer lag of each partition. Pin chooses a partition explicitly.
func ExampleEngine_Stats() {
	e, done := openExample(engine.Options{})
	defer done()
	must(e.Produce(engine.Message{Topic: "orders", Partition: engine.Pin(2), Payload: []byte("two coffees")}))
	take(e)

	stats, err := e.Stats("orders")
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
	e, done := openExample(engine.Options{})
	defer done()

	partitions := 6
	t, err := e.AlterTopic("orders", engine.TopicPatch{Partitions: &partitions})
	must(err)
	fmt.Println("partitions:", t.Partitions)

	purged, err := e.PurgeTopic("orders")
	must(err)
	fmt.Println("new incarnation:", purged.ID != t.ID)

	must(e.DeleteTopic("orders"))
	_, err = e.Topic("orders")
	fmt.Println(errors.Is(err, engine.ErrTopicNotFound))
	// Output:
	// partitions: 6
	// new incarnation: true
	// true
}

// A listener receives typed events. It runs with engine locks held, so it should do little work.
func ExampleOptions_listener() {
	accepted := 0
	e, done := openExample(engine.Options{Listener: func(v engine.Event) {
		if _, ok := v.(event.Accepted); ok {
			accepted++
		}
	}})
	must(e.Produce(engine.Message{Topic: "orders", Payload: []byte("two coffees")}))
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
	_, err = e.CreateTopic(engine.TopicSpec{Name: "orders"})
	must(err)
	return e, func() {
		must(e.Close())
		must(os.RemoveAll(dir))
	}
}

// take leases the next message of the topic.
func take(e *engine.Engine) *engine.Delivery {
	d, err := e.Consume(&engine.ConsumeRequest{Topic: "orders", Wait: 5 * time.Second})
	must(err)
	return d
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
