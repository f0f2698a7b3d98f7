//go:build integration

package systemtest

import (
	"context"
	"errors"
	"sync"
	"time"

	"narad/client"
)

// pauseAndResume pauses a new topic that has messages. No node may deliver one (PAU-02), and a
// long poll that began during the pause must get one after the resume (PAU-03).
func (r *run) pauseAndResume(name string, pause func()) {
	ctx, began := context.Background(), r.now()
	if _, err := r.any().client.CreateTopic(ctx, r.withCopies(client.TopicSpec{Name: name})); err != nil {
		return
	}
	for range 6 {
		if r.any().client.Produce(ctx, client.Outgoing{Topic: name, Payload: []byte("x")}) != nil {
			return
		}
	}
	if _, err := r.any().client.PauseTopic(ctx, name); err != nil {
		return
	}

	for range 2 {
		var polls sync.WaitGroup
		for _, p := range r.latest() {
			polls.Go(func() {
				if _, err := p.client.Consume(ctx, name, client.ConsumeOptions{Wait: time.Second}); err == nil {
					r.violation("%s has delivered a message of the paused topic %s", p.name, name)
				}
			})
		}
		polls.Wait()
		pause()
	}

	var poll sync.WaitGroup
	var polled error
	poll.Go(func() {
		_, polled = r.any().client.Consume(ctx, name, client.ConsumeOptions{Wait: 10 * time.Second})
	})
	time.Sleep(time.Second)
	_, err := r.any().client.ResumeTopic(ctx, name)
	poll.Wait()
	if err == nil && errors.Is(polled, client.ErrEmpty) && len(r.during(began, r.now())) == 0 {
		r.violation("a long poll for %s got nothing after the topic was resumed", name)
	}
}
