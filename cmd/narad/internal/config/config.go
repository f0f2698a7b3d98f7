package config

import "time"

// Config is the complete configuration of a node. [Load] returns one in which every field is set.
type Config struct {
	HTTP     HTTP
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
	Addr           string // host:port; an empty host means every address of the machine
	ReadTimeout    time.Duration
	WriteTimeout   time.Duration // longer than MaxConsumeWait
	IdleTimeout    time.Duration
	ShutdownGrace  time.Duration // at least MaxConsumeWait
	MaxConsumeWait time.Duration // 0: MaxWait
	MaxHeaderBytes int
	MaxConnections int    // 0: no limit
	Direct         bool   // serve simple requests without net/http, which is faster
	MaxConsumes    int    // concurrent consumes of one user or address; 0: no limit
	MaxProduces    int    // concurrent produces of one user or address; 0: no limit
	MaxBatchBytes  int64  // memory of the node for batch bodies above 1 MiB; 0: no limit
	MetricsAddr    string // separate address of /metrics and the health checks; empty: none
	MetricsOpen    bool   // serve /metrics on Addr without credentials
	PprofAddr      string // address of the Go profiler; empty: none
}

// Cluster configures this node and its peers.
type Cluster struct {
	NodeID            string
	Addr              string
	Peers             []string // id@host:port
	AdvertiseAddr     string
	InitialMembers    []string
	SnapshotThreshold int           // entries of the Raft log between two snapshots
	SnapshotInterval  time.Duration // time between two checks of the threshold
	TrailingLogs      int           // entries that stay in the Raft log after a snapshot
	MoveRate          int           // bytes a second
}

// Storage configures the data directory and how the engine uses it.
type Storage struct {
	DataDir          string
	Codec            string        // "none" or "zstd"
	CompressionLevel string        // "fastest", "default", "better" or "best"
	IdleEviction     time.Duration // close the files of a partition unused for this long; 0: never
	// ColdWalk is how often closed partitions are checked for old records. 0: never.
	ColdWalk       time.Duration
	CommitInterval time.Duration // how often consumer state is synced to disk
	// WriteoutInterval is how often consumer state is written to the page cache. If CommitInterval
	// is shorter, it applies instead.
	WriteoutInterval time.Duration
	WALPrealloc      bool          // create the files of the ingress log in advance
	MinFree          int64         // smallest free disk space in bytes; 0: the default of the engine
	StallTimeout     time.Duration // 0 disables stall detection
}

// Topic has the defaults and limits for new topics.
type Topic struct {
	DefaultPartitions    int
	MaxPartitions        int
	DefaultRetentionMs   int64 // 0: for ever
	DefaultVisibilityMs  int64
	DefaultMaxInFlight   int
	DefaultMaxAckedAhead int
}

// Fanout configures how messages are copied from parent topics to their children.
type Fanout struct {
	MaxBatchRecords int
	MaxBatchBytes   int
	LingerMs        int
}

// Log configures the log of the node.
type Log struct {
	Level  string // "debug", "info", "warn" or "error"
	Format string // "json" or "text"
}

// Security configures users and the encryption between nodes.
type Security struct {
	Enabled                bool
	TLSCertFile            string
	TLSKeyFile             string
	TLSCAFile              string
	AllowPlaintextRaft     bool
	AllowInsecureCluster   bool
	AllowLegacyClusterAuth bool
}

// Remotes limits the other clusters to which this one may copy messages.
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

// Secret is a text that fmt does not print.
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
