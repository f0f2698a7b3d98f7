package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Node series, read at scrape time or supplied by a poller loop.
var (
	descWALFailed = describe("ingress_wal_failed",
		"1 if the WAL or a directory sync has failed: every produce gets 500 until a restart.")
	descBacklog = describe("ingress_dispatch_backlog_records",
		"Accepted messages awaiting dispatch: the WAL's next record minus its checkpoint.")
	descSpillLogs = describe("parked_logs",
		"Spill logs, which hold accepted messages for unavailable or unknown partitions. Normally 0.")
	descRefused = describe("partitions_refused",
		"Partitions that cannot be served because of a problem with their files. The log gives the reason.")
	descProduce = describe("produce_refused_disk_full",
		"1 while produces get 503 because the disk is nearly full.")
	descStalled = describe("disk_stalled",
		"1 while a disk operation has been running for longer than storage.stall_timeout_ms.")
	descOpenLogs = describe("open_partition_logs", "Partitions whose log is open.")
	descCapacity = describe("data_dir_capacity_bytes",
		"Size of the file system that holds the data directory.")
	descAvailable = describe("data_dir_available_bytes",
		"Bytes available to this process on that file system.")
	descDataDir    = describe("data_dir_size_bytes", "Size of all files in the data directory.")
	descOrphans    = describe("orphan_topic_dirs", "Directories of deleted topics awaiting removal.")
	descTopics     = describe("topics_total", "Number of topics.")
	descPartitions = describe("partitions_total", "Number of partitions.")
	descWaiting    = describe("committer_oldest_unpersisted_ack_seconds",
		"Age of the oldest ack that is not yet in the page cache, or not yet on disk. "+
			"A power loss undoes acks of this age. Replicated topics do not count.",
		"stage")
	descAuthQueued    = describe("auth_verify_queued", "Logins awaiting verification.")
	descClientCertEnd = describe("http_tls_cert_not_after_seconds",
		"Expiry of the HTTPS certificate in use, and of its issuer if the file has it, as Unix time.", "kind")
	descReloadFailing = describe("tls_cert_reload_failing",
		"1 while a listener's certificate files are unusable, so that it keeps the previous certificate.",
		"listener")
)

// vitalsCollector exports the values that the poller loops have read.
type vitalsCollector struct{ m *Metrics }

// Describe implements prometheus.Collector.
func (c *vitalsCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descWALFailed, descRefused, descProduce, descStalled, descBacklog, descSpillLogs,
		descOpenLogs, descAvailable, descCapacity, descDataDir, descOrphans, descTopics,
		descPartitions, descWaiting, descAuthQueued, descClientCertEnd, descReloadFailing,
		descScrubEnded, descScrubOverdue, descScrubBytes, descScrubUnread, descScrubDamaged,
	} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c *vitalsCollector) Collect(to chan<- prometheus.Metric) {
	v := &c.m.polled
	ingress := v.ingress.get()
	gauge(to, descWALFailed, boolValue(ingress.failure != ""))
	gauge(to, descProduce, boolValue(ingress.diskFull))
	gauge(to, descStalled, boolValue(c.m.diskStalled()))
	c.collectCertificates(to)
	c.collectScrub(to)
	gauge(to, descBacklog, float64(ingress.backlog))
	gauge(to, descSpillLogs, float64(len(v.spills.get())))

	cache, disk := c.m.unpersisted()
	gauge(to, descWaiting, cache.Seconds(), "cache")
	gauge(to, descWaiting, disk.Seconds(), "disk")
	if queued := c.m.config.AuthQueued; queued != nil {
		gauge(to, descAuthQueued, float64(queued()))
	}

	v.collectPartitions(to)
	v.collectDisk(to)
}

// collectPartitions exports the numbers of topics and partitions.
func (v *polled) collectPartitions(to chan<- prometheus.Metric) {
	var open, partitions, refused int
	views := v.views.get()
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
	gauge(to, descOpenLogs, float64(open))
	gauge(to, descRefused, float64(refused))
	gauge(to, descTopics, float64(len(views)))
	gauge(to, descPartitions, float64(partitions))
}

// collectDisk exports the sizes of the file system and the data directory, once they are known.
func (v *polled) collectDisk(to chan<- prometheus.Metric) {
	if space := v.space.get(); space.known {
		gauge(to, descAvailable, float64(space.available))
		gauge(to, descCapacity, float64(space.total))
	}
	if usage := v.dataDir.get(); usage.known {
		gauge(to, descDataDir, float64(usage.bytes))
		gauge(to, descOrphans, float64(usage.orphans))
	}
}

func (m *Metrics) diskStalled() bool { return m.config.Stalled != nil && m.config.Stalled() }

// unpersisted returns how long the node's oldest ack has been waiting to reach the page cache and
// the disk.
func (m *Metrics) unpersisted() (cache, disk time.Duration) {
	e := m.engine.Load()
	if e == nil {
		return 0, 0
	}
	now := e.Now()
	for _, t := range m.topics.all() {
		for _, p := range *t.parts.Load() {
			forCache, forDisk := p.late.waiting(now)
			cache = max(cache, forCache)
			disk = max(disk, forDisk)
		}
	}
	for _, t := range m.polled.views.get() { // a ledger keeps its own time
		for i := range t.Partitions {
			cache = max(cache, t.Partitions[i].UnwrittenFor)
			disk = max(disk, t.Partitions[i].UnsyncedFor)
		}
	}
	return cache, disk
}

func (c *vitalsCollector) collectCertificates(to chan<- prometheus.Metric) {
	if r := c.m.config.ClusterCerts; r != nil {
		gauge(to, descReloadFailing, boolValue(r.Failing()), "cluster")
	}
	r := c.m.config.ClientCerts
	if r == nil {
		return
	}
	gauge(to, descReloadFailing, boolValue(r.Failing()), "http")
	current := r.Current()
	gauge(to, descClientCertEnd, float64(current.NotAfter.Unix()), "leaf")
	if !current.IssuerNotAfter.IsZero() {
		gauge(to, descClientCertEnd, float64(current.IssuerNotAfter.Unix()), "ca")
	}
}
