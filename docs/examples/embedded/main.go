// Command embedded runs a queue in-process: it produces three orders and consumes them.
package main

import (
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
	if err := run(dir); err != nil {
		log.Fatal(err)
	}
}

func run(dir string) error {
	queue, err := engine.Open(dir, engine.Options{})
	if err != nil {
		return err
	}
	if _, err := queue.CreateTopic(engine.TopicSpec{Name: topic}); err != nil {
		return err
	}
	for _, order := range []string{"coffee", "tea", "water"} {
		if err := send(queue, order); err != nil {
			return err
		}
	}
	for range 3 {
		if err := work(queue, func(order string) { fmt.Println("served:", order) }); err != nil {
			return err
		}
	}
	return queue.Close()
}

const topic = "orders"

// send returns nil once the order is durable.
func send(queue *engine.Engine, order string) error {
	return queue.Produce(engine.Message{Topic: topic, Payload: []byte(order)})
}

// errIdle reports that no order arrived within the wait.
var errIdle = errors.New("no order")

// work serves one order. The order is redelivered if the process dies before the ack. It calls
// Consume rather than ConsumeContext so that it can also run in the simulator (crash_test.go).
func work(queue *engine.Engine, serve func(order string)) error {
	d, err := queue.Consume(&engine.ConsumeRequest{Topic: topic, Wait: 5 * time.Second})
	if errors.Is(err, engine.ErrEmpty) {
		return errIdle
	}
	if err != nil {
		return err
	}
	serve(string(d.Payload))
	return queue.Ack(d.Topic, d.Handle)
}
