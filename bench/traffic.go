package bench

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"narad/bench/load"
	"narad/engine"
	"narad/engine/private"
)

const trafficTopic = "acks"

// trafficSpec is the load before a crash.
var trafficSpec = load.Spec{Clients: 8, Batch: 32, Size: load.MinSize, Partitions: 16, Rate: 12_800}

// messageID identifies a stored message.
type messageID struct {
	partition int32
	offset    int64
}

// Traffic runs an engine under load in dir until the process is killed. For each ack it writes a
// line with the partition, the offset and the time in Unix nanoseconds.
func Traffic(dir string, interval time.Duration, w io.Writer) error {
	e, err := engine.Private.Open(dir, engine.Options{CommitInterval: interval})
	if err != nil {
		return err
	}
	var mu sync.Mutex
	wait, _, err := load.Background(trafficSpec, e, trafficTopic, load.Hooks{Acked: func(d *engine.Delivery) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintf(w, "%d %d %d\n", d.Partition, d.Offset, time.Now().UnixNano())
	}})
	if err != nil {
		return err
	}
	return wait()
}

// delivered reopens dir after a crash and returns every message that the engine delivers.
func delivered(dir string, o engine.Options) (map[messageID]bool, error) {
	e, err := engine.Private.Open(dir, o)
	if err != nil {
		return nil, err
	}
	all := map[messageID]bool{}
	for {
		// Wait briefly for messages that were accepted but not dispatched before the crash.
		r := &private.ConsumeRequest{Topic: trafficTopic, Wait: 200 * time.Millisecond}
		ds, err := e.ConsumeBatch(r, 1000, nil)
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
