package daemon

import (
	"cmp"
	"math"
	"time"

	"narad/engine"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/server"
	"narad/server/broker"
	"narad/server/config"
	"narad/server/internal/httpfront"
	"narad/server/sqs"
)

// This file converts the configuration into the options of the components.

var levels = map[string]record.Level{
	"fastest": record.LevelFastest, "default": record.LevelDefault,
	"better": record.LevelBetter, "best": record.LevelBest,
}

var codecs = map[string]record.Codec{"none": record.CodecNone, "zstd": record.CodecZstd}

// listenToEngine is the engine's listener.
func (n *daemon) listenToEngine(v engine.Event) {
	n.observer.Listen(v)
	n.kept.listen(v)
}

// engineOptions returns the engine's options from the configuration.
func (n *daemon) engineOptions() engine.Options {
	s := n.config.Storage
	o := engine.Options{
		Env:                   n.host.Env,
		CommitInterval:        s.CommitInterval,
		TickInterval:          s.TickInterval,
		WALPreallocate:        s.WALPrealloc,
		MinFreeBytes:          s.MinFree,
		Stalled:               n.watchdog.stalled.Load,
		IdleAfter:             orNever(s.IdleEviction),
		ColdRetentionInterval: orNever(s.ColdWalk),
		ScrubInterval:         orNever(s.ScrubInterval),
		ScrubBytesPerSecond:   s.ScrubRate,
		CompressionLevel:      levels[s.CompressionLevel],
		DispatchBytes:         n.memory.dispatch,
		CacheBytes:            n.memory.cache,
		LedgerEntries:         cmp.Or(s.LedgerEntries, n.memory.ledger),
		DedupEntries:          n.memory.dedup,
		Codec:                 codecs[s.Codec],
		Listener:              n.listenToEngine,
		Coarse:                n.observer.Coarse(),
		Counters:              n.observer.Counters(),
		SharedReads:           true,
	}
	o.Metastore = n.meta
	return o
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

// brokerOptions returns the limits and the observers that all fronts share.
func (n *daemon) brokerOptions() broker.Options {
	h := n.config.HTTP
	connections := min(h.MaxConnections, cmp.Or(n.memory.connections, h.MaxConnections))
	return broker.Options{
		Topics:                 topicDefaults(n.config),
		MaxConsumesPerIdentity: orNegative(h.MaxConsumes),
		MaxProducesPerIdentity: orNegative(h.MaxProduces),
		MaxBatchBodyBytes:      orNegative(h.MaxBatchBytes),
		MemoryBytes:            n.memory.bodies,
		MaxConnections:         orUnlimited(connections),
		OpenFiles:              vfs.OS{}.OpenFileLimit,
		Observer:               n.observer.Metrics,
		Logger:                 n.logger,
	}
}

func topicDefaults(c *config.Loaded) broker.TopicDefaults {
	t := c.Topic
	return broker.TopicDefaults{
		Partitions:    t.DefaultPartitions,
		MaxPartitions: t.MaxPartitions,
		RetentionMs:   orNegative(t.DefaultRetentionMs),
		Visibility:    time.Duration(t.DefaultVisibilityMs) * time.Millisecond,
		MaxInFlight:   t.DefaultMaxInFlight,
		MaxAckedAhead: t.DefaultMaxAckedAhead,
		MaxSizeBytes:  t.DefaultMaxSizeBytes,
	}
}

// listenerOptions returns what the HTTP and SQS listeners have in common.
func (n *daemon) listenerOptions() httpfront.Options {
	h := n.config.HTTP
	return httpfront.Options{
		TLS:            n.clientCerts,
		TrustedProxies: h.Proxies(),
		MaxHeaderBytes: h.MaxHeaderBytes,
		ReadTimeout:    h.ReadTimeout,
		WriteTimeout:   h.WriteTimeout,
		IdleTimeout:    h.IdleTimeout,
		Grace:          h.ShutdownGrace,
	}
}

// serverOptions returns the HTTP server's options.
func (n *daemon) serverOptions() server.Options {
	h := n.config.HTTP
	return server.Options{
		MaxConsumeWait: h.ConsumeWait(),
		NodeID:         n.config.Cluster.NodeID,
		NodeAddr:       n.config.Cluster.Addr,
		Listener:       n.listenerOptions(),
		AllowedHosts:   n.config.OwnHosts(),
		MetricsUsers:   h.MetricsUsers,
		NoDirect:       !h.Direct,
		Metrics:        n.observer.Metrics.Handler(),
		MetricsOpen:    h.MetricsOpen,
		MetricsAway:    h.MetricsAddr != "",
		QueueReplicas:  n.config.SQS.Replicas,
		OneCopy:        n.config.OneCopy,
		Ready:          n.awaitsDeclared,
		StatusPage:     n.observer.Console.ServeStatus,
	}
}

// sqsOptions returns the options of the SQS listener.
func (n *daemon) sqsOptions() sqs.Options {
	return sqs.Options{
		Listener:     n.listenerOptions(),
		NoDirect:     !n.config.HTTP.Direct,
		AllowedHosts: n.config.OwnHosts(),
		PublicURL:    n.config.SQS.PublicURL,
		Replicas:     n.config.SQS.Replicas,

		EncryptedVolumes: n.config.SQS.EncryptedVolumes,
		Development:      n.config.Development,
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
