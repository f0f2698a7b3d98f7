package server

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"time"

	"narad/cluster/fanout"
	"narad/cluster/remote"
	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/internal/admit"
	"narad/server/internal/httpfront"
)

// Options configures a server. Zero fields take their defaults.
type Options struct {
	// MaxConsumeWait caps how long a consume may wait for a message. It defaults to 10 s and is
	// clamped to [engine.MaxWait].
	MaxConsumeWait time.Duration
	// NodeID and NodeAddr appear in the member list. NodeID defaults to "narad".
	NodeID, NodeAddr string
	// Listener holds the timeouts, the limits and the certificate. The server sets Loops, IsPlain
	// and Commit itself. WriteTimeout must exceed MaxConsumeWait.
	Listener httpfront.Options
	// AllowedHosts are the public host names that clients may use if security is off. A leading *
	// matches any prefix.
	AllowedHosts []string
	// NoDirect disables the event loop, so that net/http serves every request.
	NoDirect bool
	// Cluster manages members and moves. It is nil on a single node.
	Cluster Cluster
	// Metrics serves /metrics, which requires credentials unless MetricsOpen is set. MetricsAway
	// removes the route from this listener, for when [Server.OpsHandler] is served separately.
	Metrics                  http.Handler
	MetricsOpen, MetricsAway bool
	// MetricsUsers may read /metrics on this listener, which names all topics. So may admins.
	MetricsUsers []string
	// QueueReplicas is the number of copies of a declared SQS queue that names none. Default 1.
	QueueReplicas int
	// OneCopy gives declared topics one copy even if they ask for three, for development.
	OneCopy bool
	// Ready, if set, returns a further reason why /readyz must fail, or nil.
	Ready func() error
	// StatusPage, if set, serves the console.
	StatusPage StatusPage
}

// StatusPage serves the console, under /status. may reports the rights of the request's user.
type StatusPage func(w http.ResponseWriter, r *http.Request, may broker.Rights)

func (o Options) withDefaults() Options {
	o.MaxConsumeWait = cmp.Or(o.MaxConsumeWait, 10*time.Second)
	o.NodeID = cmp.Or(o.NodeID, "narad")
	o.MaxConsumeWait = min(o.MaxConsumeWait, engine.MaxWait)
	return o
}

// Server is an [http.Handler] that exposes a broker. [Server.Serve] adds connection limits,
// timeouts and graceful shutdown.
type Server struct {
	broker *broker.Broker
	opts   Options
	front  httpfront.Options

	// These come from the broker. children and remotes may be nil.
	node     broker.Node
	children *fanout.Fanout
	remotes  *remote.Remotes
	logger   *slog.Logger

	handler http.Handler // the server itself; tests can wrap it
	routes  http.Handler
	hot     [hotRoutes]handler // method values, allocated once
}

// New returns a server for b.
func New(b *broker.Broker, o Options) *Server {
	s := &Server{
		broker:   b,
		opts:     o.withDefaults(),
		node:     b.Node(),
		children: b.Children(),
		remotes:  b.Remotes(),
		logger:   b.Logger(),
	}
	s.front = o.Listener.WithDefaults()
	s.front.IsPlain = isHot
	s.front.Commit = s.storeRound
	s.front.Loops = 0
	if !o.NoDirect {
		// The kernel, the dispatcher and detached requests need the other half of the processors.
		s.front.Loops = max(admit.CPUs()/2, 1)
	}
	if o.Cluster == nil {
		s.opts.Cluster = singleNode{s}
	}
	s.handler = s
	s.routes = s.newMux()
	s.hot = [hotRoutes]handler{
		hotProduce:  s.produce,
		hotBatch:    s.produceBatch,
		hotMixed:    s.produceMixed,
		hotConsume:  s.consume,
		hotTopics:   s.consumeTopics,
		hotAcks:     s.ackTopics,
		hotAck:      s.ack,
		hotDescribe: s.getTopic,
	}
	return s
}

// state returns the latest state of the local replica.
func (s *Server) state() *metastore.State { return s.node.Metastore().State() }

// Serve accepts connections on ln until ctx is cancelled or the broker stops. It then stops the
// broker, shuts down gracefully within the listener's Grace and closes ln. It returns nil after a
// shutdown, even one that had to close busy connections, and otherwise the error that stopped it.
// Call it only once.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	return httpfront.Serve(ctx, s.broker, ln, s.handler, s.front)
}
