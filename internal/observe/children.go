package observe

import (
	"log/slog"
	"maps"
	"strconv"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"narad/cluster/fanout"
	"narad/cluster/remote"
)

var (
	descChildLag = describe("fanout_lag_messages",
		"Records in the parent partition not yet copied to the child.", "parent", "child", "partition")
	descChildDue = describe("fanout_due_lag_seconds",
		"How long the oldest uncopied record has been due, excluding the child's delay.", "parent", "child", "partition")
	descChildCopied = describe("fanout_committed_total",
		"Records copied from this node to the child.", "parent", "child")
	descChildDropped = describe("fanout_child_dropped_messages",
		"Records that the parent lost, to retention or corruption, before they were copied.", "parent", "child")
	descChildRecords = describe("fanout_batch_records", "Records per fan-out batch.")
	descChildBytes   = describe("fanout_batch_bytes", "Key and payload bytes per fan-out batch.")
)

// childCollector exports the fan-out series.
type childCollector struct {
	records, bytes *hist
	fanout         *fanout.Fanout // nil if the node has no fan-out

	mu     sync.Mutex                 // guards the fields below
	counts map[[2]string]*childCounts // by parent and child
	polled []fanout.Child
}

type childCounts struct {
	copied, dropped uint64
	fresh           bool // used since the last poll
}

func newChildCollector() *childCollector {
	return &childCollector{
		records: newCounts([]float64{1, 8, 64, 256, 1024, 4096, 16384}),
		bytes:   newCounts(prometheus.ExponentialBuckets(1024, 4, 8)),
		counts:  map[[2]string]*childCounts{},
	}
}

// WatchChildren makes the observer poll each child's lag. Call it before Start.
func (o *Observer) WatchChildren(f *fanout.Fanout) { o.children.fanout = f }

// ListenChildren is the value for fanout.Settings.Event.
func (o *Observer) ListenChildren(v fanout.Event) {
	switch v := v.(type) {
	case fanout.Copied:
		o.children.records.observe(v.Below - v.From)
		o.children.bytes.observe(int64(v.Bytes))
		o.children.add(v.Parent.Topic, v.Child, v.Below-v.From, 0)
	case fanout.Dropped:
		o.children.add(v.Parent.Topic, v.Child, 0, v.Records)
	}
	o.log.Listen(v)
}

func (c *childCollector) add(parent, child string, copied, dropped int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	key := [2]string{parent, child}
	if c.counts[key] == nil {
		c.counts[key] = &childCounts{}
	}
	n := c.counts[key]
	n.copied, n.dropped, n.fresh = n.copied+uint64(copied), n.dropped+uint64(dropped), true
}

// poll reads the lag and drops the series of links that no longer exist.
func (c *childCollector) poll() {
	if c.fanout == nil {
		return
	}
	all := c.fanout.Here()
	for _, child := range all {
		c.add(child.Parent, child.Child, 0, 0)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.polled = all
	maps.DeleteFunc(c.counts, func(_ [2]string, n *childCounts) (ended bool) {
		ended, n.fresh = !n.fresh, false
		return ended
	})
}

// Describe implements prometheus.Collector.
func (c *childCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descChildLag, descChildDue, descChildCopied, descChildDropped, descChildRecords, descChildBytes,
	} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c *childCollector) Collect(to chan<- prometheus.Metric) {
	histogram(to, descChildRecords, c.records)
	histogram(to, descChildBytes, c.bytes)
	c.mu.Lock()
	polled := c.polled
	for key, n := range c.counts {
		count(to, descChildCopied, n.copied, key[:]...)
		count(to, descChildDropped, n.dropped, key[:]...)
	}
	c.mu.Unlock()
	for _, child := range polled {
		for _, p := range child.Partitions {
			labels := []string{child.Parent, child.Child, strconv.Itoa(int(p.Of.Partition))}
			gauge(to, descChildLag, float64(p.Lag()), labels...)
			gauge(to, descChildDue, float64(max(p.AgeMs-child.DelayMs, 0))/1000, labels...)
		}
	}
}

// childLine returns the log line for a fan-out event.
func childLine(v fanout.Event) (level slog.Level, text string, attrs []any) {
	about := func(c fanout.Cursor, more ...any) []any {
		attrs := []any{"topic", c.Parent.Topic, "partition", c.Parent.Partition, "child", c.Child}
		return append(attrs, more...)
	}
	switch v := v.(type) {
	case fanout.Dropped:
		attrs = about(v.Cursor, "from", v.From, "below", v.Below, "lost", v.Records)
		if v.Records > 0 && v.Damaged {
			return slog.LevelError, "child skipped a corrupt parent record", attrs
		}
		if v.Records > 0 {
			return slog.LevelWarn, "child fell behind its parent's retention", attrs
		}
	case fanout.Replaying:
		return slog.LevelWarn, "child may receive duplicate records",
			about(v.Cursor, "from", v.From, "reason", v.Reason)
	case fanout.Abandoned:
		return slog.LevelWarn, "child had not caught up when its parent was deleted, purged or " +
				"detached; the remaining messages are dropped",
			[]any{"topic", v.Parent, "child", v.Child, "lag", v.Records, "lag_complete", v.Complete}
	case remote.Skipped:
		return slog.LevelWarn, "remote child skipped a record at an administrator's request",
			[]any{"topic", v.Parent, "partition", v.Partition, "child", v.Child, "offset", v.Offset}
	case fanout.Stalled:
		return slog.LevelWarn, "fan-out to child stalled; retrying",
			about(v.Cursor, "error", v.Cause)
	case fanout.CursorsFailed:
		return slog.LevelWarn, "could not read or write child cursors",
			[]any{"topic", v.Parent.Topic, "partition", v.Parent.Partition, "error", v.Cause}
	}
	return slog.LevelDebug, "", nil
}
