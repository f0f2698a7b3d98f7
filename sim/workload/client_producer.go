package workload

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/engine"
	"narad/env"
	"narad/env/vfs"
	"narad/sim/check"
)

// This file has the producers of the traffic. They tell the checkers the outcome of each attempt: a
// message that got a 202 must be delivered, one that was definitely refused must not be, and one
// with an unknown outcome may be. Every error needs a fault or a setting that explains it (AVL-02).

// produceLoop sends single messages and batches until the traffic ends, some keyed and some to an
// explicit partition.
func (n *node) produceLoop() {
	r := n.run
	n.createTopics()
	for !r.stopping {
		r.e.Sleep(r.randomWait(r.plan.Think))
		spec := r.plan.Topics[r.w.Choose(len(r.plan.Topics))]
		count := 1
		if percent(r.w, r.plan.Clients.Batch) {
			count = 2 + r.w.Choose(15)
		}
		count = r.batchOf(r.size(produceBatch, count))
		ids, messages := make([]int, count), make([]engine.Message, count)
		for i := range count {
			ids[i], messages[i] = n.newMessage(spec)
			if r.isTracked(spec) {
				n.addAttributes(ids[i], &messages[i])
			}
		}
		n.produce(ids, messages)
		n.repeat(ids, messages)
	}
}

func (n *node) newMessage(spec engine.TopicSpec) (id int, m engine.Message) {
	r := n.run
	id, payload := r.messages.New(n.site(), spec.Name, r.w.Choose(r.plan.Size))
	m = engine.Message{Topic: spec.Name, Payload: payload}
	switch r.w.Choose(3) {
	case 0:
		m.Key = []byte(r.pad(keyBytes, fmt.Sprint("key", r.w.Choose(10))))
	case 1:
		m.Partition = engine.Pin(int32(r.w.Choose(spec.Partitions)))
	}
	return id, m
}

// produce sends messages to one topic, and gives up after three failed attempts. An attempt does
// not count if the node was down or stopping.
func (n *node) produce(ids []int, messages []engine.Message) {
	r := n.run
	topic := messages[0].Topic
	retract := func() {
		for _, id := range ids {
			r.messages.Unsent(id)
		}
	}
	for attempt := 0; attempt < 3 && !r.stopping; {
		var err error
		var boot int
		n := n.next()
		checker := n.check
		timeout := 20 * time.Second
		if percent(r.w, r.plan.Clients.Impatient) {
			timeout = r.duration(0, 5*time.Millisecond)
		}
		for i, id := range ids {
			r.messages.Addressed(id, n.address(messages[i]))
			r.messages.Attempted(id)
		}

		asked := r.e.Now()
		r.watch.produces(r, ids)
		got := n.call("produce", timeout, func(eng *engine.Internals) {
			checker = n.check
			boot = n.check.RunID()
			err = n.accept(eng, ids, messages)
			if err == nil {
				n.check.AcceptedAs(topic, ids)
			}
		})
		switch got {
		case unsent:
			retract()
			r.e.Sleep(r.randomWait(200 * time.Millisecond))
			continue
		case omitted:
			retract()
			return
		case unknown:
			attempt++
			continue
		}

		switch {
		case err == nil:
			for _, id := range ids { // WAL-13: one response covers all messages
				r.messages.Accepted(id)
			}
			return
		case errors.Is(err, engine.ErrClosed):
			r.e.Sleep(r.randomWait(200 * time.Millisecond))
		case errors.Is(err, engine.ErrTopicFull) && r.plan.LimitsSize:
			retract()
			attempt++
			r.e.Sleep(r.randomWait(500 * time.Millisecond))
		case r.stillPlain(topic, err),
			isUnavailable(err) && r.cluster.explains(n, topic, engine.AnyPartition, err, asked):
			retract()
			attempt++
		case n.refusedAfterFault(err, asked) && slices.ContainsFunc(messages, isPinned):
			// While a node refuses a topic after a disk error, it still accepts unpinned messages
			// into a spill log. Only pinned ones may fail.
			n.check.Waive(check.FailedProduce, check.DiskFault)
			retract()
			attempt++
			r.e.Sleep(r.randomWait(200 * time.Millisecond))
		case errors.Is(err, engine.ErrTopicNotFound) && r.plan.changes():
			n.notFound(topic, asked)
			retract()
			attempt++
			r.e.Sleep(r.randomWait(50 * time.Millisecond))
		case errors.Is(err, engine.ErrTopicNotFound):
			r.fail("INV-02", "%s: topic %s is gone: %v", n, topic, err)
			return
		case errors.Is(err, engine.ErrProduceFailed) && checker.LatchedIn(boot):
			// The outcome is unknown (WAL-09, WAL-11).
			n.check.Waive(check.FailedProduce, check.DiskFault)
			attempt++
			r.e.Sleep(r.randomWait(200 * time.Millisecond))
		case errors.Is(err, engine.ErrDiskFull) && (r.plan.FaultGap > 0 || r.cluster.hadDiskFault()):
			// The engine rolled the messages back, but a power loss may undo the rollback.
			n.check.Waive(check.FailedProduce, check.DiskFull)
			attempt++
			r.e.Sleep(r.randomWait(200 * time.Millisecond))
		case errors.Is(err, engine.ErrDiskStalled) && r.cluster.hadDiskFault():
			n.check.Waive(check.FailedProduce, check.DiskHung)
			attempt++
			r.e.Sleep(r.randomWait(200 * time.Millisecond))
		default:
			r.fail("AVL-02", "%s: produce failed on a healthy disk: %v", n, err)
			return
		}
	}
}

// maxAddedPartitions is the most partitions that an operator adds to a topic.
const maxAddedPartitions = 2

// address returns the partitions in which a message may arrive.
func (n *node) address(m engine.Message) check.Address {
	a := check.Address{Key: m.Key, Partition: m.Partition.Index()}
	for _, spec := range n.run.plan.Topics {
		if spec.Name == m.Topic {
			a.MinPartitions, a.MaxPartitions = spec.Partitions, spec.Partitions
		}
	}
	if a.MaxPartitions > 0 && n.run.plan.Churn > 0 {
		a.MaxPartitions += maxAddedPartitions
	}
	return a
}

// send produces one message by itself, and several as a batch.
func send(eng queue, messages []engine.Message) error {
	if len(messages) == 1 {
		return eng.Produce(messages[0])
	}
	return eng.ProduceBatch(messages[0].Topic, messages)
}

func isPinned(m engine.Message) bool { return m.Partition.Pinned() }

// readmission is how long a topic may stay refused after the last disk error. The engine rechecks
// it every 5 s, and the rest allows for stalled file calls.
const readmission = 10 * time.Second

// refusedAfterFault reports whether err says that the node refuses a topic because of a disk error.
// That error must have been recent when the request was sent, at true time asked, or be one that
// lasts until a restart.
func (n *node) refusedAfterFault(err error, asked env.Instant) bool {
	isRecent := asked <= n.m.LastFailure().Add(readmission) || errors.Is(err, vfs.ErrLatched)
	return errors.Is(err, engine.ErrTopicRefused) && ioError(err) && isRecent
}
