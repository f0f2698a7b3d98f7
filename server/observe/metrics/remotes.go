package metrics

import (
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"narad/cluster/remote"
)

// remoteCollector exports the series for remote children, if the node has any remotes.
type remoteCollector struct {
	remotes atomic.Pointer[remote.Remotes]
	vectors []*prometheus.MetricVec     // all counters and histograms below
	gauges  map[string]*prometheus.Desc // by name

	requests, errors, resent, wire, body, decrypts, refused *prometheus.CounterVec
	checks, skipped, rereads, seals, reseals                *prometheus.CounterVec
	took, waited                                            *prometheus.HistogramVec
}

// remoteGauges lists the gauges. Label names are separated by spaces.
var remoteGauges = []struct{ name, labels, help string }{
	{"remote_rtt_seconds", "remote", "Round-trip time of the last health check."},
	{"remote_gate_backoff_seconds", "remote", "Backoff between probes; 0 while records are flowing."},
	{"remote_chunk_bytes_limit", "remote", "Current limit on the size of a request body."},
	{"remote_held_bytes", "", "Bytes of records held in memory for remotes."},
	{"remote_credential_state", "remote state", "1 for the password's current state on this node."},
	{"remote_credential_age_seconds", "remote", "Time since the password was set."},
	{
		"remote_credential_key_current",
		"remote", "1 if the password is encrypted with the current secret.",
	},
	{"remote_key_seals", "key", "Stored passwords encrypted with the current secret."},
	{"remote_key_age_seconds", "", "Age of the oldest password encrypted with the current secret."},
	{"remotes_allowlist_configured", "", "1 if remotes.allowed_hosts is set."},
}

func newRemoteCollector() *remoteCollector {
	c := &remoteCollector{gauges: map[string]*prometheus.Desc{}}
	for _, g := range remoteGauges {
		c.gauges[g.name] = describe(g.name, g.help, strings.Fields(g.labels)...)
	}

	c.requests = c.counter("remote_requests",
		"remote code", "Requests carrying records; code 0 means no response.")
	c.errors = c.counter("remote_errors", "remote class", "Failed requests and checks.")
	c.resent = c.counter("remote_resent_records",
		"remote", "Records in requests with an unknown outcome.")
	c.wire = c.counter("remote_wire_bytes", "remote", "Request body bytes as sent.")
	c.body = c.counter("remote_body_bytes", "remote", "Request body bytes before compression.")
	c.decrypts = c.counter("remote_credential_decrypts", "remote", "Password decryptions.")
	c.refused = c.counter("remote_destination_refused",
		"remote reason", "Connections that the policy refused.")
	c.checks = c.counter("fanout_remote_check_failures", "parent child", "Failed checks of the target.")
	c.skipped = c.counter("fanout_remote_skipped_records",
		"parent child", "Records skipped by an administrator.")
	c.rereads = c.counter("fanout_remote_rereads", "parent child", "Batches that were read again.")
	c.seals = c.counter("remote_seals", "", "Password encryptions.")
	c.reseals = c.counter("remote_reseal_opens", "", "Passwords decrypted for re-encryption.")
	c.took = c.seconds("remote_request", "Duration of requests carrying records.")
	c.waited = c.seconds("remote_inflight_wait", "Time that a request waited for max_in_flight.")
	return c
}

func (c *remoteCollector) counter(name, labels, help string) *prometheus.CounterVec {
	o := prometheus.CounterOpts{Name: "narad_" + name + "_total", Help: help}
	v := prometheus.NewCounterVec(o, strings.Fields(labels))
	c.vectors = append(c.vectors, v.MetricVec)
	return v
}

func (c *remoteCollector) seconds(name, help string) *prometheus.HistogramVec {
	o := prometheus.HistogramOpts{Name: "narad_" + name + "_seconds", Help: help}
	v := prometheus.NewHistogramVec(o, []string{"remote"})
	c.vectors = append(c.vectors, v.MetricVec)
	return v
}

// WatchRemotes makes each scrape read the state of remotes.
func (m *Metrics) WatchRemotes(r *remote.Remotes) { m.remotes.remotes.Store(r) }

// ListenRemotes counts an event of a remote.
func (m *Metrics) ListenRemotes(v remote.Event) {
	c := m.remotes
	switch v := v.(type) {
	case remote.Requested:
		c.requested(v)
	case remote.Failed:
		c.failed(v)
	case remote.Skipped:
		c.skipped.WithLabelValues(v.Parent, v.Child).Inc()
	case remote.Reread:
		c.rereads.WithLabelValues(v.Parent, v.Child).Inc()
	case remote.Opened:
		c.decrypts.WithLabelValues(v.Remote).Inc()
	case remote.Sealed:
		c.seals.WithLabelValues().Inc()
		if v.Again {
			c.reseals.WithLabelValues().Inc()
		}
	case remote.LinkLeft:
		c.forget(prometheus.Labels{"parent": v.Parent, "child": v.Child})
	case remote.Removed:
		c.forget(prometheus.Labels{"remote": v.Remote})
	}
}

func (c *remoteCollector) requested(v remote.Requested) {
	c.requests.WithLabelValues(v.Remote, strconv.Itoa(v.Status)).Inc()
	c.took.WithLabelValues(v.Remote).Observe(v.Took.Seconds())
	c.waited.WithLabelValues(v.Remote).Observe(v.Waited.Seconds())
	c.resent.WithLabelValues(v.Remote).Add(float64(v.Doubtful))
	c.wire.WithLabelValues(v.Remote).Add(float64(v.WireBytes))
	c.body.WithLabelValues(v.Remote).Add(float64(v.BodyBytes))
}

func (c *remoteCollector) failed(v remote.Failed) {
	c.errors.WithLabelValues(v.Remote, string(v.Class)).Inc()
	if v.Check {
		c.checks.WithLabelValues(v.Parent, v.Child).Inc()
	}
	if v.Class == remote.DestinationRefused {
		c.refused.WithLabelValues(v.Remote, "address").Inc()
	}
}

// forget removes every series that has the given labels.
func (c *remoteCollector) forget(labels prometheus.Labels) {
	for _, v := range c.vectors {
		v.DeletePartialMatch(labels)
	}
}

// Describe implements prometheus.Collector.
func (c *remoteCollector) Describe(to chan<- *prometheus.Desc) {
	for _, v := range c.vectors {
		v.Describe(to)
	}
	for _, d := range c.gauges {
		to <- d
	}
}

// setGauge exports one sample of a gauge in remoteGauges.
type setGauge func(name string, value float64, labels ...string)

// Collect implements prometheus.Collector.
func (c *remoteCollector) Collect(to chan<- prometheus.Metric) {
	m := c.remotes.Load()
	if m == nil {
		return
	}
	for _, v := range c.vectors {
		v.Collect(to)
	}

	set := func(name string, value float64, labels ...string) {
		gauge(to, c.gauges[name], value, labels...)
	}
	if len(m.List()) > 0 {
		collectRemotes(set, m)
	}
}

func collectRemotes(set setGauge, m *remote.Remotes) {
	here, key := m.Here(), m.Key()
	set("remote_held_bytes", float64(here.HeldBytes))
	set("remote_key_seals", float64(key.Seals), key.Version)
	set("remote_key_age_seconds", float64(key.AgeSeconds))
	set("remotes_allowlist_configured", boolValue(m.Restricted()))
	for _, u := range here.Uses {
		set("remote_rtt_seconds", u.RTTMs/1000, u.Remote)
		set("remote_gate_backoff_seconds", u.Backoff.Seconds(), u.Remote)
		set("remote_chunk_bytes_limit", float64(u.ChunkBytes), u.Remote)
		set("remote_credential_state", 1, u.Remote, string(u.State))
		set("remote_credential_key_current", boolValue(u.KeyVersion == key.Version), u.Remote)
	}
	for _, r := range m.List() {
		set("remote_credential_age_seconds", float64(time.Now().Unix()-r.Password.SetAt), r.Name)
	}
}

// remoteChildFamilies returns the gauges of each remote child.
func remoteChildFamilies() []*wideFamily {
	remotesOf := func(c polledCursor) *remote.Remotes { return c.state.m.remotes.remotes.Load() }
	cursors := polledCursors.where(func(c polledCursor) bool { return c.child.Remote != nil && remotesOf(c) != nil })
	return []*wideFamily{
		cursors.gauge("fanout_remote_state", "1 for the cursor's current state.",
			func(to *textWriter, c polledCursor) {
				to.gauge(1, string(remote.CursorOf(c.child, c.Progress).State))
			}, "state"),
		cursors.gauge("fanout_remote_lag_seconds", "Age of the oldest record not yet copied to the child.",
			func(to *textWriter, c polledCursor) { to.gauge(float64(c.AgeMs) / 1000) }),
		cursors.gauge("fanout_remote_retention_headroom_seconds",
			"Time until retention may remove the oldest uncopied record.",
			func(to *textWriter, c polledCursor) {
				if headroom := remotesOf(c).Headroom(c.child.Parent, float64(c.AgeMs)/1000); headroom != nil {
					to.gauge(*headroom)
				}
			}),
		remoteLinks.gauge("fanout_remote_last_success_timestamp_seconds",
			"Time at which the remote last accepted records.",
			func(to *textWriter, s remote.Status) { to.gauge(float64(s.LastSuccessAt)) }),
	}
}

// remoteLinks are the remote children that have a cursor on this node.
var remoteLinks = rows[remote.Status]{byLink, func(to *textWriter, s *snapshot, visit func(remote.Status)) {
	remotes := s.m.remotes.remotes.Load()
	for i := range s.children {
		if child := &s.children[i]; remotes != nil && child.Remote != nil && len(child.Partitions) > 0 {
			to.row(child.Parent, child.Child)
			visit(remotes.StatusOf(child))
		}
	}
}}
