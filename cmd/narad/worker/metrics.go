package worker

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"narad/client"
)

// resultLabels names the outcomes that [worker.run] returns.
var resultLabels = map[outcome]string{
	done: "done", rejected: "rejected", later: "later", notReady: "not_started",
	interrupted: "interrupted", crashed: "crashed", failed: "failed",
}

// metrics holds a worker's figures. It is safe for concurrent use.
type metrics struct {
	registry  *prometheus.Registry
	results   *prometheus.CounterVec
	durations *prometheus.HistogramVec

	mu      sync.Mutex
	running map[*client.Message]time.Time // when each job began
}

// newMetrics labels the figures about jobs with their topic. Those about the whole worker have all
// of its topics in that label, separated by commas.
func newMetrics(topics []string, workers int, monitor *client.WorkMonitor) *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		results: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "narad_worker_jobs_total", Help: "Jobs that have ended, by their result.",
		}, []string{"topic", "result"}),
		durations: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "narad_worker_job_duration_seconds", Help: "How long the jobs that started have run.",
			Buckets: prometheus.ExponentialBuckets(0.01, 4, 11), // up to three hours
		}, []string{"topic"}),
		running: map[*client.Message]time.Time{},
	}
	for _, topic := range topics { // a rate needs a sample before the first job
		m.durations.WithLabelValues(topic)
		for _, label := range resultLabels {
			m.results.WithLabelValues(topic, label)
		}
	}
	m.registry.MustRegister(m.results, m.durations)

	registry := prometheus.WrapRegistererWith(prometheus.Labels{"topic": strings.Join(topics, ",")}, m.registry)
	gauge := func(name, help string, value func() float64) {
		registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	gauge("narad_worker_running_jobs", "Jobs that are running.", m.countRunning)
	gauge("narad_worker_max_running_jobs", "How many jobs may run at once.",
		func() float64 { return float64(workers) })
	gauge("narad_worker_oldest_running_job_age_seconds",
		"How long the oldest running job has run, or 0.", m.oldestAge)
	gauge("narad_worker_connected", "1 if the latest request for jobs has succeeded.",
		func() float64 { return oneIf(monitor.State().Connected) })
	gauge("narad_worker_handler_ready", "0 while jobs wait because the handler cannot be reached.",
		func() float64 { return oneIf(!monitor.State().NotReady) })
	gauge("narad_worker_slowed", "1 while the worker is slow because no job succeeds.",
		func() float64 { return oneIf(monitor.State().Slowed) })
	return m
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}

func (m *metrics) begin(job *client.Message, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running[job] = now
}

func (m *metrics) end(job *client.Message, o outcome) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if o != notReady {
		m.durations.WithLabelValues(job.Topic).Observe(time.Since(m.running[job]).Seconds())
	}
	m.results.WithLabelValues(job.Topic, resultLabels[o]).Inc()
	delete(m.running, job)
}

func (m *metrics) countRunning() float64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return float64(len(m.running))
}

func (m *metrics) oldestAge() (seconds float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, began := range m.running {
		seconds = max(seconds, time.Since(began).Seconds())
	}
	return seconds
}

// scrapeTimeout keeps a client that stalls from holding a connection.
const scrapeTimeout = 10 * time.Second

// serve serves the health checks and the metrics on ln, until stop is called.
func (w *worker) serve(ln net.Listener) (stop func()) {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(w.metrics.registry, promhttp.HandlerOpts{}))
	// A restart cures none of the troubles that /readyz shows, so they must not fail this check.
	mux.HandleFunc("GET /healthz", func(rw http.ResponseWriter, _ *http.Request) { fmt.Fprintln(rw, "ok") })
	mux.HandleFunc("GET /readyz", func(rw http.ResponseWriter, _ *http.Request) {
		if trouble := w.trouble(); trouble != "" {
			http.Error(rw, trouble, http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(rw, "ok")
	})

	s := &http.Server{Handler: mux, ReadTimeout: scrapeTimeout, WriteTimeout: scrapeTimeout}
	w.Log.Info("serving health checks and metrics", "addr", ln.Addr().String())
	go func() {
		if err := s.Serve(ln); err != http.ErrServerClosed {
			w.Log.Error("health checks and metrics are no longer served", "error", err)
		}
	}()
	return func() { s.Close() }
}

// trouble returns why the worker is not doing jobs as it should, or "".
func (w *worker) trouble() string {
	switch state := w.Monitor.State(); {
	case w.running.Err() != nil:
		return "the worker is stopping"
	case !state.Connected:
		return "the worker is waiting for the server"
	case state.NotReady:
		return "the handler is not ready"
	case state.Slowed:
		return "no job succeeds, so the worker has slowed down"
	}
	return ""
}
