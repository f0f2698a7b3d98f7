package metrics

import (
	"strconv"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"narad/cluster/fanout"
)

var (
	descChildRecords = describe("fanout_batch_records", "Records per fan-out batch.")
	descChildBytes   = describe("fanout_batch_bytes", "Key and payload bytes per fan-out batch.")
)

// childCollector exports the fan-out series.
type childCollector struct {
	records, bytes *hist
	fanout         *fanout.Fanout // nil if the node has no fan-out
	polled         latest[[]fanout.Child]

	mu     sync.Mutex // guards counts
	counts map[link]*childCounts
}

// link is a parent topic and one of its children.
type link struct{ parent, child string }

type childCounts struct {
	copied, dropped uint64
	fresh           bool // used since the last poll
}

func newChildCollector() *childCollector {
	return &childCollector{
		records: newCounts([]float64{1, 8, 64, 256, 1024, 4096, 16384}),
		bytes:   newCounts(prometheus.ExponentialBuckets(1024, 4, 8)),
		counts:  map[link]*childCounts{},
	}
}

// WatchChildren makes the inventory loop read each child's lag. Call it before Start.
func (m *Metrics) WatchChildren(f *fanout.Fanout) { m.children.fanout = f }

// ListenChildren counts a fan-out event.
func (m *Metrics) ListenChildren(v fanout.Event) {
	switch v := v.(type) {
	case fanout.Copied:
		m.children.records.observe(v.Below - v.From)
		m.children.bytes.observe(int64(v.Bytes))
		m.children.add(v.Parent.Topic, v.Child, v.Below-v.From, 0)
	case fanout.Dropped:
		m.children.add(v.Parent.Topic, v.Child, 0, v.Records)
	}
}

func (c *childCollector) add(parent, child string, copied, dropped int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	key := link{parent, child}
	n := c.counts[key]
	if n == nil {
		n = &childCounts{}
		c.counts[key] = n
	}
	n.copied += uint64(copied)
	n.dropped += uint64(dropped)
	n.fresh = true
}

// poll reads the lag and drops the series of links that no longer exist.
func (c *childCollector) poll() {
	if c.fanout == nil {
		return
	}
	all := c.fanout.Here()
	for _, child := range all {
		c.add(child.Parent, child.Child, 0, 0) // keeps the series of an idle link
	}
	c.polled.set(all)

	c.mu.Lock()
	defer c.mu.Unlock()
	for key, n := range c.counts {
		if !n.fresh {
			delete(c.counts, key)
		}
		n.fresh = false
	}
}

// Describe implements prometheus.Collector.
func (c *childCollector) Describe(to chan<- *prometheus.Desc) {
	to <- descChildRecords
	to <- descChildBytes
}

// Collect implements prometheus.Collector.
func (c *childCollector) Collect(to chan<- prometheus.Metric) {
	histogram(to, descChildRecords, c.records)
	histogram(to, descChildBytes, c.bytes)
}

// currentCounts copies the counters, so that no event waits for a scrape's client.
func (c *childCollector) currentCounts() map[link]childCounts {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make(map[link]childCounts, len(c.counts))
	for key, n := range c.counts {
		all[key] = *n
	}
	return all
}

var byLink = []string{"parent", "child"}

var countedLinks = rows[childCounts]{byLink, func(to *textWriter, s *snapshot, visit func(childCounts)) {
	for key, n := range s.m.children.currentCounts() {
		to.row(key.parent, key.child)
		visit(n)
	}
}}

// polledCursor is a child's progress in one partition of its parent.
type polledCursor struct {
	fanout.Progress
	child *fanout.Child
	state *snapshot
}

var polledCursors = rows[polledCursor]{
	[]string{"parent", "child", "partition"},
	func(to *textWriter, s *snapshot, visit func(polledCursor)) {
		for i := range s.children {
			child := &s.children[i]
			for _, p := range child.Partitions {
				to.row(child.Parent, child.Child, strconv.Itoa(int(p.Of.Partition)))
				visit(polledCursor{p, child, s})
			}
		}
	},
}

func childFamilies() []*wideFamily {
	return []*wideFamily{
		polledCursors.gauge("fanout_lag_messages", "Records in the parent partition not yet copied to the child.",
			func(to *textWriter, c polledCursor) { to.gauge(float64(c.Lag())) }),
		polledCursors.gauge("fanout_due_lag_seconds",
			"How long the oldest uncopied record has been due, excluding the child's delay.",
			func(to *textWriter, c polledCursor) { to.gauge(float64(max(c.AgeMs-c.child.DelayMs, 0)) / 1000) }),
		countedLinks.counter("fanout_committed_total", "Records copied from this node to the child.",
			func(to *textWriter, n childCounts) { to.count(n.copied) }),
		countedLinks.counter("fanout_child_dropped_messages",
			"Records that the parent lost, to retention or corruption, before they were copied.",
			func(to *textWriter, n childCounts) { to.count(n.dropped) }),
	}
}
