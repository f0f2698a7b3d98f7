package config

import "time"

// Limits that several keys share.
const (
	year   = 365 * 24 * time.Hour
	yearMs = int64(year / time.Millisecond)
	capMax = 1 << 20 // for the leases and for the acks ahead of one partition
)

// settings lists all keys in the order in which they are documented and printed.
var settings = []setting{
	text("http.addr", "NARAD_HTTP_ADDR", func(c *Config) *string { return &c.HTTP.Addr },
		":7942", allowedAddr, isAddr).
		means("Address of the HTTP interface."),
	duration("http.read_timeout", "NARAD_HTTP_READ_TIMEOUT",
		func(c *Config) *time.Duration { return &c.HTTP.ReadTimeout },
		10*time.Second, time.Millisecond, 24*time.Hour, "").
		means("How long the client may take to send a request, including the body."),
	duration("http.write_timeout", "NARAD_HTTP_WRITE_TIMEOUT",
		func(c *Config) *time.Duration { return &c.HTTP.WriteTimeout },
		30*time.Second, time.Millisecond, 24*time.Hour, "").
		means("How long an answer may take, counted from the end of the request's headers. Must be " +
			"more than `http.max_consume_wait`."),
	duration("http.idle_timeout", "NARAD_HTTP_IDLE_TIMEOUT",
		func(c *Config) *time.Duration { return &c.HTTP.IdleTimeout },
		60*time.Second, time.Millisecond, 24*time.Hour, "").
		means("How long an idle connection stays open."),
	duration("http.shutdown_grace", "NARAD_HTTP_SHUTDOWN_GRACE",
		func(c *Config) *time.Duration { return &c.HTTP.ShutdownGrace },
		10*time.Second, time.Millisecond, time.Hour, "").
		means("How long the server waits for running requests when it stops. Must be at least " +
			"`http.max_consume_wait`."),
	duration("http.max_consume_wait", "NARAD_HTTP_MAX_CONSUME_WAIT",
		func(c *Config) *time.Duration { return &c.HTTP.MaxConsumeWait },
		10*time.Second, time.Millisecond, time.Hour, "30s").
		means("How long a consume may wait for a message."),
	number("http.max_header_bytes", "NARAD_HTTP_MAX_HEADER_BYTES",
		func(c *Config) *int { return &c.HTTP.MaxHeaderBytes }, 64<<10, 4096, 16<<20, "").
		means("Largest size of a request's first line and headers, in bytes."),
	number("http.max_connections", "NARAD_HTTP_MAX_CONNECTIONS",
		func(c *Config) *int { return &c.HTTP.MaxConnections }, 4096, 1, 1<<20, "no limit").
		means("Largest number of open connections. Further ones wait in the backlog of the " +
			"operating system."),
	boolean("http.direct", "NARAD_HTTP_DIRECT", func(c *Config) *bool { return &c.HTTP.Direct },
		true).
		means("Serve simple produces, consumes and acks without Go's `net/http`, which is faster. " +
			"If a client and the server disagree on HTTP, set it to `false` to see whether this " +
			"is the reason."),
	number("http.max_consume_in_flight_per_identity", "NARAD_HTTP_MAX_CONSUME_IN_FLIGHT_PER_IDENTITY",
		func(c *Config) *int { return &c.HTTP.MaxConsumes }, 1024, 1, 1<<20, "no limit").
		means("Largest number of concurrent consumes of one user, or of one address if security is " +
			"off. Further ones get 429."),
	number("http.max_produce_in_flight_per_identity", "NARAD_HTTP_MAX_PRODUCE_IN_FLIGHT_PER_IDENTITY",
		func(c *Config) *int { return &c.HTTP.MaxProduces }, 0, 1, 1<<20, "no limit").
		means("The same limit for produces."),
	number("http.max_batch_body_bytes_in_flight", "NARAD_HTTP_MAX_BATCH_BODY_BYTES_IN_FLIGHT",
		func(c *Config) *int64 { return &c.HTTP.MaxBatchBytes }, 256<<20, 1, 1<<40, "no limit").
		means("Memory of the node for batch bodies above 1 MiB, in bytes. If it is used up, further " +
			"batches get 503."),
	text("http.metrics_addr", "NARAD_HTTP_METRICS_ADDR",
		func(c *Config) *string { return &c.HTTP.MetricsAddr },
		"", allowedAddr+"; empty for none", isAddrOrEmpty).
		means("Separate address for `/metrics`, `/healthz` and `/readyz`, without credentials. " +
			"`http.addr` then no longer serves `/metrics`."),
	boolean("http.metrics_unauthenticated", "NARAD_HTTP_METRICS_UNAUTHENTICATED",
		func(c *Config) *bool { return &c.HTTP.MetricsOpen }, false).
		means("Serve `/metrics` on `http.addr` without credentials."),
	text("http.pprof_addr", "NARAD_HTTP_PPROF_ADDR",
		func(c *Config) *string { return &c.HTTP.PprofAddr },
		"", allowedAddr+"; empty for none", isAddrOrEmpty).
		means("Address of the Go profiler. It asks for no credentials, so use a loopback address."),

	text("cluster.node_id", "NARAD_NODE_ID", func(c *Config) *string { return &c.Cluster.NodeID },
		"", "1 to 255 characters of A-Z a-z 0-9 . _ -", isNodeID).
		means("Name of this node. Never change it for an existing data directory. Default: the name " +
			"of the host."),
	text("cluster.addr", "NARAD_CLUSTER_ADDR", func(c *Config) *string { return &c.Cluster.Addr },
		":7943", allowedAddr, isAddr).
		means("Address for the other nodes of a cluster. A node without peers does not listen on " +
			"it."),
	list("cluster.peers", "NARAD_CLUSTER_PEERS",
		func(c *Config) *[]string { return &c.Cluster.Peers },
		"", "three or more id@host:port, or none", isPeer).
		means("The nodes of the cluster, each with its `cluster.addr`. A node that is not in " +
			"the list joins them. See [cluster.md](cluster.md)."),
	text("cluster.advertise_addr", "NARAD_CLUSTER_ADVERTISE_ADDR",
		func(c *Config) *string { return &c.Cluster.AdvertiseAddr }, "",
		"a host:port that peers can dial; empty for the one of this node's entry in cluster.peers",
		func(s string) bool { return s == "" || isDialable(s) }).
		means("Address under which the other nodes reach this one."),
	list("cluster.initial_members", "NARAD_CLUSTER_INITIAL_MEMBERS",
		func(c *Config) *[]string { return &c.Cluster.InitialMembers },
		"", "names of nodes", isNodeID).
		means("The peers that found a new cluster; all others only join. Empty: all peers."),
	number("cluster.raft_snapshot_threshold", "NARAD_CLUSTER_RAFT_SNAPSHOT_THRESHOLD",
		func(c *Config) *int { return &c.Cluster.SnapshotThreshold }, 8192, 1, 1<<30, "").
		means("Number of metadata changes between two snapshots."),
	duration("cluster.raft_snapshot_interval", "NARAD_CLUSTER_RAFT_SNAPSHOT_INTERVAL",
		func(c *Config) *time.Duration { return &c.Cluster.SnapshotInterval },
		120*time.Second, 5*time.Millisecond, 24*time.Hour, "").
		means("How often the node checks whether a snapshot is due."),
	number("cluster.raft_trailing_logs", "NARAD_CLUSTER_RAFT_TRAILING_LOGS",
		func(c *Config) *int { return &c.Cluster.TrailingLogs }, 10240, 0, 1<<30, "").
		means("Number of metadata changes that stay in the log after a snapshot."),
	number("cluster.move_bytes_per_second", "NARAD_CLUSTER_MOVE_BYTES_PER_SECOND",
		func(c *Config) *int { return &c.Cluster.MoveRate }, 32<<20, 1<<16, 1<<30, "").
		means("Rate of all copies of moving partitions from and to this node."),

	text("storage.data_dir", "NARAD_DATA_DIR",
		func(c *Config) *string { return &c.Storage.DataDir },
		"data", "the path of a directory", func(s string) bool { return s != "" }).
		means("Directory for all data."),
	choice("storage.codec", "", func(c *Config) *string { return &c.Storage.Codec },
		"none", "zstd").
		means("Compression of new records in partition logs. Existing records stay readable."),
	choice("storage.compression_level", "",
		func(c *Config) *string { return &c.Storage.CompressionLevel },
		"fastest", "default", "better", "best").
		means("Compression level of zstd."),
	millis("storage.idle_log_eviction_ms", "",
		func(c *Config) *time.Duration { return &c.Storage.IdleEviction },
		1_800_000, 60_000, yearMs, "never").
		means("How long a partition is unused before the node closes its files."),
	millis("storage.cold_retention_walk_ms", "",
		func(c *Config) *time.Duration { return &c.Storage.ColdWalk },
		300_000, 60_000, yearMs, "never").
		means("How often the node checks closed partitions for records older than their retention. " +
			"Rounded to whole minutes."),
	millis("storage.consumer_offset_commit_interval_ms", "",
		func(c *Config) *time.Duration { return &c.Storage.CommitInterval }, 1000, 10, 60_000, "").
		means("How often the node syncs consumer state to disk. After a power loss, messages that " +
			"were acked in about the last interval are delivered again."),
	millis("storage.consumer_offset_writeout_interval_ms", "",
		func(c *Config) *time.Duration { return &c.Storage.WriteoutInterval }, 100, 10, 100, "").
		means("How often the node writes consumer state to the page cache. After a crash of the " +
			"process, messages that were acked in about the last interval are delivered again. If " +
			"`storage.consumer_offset_commit_interval_ms` is shorter, it applies here too."),
	number("storage.min_free_bytes", "NARAD_MIN_FREE_BYTES",
		func(c *Config) *int64 { return &c.Storage.MinFree },
		0, 1<<20, 1<<50, "a twentieth of the disk, at most 256 MiB").
		means("Free disk space below which the node answers produces with 503. They succeed again " +
			"as soon as there is more space."),
	millis("storage.stall_timeout_ms", "NARAD_STALL_TIMEOUT_MS",
		func(c *Config) *time.Duration { return &c.Storage.StallTimeout }, 5000, 1000, 600_000, "never").
		means("How long a disk operation may take before the node reports unready, refuses writes " +
			"and gives up leadership. Keep it below 15 s in a cluster."),
	boolean("storage.ingress_wal_prealloc", "",
		func(c *Config) *bool { return &c.Storage.WALPrealloc }, true).
		means("Create the files of the ingress log in advance. Produces become faster; up to 128 " +
			"MiB more disk space is used."),

	number("topic.default_partitions", "NARAD_TOPIC_DEFAULT_PARTITIONS",
		func(c *Config) *int { return &c.Topic.DefaultPartitions }, 3, 3, 108, "").
		means("Number of partitions of a new topic, unless the request sets it."),
	number("topic.max_partitions", "NARAD_TOPIC_MAX_PARTITIONS",
		func(c *Config) *int { return &c.Topic.MaxPartitions }, 108, 3, 108, "").
		means("Largest number of partitions of a topic."),
	number("topic.default_retention_age_ms", "NARAD_TOPIC_DEFAULT_RETENTION_AGE_MS",
		func(c *Config) *int64 { return &c.Topic.DefaultRetentionMs },
		604_800_000, 3_600_000, 100*yearMs, "for ever").
		means("How long a new topic keeps its messages, unless the request sets it."),
	number("topic.default_visibility_timeout_ms", "NARAD_TOPIC_DEFAULT_VISIBILITY_TIMEOUT_MS",
		func(c *Config) *int64 { return &c.Topic.DefaultVisibilityMs }, 30_000, 1, yearMs, "").
		means("How long a lease lasts in a new topic, unless the request sets it."),
	number("topic.default_max_in_flight_per_partition", "NARAD_TOPIC_DEFAULT_MAX_IN_FLIGHT_PER_PARTITION",
		func(c *Config) *int { return &c.Topic.DefaultMaxInFlight }, 1024, 1, capMax, "").
		means("Largest number of leases in each partition, unless the topic sets it."),
	number("topic.default_max_acked_ahead_per_partition", "NARAD_TOPIC_DEFAULT_MAX_ACKED_AHEAD_PER_PARTITION",
		func(c *Config) *int { return &c.Topic.DefaultMaxAckedAhead }, 1024, 1, capMax, "").
		means("Largest number of messages in each partition that may be acked above the first " +
			"unacked one, unless the topic sets it."),

	number("fanout.max_batch_records", "NARAD_FANOUT_MAX_BATCH_RECORDS",
		func(c *Config) *int { return &c.Fanout.MaxBatchRecords },
		4096, 1, 1<<20, "").
		means("Most records of a parent that are copied to a child in one step."),
	number("fanout.max_batch_bytes", "NARAD_FANOUT_MAX_BATCH_BYTES",
		func(c *Config) *int { return &c.Fanout.MaxBatchBytes },
		4<<20, 1, 1<<30, "").
		means("Such a step ends with the record that reaches this many bytes."),
	number("fanout.linger_ms", "NARAD_FANOUT_LINGER_MS",
		func(c *Config) *int { return &c.Fanout.LingerMs },
		25, 0, 60_000, "").
		means("Least time between two steps that are not full."),

	choiceOr("info", "log.level", "NARAD_LOG_LEVEL",
		func(c *Config) *string { return &c.Log.Level }, "debug", "info", "warn", "error").
		means("Lowest level of messages that appear in the log."),
	choice("log.format", "NARAD_LOG_FORMAT", func(c *Config) *string { return &c.Log.Format },
		"json", "text").
		means("Format of the log, which the server writes to standard error."),

	boolean("security.enabled", "NARAD_SECURITY_ENABLED",
		func(c *Config) *bool { return &c.Security.Enabled }, true).
		means("Require credentials and check the grants of users."),
	text("security.cluster_tls_cert_file", "NARAD_CLUSTER_TLS_CERT_FILE",
		func(c *Config) *string { return &c.Security.TLSCertFile },
		"", "the path of a file", nil).
		means("Certificate of this node for mutual TLS between nodes, in PEM."),
	text("security.cluster_tls_key_file", "NARAD_CLUSTER_TLS_KEY_FILE",
		func(c *Config) *string { return &c.Security.TLSKeyFile },
		"", "the path of a file", nil).
		means("Private key of that certificate."),
	text("security.cluster_tls_ca_file", "NARAD_CLUSTER_TLS_CA_FILE",
		func(c *Config) *string { return &c.Security.TLSCAFile },
		"", "the path of a file", nil).
		means("The authorities that issue the certificates of the nodes."),
	boolean("security.allow_plaintext_raft", "NARAD_SECURITY_ALLOW_PLAINTEXT_RAFT",
		func(c *Config) *bool { return &c.Security.AllowPlaintextRaft }, false).
		means("Has no effect: all connections between nodes use TLS."),
	boolean("security.allow_insecure_cluster", "NARAD_SECURITY_ALLOW_INSECURE_CLUSTER",
		func(c *Config) *bool { return &c.Security.AllowInsecureCluster }, false).
		means("Let a node with peers start without `NARAD_CLUSTER_SECRET`, if security is off."),
	boolean("security.allow_legacy_cluster_auth", "NARAD_SECURITY_ALLOW_LEGACY_CLUSTER_AUTH",
		func(c *Config) *bool { return &c.Security.AllowLegacyClusterAuth },
		false).
		means("Has no effect: the nodes have one way to prove the secret."),

	list("remotes.allowed_hosts", "NARAD_REMOTES_ALLOWED_HOSTS",
		func(c *Config) *[]string { return &c.Remotes.AllowedHosts },
		"", "names of hosts", notEmpty).
		means("Hosts that a [remote](remotes.md) may name; `*.domain` names many. Empty allows all."),
	list("remotes.allowed_ports", "NARAD_REMOTES_ALLOWED_PORTS",
		func(c *Config) *[]string { return &c.Remotes.AllowedPorts },
		"443", "ports from 1 to 65535", func(s string) bool { return isPort(s, 1) }).
		means("Ports that a remote may name."),
	list("remotes.allow_addresses", "NARAD_REMOTES_ALLOW_ADDRESSES",
		func(c *Config) *[]string { return &c.Remotes.AllowAddresses },
		"", "addresses or networks", func(s string) bool { return network(s).IsValid() }).
		means("Addresses that a remote may have although they are not public."),
	number("remotes.max_held_bytes", "NARAD_REMOTES_MAX_HELD_BYTES",
		func(c *Config) *int64 { return &c.Remotes.MaxHeldBytes },
		256<<20, 1<<20, 1<<40, "").
		means("Limit for the records that wait for remotes in memory."),
	boolean("remotes.api_hop_encrypted", "NARAD_REMOTES_API_HOP_ENCRYPTED",
		func(c *Config) *bool { return &c.Remotes.APIHopEncrypted }, false).
		means("Says that clients reach this node through TLS. Setting a remote's password needs it."),

	secret("NARAD_ADMIN_PASSWORD", func(c *Config) *Secret { return &c.Secrets.AdminPassword },
		"1 to 72 bytes", func(s string) bool { return len(s) <= 72 }).
		means("Password of the user `admin`. It is used only if the data directory has no users " +
			"yet."),
	secret("NARAD_CLUSTER_SECRET", func(c *Config) *Secret { return &c.Secrets.ClusterSecret },
		"any text", notEmpty).
		means("Secret that the nodes of a cluster share. A node with peers needs it."),
	secret("NARAD_CLUSTER_SECRET_PREVIOUS",
		func(c *Config) *Secret { return &c.Secrets.ClusterSecretPrevious }, "any text", notEmpty).
		means("The previous secret, while a new one is being introduced."),
}

// choiceOr is a choice whose default is not the first word.
func choiceOr(initial, key, env string, field func(*Config) *string, words ...string) setting {
	s := choice(key, env, field, words...)
	s.initial = initial
	return s
}

func notEmpty(s string) bool { return s != "" }

// constants maps keys to internal constants. Load refuses a file with such a key, also with the
// suffix "_ms".
var constants = map[string]string{
	"storage.fsync_mode":                "batched",
	"storage.flush_bytes":               "1 MiB",
	"storage.flush_records":             "1000",
	"storage.flush_interval":            "100 ms",
	"storage.sync_interval":             "1000 ms",
	"storage.sync_bytes":                "8 MiB",
	"storage.segment_bytes":             "64 MiB",
	"storage.retention_check":           "60 s",
	"storage.retention_check_interval":  "60 s",
	"storage.ingress_wal_sync_interval": "10 ms",
}

// inert lists keys of older releases that are accepted but have no effect.
var inert = map[string]bool{"storage.high_watermark_sync_interval_ms": true}

// foreign lists environment variables that belong to the command line or to tests. The server
// ignores them without a warning.
var foreign = map[string]bool{
	"NARAD_ADDR": true, "NARAD_USER": true, "NARAD_PASS": true, "NARAD_CONFIG_DIR": true,
	"NARAD_KILLS": true, "NARAD_TEST_SIZE": true, "NARAD_BINARY": true, "NARAD_CONFORMANCE_URL": true,
}
