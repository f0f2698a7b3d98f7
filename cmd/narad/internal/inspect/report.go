package inspect

import (
	"narad/internal/base"
	"narad/internal/topicdir"
)

// ReportVersion is the version of the report's structure. New fields do not change it.
const ReportVersion = 1

// Report is the result for a path. Its JSON form is documented, and stable within ReportVersion.
type Report struct {
	Version  int    `json:"version"`
	Path     string `json:"path"`
	Verified bool   `json:"verified"` // Options.Verify was set
	Locked   bool   `json:"locked"`   // the lock of the data directory was held
	// Complete is set when every checksum was verified, not only the headers of frames.
	Complete bool      `json:"complete"`
	Outcome  Outcome   `json:"outcome"`
	Totals   Totals    `json:"totals"`
	Findings []Finding `json:"findings"`
	Root     *Node     `json:"root"`
}

// Outcome is the result in one word.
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

// Severity is the severity of a finding.
type Severity string

// The severities, worst first.
const (
	SeverityDamage  Severity = "damage"
	SeverityUnread  Severity = "unread"
	SeverityWarning Severity = "warning"
	SeverityNote    Severity = "note"
)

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

// Finding is one place that deserves attention.
type Finding struct {
	Severity Severity `json:"severity"`
	File     string   `json:"file"`             // relative to Report.Path; "." is the path itself
	Offset   int64    `json:"offset"`           // first byte of the place; -1: the file as a whole
	Length   int64    `json:"length,omitempty"` // length of the place in bytes, 0 when unknown
	Code     string   `json:"code"`             // identifies the kind of finding for programs
	What     string   `json:"what"`             // the problem
	// the consequence for the messages and for the next start
	Effect string `json:"effect"`
	Advice string `json:"advice,omitempty"` // advice for the operator, if any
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
	KindMetastoreDir Kind = "metastore_directory"
	KindWAL          Kind = "wal_segment"
	KindCheckpoint   Kind = "wal_checkpoint"
	KindNames        Kind = "wal_names"
	KindLog          Kind = "log_segment"
	KindIndex        Kind = "log_index"
	KindBounds       Kind = "log_bounds"
	KindAhead        Kind = "consumer_ahead"
	KindOffset       Kind = "consumer_offset"
	KindListDir      Kind = "partition_lists"
	KindList         Kind = "partition_list"
	KindCopyDir      Kind = "partition_copy"
	KindMoveNote     Kind = "move_note"
	KindCursors      Kind = "fanout_cursors"
	KindIncarnation  Kind = "incarnation"
	KindSnapshot     Kind = "metastore_snapshot"
	KindJournal      Kind = "metastore_journal"
	KindVersion      Kind = "metastore_version"
	KindClean        Kind = "clean_mark"
	KindClock        Kind = "clock"
	KindLock         Kind = "lock"
	KindPassword     Kind = "password"
	KindLeftover     Kind = "leftover" // left by an interrupted write
	KindOther        Kind = "other"    // of another release; not read
	KindUnknown      Kind = "unknown"
)

// Node is a file or directory. Of the pointers below Worst, at most those of its kind are set.
type Node struct {
	Name    string   `json:"name"`
	Kind    Kind     `json:"kind"`
	Size    int64    `json:"size"` // bytes; for a directory, of all files below it
	Summary string   `json:"summary"`
	Worst   Severity `json:"worst,omitempty"` // the worst severity in it or below it

	WAL       *WALSegment `json:"wal_segment,omitempty"`
	Ingress   *Ingress    `json:"ingress,omitempty"`
	Log       *LogSegment `json:"log_segment,omitempty"`
	Bounds    *LogBounds  `json:"log_bounds,omitempty"`
	Partition *Partition  `json:"partition,omitempty"`
	Ahead     *AheadFile  `json:"consumer_ahead,omitempty"`
	// of consumer.offset, when the file is usable
	Frontier   *int64           `json:"frontier,omitempty"`
	Checkpoint *uint64          `json:"checkpoint,omitempty"`
	ID         base.Incarnation `json:"incarnation,omitempty"`
	Metastore  *Metastore       `json:"metastore,omitempty"`

	Cursors    []topicdir.Cursor `json:"fanout_cursors,omitempty"`
	WALRecords []WALRecord       `json:"wal_records,omitempty"`
	Records    []LogRecord       `json:"records,omitempty"`
	Changes    []Change          `json:"changes,omitempty"`
	// Withheld counts records or changes beyond Options.Limit.
	Withheld int64 `json:"withheld,omitempty"`

	Children []*Node `json:"children,omitempty"`

	file string // relative to the path of the report
	dir  bool
}

// WALSegment is one file of the ingress log.
type WALSegment struct {
	First   uint64 `json:"first"` // sequence number of the first record
	Next    uint64 `json:"next"`  // the last record found, plus one
	Records int64  `json:"records"`
	End     int64  `json:"end"`            // byte after the last whole frame
	Torn    int64  `json:"torn,omitempty"` // bytes behind it that look like an unfinished write
	// Prepared is the number of unused bytes at the end that were allocated in advance.
	Prepared int64 `json:"prepared,omitempty"`
	Sealed   bool  `json:"sealed"`
	// Done is set when every record is below the checkpoint. The broker does not read such a file
	// any more.
	Done bool `json:"done"`
}

// Ingress is the ingress log as a whole.
type Ingress struct {
	First      uint64  `json:"first"`
	Next       uint64  `json:"next"`
	Checkpoint *uint64 `json:"checkpoint,omitempty"`
	// accepted records that are not yet known to be in their partitions
	Waiting uint64 `json:"waiting"`
}

// LogSegment is one file of a partition's log.
type LogSegment struct {
	Base     int64 `json:"base"` // offset of the first record
	Next     int64 `json:"next"` // the last offset plus one
	Frames   int64 `json:"frames"`
	Zstd     int64 `json:"zstd_frames,omitempty"`
	End      int64 `json:"end"`            // byte after the last intact frame
	Torn     int64 `json:"torn,omitempty"` // bytes behind it that look like an unfinished write
	Sealed   bool  `json:"sealed"`
	Lost     int64 `json:"lost,omitempty"` // offsets without an intact frame
	Gaps     []Gap `json:"gaps,omitempty"` // these offsets, at most the first hundred runs
	OldestMs int64 `json:"oldest_ms,omitempty"`
	NewestMs int64 `json:"newest_ms,omitempty"`

	lastNext int64 // the offset after the last accepted frame
	lastCRC  uint32
}

// LogBounds is the range of offsets that a partition's log durably had, at least.
type LogBounds struct {
	Oldest int64 `json:"oldest"` // the first offset
	End    int64 `json:"end"`    // the last offset plus one
	// checksum of the frame that ends there, hexadecimal; absent when unknown
	LastFrame string `json:"last_frame,omitempty"`
}

// Gap is a range of offsets [From, To) without an intact frame.
type Gap struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// Partition is a partition as a whole.
type Partition struct {
	Oldest        int64 `json:"oldest"`
	HighWatermark int64 `json:"high_watermark"` // the next offset
	Lost          int64 `json:"lost,omitempty"` // offsets that cannot be read
	// the part of Lost that no consumer had settled
	LostUnsettled int64      `json:"lost_unsettled,omitempty"`
	Consumer      *Consumers `json:"consumer,omitempty"`
}

// Consumers is the state of a partition's consumers that the broker would recover.
type Consumers struct {
	Frontier       int64  `json:"frontier"` // every offset up to here is settled; -1: none
	Ahead          int    `json:"ahead"`    // settled offsets above the frontier
	AheadFrontier  *int64 `json:"ahead_frontier,omitempty"`
	OffsetFrontier *int64 `json:"offset_frontier,omitempty"`
	Wins           string `json:"wins"` // the file with the higher frontier, "both" or "none"
	Waiting        int64  `json:"waiting"`
}

// AheadFile is a consumer.ahead.
type AheadFile struct {
	Slots  [2]Slot `json:"slots"`
	Newest int     `json:"newest"` // the slot that the broker uses, -1: none
}

// Slot is one slot of a consumer.ahead. Fields that could not be read are zero.
type Slot struct {
	Offset   int64  `json:"offset"` // first byte of the slot
	State    string `json:"state"`  // "newest", "older", "blank" or "unusable"
	Why      string `json:"why"`
	Magic    string `json:"magic,omitempty"`
	Version  int    `json:"version,omitempty"`
	Encoding string `json:"encoding,omitempty"`
	Identity string `json:"identity,omitempty"` // hexadecimal
	// whether the identity is that of this partition; absent when unknown
	Owned    *bool  `json:"owned,omitempty"`
	Sequence uint64 `json:"sequence,omitempty"`
	Frontier int64  `json:"frontier"`
	Ahead    int    `json:"ahead"`
	Ranges   string `json:"ranges,omitempty"` // the first ranges of the offsets ahead
}

// Metastore is the store of topics, or one of its files.
type Metastore struct {
	Store    string  `json:"store,omitempty"` // identity, hexadecimal
	Sequence uint64  `json:"sequence"`        // of the last change
	Changes  int     `json:"changes,omitempty"`
	Topics   []Topic `json:"topics,omitempty"`
}

// Topic is a topic of the metastore.
type Topic struct {
	Name       string           `json:"name"`
	ID         base.Incarnation `json:"id"`
	Partitions int32            `json:"partitions"`
}

// WALRecord is a message in the ingress log.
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
	// The ingress log that accepted the message, as 16 hex digits, and the number of its record
	// there. Empty when the frame does not hold them.
	OriginLog string `json:"origin_log,omitempty"`
	OriginSeq uint64 `json:"origin_seq,omitempty"`
	Message
}

// Message is a message whose key and payload are truncated.
type Message struct {
	// as a Go string literal without its quotes, at most previewMax bytes
	Key          string `json:"key,omitempty"`
	KeyBytes     int    `json:"key_bytes,omitempty"`
	Payload      string `json:"payload"` // in the same form
	PayloadBytes int    `json:"payload_bytes"`
}

// Change is a change in the metastore's journal.
type Change struct {
	Sequence uint64           `json:"sequence"`
	At       int64            `json:"at"`
	Op       string           `json:"op"`
	Topic    string           `json:"topic"`
	ID       base.Incarnation `json:"id"`
}
