package metrics

import (
	"cmp"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"narad/cluster"
	"narad/cluster/health"
	"narad/engine"
	"narad/engine/private"
)

var (
	descStall = describe("partition_stalled_seconds",
		"How long a plain partition has been at its acked-ahead limit, waiting for one message. "+
			"Absent until that is longer than the visibility timeout.", byPartition...)
	descReturned = describe("oldest_returned_message_age_seconds",
		"Time since the oldest message that consumers have failed or put off was first due. "+
			"Absent if there is none, or if the topic expires its messages.", byPartition...)
)

// maxStuck is the most messages that a node names in its status.
const maxStuck = 10

// stuckWatch finds the messages that stall a partition or never finish.
type stuckWatch struct {
	found atomic.Pointer[[]cluster.StuckMessage]

	// These belong to read.
	stalls     map[engine.Key]stall
	returned   []cluster.StuckMessage
	nextSearch time.Time
}

// stall records since when a partition has been at its limit, waiting for one offset.
type stall struct {
	offset int64
	since  time.Time
}

func (w *stuckWatch) read(e *engine.Internals, topics []private.TopicView) {
	// The search visits every entry of the ledgers, so it gets at most 0.1% of the time.
	if began := time.Now(); !began.Before(w.nextSearch) {
		w.returned = findReturned(e, topics)
		w.nextSearch = began.Add(1000 * time.Since(began))
	}
	w.found.Store(new(append(w.findStalls(topics, time.Now()), w.returned...)))
}

func (w *stuckWatch) findStalls(topics []private.TopicView, now time.Time) (found []cluster.StuckMessage) {
	before := w.stalls
	w.stalls = map[engine.Key]stall{}
	for i := range topics {
		t := &topics[i].Topic
		for k := range topics[i].Partitions {
			p := &topics[i].Partitions[k]
			// The message that it waits for counts as leased, even between two deliveries.
			holdsBack := p.Lag() > int64(p.AckedAhead+max(p.Leases, 1))
			if t.Tracked || t.DeliveryPaused || p.Elsewhere || p.AckedAhead < int(t.MaxAckedAhead) || !holdsBack {
				continue
			}
			key := engine.Key{Topic: t.Name, Partition: p.Partition}
			s, known := before[key]
			if first := p.Committed + 1; !known || s.offset != first {
				s = stall{first, now}
			}
			w.stalls[key] = s
			if lasted := now.Sub(s.since); lasted.Milliseconds() > t.VisibilityMs {
				found = append(found, cluster.StuckMessage{
					Topic: t.Name, Partition: p.Partition, Offset: s.offset,
					Stalls: true, Seconds: int64(lasted.Seconds()),
				})
			}
		}
	}
	return found
}

func findReturned(e *engine.Internals, topics []private.TopicView) (found []cluster.StuckMessage) {
	for i := range topics {
		t := &topics[i].Topic
		for k := range topics[i].Partitions {
			p := &topics[i].Partitions[k]
			if t.Expires() || p.Elsewhere || p.Lag()+p.Delayed == 0 {
				continue
			}
			if offset, age, ok := e.OldestReturned(t.Name, p.Partition); ok {
				found = append(found, cluster.StuckMessage{
					Topic: t.Name, Partition: p.Partition, Offset: offset, Seconds: int64(age.Seconds()),
				})
			}
		}
	}
	return found
}

func (w *stuckWatch) all() []cluster.StuckMessage {
	if found := w.found.Load(); found != nil {
		return *found
	}
	return nil
}

func (w *stuckWatch) collect(to chan<- prometheus.Metric, topics *topicTable) {
	for _, m := range w.all() {
		desc := descReturned
		if m.Stalls {
			desc = descStall
		}
		if topics.topic(m.Topic) != nil { // it may have been deleted since
			gauge(to, desc, float64(m.Seconds), m.Topic, strconv.Itoa(int(m.Partition)))
		}
	}
}

// isYoung reports whether a returned message is no problem yet.
func isYoung(s cluster.StuckMessage) bool {
	return !s.Stalls && s.Seconds < int64(health.LongOpenAfter.Seconds())
}

// StuckIn is like [Metrics.Stuck] for one topic, without a limit or an order.
func (m *Metrics) StuckIn(topic string) (stuck []cluster.StuckMessage) {
	for _, s := range m.polled.stuck.all() {
		if s.Topic == topic && !isYoung(s) {
			stuck = append(stuck, s)
		}
	}
	return stuck
}

// Stuck returns the messages for the node's status, as of the latest poll: those that stall a
// partition, and then the oldest.
func (m *Metrics) Stuck() []cluster.StuckMessage {
	stuck := slices.DeleteFunc(slices.Clone(m.polled.stuck.all()), isYoung)
	slices.SortStableFunc(stuck, func(a, b cluster.StuckMessage) int {
		return cmp.Or(cmp.Compare(boolValue(b.Stalls), boolValue(a.Stalls)), cmp.Compare(b.Seconds, a.Seconds))
	})
	return stuck[:min(len(stuck), maxStuck)]
}
