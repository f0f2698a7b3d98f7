package metrics

import (
	"slices"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
)

// Series that only tracked topics have.
var (
	descDelayed = describe("delayed_messages",
		"Messages that are not due yet, and have never failed.", byPartition...)
	descRetrying = describe("retrying_messages",
		"Messages that have failed, and are waiting for their backoff to end.", byPartition...)
	descDying = describe("dying_messages",
		"Messages waiting to be forwarded to the dead-letter topic.", byPartition...)
	descLedgerFailing = describe("ledger_failing",
		"1 while the partition's ledger cannot be written.", byPartition...)

	descFailures = describe("message_failures_total",
		"Nacks, and expired leases that had reached a consumer.", "topic")
	descDuplicates = describe("duplicates_dropped_total",
		"Messages not delivered because an earlier one had the same ID.", "topic")
	descDeadLetters = describe("dead_letters_total",
		"Messages forwarded from this topic to its dead-letter topic, by reason.", "topic", "reason")
	descLedgerErrors = describe("ledger_errors_total",
		"Times that a ledger's background work began to fail, by operation.", "topic", "op")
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

func (t *trackedSeries) collect(to chan<- prometheus.Metric, topic string) {
	if !t.exported.Load() {
		return
	}
	count(to, descFailures, t.failures.Load(), topic)
	count(to, descDuplicates, t.duplicates.Load(), topic)
	for i, reason := range deadLetterReasons {
		count(to, descDeadLetters, t.deadLetters[i].Load(), topic, reason.String())
	}
	for i, op := range ledgerOps {
		count(to, descLedgerErrors, t.errors[i].Load(), topic, string(op))
	}
}

// collectLedger exports the gauges of a tracked topic's partition.
func collectLedger(to chan<- prometheus.Metric, p *private.PartitionView, labels ...string) {
	gauge(to, descDelayed, float64(p.Delayed-p.Retrying), labels...)
	gauge(to, descRetrying, float64(p.Retrying), labels...)
	gauge(to, descDying, float64(p.Dying), labels...)
	gauge(to, descLedgerFailing, boolValue(p.LedgerFailing), labels...)
}
