package metrics

import (
	"strconv"

	"narad/engine/event"
	"narad/inflight"
)

// This file exports the counters of topics and partitions. Thousands of topics multiply every
// series here, so one that only breaks down another is absent while it is 0. A counter of errors or
// losses never is, because an alert on its increase would miss the first.

var (
	byTopic     = []string{"topic"}
	byPartition = []string{"topic", "partition"}
)

var countedTopics = rows[*topicSeries]{byTopic, func(to *textWriter, s *snapshot, visit func(*topicSeries)) {
	for _, t := range s.topics {
		to.row(t.name)
		visit(t)
	}
}}

// countedPartitions are those that this node owns.
var countedPartitions = rows[*partSeries]{byPartition, func(to *textWriter, s *snapshot, visit func(*partSeries)) {
	for _, t := range s.topics {
		for i, p := range *t.parts.Load() {
			if !p.elsewhere.Load() {
				to.row(t.name, strconv.Itoa(i))
				visit(p)
			}
		}
	}
}}

func partitionCounters() []*wideFamily {
	all := countedPartitions
	reclaiming := all.where(func(p *partSeries) bool { return p.reclaimed.Load() > 0 })
	return []*wideFamily{
		all.counter("messages_produced_total", "Messages committed to the partition.",
			func(to *textWriter, p *partSeries) { to.count(p.produced.Load()) }),
		all.counter("bytes_produced_total", "Key and payload bytes committed to the partition.",
			func(to *textWriter, p *partSeries) { to.count(p.producedBytes.Load()) }),
		all.counter("messages_consumed_total",
			"Messages delivered with a lease, including redeliveries but not replays.",
			func(to *textWriter, p *partSeries) { to.count(p.consumed.Load()) }),
		all.counter("bytes_consumed_total", "Key and payload bytes delivered.",
			func(to *textWriter, p *partSeries) { to.count(p.consumedBytes.Load()) }),
		all.counter("messages_acked_total", "Messages acked by consumers, and not deleted by name.",
			func(to *textWriter, p *partSeries) { to.count(p.acked.Load()) }),
		all.counter("consumer_corrupt_skipped_total",
			"Messages lost because they were permanently unreadable.",
			func(to *textWriter, p *partSeries) { to.count(p.corrupt.Load()) }),
		all.counter("consumer_retention_jumps_total",
			"Times the frontier skipped ahead because retention had removed the next messages.",
			func(to *textWriter, p *partSeries) { to.count(p.jumps.Load()) }),
		all.counter("consumer_retention_skipped_messages_total",
			"Unconsumed messages removed by retention, counted when consumers skip the gap.",
			func(to *textWriter, p *partSeries) { to.count(p.jumped.Load()) }),
		all.counter("storage_retention_messages_deleted_total",
			"Messages removed by retention, settled or not.",
			func(to *textWriter, p *partSeries) { to.count(p.expired.Load(), "age") }, "reason"),
		all.counter("storage_retention_bytes_deleted_total", "Bytes of segments removed by retention.",
			func(to *textWriter, p *partSeries) { to.count(p.expiredBytes.Load(), "age") }, "reason"),
		all.counter("storage_flush_bytes_total", "Bytes of frames written to the partition log.",
			func(to *textWriter, p *partSeries) { to.count(p.flushedBytes.Load()) }),
		reclaiming.counter("storage_acked_messages_deleted_total",
			"Messages removed because they were acked, in a topic with delete_acked.",
			func(to *textWriter, p *partSeries) { to.count(p.reclaimed.Load()) }),
		reclaiming.counter("storage_acked_bytes_deleted_total",
			"Bytes of segments removed because their messages were acked.",
			func(to *textWriter, p *partSeries) { to.count(p.reclaimedBytes.Load()) }),
	}
}

func topicCounters() []*wideFamily {
	all := countedTopics
	return []*wideFamily{
		all.counter("ack_extended_total", "Extended leases.",
			func(to *textWriter, t *topicSeries) { to.count(t.extended.Load()) }),
		all.counter("nack_total", "Messages nacked by consumers or left out of a batch response.",
			func(to *textWriter, t *topicSeries) {
				to.count(t.ended[event.CauseNack].Load() + t.ended[event.CauseCut].Load())
			}),
		all.counter("leases_ended_total",
			"Leases that ended without an ack, by cause. Each causes a redelivery. "+
				"A cause other than expired is absent until it occurs.",
			writeEndings, "cause"),
		all.counter("reserve_withheld_total",
			"Times a partition had unsettled messages but could not deliver any, by reason. "+
				"A reason is absent until it occurs.",
			writeWithheld, "outcome"),
		all.counter("produce_rejections_total", "Messages rejected by a topic rule, by reason.",
			writeRefusals, "reason"),
		all.histogram("consume_wait_seconds", "Duration of a consume, by outcome.", writeWaits, "outcome"),
		all.counter("consume_empty_total", "Consumes that returned no message.",
			func(to *textWriter, t *topicSeries) { to.count(t.empty.Load()) }),
		all.counter("ack_rejected_total", "Acks, extends and nacks whose handle matched no live lease.",
			func(to *textWriter, t *topicSeries) { to.count(t.handles.Load(), "lease_gone") }, "reason"),
		all.counter("dispatch_failed_total", "Partition commits that were not confirmed. They are retried.",
			func(to *textWriter, t *topicSeries) { to.count(t.failedCommits.Load()) }),
	}
}

func writeEndings(to *textWriter, t *topicSeries) {
	for i, cause := range endingNames {
		if n := t.ended[i].Load(); n > 0 || i == endedExpired {
			to.count(n, cause)
		}
	}
}

func writeWithheld(to *textWriter, t *topicSeries) {
	for i := range t.withheld {
		outcome := inflight.InFlightCap + inflight.Outcome(i)
		to.unlessZero(float64(t.withheld[i].Load()), outcome.String())
	}
}

func writeRefusals(to *textWriter, t *topicSeries) {
	for i, reason := range produceRefusals {
		// Only the first reason is exported while it is still zero.
		if n := t.refused[i].Load(); n > 0 || i == 0 {
			to.count(n, reason)
		}
	}
}

func writeWaits(to *textWriter, t *topicSeries) {
	for i, h := range t.waits {
		to.histogram(h, waitOutcomeLabel(i))
	}
}
