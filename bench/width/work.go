package width

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"

	"narad/client"
	"narad/internal/testutil/testcluster"
)

// jobs is the handler of a worker. It checks each delivery against the messages that were produced.
type jobs struct {
	run       *run
	all       []client.Outgoing
	failEvery int           // if positive, every such message fails its first delivery
	ordered   bool          // the messages of a key must come in order
	handled   chan struct{} // gets a value for each expected delivery
	done      chan struct{} // closed after the last of them

	mu         sync.Mutex
	left       int // expected deliveries
	deliveries []int
	last       map[string]int // the index of each key's latest message
}

// jobs returns a handler that expects the given number of deliveries.
func (r *run) jobs(all []client.Outgoing, deliveries int) *jobs {
	return &jobs{
		run: r, all: all, left: deliveries,
		handled: make(chan struct{}, deliveries), done: make(chan struct{}),
		deliveries: make([]int, len(all)), last: map[string]int{},
	}
}

// handle reports whether the job succeeds.
func (j *jobs) handle(payload []byte) bool {
	i := indexOf(payload)
	if i < 0 || i >= len(j.all) || !bytes.Equal(payload, j.all[i].Payload) {
		j.run.fail(fmt.Errorf("nobody produced %.100q", payload))
		return true
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.ordered {
		key := string(j.all[i].Key)
		if i < j.last[key] {
			j.run.fail(fmt.Errorf("message %d came after %d", i, j.last[key]))
		}
		j.last[key] = i
	}
	failures := 0
	if j.failEvery > 0 && i%j.failEvery == 0 {
		failures = 1
	}
	if j.deliveries[i]++; j.deliveries[i] > failures+1 {
		j.run.fail(fmt.Errorf("message %d was delivered again", i))
	}
	if j.left--; j.left >= 0 {
		j.handled <- struct{}{}
	}
	if j.left == 0 {
		close(j.done)
	}
	return j.deliveries[i] > failures
}

func (j *jobs) wanted() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.left > 0 && j.run.ok()
}

// await waits for the last delivery.
func (j *jobs) await() {
	select {
	case <-j.done:
	case <-j.run.ctx.Done():
	}
}

// drain consumes and acks the given messages.
func (r *run) drain(all []client.Outgoing, topics ...string) {
	r.work(r.jobs(all, len(all)), topics...)
}

// work runs a worker until j has had its deliveries. SQS takes only one topic.
func (r *run) work(j *jobs, topics ...string) {
	stuck := time.AfterFunc(2*testcluster.Timeout, func() { r.fail(errors.New("jobs are missing")) })
	defer stuck.Stop()
	switch r.via {
	case viaHTTP:
		for j.wanted() {
			r.workHTTP(j, topics)
		}
	case viaSQS:
		for j.wanted() {
			r.workSQS(j, topics[0])
		}
	case viaCLI:
		r.workCLI(j, topics)
	default:
		r.workGo(j, topics)
	}
}

// workHTTP handles one batch.
func (r *run) workHTTP(j *jobs, topics []string) {
	var batch struct {
		Messages []struct {
			Topic   string
			Payload json.RawMessage
			Handle  string `json:"receipt_handle"`
		}
	}
	if len(topics) == 1 {
		r.http("GET", topicPath(topics[0], "/consume?max=100&wait=1s"), nil, &batch)
	} else {
		var sources []object
		for _, topic := range topics {
			sources = append(sources, object{"topic": topic})
		}
		r.http("POST", "/v1/consume?max=100&wait=1s", object{"topics": sources}, &batch)
	}
	handles := map[string][]string{} // by the path that settles them
	for _, m := range batch.Messages {
		path := topicPath(m.Topic, "/ack")
		if !j.handle(m.Payload) {
			path += "?extend=0"
		}
		handles[path] = append(handles[path], m.Handle)
	}
	for path, list := range handles {
		r.http("POST", path, object{"receipt_handles": list}, nil)
	}
}

// workSQS handles one batch.
func (r *run) workSQS(j *jobs, queue string) {
	var batch struct {
		Messages []struct{ Body, ReceiptHandle string }
	}
	r.sqs("ReceiveMessage", queue, object{"MaxNumberOfMessages": 10, "WaitTimeSeconds": 1}, &batch)
	var done, failed []object
	for _, m := range batch.Messages {
		if j.handle([]byte(m.Body)) {
			done = append(done, object{"ReceiptHandle": m.ReceiptHandle})
		} else {
			failed = append(failed, object{"ReceiptHandle": m.ReceiptHandle, "VisibilityTimeout": 0})
		}
	}
	r.sqsBatch("DeleteMessageBatch", queue, done)
	r.sqsBatch("ChangeMessageVisibilityBatch", queue, failed)
}

func (r *run) workCLI(j *jobs, topics []string) {
	handler := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, job *http.Request) {
		payload, err := io.ReadAll(job.Body)
		r.check(err)
		if !j.handle(payload) {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}))
	defer handler.Close()
	// A graceful stop would wait for the last long poll.
	acked := make(chan struct{})
	go func() {
		defer close(acked)
		j.await()
		r.await("leases", 0, func() int { return r.backlog(topics[0]).Leased })
	}()
	r.cliUntil(acked, append([]string{"work", "--url", handler.URL, "--max-slowdown", "0"}, topics...)...)
}

func (r *run) workGo(j *jobs, topics []string) {
	ctx, stop := context.WithCancel(r.ctx)
	defer stop()
	handle := func(_ context.Context, m *client.Message) error {
		succeeds := j.handle(m.Payload)
		if !j.wanted() {
			stop()
		}
		if !succeeds {
			return errors.New("planned failure")
		}
		return nil
	}
	o := client.WorkOptions{
		Wait:        50 * time.Millisecond,      // Work ends only with its last long poll
		MaxSlowdown: -1, Report: func(error) {}, // failures are planned
	}
	if len(topics) == 1 {
		r.check(r.client.Work(ctx, topics[0], o, handle))
		return
	}
	var weighted []client.WeightedTopic
	for _, topic := range topics {
		weighted = append(weighted, client.WeightedTopic{Name: topic})
	}
	r.check(r.client.WorkTopics(ctx, weighted, o, handle))
}

// trickle measures jobs that go through a topic one at a time, to a worker that also serves the
// other topics.
func (r *run) trickle(topic string, others ...string) {
	r.trickleTo(topic, func(j *jobs) { r.work(j, append([]string{topic}, others...)...) })
}

// trickleTo starts a worker, and measures jobs that are each produced once it has had the one
// before. The first job, which waits for the worker's start, does not count.
func (r *run) trickleTo(topic string, worker func(*jobs)) {
	n := r.scaled(200)
	all, open := r.messages(1+n), r.backlog(topic).open()
	j := r.jobs(all, len(all))
	send := func(some []client.Outgoing) {
		for _, m := range some {
			r.produceOne(topic, m)
			select {
			case <-j.handled:
			case <-r.ctx.Done():
			}
		}
	}
	var running sync.WaitGroup
	running.Go(func() { worker(j) })
	send(all[:1])
	r.measure(n, func() { send(all[1:]) })
	running.Wait()
	r.awaitOpen(topic, open)
}

// wait runs n consumers of a topic, each with a long poll of its own, until stop is called. They
// ack what they get. It returns once all of them are waiting.
func (r *run) wait(topic string, n int, handle func(payload []byte) bool) (stop func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	c, err := client.New(r.urls(), client.Options{Connections: 2 * n})
	if err != nil {
		r.fail(err)
		return cancel
	}
	var consumers sync.WaitGroup
	for range n {
		consumers.Go(func() {
			for ctx.Err() == nil {
				m, err := c.Consume(ctx, topic, client.ConsumeOptions{Wait: 10 * time.Second})
				if err == nil {
					handle(m.Payload)
					r.check(c.Ack(r.ctx, topic, m.Handle))
				} else if !errors.Is(err, client.ErrEmpty) && ctx.Err() == nil {
					r.fail(err)
				}
			}
		})
	}
	r.await("waiting consumers", n, func() int { return r.settings(topic).Consumers })
	return func() {
		cancel()
		consumers.Wait()
		c.Close()
	}
}
