package bench

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"narad/bench/load"
	"narad/engine"
	"narad/env"
	"narad/sim/disk"
)

// memoryEngine returns an engine on a zero-latency simulated disk, so that only the engine's own
// work is measured. Its file budget covers all partitions.
func memoryEngine() (*engine.Engine, error) {
	world := env.OS().WithFS(disk.FS(disk.New(disk.Ordered)))
	return engine.Open("data", engine.Options{Env: world, MaxConsumerFiles: 20_000})
}

var growthPayload = []byte(strings.Repeat("x", 256))

// through produces a message to a partition, and consumes and acks one.
func through(e *engine.Engine, topic string, partition int32) error {
	m := engine.Message{Topic: topic, Partition: engine.Pin(partition), Payload: growthPayload}
	if err := e.Produce(m); err != nil {
		return err
	}
	return takeOne(e, topic, partition)
}

// takeOne consumes and acks a message.
func takeOne(e *engine.Engine, topic string, partition int32) error {
	d, err := e.Consume(&engine.ConsumeRequest{Topic: topic, Partition: engine.Pin(partition), Wait: 20 * time.Second})
	if err != nil {
		return err
	}
	return e.Ack(topic, d.Handle)
}

// filler populates an engine. It returns a function that sends one message, and a cleanup function.
type filler func(e *engine.Engine) (each func(i int) error, end func(), err error)

// inMemory returns a subject with an engine on a simulated disk.
func inMemory(fill filler) (*subject, error) { return onEngine(memoryEngine, fill) }

// onEngine returns a subject with the engine that open returns.
func onEngine(open func() (*engine.Engine, error), fill filler) (*subject, error) {
	e, err := open()
	if err != nil {
		return nil, err
	}
	each, end, err := fill(e)
	if err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return &subject{
		each: each, cpu: load.OwnCPU, close: func() error { end(); return e.Close() },
	}, nil
}

// manyTopics returns a subject with n topics, of which only the first is active.
func manyTopics(n int) (*subject, error) {
	return inMemory(func(e *engine.Engine) (func(int) error, func(), error) {
		for i := range n {
			spec := engine.TopicSpec{Name: fmt.Sprintf("t%06d", i), Partitions: 1}
			if _, err := e.CreateTopic(spec); err != nil {
				return nil, nil, err
			}
		}
		return func(int) error { return through(e, "t000000", 0) }, func() {}, nil
	})
}

// manyPartitions is usedInTurn on a simulated disk.
func manyPartitions(n, used int) (*subject, error) { return usedInTurn(n, used, memoryEngine) }

// perTopic is the number of partitions per topic.
const perTopic = 100

// topicOf returns the name of the topic that holds the i-th partition.
func topicOf(i int) string { return fmt.Sprintf("t%06d", i/perTopic) }

// usedInTurn returns a subject with n open partitions. Messages go round-robin to the first used
// partitions.
func usedInTurn(n, used int, open func() (*engine.Engine, error)) (*subject, error) {
	return onEngine(open, func(e *engine.Engine) (func(int) error, func(), error) {
		use := func(i int) error { return through(e, topicOf(i), int32(i%perTopic)) }
		for i := range n {
			if i%perTopic == 0 {
				spec := engine.TopicSpec{Name: topicOf(i), Partitions: perTopic}
				if _, err := e.CreateTopic(spec); err != nil {
					return nil, nil, err
				}
			}
			if err := use(i); err != nil { // the first message opens the partition
				return nil, nil, err
			}
		}
		return func(i int) error { return use(i % used) }, func() {}, nil
	})
}

// manyParked returns a subject with n parked consumers. They wait on the active topic if same is
// set, and on an idle one otherwise.
func manyParked(n int, same bool) (*subject, error) {
	return inMemory(func(e *engine.Engine) (func(int) error, func(), error) {
		for _, name := range []string{"used", "other"} {
			if _, err := e.CreateTopic(engine.TopicSpec{Name: name, Partitions: 3}); err != nil {
				return nil, nil, err
			}
		}
		topic := map[bool]string{false: "other", true: "used"}[same]
		p := parkConsumers(e, topic, n)
		// Give the consumers time to park.
		time.Sleep(time.Duration(n) * 20 * time.Microsecond)
		return func(int) error {
			if !same {
				return through(e, "used", engine.AnyPartition)
			}
			m := engine.Message{Topic: "used", Payload: growthPayload}
			if err := e.Produce(m); err != nil {
				return err
			}
			return <-p.acked
		}, p.stop, nil
	})
}

// parked is a set of consumers that long-poll and ack in a loop.
type parked struct {
	acked    chan error // receives each ack's result
	requests []*engine.ConsumeRequest
	group    sync.WaitGroup
}

func parkConsumers(e *engine.Engine, topic string, n int) *parked {
	p := &parked{acked: make(chan error, 1), requests: make([]*engine.ConsumeRequest, n)}
	for i := range p.requests {
		r := &engine.ConsumeRequest{Topic: topic, Wait: engine.MaxWait}
		p.requests[i] = r
		p.group.Go(func() {
			for {
				d, err := e.Consume(r)
				switch {
				case errors.Is(err, engine.ErrEmpty):
				case err != nil:
					return
				default:
					p.acked <- e.Ack(topic, d.Handle)
				}
			}
		})
	}
	return p
}

func (p *parked) stop() {
	for _, r := range p.requests {
		r.Cancel()
	}
	p.group.Wait()
}

// fillTopic produces n messages and waits until they are stored in partitions.
func fillTopic(e *engine.Engine, topic string, n int) error {
	const batch = 1000
	messages := make([]engine.Message, batch)
	for i := range messages {
		messages[i] = engine.Message{Payload: growthPayload}
	}
	for done := 0; done < n; done += batch {
		if err := e.ProduceBatch(topic, messages[:min(batch, n-done)]); err != nil {
			return err
		}
	}
	for i := e.Internals().Ingress(); i.Checkpoint < i.Next; i = e.Internals().Ingress() {
		if i.Failed != nil {
			return i.Failed
		}
		time.Sleep(time.Millisecond)
	}
	return nil
}
