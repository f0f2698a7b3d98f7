package engine

import (
	"narad/committer"
	"narad/inflight"
	"narad/internal/age"
	"narad/internal/dispatch"
	"narad/internal/metastore"
	"narad/segment"
)

// This file describes topics and partitions from memory, so that metrics and status pages open
// no file.

// TopicView describes a topic as far as memory knows it.
type TopicView struct {
	Topic  metastore.Topic
	Parked int // consume requests that wait
	// its directory is where its name leads; false after a purge until the disk has renamed it
	Placed     bool
	Refused    string // why the whole topic cannot be served; empty: it can, as far as is known
	Partitions []PartitionView
}

// PartitionView describes a partition as far as memory knows it.
type PartitionView struct {
	Partition int32
	Elsewhere bool   // another node owns it, and only Parked is known here
	Open      bool   // the log is
	Refused   string // why the partition cannot be served; empty if the last use found it in order

	Shift age.Shift // corrects the commit times of records that came by a move

	// LogKnown reports whether the fields below are known: the log is open, was open since the
	// start, or was examined by Learn.
	LogKnown      bool
	Oldest        int64 // lowest retained offset
	HighWatermark int64 // the next offset
	Segments      int
	Bytes         int64
	FirstMs       int64 // commit time of the oldest record, in unix milliseconds; 0: not known

	// ConsumerKnown reports the same for the consumer state.
	ConsumerKnown bool
	Committed     int64 // the frontier, -1 for none
	AckedAhead    int
	Leases        int
	// the lease table is in memory, and its files hold all of it, perhaps not durably yet
	Written bool

	// messages that wait because the partition takes none; nil if it does, as far as is known
	Parked *dispatch.ParkedLog
}

// Lag is the number of messages above the frontier, settled or not. It is 0 if that is not known.
func (v *PartitionView) Lag() int64 {
	if !v.LogKnown || !v.ConsumerKnown {
		return 0
	}
	return max(v.HighWatermark-v.Committed-1, 0)
}

// Missed is the number of messages that retention removed before they were consumed, as long as the
// frontier has not passed them.
func (v *PartitionView) Missed() int64 {
	if !v.LogKnown || !v.ConsumerKnown {
		return 0
	}
	return max(v.Oldest-v.Committed-1, 0)
}

// cachedState is the last known state of a partition's log and consumer state, from memory when
// they were closed or from their files. Neither changes while it is closed. It has no lock.
type cachedState struct {
	log    bool
	oldest int64
	hw     int64
	extent segment.Extent

	consumer  bool
	committed int64
	ahead     int

	head   int64 // the lowest unsettled offset at the time of Learn
	headMs int64 // its commit time, 0 if not known
}

// NoteLog notes the state of an open log.
func (s *cachedState) NoteLog(log *segment.Log) {
	s.log, s.oldest, s.hw, s.extent = true, log.Oldest(), log.HighWatermark(), log.Extent()
}

// NoteTable notes the state of a lease table.
func (s *cachedState) NoteTable(table *inflight.Table) {
	s.consumer, s.committed, s.ahead = true, table.Committed(), table.AckedAhead()
}

// Fill sets the fields of v that describe the log and the consumer state.
func (s *cachedState) Fill(v *PartitionView) {
	v.LogKnown, v.Oldest, v.HighWatermark = s.log, s.oldest, s.hw
	v.Segments, v.Bytes, v.FirstMs = s.extent.Segments, s.extent.Bytes, s.extent.FirstMs
	v.ConsumerKnown, v.Committed, v.AckedAhead = s.consumer, s.committed, s.ahead
}

// NoteFiles notes consumer state that was read from the files. headMs is the commit time of the
// lowest unsettled offset, head, or 0 if the record cannot be read.
func (s *cachedState) NoteFiles(state committer.State, head, headMs int64) {
	s.head, s.headMs = head, headMs
	s.consumer, s.committed, s.ahead = true, state.Committed, len(state.Ahead)
}

// CommittedAt returns the commit time of an offset, if NoteFiles has noted it.
func (s *cachedState) CommittedAt(offset int64) (ms int64, ok bool) {
	return s.headMs, s.headMs != 0 && s.head == offset
}

// PartitionStats describes a partition as it is now.
type PartitionStats struct {
	Partition     int32
	Oldest        int64 // lowest retained offset
	HighWatermark int64 // the next offset; everything below is visible
	Committed     int64 // the frontier: highest offset below which all is settled, -1 for none
	Leases        int
	AckedAhead    int
	Refused       error // why the partition cannot be served; then the other fields are zero
}
