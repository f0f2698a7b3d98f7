// Command embedded runs a queue in-process: it produces three orders and consumes them.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"narad/engine"
)

func main() {
	dir, err := os.MkdirTemp("", "embedded-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	if err := run(context.Background(), dir); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, dir string) error {
	queue, err := engine.Open(dir, engine.Options{})
	if err != nil {
		return err
	}
	if _, err := queue.CreateTopic(ctx, engine.TopicSpec{Name: topic, Tracked: true}); err != nil {
		return err
	}
	for _, order := range []string{"coffee", "tea", "water"} {
		if err := send(ctx, queue, order); err != nil {
			return err
		}
	}
	for range 3 {
		if err := work(ctx, queue, func(order string) { fmt.Println("served:", order) }); err != nil {
			return err
		}
	}
	return queue.Close()
}

const topic = "orders"

// send returns nil once the order is durable.
func send(ctx context.Context, queue *engine.Engine, order string) error {
	return queue.Produce(ctx, engine.Message{Topic: topic, Payload: []byte(order)})
}

// errIdle reports that no order arrived within the wait.
var errIdle = errors.New("no order")

// work serves one order. The order is redelivered if the process dies before the ack. The wait is
// limited by Wait, not by a deadline on ctx, so that it follows the virtual clock in crash_test.go.
func work(ctx context.Context, queue *engine.Engine, serve func(order string)) error {
	d, err := queue.Consume(ctx, engine.ConsumeRequest{Topic: topic, Wait: 5 * time.Second})
	if errors.Is(err, engine.ErrEmpty) {
		return errIdle
	}
	if err != nil {
		return err
	}
	serve(string(d.Payload))
	return queue.Ack(ctx, d)
}
