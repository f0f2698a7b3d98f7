package metrics

import (
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"narad/server/broker"
)

// requestKey identifies a request series. Every field has low cardinality.
type requestKey struct {
	protocol, route, method string
	status                  int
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

var _ broker.Observer = (*Metrics)(nil)

// Started implements broker.Observer.
func (m *Metrics) Started() { m.node.inFlight.Inc() }

// Finished implements broker.Observer.
func (m *Metrics) Finished(r broker.Request) {
	m.node.inFlight.Dec()
	s := m.request(requestKey{r.Protocol, r.Route, r.Method, r.Status})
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
		"Requests, by protocol, route, method and status.", "protocol", "route", "method", "status")
	descRequestSeconds = describe("http_request_duration_seconds",
		"Request duration, including a consume's wait.", "protocol", "route", "method", "status")
	descRequestIn = describe("http_request_bytes_in_total",
		"Request body bytes read.", "protocol", "route")
	descRequestOut = describe("http_response_bytes_out_total",
		"Response body bytes written.", "protocol", "route")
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

	// The byte counters have only the protocol and the route as labels.
	type bytes struct{ in, out uint64 }
	type routeKey struct{ protocol, route string }
	routes := map[routeKey]bytes{}
	for key, s := range c.table.byKey {
		status := strconv.Itoa(key.status)
		count(to, descRequests, s.count.Load(), key.protocol, key.route, key.method, status)
		histogram(to, descRequestSeconds, s.seconds, key.protocol, key.route, key.method, status)
		route := routeKey{key.protocol, key.route}
		sum := routes[route]
		sum.in += s.in.Load()
		sum.out += s.out.Load()
		routes[route] = sum
	}
	for key, sum := range routes {
		count(to, descRequestIn, sum.in, key.protocol, key.route)
		count(to, descRequestOut, sum.out, key.protocol, key.route)
	}
}

// waitOutcomes is the number of ways in which a consume can end.
const waitOutcomes = int(broker.WaitNone) + 1

func waitOutcomeLabel(i int) string { return broker.WaitOutcome(i).String() }

// Waited implements broker.Observer.
func (m *Metrics) Waited(topic string, outcome broker.WaitOutcome, took time.Duration) {
	t := m.topics.topic(topic)
	if t == nil || int(outcome) >= len(t.waits) {
		return
	}
	t.waits[outcome].took(took)
	if outcome == broker.WaitTimeout || outcome == broker.WaitNone {
		t.empty.Add(1)
	}
}

// ProduceRefused implements broker.Observer.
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

// Refused implements broker.Observer.
func (m *Metrics) Refused(limit string) {
	m.node.refusals.WithLabelValues(limit).Inc()
	if m.config.OnRefusal != nil {
		m.config.OnRefusal(limit)
	}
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
