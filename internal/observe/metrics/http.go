package metrics

import (
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"narad/server"
)

// requestKey identifies a request series. Every field has low cardinality.
type requestKey struct {
	route, method string
	status        int
}

// requestSeries holds the counters for one requestKey.
type requestSeries struct {
	count, in, out atomic.Uint64
	seconds        *hist
}

// requestTable holds the request series that have occurred. They are never removed.
type requestTable struct {
	mu    sync.RWMutex // guards byKey
	byKey map[requestKey]*requestSeries
}

var _ server.Observer = (*Metrics)(nil)

// Started implements server.Observer.
func (m *Metrics) Started() { m.node.inFlight.Inc() }

// Finished implements server.Observer.
func (m *Metrics) Finished(r server.Request) {
	m.node.inFlight.Dec()
	s := m.request(requestKey{r.Route, r.Method, r.Status})
	s.count.Add(1)
	s.seconds.took(r.Took)
	s.in.Add(uint64(max(r.In, 0)))
	s.out.Add(uint64(max(r.Out, 0)))
	if r.Status >= http.StatusInternalServerError {
		m.node.fail(errHTTP)
	}
}

// request returns the series for key, creating it if necessary.
func (m *Metrics) request(key requestKey) *requestSeries {
	m.requests.mu.RLock()
	s := m.requests.byKey[key]
	m.requests.mu.RUnlock()
	if s != nil {
		return s
	}

	// Only a miss pays for normalizing. An unusual method or status misses every time.
	key.method = normalMethod(key.method)
	key.status = normalStatus(key.status)
	m.requests.mu.Lock()
	defer m.requests.mu.Unlock()
	if s := m.requests.byKey[key]; s != nil {
		return s
	}
	s = &requestSeries{seconds: newSeconds(requestBounds)}
	m.requests.byKey[key] = s
	return s
}

// normalMethod replaces unknown methods, because clients must not be able to create series.
func normalMethod(method string) string {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch,
		http.MethodDelete, http.MethodOptions:
		return method
	}
	return "OTHER"
}

// normalStatus replaces a status outside HTTP's range with 0.
func normalStatus(status int) int {
	if status < 100 || status > 599 {
		return 0
	}
	return status
}

var (
	descRequests = describe("http_requests_total",
		"Requests, by route, method and status.", "route", "method", "status")
	descRequestSeconds = describe("http_request_duration_seconds",
		"Request duration, including a consume's wait.", "route", "method", "status")
	descRequestIn  = describe("http_request_bytes_in_total", "Request body bytes read.", "route")
	descRequestOut = describe("http_response_bytes_out_total",
		"Response body bytes written.", "route")
)

// requestCollector exports the request counters.
type requestCollector struct{ table *requestTable }

// Describe implements prometheus.Collector.
func (c *requestCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descRequests, descRequestSeconds, descRequestIn, descRequestOut,
	} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c *requestCollector) Collect(to chan<- prometheus.Metric) {
	c.table.mu.RLock()
	defer c.table.mu.RUnlock()

	// The byte counters have only the route as their label.
	type bytes struct{ in, out uint64 }
	routes := map[string]bytes{}
	for key, s := range c.table.byKey {
		status := strconv.Itoa(key.status)
		count(to, descRequests, s.count.Load(), key.route, key.method, status)
		histogram(to, descRequestSeconds, s.seconds, key.route, key.method, status)
		sum := routes[key.route]
		sum.in += s.in.Load()
		sum.out += s.out.Load()
		routes[key.route] = sum
	}
	for route, sum := range routes {
		count(to, descRequestIn, sum.in, route)
		count(to, descRequestOut, sum.out, route)
	}
}

// waitOutcomes is the number of ways in which a consume can end.
const waitOutcomes = int(server.WaitNone) + 1

func waitOutcomeLabel(i int) string { return server.WaitOutcome(i).String() }

// Waited implements server.Observer.
func (m *Metrics) Waited(topic string, outcome server.WaitOutcome, took time.Duration) {
	t := m.topics.topic(topic)
	if t == nil || int(outcome) >= len(t.waits) {
		return
	}
	t.waits[outcome].took(took)
	if outcome == server.WaitTimeout || outcome == server.WaitNone {
		t.empty.Add(1)
	}
}

// ProduceRefused implements server.Observer.
func (m *Metrics) ProduceRefused(topic, reason string) {
	t := m.topics.topic(topic)
	if t == nil {
		return
	}
	i := slices.Index(produceRefusals[:], reason)
	if i < 0 {
		i = len(produceRefusals) - 1 // "other"
	}
	t.refused[i].Add(1)
}

// Refused implements server.Observer.
func (m *Metrics) Refused(limit string) {
	m.node.refusals.WithLabelValues(limit).Inc()
	if limit == "batch_bodies" {
		m.node.bodyBudget.Inc()
	}
}

// schemaReasons are the values of the reason label on schema rejections.
var schemaReasons = [...]string{
	"depth", "malformed", "invalid",
	"busy", "canceled", "budget", "definition_paths", "definition_pattern",
}

// SchemaStarted reports the start of a payload or schema validation.
func (m *Metrics) SchemaStarted() { m.node.schemaInFlight.Inc() }

// SchemaFinished reports the end of a validation. reason is one word for a rejection, or empty.
func (m *Metrics) SchemaFinished(took time.Duration, reason string) {
	m.node.schemaInFlight.Dec()
	m.node.schemaSeconds.took(took)
	if reason == "" {
		return
	}
	if !slices.Contains(schemaReasons[:], reason) {
		reason = "other"
	}
	m.node.schemaRejections.WithLabelValues(reason).Inc()
}
