package inspect

import (
	"narad/engine/topicdir"
	"narad/internal/base"
	"narad/internal/metastore"
)

// ReportVersion is the version of the report's schema. Adding fields does not change it.
const ReportVersion = 1

// Report is the result for a path. Its JSON form is documented, and stable within ReportVersion.
type Report struct {
	Version  int    `json:"version"`
	Path     string `json:"path"`
	Verified bool   `json:"verified"` // Options.Verify was set
	Locked   bool   `json:"locked"`   // the data directory's lock was held
	// Complete is set if every checksum was verified, not just the frame headers.
	Complete bool      `json:"complete"`
	Outcome  Outcome   `json:"outcome"`
	Totals   Totals    `json:"totals"`
	Findings []Finding `json:"findings"`
	Root     *Node     `json:"root"`
	// Topics has the metastore's topics by name, under Options.ForRepair and if it is readable.
	Topics map[string]metastore.Topic `json:"-"`
}

// Outcome summarizes a report.
type Outcome string

// The outcomes, and the exit status of the command for each.
const (
	Clean      Outcome = "clean"      // 0: no damage; there may be notes and warnings
	Damaged    Outcome = "damaged"    // 1
	Unreadable Outcome = "unreadable" // 2: no damage found, but some file could not be read
)

// Totals counts files and findings.
type Totals struct {
	Files    int   `json:"files"`
	Bytes    int64 `json:"bytes"`
	Damage   int   `json:"damage"`
	Unread   int   `json:"unread"`
	Warnings int   `json:"warnings"`
	Notes    int   `json:"notes"`
}

// Severity ranks a finding.
type Severity string

// The severities, worst first.
const (
	SeverityDamage  Severity = "damage"
	SeverityUnread  Severity = "unread"
	SeverityWarning Severity = "warning"
	SeverityNote    Severity = "note"
)

// rank orders severities. The worst has the highest rank, and no severity has 0.
func (s Severity) rank() int {
	switch s {
	case SeverityDamage:
		return 4
	case SeverityUnread:
		return 3
	case SeverityWarning:
		return 2
	case SeverityNote:
		return 1
	}
	return 0
}

// Finding is a problem or observation at one location.
type Finding struct {
	Severity Severity `json:"severity"`
	File     string   `json:"file"`             // relative to Report.Path; "." is the path itself
	Offset   int64    `json:"offset"`           // byte offset; -1 for the whole file
	Length   int64    `json:"length,omitempty"` // in bytes; 0 if unknown
	Code     string   `json:"code"`             // machine-readable kind
	What     string   `json:"what"`             // the problem
	// Effect is the consequence for messages and for the next start.
	Effect string `json:"effect"`
	Advice string `json:"advice,omitempty"` // advice for the operator, if any
	Repair Repair `json:"-"`                // set if the advice is to run "narad repair"
}

// Kind is the kind of a file or directory.
type Kind string

// The kinds.
const (
	KindDataDir      Kind = "data_directory"
	KindTopicsDir    Kind = "topics_directory"
	KindTopicDir     Kind = "topic_directory"
	KindStaleDir     Kind = "stale_topic_directory"
	KindKeptDir      Kind = "kept_topic_directory"
	KindPartitionDir Kind = "partition_directory"
	KindIngressDir   Kind = "ingress_directory"
	KindGroupsDir    Kind = "groups_directory"
	KindMetastoreDir Kind = "metastore_directory"
	KindWAL          Kind = "wal_segment"
	KindCheckpoint   Kind = "wal_checkpoint"
	KindNames        Kind = "wal_names"
	KindLog          Kind = "log_segment"
	KindIndex        Kind = "log_index"
	KindBounds       Kind = "log_bounds"
	KindAhead        Kind = "consumer_ahead"
	KindOffset       Kind = "consumer_offset"
	KindLedger       Kind = "ledger"
	KindProgress     Kind = "raft_progress"
	KindLedgerEnd    Kind = "ledger_end"
	KindLedgerRun    Kind = "ledger_run"
	KindListDir      Kind = "partition_lists"
	KindList         Kind = "partition_list"
	KindCopyDir      Kind = "partition_copy"
	KindMoveNote     Kind = "move_note"
	KindEndings      Kind = "endings"
	KindCursors      Kind = "fanout_cursors"
	KindIncarnation  Kind = "incarnation"
	KindSnapshot     Kind = "metastore_snapshot"
	KindJournal      Kind = "metastore_journal"
	KindClean        Kind = "clean_mark"
	KindSlowAppends  Kind = "slow_appends"
	KindClock        Kind = "clock"
	KindFormat       Kind = "format"
	KindLock         Kind = "lock"
	KindPassword     Kind = "password"
	KindLeftover     Kind = "leftover" // left by an interrupted write
	KindOther        Kind = "other"    // from another release; not read
	KindUnknown      Kind = "unknown"
)

// Node is a file or directory. Only the detail fields that match its Kind are set.
type Node struct {
	Name    string   `json:"name"`
	Kind    Kind     `json:"kind"`
	Size    int64    `json:"size"` // bytes; recursive for a directory
	Summary string   `json:"summary"`
	Worst   Severity `json:"worst,omitempty"` // worst severity in this subtree

	WAL       *WALSegment `json:"wal_segment,omitempty"`
	Ingress   *Ingress    `json:"ingress,omitempty"`
	Log       *LogSegment `json:"log_segment,omitempty"`
	Bounds    *LogBounds  `json:"log_bounds,omitempty"`
	Partition *Partition  `json:"partition,omitempty"`
	Ahead     *AheadFile  `json:"consumer_ahead,omitempty"`
	Ledger    *Ledger     `json:"ledger,omitempty"`
	// Frontier is set for a usable consumer.offset.
	Frontier   *int64           `json:"frontier,omitempty"`
	Checkpoint *uint64          `json:"checkpoint,omitempty"`
	ID         base.Incarnation `json:"incarnation,omitempty"`
	Metastore  *Metastore       `json:"metastore,omitempty"`

	Cursors    []topicdir.Cursor `json:"fanout_cursors,omitempty"`
	WALRecords []WALRecord       `json:"wal_records,omitempty"`
	Records    []LogRecord       `json:"records,omitempty"`
	Changes    []Change          `json:"changes,omitempty"`
	Entries    []LedgerEntry     `json:"ledger_entries,omitempty"`
	// Withheld counts records, changes or entries beyond Options.Limit.
	Withheld int64 `json:"withheld,omitempty"`

	Children []*Node `json:"children,omitempty"`
	// Missing names the topics or partitions that should be among Children. Each has a finding.
	Missing []string `json:"-"`

	file string // relative to the path of the report
	dir  bool
}

// WALSegment describes one WAL file.
type WALSegment struct {
	First   uint64 `json:"first"` // sequence number of the first record
	Next    uint64 `json:"next"`  // one past the last record found
	Records int64  `json:"records"`
	End     int64  `json:"end"`            // byte offset after the last complete frame
	Torn    int64  `json:"torn,omitempty"` // trailing bytes that look like a torn write
	// Prepared is the number of preallocated, unused bytes at the end.
	Prepared int64 `json:"prepared,omitempty"`
	Sealed   bool  `json:"sealed"`
	// Done is set if every record is below the checkpoint, so the server no longer reads the file.
	Done bool `json:"done"`
}

// Ingress describes the WAL as a whole.
type Ingress struct {
	First      uint64  `json:"first"`
	Next       uint64  `json:"next"`
	Checkpoint *uint64 `json:"checkpoint,omitempty"`
	// Waiting counts accepted records that are not yet known to be in their partitions.
	Waiting uint64 `json:"waiting"`
}

// LogSegment is one file of a partition's log.
type LogSegment struct {
	Base     int64 `json:"base"` // offset of the first record
	Next     int64 `json:"next"` // one past the last offset
	Frames   int64 `json:"frames"`
	Zstd     int64 `json:"zstd_frames,omitempty"`
	End      int64 `json:"end"`            // byte offset after the last intact frame
	Torn     int64 `json:"torn,omitempty"` // trailing bytes that look like a torn write
	Sealed   bool  `json:"sealed"`
	Lost     int64 `json:"lost,omitempty"` // offsets without an intact frame
	Gaps     []Gap `json:"gaps,omitempty"` // the first 100 ranges of lost offsets
	OldestMs int64 `json:"oldest_ms,omitempty"`
	NewestMs int64 `json:"newest_ms,omitempty"`
	// Tombstones counts the acked records that compaction has emptied, if the records were read.
	Tombstones int64 `json:"tombstones,omitempty"`
	// Compacted is set if compaction wrote the last frame.
	Compacted bool `json:"compacted,omitempty"`

	lastNext int64 // the offset after the last accepted frame
	lastCRC  uint32
}

// LogBounds is a range of offsets that a partition log is known to have stored durably.
type LogBounds struct {
	Oldest int64 `json:"oldest"` // the first offset
	End    int64 `json:"end"`    // one past the last offset
	// LastFrame is the hex checksum of the frame that ends at End, if known.
	LastFrame string `json:"last_frame,omitempty"`
}

// Gap is a range of offsets [From, To) without an intact frame.
type Gap struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

func (g Gap) contains(offset int64) bool { return g.From <= offset && offset < g.To }

// Partition is a partition as a whole.
type Partition struct {
	Oldest        int64 `json:"oldest"`
	HighWatermark int64 `json:"high_watermark"` // the next offset
	Lost          int64 `json:"lost,omitempty"` // offsets that cannot be read
	// LostUnsettled is the part of Lost that had not been settled.
	LostUnsettled int64      `json:"lost_unsettled,omitempty"`
	Consumer      *Consumers `json:"consumer,omitempty"`
}

// Consumers is the consumer state that the server would recover for a partition.
type Consumers struct {
	Frontier       int64  `json:"frontier"` // every offset up to here is settled; -1: none
	Ahead          int    `json:"ahead"`    // settled offsets above the frontier
	AheadFrontier  *int64 `json:"ahead_frontier,omitempty"`
	OffsetFrontier *int64 `json:"offset_frontier,omitempty"`
	Wins           string `json:"wins"` // the file whose frontier is used, "both" or "none"
	Waiting        int64  `json:"waiting"`
	// Tracked is set if the counts come from a ledger. They are then as of its last write, and
	// Waiting includes neither Delayed nor Dying.
	Tracked bool  `json:"tracked,omitempty"`
	Delayed int64 `json:"delayed,omitempty"`
	Dying   int64 `json:"dying,omitempty"`
}

// Ledger describes the journal of a tracked partition.
type Ledger struct {
	Mark      int64    `json:"mark"` // each offset below it is settled or has an entry
	WrittenMs int64    `json:"written_ms"`
	Batches   int      `json:"batches"`        // intact ones after the checkpoint
	Torn      int64    `json:"torn,omitempty"` // bytes after the last intact batch
	Entries   int      `json:"entries"`        // those that are not in a run
	Runs      []string `json:"runs,omitempty"` // file names
}

// LedgerEntry is an open message in a ledger's journal or run.
type LedgerEntry struct {
	Offset   int64  `json:"offset"`
	DueMs    int64  `json:"due_ms"`
	Failures int32  `json:"failures"`
	Expired  bool   `json:"expired,omitempty"` // a consumer has let a lease run out
	Dying    string `json:"dying,omitempty"`   // the reason, if it is waiting for the dead-letter topic
}

// AheadFile is a consumer.ahead.
type AheadFile struct {
	Slots  [2]Slot `json:"slots"`
	Newest int     `json:"newest"` // the slot that the server uses, -1: none
}

// Slot is one slot of a consumer.ahead. Fields that could not be read are zero.
type Slot struct {
	Offset   int64  `json:"offset"` // byte offset of the slot
	State    string `json:"state"`  // "newest", "older", "blank" or "unusable"
	Why      string `json:"why"`
	Magic    string `json:"magic,omitempty"`
	Version  int    `json:"version,omitempty"`
	Encoding string `json:"encoding,omitempty"`
	Identity string `json:"identity,omitempty"` // hexadecimal
	// Owned reports whether Identity matches this partition. It is nil if unknown.
	Owned    *bool  `json:"owned,omitempty"`
	Sequence uint64 `json:"sequence,omitempty"`
	Frontier int64  `json:"frontier"`
	Ahead    int    `json:"ahead"`
	Ranges   string `json:"ranges,omitempty"` // the first few ranges of acked-ahead offsets
}

// Metastore describes the metastore or one of its files.
type Metastore struct {
	Store    string  `json:"store,omitempty"` // identity, hexadecimal
	Sequence uint64  `json:"sequence"`        // of the last change
	Changes  int     `json:"changes,omitempty"`
	Topics   []Topic `json:"topics,omitempty"`
}

// Topic is a topic in the metastore.
type Topic struct {
	Name       string           `json:"name"`
	ID         base.Incarnation `json:"id"`
	Partitions int32            `json:"partitions"`
}

// WALRecord is a message in the WAL.
type WALRecord struct {
	Seq         uint64           `json:"seq"`
	At          int64            `json:"at"` // first byte of its frame
	Topic       string           `json:"topic"`
	Incarnation base.Incarnation `json:"incarnation,omitempty"`
	Partition   int32            `json:"partition"`
	CreatedMs   int64            `json:"created_ms"`
	Message
}

// LogRecord is a message in a partition.
type LogRecord struct {
	Offset      int64 `json:"offset"`
	At          int64 `json:"at"` // first byte of its frame
	CommittedMs int64 `json:"committed_ms"`
	// OriginLog (16 hex digits) and OriginSeq identify the WAL record that the message came from.
	// They are empty if the frame has no origins.
	OriginLog string `json:"origin_log,omitempty"`
	OriginSeq uint64 `json:"origin_seq,omitempty"`
	Tombstone bool   `json:"tombstone,omitempty"` // the message was acked and deleted
	Message
}

// Message is a message whose key and payload are truncated.
type Message struct {
	// Key is a Go string literal without its quotes, truncated to maxPreview bytes.
	Key          string      `json:"key,omitempty"`
	KeyBytes     int         `json:"key_bytes,omitempty"`
	Payload      string      `json:"payload"` // formatted like Key
	PayloadBytes int         `json:"payload_bytes"`
	Attributes   *Attributes `json:"attributes,omitempty"` // only in a tracked topic
}

// Attributes are the fields of a message in a tracked topic. Strings are formatted like
// [Message.Key].
type Attributes struct {
	ID         string      `json:"id,omitempty"`
	SentMs     int64       `json:"sent_ms,omitempty"`
	Headers    []string    `json:"headers,omitempty"` // name=value, sorted
	DelayMs    int64       `json:"delay_ms,omitempty"`
	Idempotent bool        `json:"idempotent,omitempty"`
	Redriven   bool        `json:"redriven,omitempty"`
	DeadLetter *DeadLetter `json:"dead_letter,omitempty"`
}

// DeadLetter says where a dead letter came from and why.
type DeadLetter struct {
	Topic    string `json:"topic"`
	Reason   string `json:"reason"`
	Failures int    `json:"failures"`
	Error    string `json:"error,omitempty"`
}

// Change is a change in the metastore's journal.
type Change struct {
	Sequence uint64           `json:"sequence"`
	At       int64            `json:"at"`
	Op       string           `json:"op"`
	Topic    string           `json:"topic"`
	ID       base.Incarnation `json:"id"`
}
