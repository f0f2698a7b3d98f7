// Command worker handles the messages of the topic jobs, and shows each way in which one can fail.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"

	"narad/client"
)

func main() {
	c, err := client.New("http://127.0.0.1:7942", client.Options{})
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(c.Work(context.Background(), "jobs", client.WorkOptions{}, handle))
}

func handle(_ context.Context, m *client.Message) error {
	var job struct{ N int }
	if err := json.Unmarshal(m.Payload, &job); err != nil {
		return fmt.Errorf("%w: %w", client.ErrReject, err) // no retry can help: dead-letter it now
	}
	if job.N < 0 {
		return errors.New("negative job") // retried after the backoff, up to max_deliveries times
	}
	log.Printf("job %d done: id %s, delivery %d, trace %q", job.N, m.ID, m.DeliveryCount, m.Headers["trace"])
	return nil // acked
}
