package metrics

import (
	"slices"
	"sync/atomic"
	"time"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/private"
	"narad/internal/metastore"
)

// State is what the polling loops last read about the node. Its slices must not be modified.
type State struct {
	Topics []private.TopicView // sorted by name
	Spills []dispatch.SpillLog
	Scrub  private.ScrubStatus

	WALFailure  string        // why the WAL has failed, or empty
	Backlog     uint64        // accepted messages awaiting dispatch
	UnsyncedFor time.Duration // age of the oldest ack that is not on disk

	DiskFull    bool // produces are refused
	DiskStalled bool
	// These sizes are in bytes, and 0 until they are known.
	DiskAvailable, DiskTotal uint64
	DataBytes                int64

	heads map[engine.Key]head
	nowMs int64
}

// State returns the latest polled values without doing any I/O.
func (m *Metrics) State() *State {
	v := &m.polled
	ingress, space := v.ingress.get(), v.space.get()
	s := &State{
		Topics:        v.views.get(),
		Spills:        v.spills.get(),
		Scrub:         m.Scrub(),
		Backlog:       ingress.backlog,
		WALFailure:    ingress.failure,
		DiskFull:      ingress.diskFull,
		DiskAvailable: space.available,
		DiskTotal:     space.total,
		DataBytes:     v.dataDir.get().bytes,
		DiskStalled:   m.diskStalled(),
		heads:         v.heads.get(),
		nowMs:         time.Now().UnixMilli(),
	}
	_, s.UnsyncedFor = m.unpersisted()
	return s
}

// StateAround is like State, but has only one topic, its dead-letter topic and the topics whose
// dead letters it takes. It describes them now, so its cost does not depend on the others.
func (m *Metrics) StateAround(topic string) *State {
	s := m.State()
	s.Topics = nil
	e := m.engine.Load()
	if e == nil {
		return s
	}
	names := append(slices.Collect(e.Metastore().State().DeadLetterSources(topic)), topic)
	if t, err := e.Topic(topic); err == nil && t.DeadLetterTopic != "" {
		names = append(names, t.DeadLetterTopic)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if view, err := e.Describe(name); err == nil { // it may have been deleted
			s.Topics = append(s.Topics, view)
		}
	}
	return s
}

// AgeSeconds returns the age of a partition's first unsettled message, or 0 if it is unknown.
func (s *State) AgeSeconds(t *metastore.Topic, p *private.PartitionView) float64 {
	seconds, _ := ageOf(t, p, s.heads[engine.Key{Topic: t.Name, Partition: p.Partition}], s.nowMs)
	return seconds
}

// Topics returns State().Topics without the cost of the other fields.
func (m *Metrics) Topics() []private.TopicView { return m.polled.views.get() }

// RefreshTopics describes the topics now rather than at the next poll. It does nothing before
// Watch.
func (m *Metrics) RefreshTopics() {
	if e := m.engine.Load(); e != nil {
		m.pollTopics(e)
	}
}

// Blockers returns the keys with the longest queues in a local partition of an ordered topic. It
// may read their records.
func (m *Metrics) Blockers(topic string, partition int32) []private.Blocker {
	if e := m.engine.Load(); e != nil {
		return e.Blockers(topic, partition)
	}
	return nil
}

// WaitingKeys is like Blockers, for a fair topic.
func (m *Metrics) WaitingKeys(topic string, partition int32) []private.WaitingKey {
	if e := m.engine.Load(); e != nil {
		return e.WaitingKeys(topic, partition)
	}
	return nil
}

// Traffic holds running totals, from which the console computes rates.
type Traffic struct {
	Accepted uint64        // messages synced to the WAL
	Syncs    uint64        // of the WAL
	SyncTime time.Duration // spent in those syncs
	Backlog  uint64        // accepted messages awaiting dispatch; not a total
	Topics   []TopicTraffic
}

// TopicTraffic holds a topic's message counts on this node.
type TopicTraffic struct {
	Name                      string
	Series                    SeriesID
	Produced, Consumed, Acked uint64
	Failed                    uint64 // nacks and expired leases
	DeadLetters               uint64 // forwarded to its dead-letter topic
	// Requests grows whenever a consumer polls, or settles or returns a message.
	Requests uint64
}

// SeriesID identifies one topic's counters. They continue across a purge, but a topic that reuses
// a deleted topic's name gets a new ID and starts from zero. No topic has the ID 0.
type SeriesID uint64

// walTotals counts successful WAL syncs.
type walTotals struct{ accepted, syncs, syncNanos atomic.Uint64 }

// Traffic returns the current totals. It also refreshes the WAL's state, which never blocks.
func (m *Metrics) Traffic() Traffic {
	if e := m.engine.Load(); e != nil {
		m.pollIngress(e)
	}
	all := Traffic{
		Accepted: m.wal.accepted.Load(),
		Syncs:    m.wal.syncs.Load(),
		SyncTime: time.Duration(m.wal.syncNanos.Load()),
		Backlog:  m.polled.ingress.get().backlog,
	}
	series := m.topics.all()
	all.Topics = slices.Grow(all.Topics, len(series))
	for _, s := range series {
		t := TopicTraffic{Name: s.name, Series: s.id, Failed: s.failures()}
		for _, p := range *s.parts.Load() {
			t.Produced += p.produced.Load()
			t.Consumed += p.consumed.Load()
			t.Acked += p.acked.Load()
		}
		t.Requests = t.Consumed + t.Acked + s.empty.Load() +
			s.ended[event.CauseNack].Load() + s.ended[event.CauseRelease].Load()
		for i := range s.tracked.deadLetters {
			t.DeadLetters += s.tracked.deadLetters[i].Load()
		}
		all.Topics = append(all.Topics, t)
	}
	return all
}

// SeriesOf returns the ID of a topic's counters, or 0 if there is no such topic.
func (m *Metrics) SeriesOf(topic string) SeriesID {
	if s := m.topics.topic(topic); s != nil {
		return s.id
	}
	return 0
}
