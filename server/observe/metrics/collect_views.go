package metrics

import (
	"strconv"

	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
)

// This file exports the gauges of topics and partitions, as last polled. An unknown value has no
// series, and neither has a gauge of a fault while it is 0.

var polledTopics = rows[*private.TopicView]{
	byTopic,
	func(to *textWriter, s *snapshot, visit func(*private.TopicView)) {
		for _, t := range s.views {
			to.row(t.Topic.Name)
			visit(t)
		}
	},
}

// polledPartition is a row of polledPartitions.
type polledPartition struct {
	*private.PartitionView
	topic *private.TopicView
	state *snapshot
}

// polledPartitions include those that other nodes own.
var polledPartitions = rows[polledPartition]{
	byPartition,
	func(to *textWriter, s *snapshot, visit func(polledPartition)) {
		for _, t := range s.views {
			for i := range t.Partitions {
				p := &t.Partitions[i]
				to.row(t.Topic.Name, strconv.Itoa(int(p.Partition)))
				visit(polledPartition{p, t, s})
			}
		}
	},
}

func (p polledPartition) owned() bool         { return !p.Elsewhere }
func (p polledPartition) logKnown() bool      { return p.owned() && p.LogKnown }
func (p polledPartition) consumerKnown() bool { return p.owned() && p.ConsumerKnown }
func (p polledPartition) known() bool         { return p.logKnown() && p.ConsumerKnown }

func partitionGauges() []*wideFamily {
	owned := polledPartitions.where(polledPartition.owned)
	logs := polledPartitions.where(polledPartition.logKnown)
	consumers := polledPartitions.where(polledPartition.consumerKnown)
	known := polledPartitions.where(polledPartition.known)
	return []*wideFamily{
		polledPartitions.gauge("parked_messages",
			"Accepted messages waiting in a spill log because the partition is unavailable. "+
				"Absent if there are none.",
			func(to *textWriter, p polledPartition) {
				if p.Spilled != nil {
					to.unlessZero(float64(p.Spilled.Messages))
				}
			}),
		owned.gauge("inflight_size", "Leased messages.",
			func(to *textWriter, p polledPartition) { to.gauge(float64(p.Leases)) }),
		owned.gauge("oldest_lease_age_seconds",
			"How long the oldest running job has held its lease, through all extensions; 0 if there is none. "+
				"It starts again after a restart, move or failover.",
			func(to *textWriter, p polledPartition) { to.gauge(float64(p.OldestLeaseMs) / 1000) }),
		owned.gauge("partition_pinned_bytes",
			"Estimated size of the acked messages that a topic with delete_acked still stores, by cause.",
			func(to *textWriter, p polledPartition) {
				if p.PinnedBytes > 0 {
					to.gauge(float64(p.PinnedBytes), string(p.Pin.By))
				}
			}, "cause"),

		logs.gauge("high_watermark", "Offset after the last visible message.",
			func(to *textWriter, p polledPartition) { to.gauge(float64(p.HighWatermark)) }),
		logs.gauge("partition_size_bytes", "Total size of the partition's segments.",
			func(to *textWriter, p polledPartition) { to.gauge(float64(p.Bytes)) }),
		logs.gauge("segments", "Number of segments in the partition.",
			func(to *textWriter, p polledPartition) { to.gauge(float64(p.Segments)) }),

		consumers.gauge("consumer_frontier", "Offset up to which all messages are settled; -1 for none.",
			func(to *textWriter, p polledPartition) { to.gauge(float64(p.Committed)) }),
		consumers.gauge("acked_ahead_size", "Messages acked ahead of the first unacked one.",
			func(to *textWriter, p polledPartition) { to.gauge(float64(p.AckedAhead)) }),

		known.gauge("consumer_lag_messages",
			"High watermark minus frontier, including messages acked ahead. If tracked: waiting and leased messages.",
			func(to *textWriter, p polledPartition) { to.gauge(float64(p.Lag())) }),
		known.gauge("partition_waiting_for_limit",
			"1 while a limit of the topic keeps due messages waiting; otherwise absent.",
			func(to *textWriter, p polledPartition) {
				to.unlessZero(boolValue(p.WaitingFor != ""), string(p.WaitingFor))
			}, "limit"),
		known.gauge("consumer_dropped_messages",
			"Unconsumed messages removed by retention: the gap between the frontier and the start of the log.",
			func(to *textWriter, p polledPartition) { to.gauge(float64(p.Missed())) }),
		known.gauge("oldest_unconsumed_message_age_seconds",
			"Age of the first unsettled message; 0 if there is none, or if a fanout-only topic only "+
				"waits for its children. "+
				"If tracked: how long the first waiting message has been due.",
			writeAge),
	}
}

func topicGauges() []*wideFamily {
	all := polledTopics
	return []*wideFamily{
		all.gauge("topic_bytes", "Total size of the topic's segments on this node.", writeTopicBytes),
		all.gauge("topic_max_size_bytes",
			"The topic's size limit, if it has one. It applies to the sum of narad_topic_bytes over all nodes.",
			func(to *textWriter, t *private.TopicView) { to.unlessZero(float64(t.Topic.MaxSizeBytes)) }),
		all.gauge("parked_consumers", "Consumes waiting for a message.",
			func(to *textWriter, t *private.TopicView) { to.gauge(float64(t.Parked)) }),
		all.gauge("topic_paused", "1 while the topic is paused on this node.",
			func(to *textWriter, t *private.TopicView) { to.gauge(boolValue(t.Topic.DeliveryPaused)) }),
		all.gauge("topic_paused_expiring_partitions",
			"Partitions of a paused or limited topic that expires its messages, with an unsettled one that has "+
				"used three quarters of its retention. Absent if there are none.",
			writeExpiring),
	}
}

func writeTopicBytes(to *textWriter, t *private.TopicView) {
	var bytes int64
	for i := range t.Partitions {
		if p := &t.Partitions[i]; !p.Elsewhere && p.LogKnown {
			bytes += p.Bytes
		}
	}
	to.gauge(float64(bytes))
}

func writeExpiring(to *textWriter, t *private.TopicView) {
	expiring := 0
	for i := range t.Partitions {
		if p := &t.Partitions[i]; !p.Elsewhere && p.PausedExpiring {
			expiring++
		}
	}
	to.unlessZero(float64(expiring))
}

func writeAge(to *textWriter, p polledPartition) {
	h := p.state.heads[engine.Key{Topic: p.topic.Topic.Name, Partition: p.Partition}]
	if seconds, ok := ageOf(&p.topic.Topic, p.PartitionView, h, p.state.nowMs); ok {
		to.gauge(seconds)
	}
}

// ageOf returns the age of the lowest unsettled message of a partition. In a tracked one that may
// be a delayed message, so it returns how long the first waiting message has been due.
func ageOf(t *metastore.Topic, p *private.PartitionView, h head, nowMs int64) (seconds float64, ok bool) {
	if p.AwaitsOnlyChildren(t) {
		return 0, true
	}
	if p.Tracked {
		return float64(p.OverdueMs) / 1000, true
	}
	if p.Lag() == 0 {
		return 0, true
	}
	if h.ms == 0 {
		return 0, false
	}
	return float64(max(nowMs-h.ms, 0)) / 1000, true
}
