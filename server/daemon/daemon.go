// Package daemon assembles and runs one Narad server: listeners, metastore, broker, HTTP API and
// observability. "narad serve" adds only flags, logging and signal handling, so a test that calls
// [Run] starts exactly what ships.
//
// This package is not a stable API.
//
// Components open in a fixed order and close in reverse. Start with [daemon.openAll], which gives
// that order and its reasons.
package daemon

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"narad/cluster/metaraft"
	"narad/cluster/node"
	"narad/cluster/transport/tcp"
	"narad/engine"
	"narad/engine/space"
	"narad/env/vfs"
	"narad/internal/certs"
	"narad/internal/cron"
	"narad/server"
	"narad/server/broker"
	"narad/server/broker/auth"
	"narad/server/broker/schema"
	"narad/server/config"
	"narad/server/declare"
	"narad/server/observe"
	"narad/server/observe/metrics"
	"narad/server/sqs"
)

// Options configures [Run]. Only Config is required.
type Options struct {
	// Config is the validated configuration. A leading "~/" in its data directory is not expanded.
	Config *config.Loaded
	// DisplayDir is how logs and errors refer to the data directory. Default: its configured path.
	DisplayDir string
	// Logger receives the server's log. Default: discard.
	Logger *slog.Logger
	// LogDropped returns the number of lines that Logger's output has dropped, for metrics.
	LogDropped func() uint64
	// Version appears in the log, the console and the list of members.
	Version string
	// Listening is called once the node has its ports, before it recovers or looks for its peers.
	Listening func()
	// Serving is called with the HTTP listener's address once recovery has finished.
	Serving func(addr string)
	// TuneRuntime lets Run adjust GOMAXPROCS and the garbage collector's pace. Set it only if the
	// process runs nothing but this node.
	TuneRuntime bool
	// Host replaces parts of the operating system, for tests.
	Host Host
}

// Run runs a server until ctx is cancelled or the metastore fails, then shuts it down gracefully.
// It returns nil after a clean shutdown, at which point consumer state is durable. Run sets the Go
// runtime's memory limit for the whole process.
func Run(ctx context.Context, o Options) error {
	n := &daemon{
		config:     o.Config,
		displayDir: cmp.Or(o.DisplayDir, o.Config.Storage.DataDir),
		logger:     cmp.Or(o.Logger, slog.New(slog.DiscardHandler)),
		logDropped: o.LogDropped,
		version:    o.Version,
		listening:  o.Listening,
		serving:    o.Serving,
		started:    time.Now(),
		host:       o.Host.withDefaults(),
	}
	n.memory = n.limitMemory()
	if o.TuneRuntime {
		ballast := tuneRuntime(n.memory)
		defer runtime.KeepAlive(ballast)
	}
	return n.run(ctx)
}

// daemon is a running server. run opens its components in order and closes them in reverse, so that
// none outlives a component it depends on.
type daemon struct {
	config     *config.Loaded
	displayDir string // the data directory as written by the user, for logs and errors
	logger     *slog.Logger
	logDropped func() uint64 // number of log lines that were dropped
	version    string
	listening  func()
	serving    func(addr string) // may be nil
	started    time.Time
	memory     memoryShares
	host       Host

	listeners    struct{ main, sqs, peers, metrics, pprof net.Listener }
	startup      *startupServer
	opsStartup   *startupServer // nil without a metrics listener
	watchdog     watchdog
	kept         keptData
	port         *tcp.Port       // nil on a single node
	certificates *certs.Reloader // nil: no mutual TLS
	clientCerts  *certs.Reloader // nil: clients use plain HTTP
	observer     *observe.Observer
	meta         *metaraft.Store
	users        *auth.Authenticator // nil if security is disabled
	node         *node.Node
	broker       *broker.Broker
	server       *server.Server

	declared  *declare.File // nil without topic.file
	declaring atomic.Bool   // declared has yet to be applied

	closers []closer // in the order of opening
	// recovered is set once the metastore and the engine are open. Callbacks that may run earlier,
	// on other goroutines, check it before they use either.
	recovered atomic.Bool
}

// closer closes one component.
type closer struct {
	close       func() error
	consequence string // what a failed close means, for the error message
}

// run runs the node until ctx is cancelled or the metastore fails.
func (n *daemon) run(ctx context.Context) (err error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	defer func() { err = errors.Join(err, n.closeAll()) }()

	err = n.openAll(ctx, fail)
	if errors.Is(err, context.Canceled) {
		return failureOf(ctx)
	}
	if err != nil {
		return err
	}
	if err := n.endStartup(); err != nil {
		return err
	}

	serving, release := n.linger(ctx)
	defer release()

	// These end when the broker stops, which Serve makes it do.
	var others errgroup.Group
	others.Go(func() error {
		n.broker.RunRedriveTasks()
		return nil
	})
	others.Go(func() error {
		n.broker.MigrateLimitedTopics()
		return nil
	})
	others.Go(func() error {
		if err := n.keepDeclaring(ctx); err != nil {
			fail(err)
		}
		return nil
	})
	if ln := n.listeners.sqs; ln != nil {
		n.logger.Info("listening", "listener", "sqs", "addr", ln.Addr().String())
		others.Go(func() error { return sqs.New(n.broker, n.sqsOptions()).Serve(serving, ln) })
	}

	addr := n.listeners.main.Addr().String()
	n.logger.Info("serving", "addr", addr, "status_page", statusPage(n.config.HTTP.Scheme(), addr),
		"data_dir", n.displayDir, "node", n.config.Cluster.NodeID, "security", n.config.Security.Enabled,
		"zone_data", cron.ZoneData(), "version", n.version)
	if advice := n.config.ListenAdvice(); advice != "" && !slices.Contains(n.config.Warnings, advice) {
		n.logger.Info(advice)
	}
	if n.serving != nil {
		n.serving(addr)
	}

	context.AfterFunc(serving, n.node.BeginShutdown)
	err = n.server.Serve(serving, n.listeners.main)
	err = errors.Join(err, others.Wait())
	n.startup.close() // its remaining requests still use the other components
	n.logger.Info("stopping")
	return errors.Join(err, failureOf(ctx))
}

// linger returns a context that ends after ctx, once replicated partitions can do without the node
// or cluster.stop_wait is over. A node that has failed does not wait.
func (n *daemon) linger(ctx context.Context) (serving context.Context, release func() bool) {
	limit := n.config.Cluster.StopWait
	if limit == 0 {
		return ctx, func() bool { return false }
	}
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	return serving, context.AfterFunc(ctx, func() {
		defer stop()
		if failureOf(ctx) == nil {
			n.node.Linger(limit)
		}
	})
}

// openAll opens the components, and stops at the first error. Each one registers with onClose, so
// that closeAll also undoes a partial start.
func (n *daemon) openAll(ctx context.Context, fail context.CancelCauseFunc) error {
	steps := []func() error{
		// A bad file or a port conflict must be detected before any data is touched.
		n.checkFormat,
		n.loadClientCerts,
		n.loadDeclared,
		n.listen,
		// From here on, health checks get a response and other requests wait for recovery.
		n.serveStartup,
		n.startWatchdog,
		n.openPort, // Raft reaches its peers through it
		n.announceListening,
		n.openObserver,
		func() error { return n.openMetastore(ctx, fail) },
		n.rejectMemberWithoutPeers, // before the engine stores anything
		n.openBroker,
		func() error { return n.openAuth(ctx) },
		n.openServer,
		func() error { return n.declareAlone(ctx) },
	}
	for _, open := range steps {
		if err := open(); err != nil {
			return err
		}
	}
	return nil
}

func (n *daemon) announceListening() error {
	if n.listening != nil {
		n.listening()
	}
	return nil
}

// endStartup passes the waiting requests from the startup servers to the node, and starts serving
// the auxiliary listeners.
func (n *daemon) endStartup() error {
	// First, because handOver interrupts every Accept on its listener.
	if n.opsStartup != nil {
		if err := n.opsStartup.handOver(n.server.OpsHandler()); err != nil {
			return err
		}
	}
	n.serveSide("metrics", n.listeners.metrics, n.server.OpsHandler())
	n.serveSide("pprof", n.listeners.pprof, n.server.CheckHost(profiler()))
	return n.startup.handOver(n.server)
}

// failureOf returns the error that cancelled ctx, or nil for a requested shutdown.
func failureOf(ctx context.Context) error {
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return nil
}

// serveStartup starts serving health checks while the node recovers.
func (n *daemon) serveStartup() error {
	n.startup = newStartupServer(n.listeners.main, n.clientCerts, n.config.HTTP.MaxHeaderBytes,
		n.startBlocker)
	n.onStop(n.startup.close)
	if ln := n.listeners.metrics; ln != nil {
		n.opsStartup = newStartupServer(ln, nil, n.config.HTTP.MaxHeaderBytes, n.startBlocker)
		n.onStop(n.opsStartup.close)
	}
	return nil
}

// startBlocker returns the reason why requests should stop waiting for startup, or nil. A member's
// start can depend on DNS and on its peers, and clients have other nodes to try.
func (n *daemon) startBlocker() error {
	switch {
	case n.watchdog.stalled.Load():
		return engine.ErrDiskStalled
	case n.recovered.Load():
		return n.meta.Ready()
	case !n.config.Cluster.SingleNode():
		return errors.New("it is contacting its peers and recovering its data")
	}
	return nil
}

// openObserver starts metrics, event logging and the console. It opens before the engine and
// closes after it, so that it sees every event.
func (n *daemon) openObserver() (err error) {
	n.observer, err = observe.New(observe.Config{Version: n.version, Config: metrics.Config{
		DataDir:        n.config.Storage.DataDir,
		CommitInterval: n.config.Storage.CommitInterval,
		TickInterval:   n.config.Storage.TickInterval,
		Logger:         n.logger,
		Node:           n.config.Cluster.NodeID,
		Started:        n.started,
		Raft:           n.raftStatus,
		AuthQueued:     n.authQueued,
		LogDropped:     n.logDropped,
		Stalled:        n.watchdog.stalled.Load,
		ClientCerts:    n.clientCerts,
		ClusterCerts:   n.certificates,
	}})
	if err != nil {
		return err
	}
	n.onClose("some traces were not exported", n.observer.Close)
	return nil
}

// openMetastore opens the metastore. If the metastore later stops with an error, fail shuts the
// node down.
func (n *daemon) openMetastore(ctx context.Context, fail context.CancelCauseFunc) error {
	// The metastore opens before the engine, and needs some space even if the disk is full.
	space.ReleaseReserve(n.config.Storage.DataDir, n.config.Storage.MinFree)

	c := n.raftConfig()
	c.Cancel = ctx.Done()
	c.OnStop = func(err error) { fail(fmt.Errorf("the metastore has stopped: %w", err)) }
	meta, err := metaraft.Open(n.config.Storage.DataDir, c)
	if err != nil {
		return n.openError(err)
	}
	n.meta = meta
	if n.port != nil {
		n.port.Verify(meta.VerifySession)
	}
	n.onClose("the metastore was not closed cleanly", meta.Close)
	return nil
}

// openAuth sets up authentication, if enabled, and creates the root user in a new data directory.
// In a new cluster it waits for a leader until ctx is cancelled.
func (n *daemon) openAuth(ctx context.Context) (err error) {
	if !n.config.Security.Enabled {
		return nil
	}
	if n.users, err = auth.New(n.meta, auth.Options{Cost: n.host.PasswordCost}); err != nil {
		return err
	}
	dir, err := vfs.OS{}.OpenRoot(n.config.Storage.DataDir, false)
	if err != nil {
		return n.openError(err)
	}
	defer dir.Close()

	given := string(n.config.Secrets.AdminPassword)
	seeded, err := n.users.SeedRoot(ctx, n.meta, dir, given, time.Now(), rand.Reader)
	name, _ := auth.Root(n.meta)
	switch {
	case err != nil:
		return fmt.Errorf("cannot create the first user: %w", err)
	case seeded == auth.RootFromFile:
		n.logger.Warn("created user "+name+" with a generated password; read it, then delete the file",
			"file", filepath.Join(n.displayDir, auth.PasswordFile))
	case seeded == auth.RootFromGiven:
		n.logger.Info("created user " + name + " with the password from NARAD_ADMIN_PASSWORD")
	case given != "":
		n.logger.Info("NARAD_ADMIN_PASSWORD has no effect because user " + name + " already exists")
	}
	return nil
}

func (n *daemon) openBroker() (err error) {
	if n.node, err = node.Open(n.config.Storage.DataDir, n.nodeOptions()); err != nil {
		return n.openError(err)
	}
	n.onClose("the data directory was not closed cleanly, so acked messages may be delivered again",
		n.node.Close)
	n.kept.start(n.searchKept)
	n.onStop(n.kept.stop)
	n.observePeers()
	n.observer.WatchRemotes(n.node.Remotes)
	n.observer.Metrics.WatchChildren(n.node.Fanout)
	n.observer.Start(n.node.Engine)
	n.recovered.Store(true)
	n.host.Opened(n.node)
	return nil
}

func (n *daemon) openServer() error {
	rules := n.brokerOptions()
	rules.Users = n.users
	rules.Keys = auth.NewKeys(auth.KeyOptions{
		Secret:         string(n.config.Secrets.ClusterSecret),
		PreviousSecret: string(n.config.Secrets.ClusterSecretPrevious),
		DataDir:        n.config.Storage.DataDir,
		SingleNode:     n.node.SingleNode(),
	})
	rules.Children = n.node.Fanout
	rules.Remotes = n.node.Remotes
	rules.Checker = schema.NewChecker(schema.CheckerOptions{
		Observer: n.observer.Metrics, Refused: n.observer.Metrics.Refused, CacheBytes: n.memory.schemas,
	})
	n.broker = broker.New(n.node, rules)

	o := n.serverOptions()
	if !n.node.SingleNode() {
		o.Cluster = n.node
	}
	n.server = server.New(n.broker, o)
	return nil
}

// onClose registers a function to run at shutdown. consequence describes what its failure means.
func (n *daemon) onClose(consequence string, closePart func() error) {
	n.closers = append(n.closers, closer{closePart, consequence})
}

// onStop is onClose for a function that cannot fail.
func (n *daemon) onStop(stop func()) {
	n.onClose("", func() error {
		stop()
		return nil
	})
}

// closeAll closes the components in reverse order, continuing after errors.
func (n *daemon) closeAll() (err error) {
	for len(n.closers) > 0 {
		c := n.closers[len(n.closers)-1]
		n.closers = n.closers[:len(n.closers)-1]
		if failed := c.close(); failed != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", c.consequence, failed))
		}
	}
	return err
}

// authQueued returns the number of logins awaiting verification.
func (n *daemon) authQueued() int {
	if n.users == nil {
		return 0
	}
	return n.users.Queued()
}

// raftStatus returns the metastore's state for metrics. It may be called before the metastore is
// open.
func (n *daemon) raftStatus() metrics.RaftStatus {
	if n.meta == nil {
		return metrics.RaftStatus{State: "shutdown"}
	}
	s := n.meta.Status()
	return metrics.RaftStatus{
		State:       s.State,
		Term:        s.Term,
		HasLeader:   s.HasLeader,
		LastContact: s.LastContact,
		Voters:      s.Voters,
		Nonvoters:   s.NonVoters,

		LastIndex:        s.LastLogIndex,
		CommitIndex:      s.CommitIndex,
		AppliedIndex:     s.AppliedIndex,
		FSMPending:       uint64(s.FSMPending),
		MetastoreBytes:   s.ReplicaBytes,
		MetastoreApplied: s.DurableIndex,

		ApplyStopped: s.Stopped != nil,
		ApplyStalled: s.ApplyStalled,
		ApplyErrors: map[string]uint64{
			"storage":            s.StorageErrors,
			"unknown_entry_type": s.UnknownEntries,
			"undecodable":        s.UndecodedEntries,
		},

		SnapshotBytes:    s.SnapshotBytes,
		SnapshotFailures: s.SnapshotFailures,
		SnapshotCount:    s.Snapshots,
		SnapshotSeconds:  s.SnapshotDuration.Seconds(),
	}
}
