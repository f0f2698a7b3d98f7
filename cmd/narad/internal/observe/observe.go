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

// Config configures an observer. The zero value of a field means its default.
type Config struct {
	// DataDir is the data directory of the engine. The observer reports its size and the free space
	// of its disk. Empty: it reports neither.
	DataDir string
	// CommitInterval is the interval at which the engine syncs consumer state. Default 1 s.
	CommitInterval time.Duration
	// WriteoutInterval is the interval at which the engine writes consumer state to the page cache.
	// Default 100 ms.
	WriteoutInterval time.Duration
	// Logger gets the log lines of events. Default: discarded.
	Logger *slog.Logger
	// Version and Node are shown on the status page.
	Version, Node string
	// Raft reads the state of the metastore's Raft. It must not wait. Nil: the series are absent.
	Raft func() RaftStatus
	// AuthQueued returns how many logins wait for verification. Nil: none.
	AuthQueued func() int
	// Stalled reports whether the disk is stalled. It must not wait. Nil: never.
	Stalled func() bool
	// LogDropped returns how many lines the output of the log has dropped, for
	// log_lines_dropped_total. Nil: none.
	LogDropped func() uint64
	// Started is the time at which the process started, for boot_duration_seconds. Default: the
	// call of New.
	Started time.Time

	poll time.Duration // interval of both loops; 0: pollEvery
}

// Observer collects the metrics, log lines and traces of one node. It implements server.Observer.
// All methods may be called concurrently.
//
// Pass Listen, Coarse and Tally to the engine's options. Call Start with the opened engine. Then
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
	debug    bool    // events of every message are logged
	trace    *tracer // nil: off
	rates    *rates
	children *childCollector
	remotes  *remoteCollector
	fresh    freshViews

	engine   atomic.Pointer[engine.Engine]
	vitals   vitals
	loops    []*loop
	stopping chan struct{}
	stop     sync.Once
	running  sync.WaitGroup
}

// New returns an observer that is ready for events. It sends traces if the environment asks for
// them (docs/observability.md), and fails if the environment asks for something that it does not
// support.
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

// Handler serves the metrics in the format of Prometheus.
func (o *Observer) Handler() http.Handler { return o.handler }

// Coarse is the value for engine.Options.Coarse. Only debug lines and traces need detailed events.
func (o *Observer) Coarse() bool { return o.trace == nil && !o.debug }

// Tally is the value for engine.Options.Tally. It is nil if Listen receives an event for each
// message.
func (o *Observer) Tally() engine.Tally {
	if !o.Coarse() {
		return nil
	}
	return tally{o}
}

// Start begins to poll the engine. Call it when the engine is open.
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

// Close ends the loops and writes the remaining log lines and traces. Close the engine first, so
// that its last events are included.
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
