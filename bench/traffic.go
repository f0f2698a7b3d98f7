package bench

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"narad/engine"
)

// Parameters of the pre-crash traffic.
const (
	trafficTopic      = "acks"
	trafficPartitions = 16
	trafficBatch      = 32
	// trafficPause is how long producers and consumers sleep between batches.
	trafficPause     = 10 * time.Millisecond
	trafficConsumers = 4
)

// messageID identifies a stored message.
type messageID struct {
	partition int32
	offset    int64
}

// traffic produces, consumes and acks messages until stop is set. It calls onAck after each ack,
// from several goroutines.
func traffic(e *engine.Engine, stop *atomic.Bool, onAck func(messageID)) error {
	_, err := e.CreateTopic(engine.TopicSpec{Name: trafficTopic, Partitions: trafficPartitions})
	if err != nil {
		return err
	}
	var group sync.WaitGroup
	errs := make(chan error, trafficConsumers+1)
	group.Go(func() { errs <- produceTraffic(e, stop) })
	for range trafficConsumers {
		group.Go(func() { errs <- consumeTraffic(e, stop, onAck) })
	}
	group.Wait()
	close(errs)
	for one := range errs {
		err = errors.Join(err, one)
	}
	return err
}

// produceTraffic produces slightly faster than the consumers can keep up.
func produceTraffic(e *engine.Engine, stop *atomic.Bool) error {
	batch := make([]engine.Message, trafficConsumers*trafficBatch)
	for i := range batch {
		batch[i] = engine.Message{Payload: []byte("some message")}
	}
	for !stop.Load() {
		if err := e.ProduceBatch(trafficTopic, batch); err != nil {
			return err
		}
		time.Sleep(trafficPause)
	}
	return nil
}

func consumeTraffic(e *engine.Engine, stop *atomic.Bool, onAck func(messageID)) error {
	for !stop.Load() {
		ds, err := e.ConsumeBatch(trafficRequest(100*time.Millisecond), trafficBatch)
		if err != nil && !errors.Is(err, engine.ErrEmpty) {
			return err
		}
		for _, d := range ds {
			if err := e.Ack(trafficTopic, d.Handle); err != nil {
				return err
			}
			onAck(messageID{d.Partition, d.Offset})
		}
		time.Sleep(trafficPause)
	}
	return nil
}

func trafficRequest(wait time.Duration) *engine.ConsumeRequest {
	return &engine.ConsumeRequest{Topic: trafficTopic, Wait: wait}
}

// Traffic runs an engine under load in dir until the process is killed. For each ack it writes a
// line with the partition, the offset and the time in Unix nanoseconds.
func Traffic(dir string, interval time.Duration, w io.Writer) error {
	e, err := engine.Open(dir, engine.Options{CommitInterval: interval})
	if err != nil {
		return err
	}
	var mu sync.Mutex
	out := bufio.NewWriter(w)
	return traffic(e, new(atomic.Bool), func(p messageID) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintf(out, "%d %d %d\n", p.partition, p.offset, time.Now().UnixNano())
		out.Flush() // the process may be killed at any time
	})
}

// delivered reopens dir after a crash and returns every message that the engine delivers.
func delivered(dir string, o engine.Options) (map[messageID]bool, error) {
	e, err := engine.Open(dir, o)
	if err != nil {
		return nil, err
	}
	all := map[messageID]bool{}
	for {
		// Wait briefly for messages that were accepted but not dispatched before the crash.
		ds, err := e.ConsumeBatch(trafficRequest(200*time.Millisecond), 1000)
		if errors.Is(err, engine.ErrEmpty) {
			return all, e.Close()
		}
		if err != nil {
			return nil, errors.Join(err, e.Close())
		}
		for _, d := range ds {
			all[messageID{d.Partition, d.Offset}] = true
			if err := e.Ack(trafficTopic, d.Handle); err != nil {
				return nil, errors.Join(err, e.Close())
			}
		}
	}
}
