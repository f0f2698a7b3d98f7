package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"path/filepath"
	"sync/atomic"
	"time"

	"narad/cluster/node"
	"narad/cmd/narad/internal/config"
	"narad/cmd/narad/internal/observe"
	"narad/engine"
	"narad/env/vfs"
	"narad/internal/auth"
	"narad/internal/metastore/raft"
	"narad/internal/record"
	"narad/internal/schema"
	"narad/internal/transport/tcp"
	"narad/server"
)

// daemon is one server, from its start to its stop. The method run opens its parts in order and
// closes them in reverse, so that no part outlives another one that it uses.
type daemon struct {
	config     *config.Loaded
	shownDir   string // the data directory as written by the user, for logs and errors
	logger     *slog.Logger
	logDropped func() uint64 // number of log lines that were dropped
	version    string
	started    time.Time
	memory     memoryShares

	listeners    struct{ main, peers, metrics, pprof net.Listener }
	opening      *opening
	opsOpening   *opening // nil without a metrics listener
	watchdog     watchdog
	port         *tcp.Port         // nil on a lone node
	certificates *tcp.Certificates // nil: no mutual TLS
	observer     *observe.Observer
	meta         *raft.Store
	users        *auth.Authenticator // nil: security is off
	broker       *node.Node
	server       *server.Server
	closers      []closer
	recovered    atomic.Bool // meta and broker are open
}

// closer closes a part of the node.
type closer struct {
	close   func() error
	trouble string // consequence of a failed close, for the error text
}

// run runs the node until ctx ends. It opens the listeners first, so that a port in use is found
// before the data is touched. Then it recovers the data, serves requests, stops, and closes the
// data. Requests that arrive during the recovery wait for its end.
func (n *daemon) run(ctx context.Context) (err error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	defer func() { err = errors.Join(err, n.closeAll()) }()
	n.memory = n.limitMemory()
	openMetastore := func() error { return n.openMetastore(ctx, fail) }
	openAuth := func() error { return n.openAuth(ctx) }
	for _, open := range []func() error{
		n.listen, n.beginOpening, n.startWatchdog, n.openPort, n.openObserver, openMetastore,
		n.refuseLoneMember, n.openBroker, openAuth, n.openServer,
	} {
		if err := open(); errors.Is(err, context.Canceled) {
			return failureOf(ctx)
		} else if err != nil {
			return err
		}
	}
	if n.opsOpening != nil {
		if err := n.opsOpening.handOver(n.server.OpsHandler()); err != nil {
			return err
		}
	}
	n.serveSide("metrics", n.listeners.metrics, n.server.OpsHandler())
	n.serveSide("pprof", n.listeners.pprof, profiler())
	if err := n.opening.handOver(n.server); err != nil {
		return err
	}
	addr := n.listeners.main.Addr().String()
	n.logger.Info("serving", "addr", addr, "status_page", statusPage(addr), "data_dir", n.shownDir,
		"node", n.config.Cluster.NodeID, "security", n.config.Security.Enabled, "version", n.version)
	context.AfterFunc(ctx, n.broker.Hurry)
	err = n.server.Serve(ctx, n.listeners.main)
	n.opening.close() // its last requests still use the other parts
	n.logger.Info("stopping")
	return errors.Join(err, failureOf(ctx))
}

// failureOf returns the error that has ended ctx. A signal is none.
func failureOf(ctx context.Context) error {
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return nil
}

// statusPage returns the URL of the status page for a browser on this machine. If the server
// listens on all addresses, the URL has the host localhost.
func statusPage(addr string) string {
	if ap, err := netip.ParseAddrPort(addr); err == nil && ap.Addr().IsUnspecified() {
		addr = fmt.Sprintf("localhost:%d", ap.Port())
	}
	return "http://" + addr + "/status"
}

// beginOpening answers health checks while the node is not open yet.
func (n *daemon) beginOpening() error {
	n.opening = newOpening(n.listeners.main, n.config.HTTP.MaxHeaderBytes, n.startBlocker)
	n.onClose("", n.opening.close)
	if ln := n.listeners.metrics; ln != nil {
		n.opsOpening = newOpening(ln, n.config.HTTP.MaxHeaderBytes, n.startBlocker)
		n.onClose("", n.opsOpening.close)
	}
	return nil
}

// startBlocker returns why requests should not wait for the start any longer, or nil. A member's
// start can depend on DNS and on its peers, and clients have other nodes to try.
func (n *daemon) startBlocker() error {
	switch {
	case n.watchdog.stalled.Load():
		return engine.ErrDiskStalled
	case n.recovered.Load():
		return n.meta.Ready()
	case !n.config.Cluster.Lone():
		return errors.New("it is contacting its peers and recovering its data")
	}
	return nil
}

// openObserver starts metrics, the log of events and the status page. It opens before the engine
// and closes after it, so that it gets every event.
func (n *daemon) openObserver() (err error) {
	n.observer, err = observe.New(observe.Config{
		DataDir: n.config.Storage.DataDir, CommitInterval: n.config.Storage.CommitInterval,
		WriteoutInterval: n.config.Storage.WriteoutInterval, Logger: n.logger,
		Version: n.version, Node: n.config.Cluster.NodeID, Started: n.started,
		Raft: n.raftStatus, AuthQueued: n.authQueued, LogDropped: n.logDropped,
		Stalled: n.watchdog.stalled.Load,
	})
	if err != nil {
		return err
	}
	n.onClose("some traces were not exported", n.observer.Close)
	return nil
}

// openMetastore opens the store of topics and users. If the metastore stops because of an error, it
// calls fail, which ends the node.
func (n *daemon) openMetastore(ctx context.Context, fail context.CancelCauseFunc) error {
	engine.ReleaseReserve(n.config.Storage.DataDir, n.config.Storage.MinFree)
	c := n.raftConfig()
	c.Cancel = ctx.Done()
	c.OnStop = func(err error) { fail(fmt.Errorf("the metastore has stopped: %w", err)) }
	meta, err := raft.Open(n.config.Storage.DataDir, c)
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

// openAuth turns on security if the configuration enables it, and creates the first user of a new
// data directory. In a new cluster it waits for a leader, until ctx ends.
func (n *daemon) openAuth(ctx context.Context) (err error) {
	if !n.config.Security.Enabled {
		return nil
	}
	if n.users, err = auth.New(n.meta, auth.Options{}); err != nil {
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
		n.logger.Warn("created the user "+name+" with a generated password; read the password, "+
			"then delete the file",
			"file", filepath.Join(n.shownDir, auth.PasswordFile))
	case seeded == auth.RootFromGiven:
		n.logger.Info("created the user " + name + " with the password in NARAD_ADMIN_PASSWORD")
	case given != "":
		n.logger.Info("NARAD_ADMIN_PASSWORD has no effect because the user " + name + " exists")
	}
	return nil
}

func (n *daemon) openBroker() (err error) {
	if n.broker, err = node.Open(n.config.Storage.DataDir, n.nodeOptions()); err != nil {
		return n.openError(err)
	}
	n.onClose("the data directory was not closed cleanly, so acked messages may be delivered again",
		n.broker.Close)
	n.observePeers()
	n.observer.WatchRemotes(n.broker.Remotes)
	n.observer.WatchChildren(n.broker.Fanout)
	n.observer.Start(n.broker.Engine)
	n.recovered.Store(true)
	return nil
}

func (n *daemon) openServer() error {
	o := n.serverOptions()
	o.Children, o.Remotes = n.broker.Fanout, n.broker.Remotes
	checker := schema.NewChecker(schema.CheckerOptions{Observer: n.observer})
	o.Schemas = server.NewSchemas(n.broker.Metastore(), checker) // a change waits for the peers
	if n.users != nil {
		o.Auth = server.NewAuth(n.users)
	}
	if !n.broker.Lone() {
		o.Cluster = n.broker
	}
	n.server = server.New(n.broker, o)
	return nil
}

// onClose registers a function that closes a part at the end. If it fails, trouble explains the
// consequence.
func (n *daemon) onClose(trouble string, closePart func() error) {
	n.closers = append(n.closers, closer{closePart, trouble})
}

// closeAll closes all open parts in reverse order. It continues after a failure.
func (n *daemon) closeAll() (err error) {
	for len(n.closers) > 0 {
		c := n.closers[len(n.closers)-1]
		n.closers = n.closers[:len(n.closers)-1]
		if failed := c.close(); failed != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", c.trouble, failed))
		}
	}
	return err
}

// levels maps names to levels of compression.
var levels = map[string]record.Level{
	"fastest": record.LevelFastest, "default": record.LevelDefault,
	"better": record.LevelBetter, "best": record.LevelBest,
}

// codecs maps names to codecs.
var codecs = map[string]record.Codec{"none": record.CodecNone, "zstd": record.CodecZstd}

// engineOptions returns the engine's options from the configuration.
func (n *daemon) engineOptions() engine.Options {
	s := n.config.Storage
	return engine.Options{
		Metastore:             n.meta,
		CommitInterval:        s.CommitInterval,
		WriteoutInterval:      s.WriteoutInterval,
		WALPreallocate:        s.WALPrealloc,
		MinFreeBytes:          s.MinFree,
		Stalled:               n.watchdog.stalled.Load,
		IdleAfter:             orNever(s.IdleEviction),
		ColdRetentionInterval: orNever(s.ColdWalk),
		CompressionLevel:      levels[s.CompressionLevel],
		DispatchBytes:         n.memory.dispatch,
		CacheBytes:            n.memory.cache,
		Codec:                 codecs[s.Codec],
		Listener:              n.observer.Listen,
		Coarse:                n.observer.Coarse(),
		Tally:                 n.observer.Tally(),
		SharedReads:           true,
	}
}

// orNever converts an interval for the engine: 0 means "never" in the configuration, but "default"
// in the engine's options.
func orNever(d time.Duration) time.Duration {
	const never = 100 * 365 * 24 * time.Hour
	if d == 0 {
		return never
	}
	return d
}

// serverOptions returns the server's options from the configuration and the parts of the node.
func (n *daemon) serverOptions() server.Options {
	h, t := n.config.HTTP, n.config.Topic
	return server.Options{
		MaxConsumeWait:         h.ConsumeWait(),
		DefaultPartitions:      t.DefaultPartitions,
		MaxPartitions:          t.MaxPartitions,
		DefaultRetentionMs:     orNegative(t.DefaultRetentionMs),
		DefaultVisibility:      time.Duration(t.DefaultVisibilityMs) * time.Millisecond,
		DefaultMaxInFlight:     t.DefaultMaxInFlight,
		DefaultMaxAckedAhead:   t.DefaultMaxAckedAhead,
		NodeID:                 n.config.Cluster.NodeID,
		NodeAddr:               n.config.Cluster.Addr,
		MaxConsumesPerIdentity: orNegative(h.MaxConsumes),
		MaxProducesPerIdentity: orNegative(h.MaxProduces),
		MaxBatchBodyBytes:      orNegative(h.MaxBatchBytes),
		MemoryBytes:            n.memory.bodies,
		MaxHeaderBytes:         h.MaxHeaderBytes,
		MaxConnections:         orUnlimited(h.MaxConnections),
		NoDirect:               !h.Direct,
		ReadTimeout:            h.ReadTimeout,
		WriteTimeout:           h.WriteTimeout,
		IdleTimeout:            h.IdleTimeout,
		Grace:                  h.ShutdownGrace,
		Observer:               n.observer,
		Metrics:                n.observer.Handler(),
		MetricsOpen:            h.MetricsOpen,
		MetricsAway:            h.MetricsAddr != "",
		StatusPage:             n.observer.ServeStatus,
		Logger:                 n.logger,
	}
}

// orNegative converts a limit for the server: "no limit" is 0 in the configuration, but negative in
// the server's options.
func orNegative[T int | int64](limit T) T {
	if limit == 0 {
		return -1
	}
	return limit
}

// orUnlimited converts a limit, where 0 means "no limit", to a very large number.
func orUnlimited(limit int) int {
	if limit == 0 {
		return math.MaxInt32
	}
	return limit
}

// authQueued returns the number of logins that wait for their verification, for the metrics.
func (n *daemon) authQueued() int {
	if n.users == nil {
		return 0
	}
	return n.users.Queued()
}

// raftStatus returns the state of the metastore for the metrics. The observer may ask before the
// metastore is open.
func (n *daemon) raftStatus() observe.RaftStatus {
	if n.meta == nil {
		return observe.RaftStatus{State: "shutdown"}
	}
	s := n.meta.Status()
	return observe.RaftStatus{
		State: s.State, Term: s.Term, HasLeader: s.HasLeader, LastContact: s.LastContact,
		Voters: s.Voters, Nonvoters: s.NonVoters,
		LastIndex: s.LastLogIndex, CommitIndex: s.CommitIndex, AppliedIndex: s.AppliedIndex,
		FSMPending: uint64(s.FSMPending), MetastoreBytes: s.ReplicaBytes, MetastoreApplied: s.DurableIndex,
		ApplyStopped: s.Stopped != nil, ApplyStalled: s.ApplyStalled,
		ApplyErrors: map[string]uint64{
			"storage": s.StorageErrors, "unknown_entry_type": s.UnknownEntries, "undecodable": s.UndecodedEntries,
		},
		SnapshotBytes: s.SnapshotBytes, SnapshotFailures: s.SnapshotFailures, SnapshotCount: s.Snapshots,
		SnapshotSeconds: s.SnapshotDurations.Seconds(),
	}
}

// serveSide serves a handler on a separate listener until the node stops. If ln is nil, it does
// nothing.
func (n *daemon) serveSide(name string, ln net.Listener, h http.Handler) {
	if ln == nil {
		return
	}
	n.logger.Info("listening", "listener", name, "addr", ln.Addr().String())
	web := &http.Server{
		Handler: h, ReadHeaderTimeout: 5 * time.Second, IdleTimeout: time.Minute,
		ErrorLog: slog.NewLogLogger(n.logger.Handler(), slog.LevelDebug),
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := web.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			n.logger.Error("a listener failed", "addr", ln.Addr().String(), "error", err)
		}
	}()
	n.onClose("", func() error { web.Close(); <-done; return nil })
}

// profiler returns the handler of the Go profiler.
func profiler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	return mux
}
