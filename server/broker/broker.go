package broker

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"narad/cluster/fanout"
	"narad/cluster/remote"
	"narad/env"
	"narad/internal/metastore"
	"narad/internal/openfiles"
	"narad/server/broker/auth"
	"narad/server/broker/schema"
)

// Options configures a broker. Zero fields take their defaults.
type Options struct {
	// Users verifies passwords and grants. If it is nil, security is off: requests need no
	// credentials, and every action is allowed.
	Users *auth.Authenticator
	// Keys holds the users' access keys. By default none can be created or decrypted.
	Keys *auth.Keys
	// Checker validates messages and schemas. By default it has the default options.
	Checker *schema.Checker
	// Children and Remotes manage fan-out and replication to other clusters. Nil disables each.
	Children *fanout.Fanout
	Remotes  *remote.Remotes

	// Topics holds the defaults for new topics.
	Topics TopicDefaults

	// MaxConsumesPerIdentity and MaxProducesPerIdentity limit in-flight requests per user, or per
	// client address if security is off. They default to 8192 and unlimited. Negative means
	// unlimited.
	MaxConsumesPerIdentity, MaxProducesPerIdentity int
	// MaxBatchBodyBytes limits the memory for batch bodies, not counting the first MiB of each. It
	// defaults to 256 MiB. Negative means unlimited.
	MaxBatchBodyBytes int64
	// MemoryBytes limits the total size of request and response bodies. A request that does not fit
	// waits briefly and is then refused. Bodies are copied in transit, so the process uses about
	// three times this amount. The default is unlimited.
	MemoryBytes int64
	// MaxConnections limits the open connections of all fronts together; see [Broker.Limit]. It
	// defaults to 16,384, and is lowered to the connections' share of OpenFiles.
	MaxConnections int
	// OpenFiles returns the process's limit on open files, or 0 for none, which is the default.
	OpenFiles func() int

	// Env provides clocks, tasks and random numbers, to the fronts too. Default [env.OS].
	Env *env.Env
	// Observer receives events for metrics. It may be nil.
	Observer Observer
	// Logger receives internal errors and the audit log. By default they are discarded.
	Logger *slog.Logger
}

const (
	defaultMaxConnections = 16384
	fewConnections        = 4096
)

func (o Options) withDefaults() Options {
	o.Env = cmp.Or(o.Env, env.OS())
	o.Topics = o.Topics.withDefaults()
	o.MaxConsumesPerIdentity = cmp.Or(o.MaxConsumesPerIdentity, 8192)
	o.MaxBatchBodyBytes = cmp.Or(o.MaxBatchBodyBytes, 256<<20)
	o.MaxConnections = cmp.Or(o.MaxConnections, defaultMaxConnections)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.Checker == nil {
		o.Checker = schema.NewChecker(schema.CheckerOptions{})
	}
	if o.Keys == nil {
		o.Keys = auth.NewKeys(auth.KeyOptions{})
	}
	if o.OpenFiles == nil {
		o.OpenFiles = func() int { return 0 }
	}

	files := o.OpenFiles()
	if share := openfiles.Divide(files).Connections; o.MaxConnections > share {
		o.MaxConnections = share
		if o.MaxConnections < fewConnections {
			o.Logger.Warn("the limit on open files (ulimit -n) allows few connections",
				"open_files", files, "max_connections", o.MaxConnections)
		}
	}
	return o
}

// Broker is the state that the calls of one node share. It is safe for concurrent use.
type Broker struct {
	queue     Queue
	children  linker // Options.Children, or nil
	opts      Options
	clustered bool
	started   env.Instant

	limits  Limits
	sockets chan struct{} // unsimulated: see listener.sockets
	schemas schemas
	polls   polls

	// passwords returns Options.Users. Users can be managed while security is off, so it then
	// creates an authenticator on first use.
	passwords func() (*auth.Authenticator, error)

	producing     atomic.Int64 // produces and redrives in flight
	produceLogged atomic.Int64 // when a failed produce was last logged, in Unix ns

	unreadableLogged stamp // when an access key that cannot be decrypted was last logged

	stopping context.Context // cancelled when shutdown begins
	stop     context.CancelFunc
}

// New returns a broker for q. The caller closes q after all fronts have stopped.
func New(q Queue, o Options) *Broker {
	b := &Broker{queue: q, opts: o.withDefaults(), clustered: !q.SingleNode()}
	b.started = b.Env().Now()
	b.stopping, b.stop = b.Env().NewContext()
	b.limits = newLimits(&b.opts, b.clustered)
	b.sockets = newSockets(b.limits.Connections)
	if o.Children != nil {
		b.children = o.Children
	}

	store := q.Metastore()
	b.schemas = schemas{store: store, checker: b.opts.Checker}
	b.Env().OnDone(b.stopping, store.Watch(b.schemas.releaseUnused))
	if b.Secured() {
		b.polls.env = b.Env()
		b.polls.parked = map[*Call]struct{}{}
		b.Env().OnDone(b.stopping, store.Watch(func() { b.polls.stateChanged(store) }))
	}
	b.passwords = sync.OnceValues(func() (*auth.Authenticator, error) {
		if b.Secured() {
			return o.Users, nil
		}
		return auth.New(store, auth.Options{})
	})
	return b
}

// Stop begins the shutdown, for all fronts and for good. Waiting receives end empty, and new
// receives and redrives are refused. Other calls are still served, so that consumers can ack.
func (b *Broker) Stop() { b.stop() }

// Stopping reports whether Stop has been called.
func (b *Broker) Stopping() bool { return b.stopping.Err() != nil }

// Done returns a channel that Stop closes.
func (b *Broker) Done() <-chan struct{} { return b.stopping.Done() } // unsimulated: for listeners

// Secured reports whether requests need credentials.
func (b *Broker) Secured() bool { return b.opts.Users != nil }

// Producing returns the number of produces in flight.
func (b *Broker) Producing() int64 { return b.producing.Load() }

// Node returns the node's health and metadata. It checks no rights.
func (b *Broker) Node() Node { return b.queue }

// Limits returns the pools that calls draw on.
func (b *Broker) Limits() *Limits { return &b.limits }

// Keys returns [Options.Keys], or its default.
func (b *Broker) Keys() *auth.Keys { return b.opts.Keys }

// Children returns [Options.Children].
func (b *Broker) Children() *fanout.Fanout { return b.opts.Children }

// Remotes returns [Options.Remotes].
func (b *Broker) Remotes() *remote.Remotes { return b.opts.Remotes }

// Env returns [Options.Env], or its default.
func (b *Broker) Env() *env.Env { return b.opts.Env }

// Logger returns [Options.Logger], or its default.
func (b *Broker) Logger() *slog.Logger { return b.opts.Logger }

// state returns the latest state of the local replica.
func (b *Broker) state() *metastore.State { return b.queue.Metastore().State() }

// stamp is a point in time that can be read and written atomically. The zero value is unset.
type stamp struct{ uptime atomic.Int64 }

func (b *Broker) uptime() time.Duration { return b.Env().Now().Sub(b.started) }

// mark sets s to the current time.
func (b *Broker) mark(s *stamp) { s.uptime.Store(int64(max(b.uptime(), 1))) }

// since returns the time that has passed since s was marked.
func (b *Broker) since(s *stamp) (d time.Duration, marked bool) {
	at := time.Duration(s.uptime.Load())
	return b.uptime() - at, at != 0
}
