package observe

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"narad/engine"
	"narad/engine/event"
	"narad/inflight"
	"narad/server"
)

func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(namespace+"_"+name, help, labels, nil)
}

// Series of topics and partitions. Each scrape makes them from the current counters.
var (
	byPartition = []string{"topic", "partition"}

	descProduced      = describe("messages_produced_total", "Messages committed to the partition.", byPartition...)
	descProducedBytes = describe("bytes_produced_total", "Bytes of keys and payloads of messages committed to the partition.", byPartition...)
	descConsumed      = describe("messages_consumed_total", "Messages delivered with a lease, including redeliveries, without replays.", byPartition...)
	descConsumedBytes = describe("bytes_consumed_total", "Bytes of keys and payloads of delivered messages.", byPartition...)
	descAcked         = describe("messages_acked_total", "Messages acked.", byPartition...)
	descCorrupt       = describe("consumer_corrupt_skipped_total", "Lost messages: skipped because they can never be read again.", byPartition...)
	descJumps         = describe("consumer_retention_jumps_total", "Times that the frontier moved to the oldest message because retention had removed the next ones.", byPartition...)
	descJumped        = describe("consumer_retention_skipped_messages_total", "Messages that retention removed before they were consumed, counted when consumers passed the gap.", byPartition...)
	descExpired       = describe("storage_retention_messages_deleted_total", "Messages removed by retention, settled or not.", "topic", "partition", "reason")
	descExpiredBytes  = describe("storage_retention_bytes_deleted_total", "Bytes of segments removed by retention.", "topic", "partition", "reason")
	descFlushBytes    = describe("storage_flush_bytes_total", "Bytes of frames written to the partition log.", byPartition...)
	descFsync         = describe("storage_fsync_duration_seconds", "Time of one sync of the partition log.", byPartition...)
	descFlush         = describe("storage_flush_duration_seconds", "Time of one commit to the partition log: write, sync and read back.", byPartition...)

	descExtended = describe("ack_extended_total", "Extended leases.", "topic")
	descNack     = describe("nack_total", "Messages given back by consumers, or left out of a batch answer.", "topic")
	descEnded    = describe("leases_ended_total", "Leases that ended without an ack, by cause. Each causes a redelivery.", "topic", "cause")
	descWithheld = describe("reserve_withheld_total", "Times that a partition had unsettled messages but could deliver none, by reason.", "topic", "outcome")
	descRejected = describe("produce_rejections_total", "Messages refused by a rule of their topic, by reason.", "topic", "reason")
	descWait     = describe("consume_wait_seconds", "Time from a consume to its answer, by outcome.", "topic", "outcome")
	descEmpty    = describe("consume_empty_total", "Consumes that got no message.", "topic")
	descAckBad   = describe("ack_rejected_total", "Acks, extends and nacks whose handle named no live lease.", "topic", "reason")
	descUnstored = describe("dispatch_failed_total", "Commits to a partition that were not confirmed. They are tried again.", "topic")

	descLag      = describe("consumer_lag_messages", "High watermark minus frontier: unsettled messages, and settled ones above them.", byPartition...)
	descAge      = describe("oldest_unconsumed_message_age_seconds", "Age of the first unsettled message; 0 if there is none.", byPartition...)
	descDropped  = describe("consumer_dropped_messages", "Messages that retention removed before they were consumed, between the frontier and the start of the log.", byPartition...)
	descInflight = describe("inflight_size", "Leased messages.", byPartition...)
	descAhead    = describe("acked_ahead_size", "Messages acked above the first unacked one.", byPartition...)
	descPutAside = describe("parked_messages", "Accepted messages that wait in a parked log because the partition takes none.", byPartition...)
	descHW       = describe("high_watermark", "Offset behind the last visible message.", byPartition...)
	descFrontier = describe("consumer_frontier", "Offset up to which all messages are settled; -1 for none.", byPartition...)
	descSize     = describe("partition_size_bytes", "Bytes of the partition's segments.", byPartition...)
	descSegments = describe("segments", "Segments of the partition.", byPartition...)

	descTopicBytes = describe("topic_bytes", "Bytes of the topic's segments on this node.", "topic")
	descParked     = describe("parked_consumers", "Consumes that wait for a message.", "topic")
)

// topicCollector makes the series of topics and partitions.
type topicCollector struct{ o *Observer }

// Describe implements prometheus.Collector.
func (c *topicCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descProduced, descProducedBytes, descConsumed, descConsumedBytes, descAcked, descCorrupt, descJumps, descJumped, descExpired,
		descExpiredBytes, descFlushBytes, descFsync, descFlush, descExtended, descNack, descEnded, descWithheld, descRejected, descWait,
		descEmpty, descAckBad, descUnstored, descLag, descAge, descDropped, descInflight, descAhead, descPutAside, descHW, descFrontier, descSize, descSegments,
		descTopicBytes, descParked,
	} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c *topicCollector) Collect(to chan<- prometheus.Metric) {
	for _, t := range c.o.topics.all() {
		t.collect(to)
	}
	heads, nowMs := c.o.vitals.headsNow(), time.Now().UnixMilli()
	for _, view := range c.o.vitals.current() {
		// the topic may have been deleted since it was described
		if c.o.topics.topic(view.Topic.Name) != nil {
			collectView(to, &view, heads, nowMs)
		}
	}
}

func count(to chan<- prometheus.Metric, d *prometheus.Desc, value uint64, labels ...string) {
	to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(value), labels...)
}

func level(to chan<- prometheus.Metric, d *prometheus.Desc, value float64, labels ...string) {
	to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
}

// spread exports a histogram, unless it is empty.
func spread(to chan<- prometheus.Metric, d *prometheus.Desc, h *hist, labels ...string) {
	if n, sum, buckets := h.read(); n > 0 {
		to <- prometheus.MustNewConstHistogram(d, n, sum, buckets, labels...)
	}
}

func (t *topicSeries) collect(to chan<- prometheus.Metric) {
	for i, p := range *t.parts.Load() {
		if !p.elsewhere.Load() {
			p.collect(to, t.name, strconv.Itoa(i))
		}
	}
	count(to, descExtended, t.extended.Load(), t.name)
	count(to, descNack, t.ended[event.CauseNack].Load()+t.ended[event.CauseCut].Load(), t.name)
	for i, cause := range endingNames {
		count(to, descEnded, t.ended[i].Load(), t.name, cause)
	}
	for i := range t.withheld {
		count(to, descWithheld, t.withheld[i].Load(), t.name, (inflight.InFlightCap + inflight.Outcome(i)).String())
	}
	for i, reason := range produceRefusals {
		if n := t.refused[i].Load(); n > 0 || i == 0 {
			count(to, descRejected, n, t.name, reason)
		}
	}
	for i, h := range t.waits {
		spread(to, descWait, h, t.name, server.WaitOutcome(i).String())
	}
	count(to, descEmpty, t.empty.Load(), t.name)
	count(to, descAckBad, t.handles.Load(), t.name, "lease_gone")
	count(to, descUnstored, t.dispatchs.Load(), t.name)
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
	count(to, descFlushBytes, p.flushedBytes.Load(), topic, partition)
	spread(to, descFsync, p.fsync, topic, partition)
	spread(to, descFlush, p.flush, topic, partition)
}

// collectView exports the gauges of a topic. A value that is not known has no series.
func collectView(to chan<- prometheus.Metric, v *engine.TopicView, heads map[engine.Key]head, nowMs int64) {
	name, bytes := v.Topic.Name, int64(0)
	for i := range v.Partitions {
		p := &v.Partitions[i]
		partition := strconv.Itoa(int(p.Partition))
		level(to, descPutAside, float64(parkedMessages(p)), name, partition)
		if p.Elsewhere {
			continue
		}
		level(to, descInflight, float64(p.Leases), name, partition)
		if p.LogKnown {
			bytes += p.Bytes
			level(to, descHW, float64(p.HighWatermark), name, partition)
			level(to, descSize, float64(p.Bytes), name, partition)
			level(to, descSegments, float64(p.Segments), name, partition)
		}
		if p.ConsumerKnown {
			level(to, descFrontier, float64(p.Committed), name, partition)
			level(to, descAhead, float64(p.AckedAhead), name, partition)
		}
		if !p.LogKnown || !p.ConsumerKnown {
			continue
		}
		level(to, descLag, float64(p.Lag()), name, partition)
		level(to, descDropped, float64(p.Missed()), name, partition)
		if seconds, ok := ageOf(p, heads[engine.Key{Topic: name, Partition: p.Partition}], nowMs); ok {
			level(to, descAge, seconds, name, partition)
		}
	}
	level(to, descTopicBytes, float64(bytes), name)
	level(to, descParked, float64(v.Parked), name)
}

func parkedMessages(p *engine.PartitionView) int64 {
	if p.Parked == nil {
		return 0
	}
	return p.Parked.Messages
}

// ageOf returns the age of the lowest unsettled message of a partition.
func ageOf(p *engine.PartitionView, h head, nowMs int64) (seconds float64, ok bool) {
	if p.Lag() == 0 {
		return 0, true
	}
	if h.ms == 0 {
		return 0, false
	}
	return float64(max(nowMs-h.ms, 0)) / 1000, true
}

// Series of the node. Their values are read at the scrape, or come from a poller loop.
var (
	descWALFailed  = describe("ingress_wal_failed", "1 if the ingress log has failed: every produce is answered 500 until a restart.")
	descBacklog    = describe("ingress_dispatch_backlog_records", "Accepted messages that wait for their partition: next record of the ingress log minus checkpoint.")
	descParkedLogs = describe("parked_logs", "Parked logs: accepted messages whose partition takes none or is not known. 0 is normal.")
	descRefused    = describe("partitions_refused", "Partitions that cannot be served because of their files. The log has the reason.")
	descProduce    = describe("produce_refused_disk_full", "1 while produces are answered 503 because the disk is nearly full.")
	descStalled    = describe("disk_stalled", "1 while a disk operation has been running for longer than storage.stall_timeout_ms.")
	descOpenLogs   = describe("open_partition_logs", "Partitions whose log is open.")
	descCapacity   = describe("data_dir_capacity_bytes", "Size of the disk of the data directory.")
	descAvailable  = describe("data_dir_available_bytes", "Free bytes for this process on the disk of the data directory.")
	descDataDir    = describe("data_dir_size_bytes", "Size of all files in the data directory.")
	descOrphans    = describe("orphan_topic_dirs", "Directories of deleted topics that still have to be removed.")
	descTopics     = describe("topics_total", "Number of topics.")
	descPartitions = describe("partitions_total", "Number of partitions.")
	descWaiting    = describe("committer_oldest_unpersisted_ack_seconds", "Age of the oldest ack that is not yet in the page cache, or not yet on disk. A power loss undoes acks of this age.", "stage")
	descAuthQueued = describe("auth_verify_queued", "Logins that wait for verification.")
)

// vitalsCollector exports the values that the poller loops have read.
type vitalsCollector struct{ o *Observer }

// Describe implements prometheus.Collector.
func (c *vitalsCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descWALFailed, descRefused, descProduce, descStalled, descBacklog, descParkedLogs, descOpenLogs, descAvailable, descCapacity, descDataDir, descOrphans, descTopics, descPartitions, descWaiting, descAuthQueued,
	} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c *vitalsCollector) Collect(to chan<- prometheus.Metric) {
	v := &c.o.vitals
	failed := 0.0
	if v.walFailed.Load() {
		failed = 1
	}
	level(to, descWALFailed, failed)
	level(to, descBacklog, float64(v.backlog.Load()))
	level(to, descParkedLogs, float64(len(v.parkedLogs())))
	open, partitions, refused := 0, 0, 0
	views := v.current()
	for _, t := range views {
		partitions += len(t.Partitions)
		for i := range t.Partitions {
			if t.Partitions[i].Open {
				open++
			}
			if t.Partitions[i].Refused != "" {
				refused++
			}
		}
	}
	level(to, descOpenLogs, float64(open))
	level(to, descRefused, float64(refused))
	full := 0.0
	if v.diskFull.Load() {
		full = 1
	}
	level(to, descProduce, full)
	stalled := 0.0
	if ask := c.o.config.Stalled; ask != nil && ask() {
		stalled = 1
	}
	level(to, descStalled, stalled)
	level(to, descTopics, float64(len(views)))
	level(to, descPartitions, float64(partitions))
	cache, disk := c.o.unpersisted()
	level(to, descWaiting, cache.Seconds(), "cache")
	level(to, descWaiting, disk.Seconds(), "disk")
	if ask := c.o.config.AuthQueued; ask != nil {
		level(to, descAuthQueued, float64(ask()))
	}
	v.space.Lock()
	if v.space.known {
		level(to, descAvailable, float64(v.space.available))
		level(to, descCapacity, float64(v.space.total))
	}
	v.space.Unlock()
	v.tree.Lock()
	defer v.tree.Unlock()
	if v.tree.known {
		level(to, descDataDir, float64(v.tree.bytes))
		level(to, descOrphans, float64(v.tree.orphans))
	}
}

// unpersisted returns how long the oldest ack of the node has waited for the page cache, and for
// the disk.
func (o *Observer) unpersisted() (cache, disk time.Duration) {
	e := o.engine.Load()
	if e == nil {
		return 0, 0
	}
	now := e.Internals().Now()
	for _, t := range o.topics.all() {
		for _, p := range *t.parts.Load() {
			c, d := p.late.waiting(now)
			cache, disk = max(cache, c), max(disk, d)
		}
	}
	return cache, disk
}
