package server

import (
	"cmp"
	"encoding/json"
	"net/http"

	"narad/cluster"
	"narad/cluster/health"
	"narad/engine"
	"narad/engine/private"
	"narad/engine/schedule"
	"narad/internal/metastore"
)

// topicBody is the wire form of a topic.
type topicBody struct {
	metastore.Topic      // from [metastore.Topic.Public]
	Expire          bool `json:"expire,omitempty"` // never set in a plain topic
	linksBody
}

// describedBody is a topic with its partitions and its schema.
type describedBody struct {
	topicBody
	Tags             metastore.Labels `json:"tags,omitempty"`
	Record           *recordBody      `json:"record,omitempty"`
	SchemaVersion    int              `json:"schema_version"`
	Schema           json.RawMessage  `json:"schema,omitempty"`
	PartitionStats   []partitionBody  `json:"partition_stats"`
	Partial          bool             `json:"partial,omitempty"` // some partitions could not be read
	Consumers        int              `json:"waiting_consumers"` // consumers parked in a long poll
	Problems         health.Verdict   `json:"problems,omitempty"`
	*schedule.Status                  // nil without a schedule
	*retriesBody                      // summed over PartitionStats; nil unless the topic is tracked
}

// partitionBody is the wire form of a partition's statistics.
type partitionBody struct {
	Index           int32  `json:"index"`
	Segments        int    `json:"segments"`
	Oldest          int64  `json:"oldest_offset"`
	Next            int64  `json:"next_offset"`
	HighWatermark   int64  `json:"high_watermark"`
	Lineage         uint64 `json:"log_lineage,omitempty"` // see [metastore.Assignment.LogLineage]
	SizeBytes       int64  `json:"size_bytes"`
	OldestSegmentAt int64  `json:"oldest_segment_at,omitempty"` // Unix seconds of the first message
	OwnerNode       string `json:"owner_node"`
	Status          string `json:"status"`
	OwnerLiveness   string `json:"owner_liveness,omitempty"`
	PausedExpiring  bool   `json:"paused_expiring,omitempty"`
	FanoutOnly      bool   `json:"fanout_only,omitempty"`
	// Stranded counts the open messages of a fanout-only topic that no child has got.
	Stranded int64 `json:"stranded_messages,omitempty"`
	// Spilled counts accepted messages spilled while the partition is unavailable.
	Spilled int64 `json:"parked_messages,omitempty"`
	// PinnedBytes estimates the acked messages that a topic with delete_acked still stores.
	PinnedBytes int64  `json:"pinned_bytes,omitempty"`
	PinnedBy    string `json:"pinned_by,omitempty"`
	PinnedNode  string `json:"pinned_node,omitempty"`
	// Replication is nil unless the topic is replicated.
	Replication *cluster.Replication `json:"replication,omitempty"`
	// Blockers are the keys of an ordered topic with the longest queues.
	Blockers []private.Blocker `json:"blocking_keys,omitempty"`
	// WaitingKeys are the keys of a fair topic with the most due messages.
	WaitingKeys  []private.WaitingKey `json:"waiting_keys,omitempty"`
	*backlogBody                      // nil if unknown
}

// backlogBody shows how much work consumers have left in a partition.
type backlogBody struct {
	Waiting         int64 `json:"waiting_messages"`     // neither acked nor leased
	Leased          int   `json:"leased_messages"`      // currently leased
	AckedAhead      int   `json:"acked_ahead_messages"` // acked beyond the frontier
	FirstUnconsumed int64 `json:"first_unconsumed_offset"`
	// OldestAgeMs is the age of the first unconsumed message, or 0 if there is none or it is
	// unknown. See [cluster.PartitionStats] for tracked topics.
	OldestAgeMs   int64         `json:"oldest_unconsumed_age_ms,omitempty"`
	OldestLeaseMs int64         `json:"oldest_lease_age_ms,omitempty"`
	AtLimit       string        `json:"at_limit,omitempty"` // a ledger.Limit
	WaitingFor    private.Limit `json:"waiting_for,omitempty"`
	*retriesBody                // nil unless the topic is tracked
}

// retriesBody counts the messages of a tracked topic that are neither waiting nor leased.
type retriesBody struct {
	Delayed  int64 `json:"delayed_messages"`  // waiting for a delay or a backoff to end
	Retrying int64 `json:"retrying_messages"` // those of Delayed that have failed before
	Dying    int64 `json:"dying_messages"`    // waiting to be forwarded to the dead-letter topic
}

// topicBodyOf returns the wire form of t, without the names that the user may not see.
func (x *exchange) topicBodyOf(t *metastore.Topic) topicBody {
	b := topicBody{Topic: t.Public(), Expire: t.Tracked && t.Expires()}
	b.Retry = x.call.HideTarget(t.Retry)
	b.linksBody = x.hideLinks(linksOf(x.s.state(), t.Name))
	return b
}

// getTopic describes a topic. Partition logs that were closed stay closed.
func (s *Server) getTopic(x *exchange) error {
	x.Detach() // it may open partitions, and ask other nodes
	q, err := x.query()
	if err != nil {
		return err
	}
	partition, err := q.partition()
	if err != nil {
		return err
	}
	// Before the offsets, so that those of an old log never seem to be of its successor.
	placement := s.state().Placement(x.topic)
	var view cluster.TopicStats
	var verdict health.Verdict
	if partition == engine.AnyPartition {
		view, verdict, err = x.call.JudgeTopic(x.topic)
	} else {
		view, err = x.call.DescribeTopic(x.topic, partition)
	}
	if err != nil {
		return err
	}

	body := describedBody{topicBody: x.topicBodyOf(&view.Topic), Consumers: view.Waiting}
	body.Tags = view.Topic.Tags
	body.Record = x.recordBodyOf(&view.Topic)
	body.Problems = verdict
	body.Status = view.Schedule
	if view.Topic.Tracked {
		body.retriesBody = &retriesBody{}
	}
	for i := range view.Partitions {
		p := &view.Partitions[i]
		stat := s.partitionBodyOf(p)
		stat.FanoutOnly = view.Topic.FanoutOnly
		stat.Lineage = placement.Of(p.Partition).LogLineage()
		if view.Topic.Tracked && stat.backlogBody != nil {
			stat.retriesBody = &retriesBody{Delayed: p.Delayed, Retrying: p.Retrying, Dying: p.Dying}
			stat.AtLimit = p.AtLimit
			body.Delayed += p.Delayed
			body.Retrying += p.Retrying
			body.Dying += p.Dying
		}
		stat.Blockers, stat.WaitingKeys = p.Blockers, p.WaitingKeys
		if stat.Status != statusOK {
			body.Partial = true
		}
		body.PartitionStats = append(body.PartitionStats, stat)
	}

	schema, _ := s.state().LatestSchema(view.Topic.Name)
	body.SchemaVersion = schema.Version
	body.Schema = schema.Document
	return x.value(http.StatusOK, body)
}

// Values of partitionBody.Status.
const (
	statusOK          = "ok"
	statusUnavailable = "owner_unavailable"
)

func (s *Server) partitionBodyOf(p *cluster.PartitionStats) partitionBody {
	stat := partitionBody{
		Index:           p.Partition,
		Segments:        p.Segments,
		Oldest:          p.Oldest,
		Next:            p.HighWatermark,
		HighWatermark:   p.HighWatermark,
		SizeBytes:       p.Bytes,
		OldestSegmentAt: p.FirstMs / 1000,
		OwnerNode:       cmp.Or(p.Owner, s.opts.NodeID), // a single node reports no owner
		Status:          statusOK,
		Spilled:         p.SpilledMessages,
		PausedExpiring:  p.PausedExpiring,
		Stranded:        p.Stranded,
		PinnedBytes:     p.PinnedBytes,
		PinnedBy:        string(p.Pin.By),
		PinnedNode:      p.Pin.Node,
		Replication:     p.Replication,
	}
	switch {
	case p.Missing != "":
		stat.Status = statusUnavailable
		stat.OwnerLiveness = p.Missing
	case p.ConsumerKnown:
		stat.backlogBody = &backlogBody{
			Waiting:         max(p.Unsettled()-int64(p.Leases), 0),
			Leased:          p.Leases,
			AckedAhead:      p.AckedAhead,
			FirstUnconsumed: p.FirstUnconsumed(),
			OldestAgeMs:     p.OldestAgeMs,
			OldestLeaseMs:   p.OldestLeaseMs,
			WaitingFor:      p.WaitingFor,
		}
	}
	return stat
}
