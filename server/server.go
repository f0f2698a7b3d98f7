package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"narad/cluster/fanout"
	"narad/cluster/remote"
	"narad/engine"
	"narad/server/internal/plainhttp"
)

// Options configures a server. The zero value of a field means its default.
type Options struct {
	// MaxConsumeWait is the longest time that a consume may wait for a message. Default 10 s, at
	// most [engine.MaxWait].
	MaxConsumeWait time.Duration
	// Defaults for new topics: 3 partitions, 7 days, 30 s, 1024, 1024. A retention below 0 means
	// for ever. MaxPartitions limits the partitions of a topic; its default is
	// [engine.MaxPartitions].
	DefaultPartitions, MaxPartitions         int
	DefaultRetentionMs                       int64
	DefaultVisibility                        time.Duration
	DefaultMaxInFlight, DefaultMaxAckedAhead int
	// NodeID and NodeAddr appear in the list of cluster members. Default "narad" and nothing.
	NodeID, NodeAddr string
	// MaxConsumesPerIdentity and MaxProducesPerIdentity limit the requests in flight of one user,
	// or of one client address if security is off. Defaults: 1024, and no limit. A value below 0
	// means no limit.
	MaxConsumesPerIdentity, MaxProducesPerIdentity int
	// MaxBatchBodyBytes limits the memory for batch bodies, not counting the first 1 MiB of each.
	// Default 256 MiB. A value below 0 means no limit.
	MaxBatchBodyBytes int64
	// MemoryBytes limits the memory for the bodies of all requests and answers. A request that
	// finds none waits for a moment, then gets a 503. The process uses about three times as much,
	// because it copies a body on its way. Default: no limit.
	MemoryBytes int64
	// MaxHeaderBytes limits the request line and headers. Default 64 KiB.
	MaxHeaderBytes int
	// MaxConnections limits open connections. Further ones wait in the backlog of the kernel.
	// Default 4096.
	MaxConnections int
	// NoDirect lets net/http serve all requests.
	NoDirect bool
	// Limits for the headers of a request, the whole request with its body, the answer, and the
	// pause between requests. Defaults 5 s, 10 s, 30 s, 60 s. WriteTimeout begins after the headers
	// and must be longer than MaxConsumeWait.
	HeaderTimeout, ReadTimeout, WriteTimeout, IdleTimeout time.Duration
	// Grace is how long a stop waits for requests in flight. Default 10 s.
	Grace time.Duration
	// Cluster manages members and moves. Nil: the node is alone.
	Cluster Cluster
	// Other parts of the node. Nil turns each off.
	Auth     Auth
	Schemas  Schemas
	Children *fanout.Fanout
	// Remotes copies to other clusters. If it is nil, its routes answer 412.
	Remotes  *remote.Remotes
	Observer Observer
	// Metrics serves /metrics. It needs credentials, unless MetricsOpen is set. With MetricsAway
	// this listener does not serve it, because [Server.OpsHandler] has a listener of its own.
	Metrics                  http.Handler
	MetricsOpen, MetricsAway bool
	StatusPage               StatusPage
	// Logger gets internal errors, and connections that a stop cut. Default: discarded.
	Logger *slog.Logger
}

func (o Options) withDefaults() Options {
	o.MaxConsumeWait = cmp.Or(o.MaxConsumeWait, 10*time.Second)
	o.DefaultRetentionMs = cmp.Or(o.DefaultRetentionMs, 7*24*time.Hour.Milliseconds())
	o.DefaultPartitions = cmp.Or(o.DefaultPartitions, partitionsMin)
	o.MaxPartitions = cmp.Or(o.MaxPartitions, engine.MaxPartitions)
	o.DefaultVisibility = cmp.Or(o.DefaultVisibility, 30*time.Second)
	o.DefaultMaxInFlight = cmp.Or(o.DefaultMaxInFlight, 1024)
	o.DefaultMaxAckedAhead = cmp.Or(o.DefaultMaxAckedAhead, 1024)
	o.NodeID = cmp.Or(o.NodeID, "narad")
	o.MaxConsumesPerIdentity = cmp.Or(o.MaxConsumesPerIdentity, 1024)
	o.MaxBatchBodyBytes = cmp.Or(o.MaxBatchBodyBytes, 256<<20)
	o.MaxHeaderBytes = cmp.Or(o.MaxHeaderBytes, 64<<10)
	o.MaxConnections = cmp.Or(o.MaxConnections, 4096)
	o.HeaderTimeout = cmp.Or(o.HeaderTimeout, 5*time.Second)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, 10*time.Second)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, 30*time.Second)
	o.IdleTimeout = cmp.Or(o.IdleTimeout, 60*time.Second)
	o.Grace = cmp.Or(o.Grace, 10*time.Second)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.MaxConsumeWait = min(o.MaxConsumeWait, engine.MaxWait)
	return o
}

// Server answers HTTP requests with a [Queue]. It is an [http.Handler]. [Server.Serve] adds the
// listener, its limits and the graceful stop.
type Server struct {
	queue   Queue
	opts    Options
	handler http.Handler // the server itself; tests can wrap it
	routes  http.Handler
	hot     [hotRoutes]handler // method values, allocated once

	consumes, produces *caps
	producing          atomic.Int64  // produces in flight
	produceLogged      atomic.Int64  // Unix nanoseconds of the last log line about a failed produce
	batchBodies        *budget       // nil: no limit
	memory             *memory       // nil: no limit
	ownPasswords       lazyPasswords // passwords of users while security is off

	stopping context.Context // ends when a stop begins
	stop     context.CancelFunc
}

// New returns a server for q. The caller closes q after the server has stopped.
func New(q Queue, o Options) *Server {
	s := &Server{queue: q, opts: o.withDefaults()}
	if o.Cluster == nil {
		s.opts.Cluster = lone{s}
	}
	s.stopping, s.stop = context.WithCancel(context.Background())
	s.consumes, s.produces = newCaps(s.opts.MaxConsumesPerIdentity), newCaps(s.opts.MaxProducesPerIdentity)
	if s.opts.MaxBatchBodyBytes > 0 {
		s.batchBodies = newBudget(s.opts.MaxBatchBodyBytes)
	}
	if s.opts.MemoryBytes > 0 {
		s.memory = newMemory(s.opts.MemoryBytes)
	}
	s.handler, s.routes = s, s.newMux()
	s.hot = [hotRoutes]handler{hotProduce: s.produce, hotBatch: s.produceBatch, hotConsume: s.consume, hotAck: s.ack}
	return s
}

// Stop puts the server into its stopping state for good. Serve calls it when its context ends.
func (s *Server) Stop() { s.stop() }

func (s *Server) isStopping() bool { return s.stopping.Err() != nil }

// Serve takes connections from ln until ctx ends. Then it stops gracefully, within Options.Grace.
// It closes ln. Serve returns nil after a stop, even if it had to cut connections, and otherwise
// the error that ended it. Call it only once.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	front := s.newFront(plainhttp.Limit(ln, s.opts.MaxConnections))
	failed := make(chan error, 1)
	go func() { failed <- front.Serve() }()
	select {
	case err := <-failed:
		s.stop()
		front.Close()
		return err
	case <-ctx.Done():
	}
	s.stop()
	return s.shutDown(front)
}

func (s *Server) newFront(ln net.Listener) *plainhttp.Server {
	isPlain := isHot
	if s.opts.NoDirect {
		isPlain = nil
	}
	return plainhttp.New(&http.Server{
		Handler:           s.handler,
		MaxHeaderBytes:    s.opts.MaxHeaderBytes,
		ReadHeaderTimeout: s.opts.HeaderTimeout,
		ReadTimeout:       s.opts.ReadTimeout,
		WriteTimeout:      s.opts.WriteTimeout,
		IdleTimeout:       s.opts.IdleTimeout,
		ErrorLog:          slog.NewLogLogger(s.opts.Logger.Handler(), slog.LevelDebug),
	}, ln, isPlain, s.opts.Logger)
}

func (s *Server) shutDown(front *plainhttp.Server) error {
	ctx, cancel := context.WithTimeout(context.Background(), s.opts.Grace)
	defer cancel()
	err := front.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		s.opts.Logger.Warn("requests were still in flight at the end of the grace period; their connections were cut",
			"grace", s.opts.Grace.String())
		return front.Close()
	}
	return err
}
