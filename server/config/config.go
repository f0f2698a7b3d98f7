package config

import (
	"net/netip"
	"time"
)

// Config is the complete configuration of a node. [Load] returns one in which every field is set.
type Config struct {
	HTTP     HTTP
	SQS      SQS
	Cluster  Cluster
	Storage  Storage
	Topic    Topic
	Fanout   Fanout
	Log      Log
	Security Security
	Remotes  Remotes
	Secrets  Secrets
}

// HTTP configures the HTTP interface.
type HTTP struct {
	Addr           string // host:port; an empty host means all interfaces
	ReadTimeout    time.Duration
	WriteTimeout   time.Duration // longer than MaxConsumeWait
	IdleTimeout    time.Duration
	ShutdownGrace  time.Duration // at least MaxConsumeWait
	MaxConsumeWait time.Duration // 0: MaxWait
	MaxHeaderBytes int
	MaxConnections int    // 0: no limit
	Direct         bool   // serve simple requests without net/http, which is faster
	MaxConsumes    int    // concurrent consumes per user or address; 0: no limit
	MaxProduces    int    // concurrent produces per user or address; 0: no limit
	MaxBatchBytes  int64  // node-wide budget for batch bodies over 1 MiB; 0: no limit
	MetricsAddr    string // separate listener for /metrics and health checks; empty: none
	MetricsOpen    bool   // serve /metrics on Addr without credentials
	PprofAddr      string // pprof listener; empty: none

	TLSCertFile, TLSKeyFile string // both empty: plain HTTP

	MetricsUsers   []string // who may read /metrics on Addr besides admins
	TrustedProxies []string // addresses and CIDR blocks
	AllowedHosts   []string // public host names that clients may use if security is off
}

// Scheme returns the URL scheme of Addr.
func (h HTTP) Scheme() string {
	if h.TLSCertFile != "" {
		return "https"
	}
	return "http"
}

// SQS configures the listener for SQS clients. It shares the certificate, the timeouts and the
// limits of [HTTP].
type SQS struct {
	Addr      string // host:port; empty: none
	PublicURL string // scheme and host of queue URLs; empty: those of each request
	Replicas  int    // copies of each message in a new queue: 1 or 3

	EncryptedVolumes bool // the operator's word that the data directories are encrypted
}

// Cluster configures this node and its peers.
type Cluster struct {
	NodeID            string
	Addr              string
	Peers             []string // id@host:port
	AdvertiseAddr     string
	InitialMembers    []string
	SnapshotThreshold int           // Raft log entries between snapshots
	SnapshotInterval  time.Duration // how often the threshold is checked
	TrailingLogs      int           // Raft log entries kept after a snapshot
	MoveRate          int           // bytes per second
	StopWait          time.Duration // for a majority of replicas without this node; 0: do not wait
	AutoReplace       bool          // an empty data directory needs no "narad cluster replace"
}

// Storage configures the data directory and how the engine uses it.
type Storage struct {
	DataDir          string
	Codec            string        // "none" or "zstd"
	CompressionLevel string        // "fastest", "default", "better" or "best"
	IdleEviction     time.Duration // close a partition's files after this long unused; 0: never
	// ColdWalk is how often closed partitions are checked for old records. 0: never.
	ColdWalk time.Duration
	// ScrubInterval is how often all stored messages are read. 0: only on request.
	ScrubInterval  time.Duration
	ScrubRate      int64         // bytes per second
	CommitInterval time.Duration // how often consumer state is synced to disk
	// TickInterval is how often consumer state is written to the page cache. If CommitInterval
	// is shorter, it applies instead.
	TickInterval  time.Duration
	WALPrealloc   bool          // preallocate WAL segments
	MinFree       int64         // free space floor in bytes; 0: the engine's default
	StallTimeout  time.Duration // 0 disables stall detection
	LedgerEntries int           // 0: derived from the memory limit
}

// Topic holds the defaults and limits for new topics.
type Topic struct {
	DefaultPartitions    int
	MaxPartitions        int
	DefaultRetentionMs   int64 // 0: forever
	DefaultVisibilityMs  int64
	DefaultMaxInFlight   int
	DefaultMaxAckedAhead int
	DefaultMaxSizeBytes  int64  // 0: no limit
	File                 string // of declared topics; empty for none
}

// Fanout configures how messages are copied from parent topics to their children.
type Fanout struct {
	MaxBatchRecords int
	MaxBatchBytes   int
	LingerMs        int
}

// Log configures logging.
type Log struct {
	Level  string // "debug", "info", "warn" or "error"
	Format string // "json" or "text"
}

// Security configures authentication and TLS between nodes.
type Security struct {
	Enabled              bool
	TLSCertFile          string
	TLSKeyFile           string
	TLSCAFile            string
	TLSOptional          bool
	AllowInsecureCluster bool
}

// Remotes restricts the remote clusters that this one may copy messages to.
type Remotes struct {
	AllowedHosts    []string
	AllowedPorts    []string
	AllowAddresses  []string
	MaxHeldBytes    int64
	APIHopEncrypted bool
}

// Secrets can only be set in the environment. They are never printed.
type Secrets struct {
	AdminPassword         Secret
	ClusterSecret         Secret
	ClusterSecretPrevious Secret
}

// Secret is a string that fmt does not reveal.
type Secret string

// String returns "(set)" or "(not set)", not the secret.
func (s Secret) String() string {
	if s == "" {
		return "(not set)"
	}
	return "(set)"
}

// GoString returns the same as String, so that %#v does not print the secret either.
func (s Secret) GoString() string { return s.String() }

// Networks returns AllowAddresses as prefixes. A bare address becomes a single-host prefix.
func (r Remotes) Networks() []netip.Prefix { return networks(r.AllowAddresses) }

// Proxies returns TrustedProxies as prefixes.
func (h HTTP) Proxies() []netip.Prefix { return networks(h.TrustedProxies) }

func networks(texts []string) (all []netip.Prefix) {
	for _, text := range texts {
		all = append(all, network(text))
	}
	return all
}

// network returns an invalid prefix if text is neither an address nor a CIDR block.
func network(text string) netip.Prefix {
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(addr, addr.BitLen())
	}
	prefix, _ := netip.ParsePrefix(text)
	return prefix
}
