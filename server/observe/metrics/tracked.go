package metrics

import (
	"slices"
	"sync/atomic"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/ledger"
)

// The values of the reason and op labels.
var (
	deadLetterReasons = [...]engine.DeadLetterReason{
		engine.ReasonMaxDeliveries, engine.ReasonRejected, engine.ReasonRetention,
	}
	ledgerOps = [...]event.LedgerOp{event.OpJournal, event.OpSpill, event.OpForward}
)

// trackedSeries are the counters of a tracked topic.
type trackedSeries struct {
	exported             atomic.Bool // the topic is tracked
	failures, duplicates atomic.Uint64
	deadLetters          [len(deadLetterReasons)]atomic.Uint64
	errors               [len(ledgerOps)]atomic.Uint64
}

// countTracked counts a LedgerChanged, DeadLettered or LedgerFailed event.
func (m *Metrics) countTracked(topic string, v engine.Event) {
	series := m.topics.topic(topic)
	if series == nil {
		return
	}
	t := &series.tracked
	switch v := v.(type) {
	case event.LedgerChanged:
		switch v.Kind {
		case ledger.Failed:
			t.failures.Add(1)
		case ledger.Duplicate:
			t.duplicates.Add(1)
		}
	case event.DeadLettered:
		if i := slices.Index(deadLetterReasons[:], v.Entry.Dying); i >= 0 {
			t.deadLetters[i].Add(1)
		}
	case event.LedgerFailed:
		if i := slices.Index(ledgerOps[:], v.Op); i >= 0 {
			t.errors[i].Add(1)
		}
	}
}

// trackedFamilies returns the metrics that only tracked topics have.
func trackedFamilies() []*wideFamily {
	topics := countedTopics.where(func(t *topicSeries) bool { return t.tracked.exported.Load() })
	ledgers := polledPartitions.where(func(p polledPartition) bool { return p.known() && p.topic.Topic.Tracked })
	return []*wideFamily{
		ledgers.gauge("delayed_messages", "Messages that are not due yet, and have never failed.",
			func(to *textWriter, p polledPartition) { to.gauge(float64(p.Delayed - p.Retrying)) }),
		ledgers.gauge("retrying_messages",
			"Messages that have failed, and are waiting for their backoff to end.",
			func(to *textWriter, p polledPartition) { to.gauge(float64(p.Retrying)) }),
		ledgers.gauge("dying_messages",
			"Messages waiting to be forwarded to the dead-letter topic.",
			func(to *textWriter, p polledPartition) { to.gauge(float64(p.Dying)) }),
		ledgers.gauge("ledger_failing", "1 while the partition's ledger cannot be written; otherwise absent.",
			func(to *textWriter, p polledPartition) { to.unlessZero(boolValue(p.LedgerFailing)) }),

		topics.counter("message_failures_total", "Nacks, and expired leases that had reached a consumer.",
			func(to *textWriter, t *topicSeries) { to.count(t.tracked.failures.Load()) }),
		topics.counter("duplicates_dropped_total",
			"Messages not delivered because an earlier one had the same ID.",
			func(to *textWriter, t *topicSeries) { to.count(t.tracked.duplicates.Load()) }),
		topics.counter("dead_letters_total",
			"Messages forwarded from this topic to its dead-letter topic, by reason.",
			func(to *textWriter, t *topicSeries) {
				for i, reason := range deadLetterReasons {
					to.count(t.tracked.deadLetters[i].Load(), reason.String())
				}
			}, "reason"),
		topics.counter("ledger_errors_total",
			"Times that a ledger's background work began to fail, by operation.",
			func(to *textWriter, t *topicSeries) {
				for i, op := range ledgerOps {
					to.count(t.tracked.errors[i].Load(), string(op))
				}
			}, "op"),
	}
}
