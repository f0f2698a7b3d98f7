package observe

import (
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"narad/engine"
)

// Config configures an observer. Zero values select defaults.
type Config struct {
	// DataDir is the engine's data directory, whose size and free space are reported. If empty,
	// neither is.
	DataDir string
	// CommitInterval is the interval at which the engine syncs consumer state. Default 1 s.
	CommitInterval time.Duration
	// WriteoutInterval is the interval at which the engine writes consumer state to the page cache.
	// Default 100 ms.
	WriteoutInterval time.Duration
	// Logger receives the event log. Default: discard.
	Logger *slog.Logger
	// Version and Node are shown on the console.
	Version, Node string
	// Raft returns the metastore's Raft state without blocking. If nil, the Raft series are
	// omitted.
	Raft func() RaftStatus
	// AuthQueued returns the number of logins awaiting verification. It may be nil.
	AuthQueued func() int
	// Stalled reports, without blocking, whether the disk is stalled. It may be nil.
	Stalled func() bool
	// LogDropped returns the number of lines that the log's output has dropped, for
	// log_lines_dropped_total. It may be nil.
	LogDropped func() uint64
	// Started is the process start time, for boot_duration_seconds. Default: when New is called.
	Started time.Time

	poll time.Duration // interval of both loops; 0: pollEvery
}

// Observer collects the metrics, log lines and traces of one node. It implements server.Observer.
// All methods may be called concurrently.
//
// Pass Listen, Coarse and Counters to the engine's options. Call Start with the opened engine. Then
// pass the observer, Handler and ServeStatus to the server's options.
type Observer struct {
	config   Config
	registry *prometheus.Registry
	handler  http.Handler
	node     *nodeMetrics
	peers    *peerMetrics
	topics   topicTable
	requests requestTable
	log      *EventLog
	debug    bool    // per-message events are logged
	trace    *tracer // nil: off
	rates    *rates
	children *childCollector
	remotes  *remoteCollector
	fresh    freshViews
	rounds   rounds

	engine   atomic.Pointer[engine.Engine]
	vitals   vitals
	loops    []*loop
	stopping chan struct{}
	stop     sync.Once
	running  sync.WaitGroup
}

// New returns an observer that is ready for events. Tracing is configured by the environment
// (docs/operations/observability.md); New fails if that configuration is unsupported.
func New(c Config) (*Observer, error) {
	if c.CommitInterval == 0 {
		c.CommitInterval = time.Second
	}
	if c.WriteoutInterval == 0 {
		c.WriteoutInterval = 100 * time.Millisecond
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Started.IsZero() {
		c.Started = time.Now()
	}
	if c.poll == 0 {
		c.poll = pollEvery
	}
	trace, err := newTracer(c)
	if err != nil {
		return nil, err
	}
	o := &Observer{config: c, registry: prometheus.NewRegistry(), trace: trace, stopping: make(chan struct{})}
	o.node = newNodeMetrics(c.LogDropped)
	o.peers = newPeerMetrics()
	o.topics.byName = map[string]*topicSeries{}
	o.requests.byKey = map[requestKey]*requestSeries{}
	o.log = NewEventLog(c.Logger,
		func(n int64) { o.node.logSuppressed.Add(float64(n)) }, func(n int64) { o.node.logDropped.Add(uint64(n)) })
	o.debug = o.log.debug()
	o.rates = newRates(o)
	o.vitals.o = o
	o.children = newChildCollector()
	o.remotes = newRemoteCollector(o.children)
	o.registry.MustRegister(o.children, o.remotes)
	o.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	o.registry.MustRegister(o.node.collectors...)
	o.registry.MustRegister(&topicCollector{o}, &vitalsCollector{o}, &requestCollector{&o.requests})
	if c.Raft != nil {
		o.registry.MustRegister(&raftCollector{c.Raft})
	}
	o.handler = promhttp.HandlerFor(o.registry, promhttp.HandlerOpts{ErrorLog: promLog{c.Logger}, MaxRequestsInFlight: 4, EnableOpenMetrics: true})
	return o, nil
}

// Handler serves the metrics in Prometheus format.
func (o *Observer) Handler() http.Handler { return o.handler }

// Coarse is the value for engine.Options.Coarse. Only debug lines and traces need detailed events.
func (o *Observer) Coarse() bool { return o.trace == nil && !o.debug }

// Counters is the value for engine.Options.Counters. It is nil if Listen receives an event for each
// message.
func (o *Observer) Counters() engine.Counters {
	if !o.Coarse() {
		return nil
	}
	return counters{o}
}

// Start begins polling the engine, which must be open.
func (o *Observer) Start(e *engine.Engine) {
	o.engine.Store(e)
	o.node.boot.Set(time.Since(o.config.Started).Seconds())
	o.reconcile(e)
	o.loops = append(o.newLoops(e), o.clusterLoops()...)
	for _, l := range o.loops {
		o.running.Go(func() { l.run(o.stopping) })
	}
	o.running.Go(func() { o.rates.run(o.stopping) })
}

// Close stops the loops and flushes log lines and traces. Close the engine first, so that its final
// events are included.
func (o *Observer) Close() error {
	o.stop.Do(func() { close(o.stopping) })
	o.running.Wait()
	err := o.trace.close()
	o.log.Close()
	return err
}

// promLog logs errors of the metrics handler.
type promLog struct{ logger *slog.Logger }

func (l promLog) Println(v ...any) { l.logger.Warn("metrics could not be collected", "error", v) }
