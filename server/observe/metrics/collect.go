package metrics

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/inflight"
)

// describe returns the descriptor of a series. name omits the namespace.
func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(namespace+"_"+name, help, labels, nil)
}

// Topic and partition series, built from the current counters on each scrape.
var (
	byPartition = []string{"topic", "partition"}

	descProduced = describe("messages_produced_total",
		"Messages committed to the partition.", byPartition...)
	descProducedBytes = describe("bytes_produced_total",
		"Key and payload bytes committed to the partition.", byPartition...)
	descConsumed = describe("messages_consumed_total",
		"Messages delivered with a lease, including redeliveries but not replays.", byPartition...)
	descConsumedBytes = describe("bytes_consumed_total",
		"Key and payload bytes delivered.", byPartition...)
	descAcked   = describe("messages_acked_total", "Messages acked by consumers, and not deleted by name.", byPartition...)
	descCorrupt = describe("consumer_corrupt_skipped_total",
		"Messages lost because they were permanently unreadable.", byPartition...)
	descJumps = describe("consumer_retention_jumps_total",
		"Times the frontier skipped ahead because retention had removed the next messages.",
		byPartition...)
	descJumped = describe("consumer_retention_skipped_messages_total",
		"Unconsumed messages removed by retention, counted when consumers skip the gap.",
		byPartition...)
	descExpired = describe("storage_retention_messages_deleted_total",
		"Messages removed by retention, settled or not.", "topic", "partition", "reason")
	descExpiredBytes = describe("storage_retention_bytes_deleted_total",
		"Bytes of segments removed by retention.", "topic", "partition", "reason")
	descReclaimed = describe("storage_acked_messages_deleted_total",
		"Messages removed because they were acked, in a topic with delete_acked.", byPartition...)
	descReclaimedBytes = describe("storage_acked_bytes_deleted_total",
		"Bytes of segments removed because their messages were acked.", byPartition...)
	descPinned = describe("partition_pinned_bytes",
		"Estimated size of the acked messages that a topic with delete_acked still stores, by cause.",
		"topic", "partition", "cause")
	descFlushBytes = describe("storage_flush_bytes_total",
		"Bytes of frames written to the partition log.", byPartition...)
	descFsync = describe("storage_fsync_duration_seconds",
		"Duration of a partition log sync.", byPartition...)
	descFlush = describe("storage_flush_duration_seconds",
		"Duration of a partition log commit: write, sync and read back.", byPartition...)

	descExtended = describe("ack_extended_total", "Extended leases.", "topic")
	descNack     = describe("nack_total",
		"Messages nacked by consumers or left out of a batch response.", "topic")
	descEnded = describe("leases_ended_total",
		"Leases that ended without an ack, by cause. Each causes a redelivery.", "topic", "cause")
	descWithheld = describe("reserve_withheld_total",
		"Times a partition had unsettled messages but could not deliver any, by reason.",
		"topic", "outcome")
	descRejected = describe("produce_rejections_total",
		"Messages rejected by a topic rule, by reason.", "topic", "reason")
	descWait = describe("consume_wait_seconds",
		"Duration of a consume, by outcome.", "topic", "outcome")
	descEmpty  = describe("consume_empty_total", "Consumes that returned no message.", "topic")
	descAckBad = describe("ack_rejected_total",
		"Acks, extends and nacks whose handle matched no live lease.", "topic", "reason")
	descUnstored = describe("dispatch_failed_total",
		"Partition commits that were not confirmed. They are retried.", "topic")

	descLag = describe("consumer_lag_messages",
		"High watermark minus frontier, including messages acked ahead. If tracked: waiting and leased messages.",
		byPartition...)
	descAge = describe("oldest_unconsumed_message_age_seconds",
		"Age of the first unsettled message; 0 if there is none, and for a parent with no sign of consumers. "+
			"If tracked: how long the first waiting message has been due.",
		byPartition...)
	descDropped = describe("consumer_dropped_messages",
		"Unconsumed messages removed by retention: the gap between the frontier and the start of the log.",
		byPartition...)
	descInflight = describe("inflight_size", "Leased messages.", byPartition...)
	descLeaseAge = describe("oldest_lease_age_seconds",
		"How long the oldest running job has held its lease, through all extensions; 0 if there is none. "+
			"It starts again after a restart, move or failover.",
		byPartition...)
	descAhead = describe("acked_ahead_size",
		"Messages acked ahead of the first unacked one.", byPartition...)
	descLimited = describe("partition_waiting_for_limit",
		"1 while a limit of the topic keeps due messages waiting; otherwise absent.",
		"topic", "partition", "limit")
	descSpilled = describe("parked_messages",
		"Accepted messages waiting in a spill log because the partition is unavailable.",
		byPartition...)
	descHW       = describe("high_watermark", "Offset after the last visible message.", byPartition...)
	descFrontier = describe("consumer_frontier",
		"Offset up to which all messages are settled; -1 for none.", byPartition...)
	descSize = describe("partition_size_bytes",
		"Total size of the partition's segments.", byPartition...)
	descSegments = describe("segments", "Number of segments in the partition.", byPartition...)

	descTopicBytes = describe("topic_bytes",
		"Total size of the topic's segments on this node.", "topic")
	descTopicMaxSize = describe("topic_max_size_bytes",
		"The topic's size limit, if it has one. It applies to the sum of narad_topic_bytes over all nodes.",
		"topic")
	descParked         = describe("parked_consumers", "Consumes waiting for a message.", "topic")
	descPaused         = describe("topic_paused", "1 while the topic is paused on this node.", "topic")
	descPausedExpiring = describe("topic_paused_expiring_partitions",
		"Partitions of a paused or limited topic that expires its messages, with an unsettled one that has "+
			"used three quarters of its retention.",
		"topic")
)

// topicCollector exports the topic and partition series.
type topicCollector struct{ m *Metrics }

// Describe implements prometheus.Collector.
func (c *topicCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		// Counters of partitions.
		descProduced, descProducedBytes, descConsumed, descConsumedBytes, descAcked, descCorrupt,
		descJumps, descJumped, descExpired, descExpiredBytes, descFlushBytes, descFsync, descFlush,
		descReclaimed, descReclaimedBytes,
		// Counters of topics.
		descExtended, descNack, descEnded, descWithheld, descRejected, descWait, descEmpty,
		descAckBad, descUnstored,
		// Gauges.
		descLag, descAge, descDropped, descInflight, descAhead, descSpilled, descHW, descFrontier,
		descSize, descSegments, descTopicBytes, descParked, descPaused, descPausedExpiring,
		descPinned, descLimited, descLeaseAge, descTopicMaxSize, descStall, descReturned,
		// Tracked topics.
		descDelayed, descRetrying, descDying, descLedgerFailing, descFailures, descDuplicates,
		descDeadLetters, descLedgerErrors,
	} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c *topicCollector) Collect(to chan<- prometheus.Metric) {
	for _, t := range c.m.topics.all() {
		t.collect(to)
	}

	c.m.polled.stuck.collect(to, &c.m.topics)

	heads := c.m.polled.heads.get()
	nowMs := time.Now().UnixMilli()
	for _, view := range c.m.polled.views.get() {
		// The topic may have been deleted since it was described.
		if c.m.topics.topic(view.Topic.Name) != nil {
			collectView(to, &view, heads, nowMs)
		}
	}
}

// count exports one sample of a counter.
func count(to chan<- prometheus.Metric, d *prometheus.Desc, value uint64, labels ...string) {
	to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(value), labels...)
}

// gauge exports one sample of a gauge.
func gauge(to chan<- prometheus.Metric, d *prometheus.Desc, value float64, labels ...string) {
	to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
}

// histogram exports a histogram, unless it is empty.
func histogram(to chan<- prometheus.Metric, d *prometheus.Desc, h *hist, labels ...string) {
	if n, sum, buckets := h.read(); n > 0 {
		to <- prometheus.MustNewConstHistogram(d, n, sum, buckets, labels...)
	}
}

// collect exports the counters of a topic and of its local partitions.
func (t *topicSeries) collect(to chan<- prometheus.Metric) {
	for i, p := range *t.parts.Load() {
		if !p.elsewhere.Load() {
			p.collect(to, t.name, strconv.Itoa(i))
		}
	}

	count(to, descExtended, t.extended.Load(), t.name)
	nacked := t.ended[event.CauseNack].Load() + t.ended[event.CauseCut].Load()
	count(to, descNack, nacked, t.name)
	for i, cause := range endingNames {
		count(to, descEnded, t.ended[i].Load(), t.name, cause)
	}
	for i := range t.withheld {
		outcome := inflight.InFlightCap + inflight.Outcome(i)
		count(to, descWithheld, t.withheld[i].Load(), t.name, outcome.String())
	}
	for i, reason := range produceRefusals {
		// Only the first reason is exported while it is still zero.
		if n := t.refused[i].Load(); n > 0 || i == 0 {
			count(to, descRejected, n, t.name, reason)
		}
	}
	for i, h := range t.waits {
		histogram(to, descWait, h, t.name, waitOutcomeLabel(i))
	}
	count(to, descEmpty, t.empty.Load(), t.name)
	count(to, descAckBad, t.handles.Load(), t.name, "lease_gone")
	count(to, descUnstored, t.failedCommits.Load(), t.name)
	t.tracked.collect(to, t.name)
}

func (p *partSeries) collect(to chan<- prometheus.Metric, topic, partition string) {
	count(to, descProduced, p.produced.Load(), topic, partition)
	count(to, descProducedBytes, p.producedBytes.Load(), topic, partition)
	count(to, descConsumed, p.consumed.Load(), topic, partition)
	count(to, descConsumedBytes, p.consumedBytes.Load(), topic, partition)
	count(to, descAcked, p.acked.Load(), topic, partition)
	count(to, descCorrupt, p.corrupt.Load(), topic, partition)
	count(to, descJumps, p.jumps.Load(), topic, partition)
	count(to, descJumped, p.jumped.Load(), topic, partition)
	count(to, descExpired, p.expired.Load(), topic, partition, "age")
	count(to, descExpiredBytes, p.expiredBytes.Load(), topic, partition, "age")
	if n := p.reclaimed.Load(); n > 0 { // ordinary topics do without these series
		count(to, descReclaimed, n, topic, partition)
		count(to, descReclaimedBytes, p.reclaimedBytes.Load(), topic, partition)
	}
	count(to, descFlushBytes, p.flushedBytes.Load(), topic, partition)
	histogram(to, descFsync, p.fsync, topic, partition)
	histogram(to, descFlush, p.flush, topic, partition)
}

// collectView exports a topic's gauges. Unknown values have no series.
func collectView(
	to chan<- prometheus.Metric, v *private.TopicView, heads map[engine.Key]head, nowMs int64,
) {
	name := v.Topic.Name
	var bytes int64
	expiring := 0
	for i := range v.Partitions {
		p := &v.Partitions[i]
		partition := strconv.Itoa(int(p.Partition))
		gauge(to, descSpilled, float64(spilledMessages(p)), name, partition)
		if p.Elsewhere {
			continue
		}

		if p.PausedExpiring {
			expiring++
		}
		gauge(to, descInflight, float64(p.Leases), name, partition)
		gauge(to, descLeaseAge, float64(p.OldestLeaseMs)/1000, name, partition)
		if p.LogKnown {
			bytes += p.Bytes
			gauge(to, descHW, float64(p.HighWatermark), name, partition)
			gauge(to, descSize, float64(p.Bytes), name, partition)
			gauge(to, descSegments, float64(p.Segments), name, partition)
		}
		if p.PinnedBytes > 0 {
			gauge(to, descPinned, float64(p.PinnedBytes), name, partition, string(p.Pin.By))
		}
		if p.ConsumerKnown {
			gauge(to, descFrontier, float64(p.Committed), name, partition)
			gauge(to, descAhead, float64(p.AckedAhead), name, partition)
		}

		// The remaining gauges compare the log with the consumer state.
		if !p.LogKnown || !p.ConsumerKnown {
			continue
		}
		gauge(to, descLag, float64(p.Lag()), name, partition)
		if p.WaitingFor != "" {
			gauge(to, descLimited, 1, name, partition, string(p.WaitingFor))
		}
		if v.Topic.Tracked {
			collectLedger(to, p, name, partition)
		}
		gauge(to, descDropped, float64(p.Missed()), name, partition)
		key := engine.Key{Topic: name, Partition: p.Partition}
		if seconds, ok := ageOf(p, heads[key], nowMs); ok {
			gauge(to, descAge, seconds, name, partition)
		}
	}
	gauge(to, descTopicBytes, float64(bytes), name)
	if limit := v.Topic.MaxSizeBytes; limit > 0 {
		gauge(to, descTopicMaxSize, float64(limit), name)
	}
	gauge(to, descParked, float64(v.Parked), name)
	gauge(to, descPaused, boolValue(v.Topic.DeliveryPaused), name)
	gauge(to, descPausedExpiring, float64(expiring), name)
}

func spilledMessages(p *private.PartitionView) int64 {
	if p.Spilled == nil {
		return 0
	}
	return p.Spilled.Messages
}

// ageOf returns the age of the lowest unsettled message of a partition. In a tracked one that may
// be a delayed message, so it returns how long the first waiting message has been due.
func ageOf(p *private.PartitionView, h head, nowMs int64) (seconds float64, ok bool) {
	if p.FanoutOnly { // nobody is waiting for its messages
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
