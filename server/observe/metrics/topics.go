package metrics

import (
	"sync"
	"sync/atomic"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/internal/base"
	"narad/internal/metastore"
)

// topicTable holds the counters of all existing topics.
type topicTable struct {
	mu     sync.RWMutex // guards the fields below
	byName map[string]*topicSeries
	lastID SeriesID
}

// topicSeries are the counters of one topic. They are atomic, so that counting an event needs the
// table's lock only to find the topic.
type topicSeries struct {
	name          string
	id            SeriesID
	incarnation   base.Incarnation              // guarded by the table's lock
	parts         atomic.Pointer[[]*partSeries] // only grows
	extended      atomic.Uint64
	ended         [endings]atomic.Uint64
	withheld      [3]atomic.Uint64 // by outcome; the first is inflight.InFlightCap
	refused       [len(produceRefusals)]atomic.Uint64
	empty         atomic.Uint64 // consumes that returned no message
	waits         [waitOutcomes]*hist
	handles       atomic.Uint64 // handles without a live lease
	failedCommits atomic.Uint64
	tracked       trackedSeries
}

// endings is the number of ways a lease can end without an ack: each event.Cause, plus expiry.
const (
	endedExpired = int(event.CauseRelease) + 1
	endings      = endedExpired + 1
)

// endingNames are the values of the cause label.
var endingNames = [endings]string{
	event.CauseNack:     "nack",
	event.CauseCancel:   "client_left",
	event.CauseReadFail: "read_failed",
	event.CauseCut:      "batch_cut",
	event.CauseRelease:  "release",
	endedExpired:        "expired",
}

// CauseLabel returns the value of the cause label for a lease that ended without an ack.
func CauseLabel(c event.Cause) string { return endingNames[endingOf(c)] }

// endingOf returns the index of a cause in endingNames.
func endingOf(c event.Cause) int {
	if c == event.CauseUnsent {
		c = event.CauseCancel // either way, the client has left
	}
	return int(c)
}

// produceRefusals are the values of the reason label on rejected produces. Unknown reasons count as
// the last.
var produceRefusals = [...]string{"schema", "size_limit", "delayed_child", "remote_child", "other"}

// partSeries are the counters of one partition.
type partSeries struct {
	elsewhere atomic.Bool // another node owns the partition and exports its series

	produced, producedBytes   atomic.Uint64
	consumed, consumedBytes   atomic.Uint64
	acked                     atomic.Uint64
	corrupt                   atomic.Uint64
	jumps, jumped             atomic.Uint64 // times that retention passed the consumers; messages lost
	expired, expiredBytes     atomic.Uint64 // removed by retention
	reclaimed, reclaimedBytes atomic.Uint64 // removed once acked
	flushedBytes              atomic.Uint64
	late                      lateness
}

func newTopicSeries(name string, partitions int32) *topicSeries {
	t := &topicSeries{name: name}
	for i := range t.waits {
		t.waits[i] = newSeconds(waitBounds)
	}
	t.parts.Store(&[]*partSeries{})
	t.grow(partitions)
	return t
}

// failures returns the number of failed deliveries. Only a ledger knows whether an expired lease
// had reached a consumer.
func (t *topicSeries) failures() uint64 {
	if t.tracked.exported.Load() {
		return t.tracked.failures.Load()
	}
	return t.ended[event.CauseNack].Load() + t.ended[endedExpired].Load()
}

// grow adds partitions. It copies the slice, which others read without a lock. The caller holds the
// table's lock, or t is not published yet.
func (t *topicSeries) grow(partitions int32) {
	parts := append([]*partSeries(nil), *t.parts.Load()...)
	for int32(len(parts)) < partitions {
		parts = append(parts, &partSeries{})
	}
	t.parts.Store(&parts)
}

// add creates the counters of a topic, or adds partitions to them.
func (t *topicTable) add(topic *metastore.Topic) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.byName[topic.Name]
	switch {
	case s == nil:
		s = newTopicSeries(topic.Name, topic.Partitions)
		t.lastID++
		s.id = t.lastID
		t.byName[topic.Name] = s
	case int32(len(*s.parts.Load())) < topic.Partitions:
		s.grow(topic.Partitions)
	}
	wasTracked := s.tracked.exported.Swap(topic.Tracked)

	// A new ledger takes over the acks that the committer has yet to write.
	if s.incarnation != topic.ID || wasTracked != topic.Tracked {
		for _, p := range *s.parts.Load() {
			p.late.reset()
		}
	}
	s.incarnation = topic.ID
}

func (t *topicTable) remove(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.byName, name)
}

// topic returns the counters of a topic, or nil if it is deleted.
func (t *topicTable) topic(name string) *topicSeries {
	t.mu.RLock()
	s := t.byName[name]
	t.mu.RUnlock()
	return s
}

// part returns the counters of a partition, or nil if it is deleted.
func (t *topicTable) part(key engine.Key) *partSeries {
	s := t.topic(key.Topic)
	if s == nil {
		return nil
	}
	return s.part(key.Partition)
}

func (s *topicSeries) part(partition int32) *partSeries {
	if parts := *s.parts.Load(); partition >= 0 && int(partition) < len(parts) {
		return parts[partition]
	}
	return nil
}

// all returns the counters of all topics, in any order.
func (t *topicTable) all() []*topicSeries {
	t.mu.RLock()
	defer t.mu.RUnlock()
	all := make([]*topicSeries, 0, len(t.byName))
	for _, s := range t.byName {
		all = append(all, s)
	}
	return all
}

// place records which of a topic's partitions are on other nodes.
func (t *topicTable) place(view *private.TopicView) {
	topic := t.topic(view.Topic.Name)
	if topic == nil {
		return
	}
	for i := range view.Partitions {
		p := &view.Partitions[i]
		if s := topic.part(p.Partition); s != nil {
			s.elsewhere.Store(p.Elsewhere)
			if p.Elsewhere { // its acks have moved with it
				s.late.reset()
			}
		}
	}
}
