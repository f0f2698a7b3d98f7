package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"narad/cluster/fanout"
	"narad/cluster/remote"
	"narad/engine"
	"narad/internal/admit"
	"narad/server/internal/plainhttp"
)

// Options configures a server. Zero fields take their defaults.
type Options struct {
	// MaxConsumeWait caps how long a consume may wait for a message. It defaults to 10 s and is
	// clamped to [engine.MaxWait].
	MaxConsumeWait time.Duration
	// Defaults for new topics: 3 partitions, 7 days of retention (negative means forever), a 30 s
	// visibility timeout, and 1024 for both caps. MaxPartitions limits a topic's partitions and
	// defaults to [engine.MaxPartitions].
	DefaultPartitions, MaxPartitions         int
	DefaultRetentionMs                       int64
	DefaultVisibility                        time.Duration
	DefaultMaxInFlight, DefaultMaxAckedAhead int
	// NodeID and NodeAddr appear in the member list. NodeID defaults to "narad".
	NodeID, NodeAddr string
	// MaxConsumesPerIdentity and MaxProducesPerIdentity limit in-flight requests per user, or per
	// client address if security is off. They default to 1024 and unlimited. Negative means
	// unlimited.
	MaxConsumesPerIdentity, MaxProducesPerIdentity int
	// MaxBatchBodyBytes limits the memory for batch bodies, not counting the first MiB of each. It
	// defaults to 256 MiB. Negative means unlimited.
	MaxBatchBodyBytes int64
	// MemoryBytes limits the total size of request and response bodies. A request that does not fit
	// waits briefly and then gets a 503. Bodies are copied in transit, so the process uses about
	// three times this amount. The default is unlimited.
	MemoryBytes int64
	// MaxHeaderBytes limits the request line and headers. Default 64 KiB.
	MaxHeaderBytes int
	// MaxConnections limits open connections; the rest wait in the kernel's accept backlog, while
	// those of the tenant that has the most are closed. It defaults to 4096, and is lowered to a
	// quarter of OpenFiles.
	MaxConnections int
	// OpenFiles returns the process's limit on open files, or 0 for none, which is the default.
	OpenFiles func() int
	// TrustedProxies are the peers whose X-Forwarded-For header gives the client's address.
	TrustedProxies []netip.Prefix
	// AllowedHosts are the public host names that clients may use if security is off. A leading *
	// matches any prefix.
	AllowedHosts []string
	// NoDirect disables the event loop, so that net/http serves every request.
	NoDirect bool
	// Timeouts for reading the headers, reading the whole request, writing the response, and idling
	// between requests. They default to 5 s, 10 s, 30 s and 60 s. WriteTimeout starts once the
	// headers are read and must exceed MaxConsumeWait.
	HeaderTimeout, ReadTimeout, WriteTimeout, IdleTimeout time.Duration
	// Grace is how long shutdown waits for in-flight requests. Default 10 s.
	Grace time.Duration
	// Cluster manages members and moves. It is nil on a single node.
	Cluster Cluster
	// Optional components. Nil disables each.
	Auth     Auth
	Schemas  Schemas
	Children *fanout.Fanout
	// Remotes replicates to other clusters. If nil, its routes respond 412.
	Remotes  *remote.Remotes
	Observer Observer
	// Metrics serves /metrics, which requires credentials unless MetricsOpen is set. MetricsAway
	// removes the route from this listener, for when [Server.OpsHandler] is served separately.
	Metrics                  http.Handler
	MetricsOpen, MetricsAway bool
	// MetricsUsers, unless empty, restricts /metrics on this listener to these users and admins.
	MetricsUsers []string
	StatusPage   StatusPage
	// Logger receives internal errors and shutdown warnings. By default they are discarded.
	Logger *slog.Logger
}

func (o Options) withDefaults() Options {
	o.MaxConsumeWait = cmp.Or(o.MaxConsumeWait, 10*time.Second)
	o.DefaultRetentionMs = cmp.Or(o.DefaultRetentionMs, 7*24*time.Hour.Milliseconds())
	o.DefaultPartitions = cmp.Or(o.DefaultPartitions, minPartitions)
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
	if o.OpenFiles == nil {
		o.OpenFiles = func() int { return 0 }
	}
	if files := o.OpenFiles(); files > 0 && o.MaxConnections > files/4 {
		o.MaxConnections = max(files/4, 1)
		if o.MaxConnections < 4096 {
			o.Logger.Warn("the limit on open files (ulimit -n) allows few connections",
				"open_files", files, "max_connections", o.MaxConnections)
		}
	}
	return o
}

// Server is an [http.Handler] that exposes a [Queue]. [Server.Serve] adds connection limits,
// timeouts and graceful shutdown.
type Server struct {
	queue   Queue
	opts    Options
	handler http.Handler // the server itself; tests can wrap it
	routes  http.Handler
	hot     [hotRoutes]handler // method values, allocated once

	loops         int // event loops
	clustered     bool
	started       time.Time
	limits        limits
	polls         polls
	producing     atomic.Int64  // produces in flight
	produceLogged atomic.Int64  // when a failed produce was last logged, in Unix ns
	ownPasswords  lazyPasswords // hashes passwords when security is off

	stopping context.Context // cancelled when shutdown begins
	stop     context.CancelFunc
}

// New returns a server for q. The caller closes q after the server has stopped.
func New(q Queue, o Options) *Server {
	s := &Server{queue: q, opts: o.withDefaults(), started: time.Now()}
	if !o.NoDirect {
		// The kernel, the dispatcher and detached requests need the other half of the processors.
		s.loops = max(admit.CPUs()/2, 1)
	}
	if s.clustered = o.Cluster != nil; !s.clustered {
		s.opts.Cluster = singleNode{s}
	}
	s.stopping, s.stop = context.WithCancel(context.Background())
	s.limits = newLimits(&s.opts, s.clustered)
	if o.Auth != nil {
		s.useAuth(o.Auth)
	}
	s.handler, s.routes = s, s.newMux()
	s.hot = [hotRoutes]handler{hotProduce: s.produce, hotBatch: s.produceBatch, hotConsume: s.consume, hotAck: s.ack}
	return s
}

// Stop permanently puts the server into its shutting-down state. Serve calls it when its context is
// cancelled.
func (s *Server) Stop() { s.stop() }

// uptime is a monotonic clock that fits an atomic integer.
func (s *Server) uptime() time.Duration { return time.Since(s.started) }

func (s *Server) isStopping() bool { return s.stopping.Err() != nil }

// Serve accepts connections on ln until ctx is cancelled, then shuts down gracefully within
// Options.Grace and closes ln. It returns nil after a shutdown, even one that had to close busy
// connections, and otherwise the error that stopped it. Call it only once.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	front := s.newFront(ln)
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
	return plainhttp.New(&http.Server{
		Handler:           s.handler,
		ConnContext:       withConn,
		MaxHeaderBytes:    s.opts.MaxHeaderBytes,
		ReadHeaderTimeout: s.opts.HeaderTimeout,
		ReadTimeout:       s.opts.ReadTimeout,
		WriteTimeout:      s.opts.WriteTimeout,
		IdleTimeout:       s.opts.IdleTimeout,
		ErrorLog:          slog.NewLogLogger(s.opts.Logger.Handler(), slog.LevelDebug),
	}, ln, plainhttp.Options{
		Loops: s.loops, IsPlain: isHot, Commit: s.storeRound, Logger: s.opts.Logger,
		Wrap: func(ln net.Listener) net.Listener { return s.limit(ln, s.limits.connections) },
	})
}

func (s *Server) shutDown(front *plainhttp.Server) error {
	ctx, cancel := context.WithTimeout(context.Background(), s.opts.Grace)
	defer cancel()
	err := front.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		s.opts.Logger.Warn("shutdown grace period expired; closing connections with requests in flight",
			"grace", s.opts.Grace.String())
		return front.Close()
	}
	return err
}
