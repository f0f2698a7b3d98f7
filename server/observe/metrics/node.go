package metrics

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const namespace = "narad"

// describe returns the descriptor of a metric in the registry. name omits the namespace.
func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(namespace+"_"+name, help, labels, nil)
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
	if !h.empty() {
		histCollector{d, h, labels}.Collect(to)
	}
}

// nodeMetrics are the series that belong to no topic.
type nodeMetrics struct {
	walSync, walRecords, walBytes *hist
	commitSeconds, commitRecords  *hist
	logSync, logCommit            *hist
	retentionRun, tick            *hist
	trailCache, trailDisk         *hist
	schemaSeconds                 *hist

	missedTick, missedWriteout    prometheus.Counter
	idle, swept                   prometheus.Counter
	hung, behind, discarded, held prometheus.Counter
	stranded                      prometheus.Counter
	bodyBudget                    prometheus.Counter
	logSuppressed                 prometheus.Counter
	// logDropped counts the lines that eventlog.Log dropped. eventlog.Output counts its own.
	logDropped               atomic.Uint64
	boot                     prometheus.Gauge
	inFlight, schemaInFlight prometheus.Gauge
	poller                   *prometheus.GaugeVec
	errors, schemaRejections *prometheus.CounterVec
	refusals                 *prometheus.CounterVec
	lastWriteError           atomic.Pointer[time.Time] // see WritesFailing

	// collectors lists the series above for registration. Methods such as counter add to it.
	collectors []prometheus.Collector
}

func newNodeMetrics(outputDropped func() uint64) *nodeMetrics {
	m := &nodeMetrics{}
	m.addHists()

	missed := m.counters("committer_missed_deadlines_total",
		"Ticks that took longer than their interval, and syncs later than twice their interval.",
		"kind")
	m.missedTick = missed.WithLabelValues("tick")
	m.missedWriteout = missed.WithLabelValues("writeout")
	m.idle = m.counter("idle_logs_evicted_total", "Partitions closed because they were idle.")
	m.swept = m.counter("cold_retention_swept_total",
		"Closed partitions that retention opened to remove expired messages.")
	m.hung = m.counter("dispatch_hung_commits_total", "Commits that took more than a second.")
	m.behind = m.counter("dispatch_passed_over_total",
		"Times the dispatcher skipped a partition that could not accept its messages.")
	m.discarded = m.counter("dispatch_discarded_records_total",
		"Messages discarded because their topic was deleted before they reached it.")
	m.held = m.counter("dispatch_held_records_total", "WAL records that match no topic. They are kept.")
	m.stranded = m.counter("committer_stranded_partitions_total",
		"Partitions whose directory was removed or replaced while in use.")
	m.refusals = m.counters("limit_refusals_total",
		"Requests refused, and requests or connections evicted, by a limit.", "limit")
	m.bodyBudget = m.counter("http_batch_body_budget_rejections_total",
		"Batches rejected because the memory budget for batch bodies was exhausted.")

	allDropped := func() float64 {
		dropped := m.logDropped.Load()
		if outputDropped != nil {
			dropped += outputDropped()
		}
		return float64(dropped)
	}
	m.counterOf("log_lines_dropped_total",
		"Log lines dropped because the log reader was gone or too slow.", allDropped)
	m.logSuppressed = m.counter("log_lines_suppressed_total",
		"Repeated log lines that were suppressed. A later line reports their count.")

	m.boot = m.gauge("boot_duration_seconds", "Time from process start until the engine was ready.")
	m.inFlight = m.gauge("http_requests_in_flight", "Requests in progress, including waiting consumes.")
	m.schemaInFlight = m.gauge("schema_validations_in_flight", "Payload validations in progress.")
	m.schemaRejections = m.counters("schema_rejections_total",
		"Rejected payloads and schemas, by reason.", "reason")
	m.errors = m.counters("errors_total", "Errors, by component and kind.", "component", "kind")
	m.poller = prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Namespace: namespace,
		Name:      "poller_last_success_timestamp_seconds",
		Help:      "Last time that a poller loop read all its sources in time.",
	}, []string{"loop"})
	m.collectors = append(m.collectors, m.poller)

	for _, kind := range errorKinds {
		m.errors.WithLabelValues(kind.component, kind.kind)
	}
	return m
}

func (m *nodeMetrics) addHists() {
	counts := []float64{1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024}
	m.walSync = m.hist("ingress_wal_sync_seconds",
		"Duration of a WAL sync. Produces wait for one, unless they wait for their partition.", newSeconds(diskBounds))
	m.walRecords = m.hist("ingress_wal_batch_records", "Messages accepted per WAL sync.", newCounts(counts))
	m.walBytes = m.hist("ingress_wal_batch_bytes",
		"Bytes per WAL sync.", newCounts(prometheus.ExponentialBuckets(256, 4, 9)))
	m.commitSeconds = m.hist("dispatch_commit_seconds",
		"Duration of a commit from the WAL to a partition.", newSeconds(diskBounds))
	m.commitRecords = m.hist("dispatch_commit_records",
		"Messages per partition commit.", newCounts(counts))
	m.logSync = m.hist("storage_fsync_duration_seconds",
		"Duration of a partition log sync.", newSeconds(diskBounds))
	m.logCommit = m.hist("storage_flush_duration_seconds",
		"Duration of a partition log commit: write, sync and read back.", newSeconds(diskBounds))
	m.retentionRun = m.hist("storage_retention_run_duration_seconds",
		"Duration of a retention pass over all partitions.", newSeconds(roundBounds))
	m.tick = m.hist("committer_tick_seconds",
		"Duration of an offset committer tick that had work to do.", newSeconds(diskBounds))
	m.schemaSeconds = m.hist("schema_validation_seconds",
		"Time to validate one payload against its topic's schema.", newSeconds(diskBounds))

	trail := describe("committer_trail_seconds",
		"Age of the oldest ack when it reached the page cache or the disk.", "stage")
	m.trailCache = newSeconds(trailBounds)
	m.trailDisk = newSeconds(trailBounds)
	m.collectors = append(m.collectors, trailCollector{
		cache: histCollector{trail, m.trailCache, []string{"cache"}},
		disk:  histCollector{trail, m.trailDisk, []string{"disk"}},
	})
}

func (m *nodeMetrics) hist(name, help string, h *hist) *hist {
	m.collectors = append(m.collectors, histCollector{desc: describe(name, help), h: h})
	return h
}

func (m *nodeMetrics) counter(name, help string) prometheus.Counter {
	c := prometheus.NewCounter(prometheus.CounterOpts{Namespace: namespace, Name: name, Help: help})
	m.collectors = append(m.collectors, c)
	return c
}

// counterOf adds a counter whose value is read at scrape time.
func (m *nodeMetrics) counterOf(name, help string, read func() float64) {
	opts := prometheus.CounterOpts{Namespace: namespace, Name: name, Help: help}
	m.collectors = append(m.collectors, prometheus.NewCounterFunc(opts, read))
}

func (m *nodeMetrics) counters(name, help string, labels ...string) *prometheus.CounterVec {
	opts := prometheus.CounterOpts{Namespace: namespace, Name: name, Help: help}
	c := prometheus.NewCounterVec(opts, labels)
	m.collectors = append(m.collectors, c)
	return c
}

func (m *nodeMetrics) gauge(name, help string) prometheus.Gauge {
	g := prometheus.NewGauge(prometheus.GaugeOpts{Namespace: namespace, Name: name, Help: help})
	m.collectors = append(m.collectors, g)
	return g
}

// trailCollector exports both stages of one metric.
type trailCollector struct{ cache, disk histCollector }

// Describe implements prometheus.Collector.
func (c trailCollector) Describe(to chan<- *prometheus.Desc) { c.cache.Describe(to) }

// Collect implements prometheus.Collector.
func (c trailCollector) Collect(to chan<- prometheus.Metric) {
	c.cache.Collect(to)
	c.disk.Collect(to)
}

// errorKind is a label pair of errors_total.
type errorKind struct{ component, kind string }

// All kinds are exported from the start. Otherwise an alert on an increase would miss the first
// error.
var (
	errHTTP          = errorKind{"http", "5xx"}
	errPoisoned      = errorKind{"storage", "fsync_poisoned"}
	errCommit        = errorKind{"storage", "commit"}
	errCorruptRead   = errorKind{"storage", "corrupt_read"}
	errUnlink        = errorKind{"storage", "retention_unlink"}
	errGap           = errorKind{"storage", "recovered_gap"}
	errTidy          = errorKind{"storage", "tidy"}
	errClamped       = errorKind{"storage", "frontier_clamped"}
	errRefused       = errorKind{"storage", "partition_refused"}
	errDamaged       = errorKind{"ingress", "damaged"}
	errWAL           = errorKind{"ingress", "wal_failed"}
	errRoll          = errorKind{"ingress", "roll"}
	errCheckpoint    = errorKind{"ingress", "checkpoint"}
	errPrepare       = errorKind{"ingress", "prepare"}
	errCompaction    = errorKind{"ingress", "compaction"}
	errDispatch      = errorKind{"dispatcher", "commit"}
	errStalled       = errorKind{"dispatcher", "stalled"}
	errSpill         = errorKind{"dispatcher", "parked_log"}
	errOffsetsPrime  = errorKind{"committer", "prime"}
	errOffsetsWrite  = errorKind{"committer", "write"}
	errOffsetsSync   = errorKind{"committer", "sync"}
	errOffsetsLevel  = errorKind{"committer", "level"}
	errOffsetsReopen = errorKind{"committer", "reopen"}
	errOffsetsClose  = errorKind{"committer", "close"}

	errorKinds = []errorKind{
		errHTTP,
		errPoisoned, errCommit, errCorruptRead, errUnlink, errGap, errTidy, errClamped, errRefused,
		errDamaged, errWAL, errRoll, errCheckpoint, errPrepare, errCompaction,
		errDispatch, errStalled, errSpill,
		errOffsetsPrime, errOffsetsWrite, errOffsetsSync, errOffsetsLevel, errOffsetsReopen,
		errOffsetsClose,
	}
)

// writeErrors keep messages or acks from reaching this node's disk. The node retries after each.
var writeErrors = []errorKind{
	errCommit, errStalled, errSpill, errOffsetsPrime, errOffsetsWrite, errOffsetsSync,
}

// writeErrorWindow is longer than the retry backoff, so that a persistent fault shows continuously.
const writeErrorWindow = 10 * time.Second

// fail counts an error. It looks up the labels each time, so it is too slow for frequent events.
func (m *nodeMetrics) fail(k errorKind) {
	m.errors.WithLabelValues(k.component, k.kind).Inc()
	if slices.Contains(writeErrors, k) {
		m.lastWriteError.Store(new(time.Now()))
	}
}

// WritesFailing reports whether the node has recently failed to store messages or acks.
func (m *Metrics) WritesFailing() bool {
	last := m.node.lastWriteError.Load()
	return last != nil && time.Since(*last) < writeErrorWindow
}
