package realfs

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"narad/engine"
	"narad/engine/event"
)

// judgePatience bounds the drain of one image. No client holds a lease, so the drain never waits
// for an expiry.
const judgePatience = 60 * time.Second

// replayed is how many offsets of a partition the judge reads again.
const replayed = 20

// Verdict is the result of a judgement without a violation.
type Verdict struct {
	Delivered int           // messages
	Settled   int           // offsets that were settled in the recovered state
	Back      int           // acks of the life that the crash undid
	Oldest    time.Duration // age of the oldest of them at the cut
}

// Judge writes the image to dir, which must be empty or missing, opens it with a real engine and
// compares its answers with the facts. The error names the invariant that is violated.
func (i *Image) Judge(dir string) (Verdict, error) {
	if err := Materialise(i.disk, dir); err != nil {
		return Verdict{}, err
	}
	return Judge(dir, i.Facts, i.Crash)
}

// Judge does the same with an image that is already in dir. It changes the directory.
func Judge(dir string, f *Facts, c Crash) (Verdict, error) {
	// The judge adds what it sees to the facts. It needs its own copy, because another image of the
	// same cut may hold another message at the same offset.
	j := judge{facts: f.clone(), crash: c, recovered: map[engine.Key]event.LeaseTableOpened{}, delivered: map[engine.Key]map[int64]int{}}
	if err := j.first(dir); err != nil {
		return j.verdict, err
	}
	return j.verdict, j.second(dir)
}

type judge struct {
	facts     *Facts
	crash     Crash
	verdict   Verdict
	delivered map[engine.Key]map[int64]int // delivered messages by offset

	mu        sync.Mutex // guards the fields that the listener fills
	recovered map[engine.Key]event.LeaseTableOpened
	wrong     error
}

func (j *judge) hear(v engine.Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.wrong == nil {
		j.wrong = unhealthy(v)
	}
	if v, ok := v.(event.LeaseTableOpened); ok {
		j.recovered[v.Key] = v
	}
}

func (j *judge) fault() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.wrong
}

// first opens the directory that the crash left, drains it, and judges the result.
func (j *judge) first(dir string) error {
	e, err := engine.Open(dir, engine.Options{Listener: j.hear})
	if err != nil {
		return violate("INV-11", "the engine does not open: %v", err)
	}
	err = j.drain(e)
	if closeErr := e.Close(); err == nil && closeErr != nil {
		err = violate("INV-10", "the engine does not close: %v", closeErr)
	}
	if err == nil {
		err = j.fault()
	}
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(j.facts.Topics)) {
		for p := range j.facts.Topics[name] {
			if err := j.partition(engine.Key{Topic: name, Partition: int32(p)}); err != nil {
				return err
			}
		}
	}
	if err := j.once(); err != nil {
		return err
	}
	return j.owed()
}

// second opens the directory again after a graceful stop. There must be no message to deliver
// (REC-07), and the delivered messages can be replayed.
func (j *judge) second(dir string) error {
	e, err := engine.Open(dir, engine.Options{Listener: j.hear})
	if err != nil {
		return violate("INV-10", "the engine does not open after a graceful stop: %v", err)
	}
	err = j.nothingLeft(e)
	if closeErr := e.Close(); err == nil && closeErr != nil {
		err = violate("INV-10", "the engine does not close: %v", closeErr)
	}
	if err == nil {
		err = j.fault()
	}
	return err
}

func (j *judge) nothingLeft(e *engine.Engine) error {
	for name := range j.facts.Topics {
		ds, err := e.ConsumeBatch(&engine.ConsumeRequest{Topic: name}, 1)
		if err == nil {
			return violate("INV-10", "%s/%d offset %d is delivered again after it was acked and the engine stopped gracefully", name, ds[0].Partition, ds[0].Offset)
		}
		if !errors.Is(err, engine.ErrEmpty) {
			return violate("INV-10", "consume: %v", err)
		}
	}
	for k, copies := range j.delivered {
		for _, o := range slices.Sorted(maps.Keys(copies))[:min(len(copies), replayed)] {
			d, err := e.Replay(k.Topic, k.Partition, o)
			if err != nil {
				return violate("INV-04", "%v offset %d was delivered and cannot be replayed: %v", k, o, err)
			}
			if id, err := j.facts.identify(d); err != nil || id != copies[o] {
				return violate("INV-04", "%v offset %d was message %d and is replayed as %d: %v", k, o, copies[o], id, err)
			}
		}
	}
	return nil
}

// drain consumes and acks messages until the ingress log is dispatched and every partition is
// settled.
func (j *judge) drain(e *engine.Engine) error {
	for deadline := time.Now().Add(judgePatience); ; {
		took := 0
		for _, name := range slices.Sorted(maps.Keys(j.facts.Topics)) {
			n, err := j.take(e, name)
			if err != nil {
				return err
			}
			took += n
		}
		left := j.left(e)
		if left == "" {
			return nil
		}
		if time.Now().After(deadline) {
			return violate("INV-02", "not drained after %v: %s", judgePatience, left)
		}
		if took == 0 {
			time.Sleep(time.Millisecond)
		}
	}
}

func (j *judge) take(e *engine.Engine, topic string) (int, error) {
	if _, err := e.Topic(topic); err != nil {
		return 0, violate("INV-02", "topic %s, whose creation was answered: %v", topic, err)
	}
	ds, err := e.ConsumeBatch(&engine.ConsumeRequest{Topic: topic}, engine.MaxConsumeBatch)
	if err != nil && !errors.Is(err, engine.ErrEmpty) {
		return 0, violate("INV-02", "consume: %v", err)
	}
	for _, d := range ds {
		id, err := j.facts.identify(d)
		if err == nil {
			err = j.facts.holds(d, id)
		}
		if err != nil {
			return 0, err
		}
		k := engine.Key{Topic: d.Topic, Partition: d.Partition}
		if j.delivered[k] == nil {
			j.delivered[k] = map[int64]int{}
		}
		j.delivered[k][d.Offset] = id
		// the machine may stall for longer than a lease
		if err := e.Ack(topic, d.Handle); err != nil && !errors.Is(err, engine.ErrLeaseGone) {
			return 0, violate("INV-06", "ack of %v offset %d: %v", k, d.Offset, err)
		}
	}
	return len(ds), nil
}

// left describes the messages that are not delivered and acked yet, "" when there are none.
func (j *judge) left(e *engine.Engine) string {
	if in := e.Internals().Ingress(); in.Checkpoint < in.Next {
		return fmt.Sprintf("%d records of the ingress log wait from %d on", in.Next-in.Checkpoint, in.Checkpoint)
	}
	for name := range j.facts.Topics {
		view, err := e.Describe(name)
		if err != nil {
			return err.Error()
		}
		for _, p := range view.Partitions {
			if !p.ConsumerKnown || !p.LogKnown || p.Lag() > 0 {
				return fmt.Sprintf("%s/%d: frontier %d, high watermark %d", name, p.Partition, p.Committed, p.HighWatermark)
			}
		}
	}
	return ""
}

// remove deletes a directory that this package made.
func remove(dir string) error {
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("realfs: %w", err)
	}
	return nil
}
