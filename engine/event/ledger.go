package event

import (
	"narad/internal/base"
	"narad/internal/ledger"
)

// Events of tracked topics.
type (
	// LedgerOpened reports that a partition's lease table now has a ledger. State is what its
	// journal held, and is zero if Report.Found is false.
	LedgerOpened struct {
		Key         base.Key
		Incarnation base.Incarnation
		State       ledger.State
		Report      ledger.Report
	}
	// LedgerChanged reports that a message was delayed, dropped as a duplicate, failed, died or
	// was revived.
	LedgerChanged struct {
		Key         base.Key
		Incarnation base.Incarnation
		ledger.Change
	}
	// LedgerRead reports that a ledger's changes are about to be written to its journal, or that
	// the journal is about to be synced.
	LedgerRead struct {
		Key         base.Key
		Incarnation base.Incarnation
		Entries     int          // in memory
		Runs        []ledger.Run // those that the write names
	}
	// LedgerWritten reports the success of that write.
	LedgerWritten struct {
		Key         base.Key
		Incarnation base.Incarnation
		Checkpoint  bool // the journal was replaced
		Synced      bool // everything written so far is durable
	}
	// LedgerSpilled reports that entries were moved from memory to a run, which also absorbed
	// Merged older runs.
	LedgerSpilled struct {
		Key             base.Key
		Entries, Merged int
	}
	// LedgerCut reports a ledger whose mark was beyond the end of the log, which has lost records.
	// The engine has cut the ledger, so that new messages are delivered.
	LedgerCut struct {
		Key      base.Key
		Mark, HW int64
	}
	// DedupLimited reports that a partition remembers only its last Records message IDs, fewer than
	// its topic asks for, because the node's memory for them is used up.
	DedupLimited struct {
		Key     base.Key
		Records int64
	}
	// LedgerFailed reports a failure of a partition's background work, which the engine retries. It
	// is reported once until that work succeeds again.
	LedgerFailed struct {
		Key base.Key
		Op  LedgerOp
		Err error
	}
	// Forwarding reports that dying messages are about to be appended to the WAL, in this order,
	// for the dead-letter topic Target.
	Forwarding struct {
		Key               base.Key
		Incarnation       base.Incarnation
		Offsets           []base.Offset
		Target            string
		TargetIncarnation base.Incarnation
	}
	// DeadLettered reports a message that was settled because its dead letter is durable.
	DeadLettered struct {
		Key         base.Key
		Incarnation base.Incarnation
		Entry       ledger.Entry
		Target      string
	}
	// OpenExpired reports that retention has removed Count messages that were still open.
	OpenExpired struct {
		Key   base.Key
		Count int64
	}
)

// LedgerOp names background work on a ledger.
type LedgerOp string

// Values of LedgerOp, and what waits while they fail.
const (
	OpJournal LedgerOp = "journal" // a crash would undo acks and failures since the last success
	OpSpill   LedgerOp = "spill"   // once memory is full, new messages are not delivered
	OpForward LedgerOp = "forward" // dying messages do not reach the dead-letter topic
)

func (LedgerOpened) IsEvent()  {}
func (LedgerChanged) IsEvent() {}
func (LedgerRead) IsEvent()    {}
func (LedgerWritten) IsEvent() {}
func (LedgerSpilled) IsEvent() {}
func (DedupLimited) IsEvent()  {}
func (LedgerCut) IsEvent()     {}
func (LedgerFailed) IsEvent()  {}
func (Forwarding) IsEvent()    {}
func (DeadLettered) IsEvent()  {}
func (OpenExpired) IsEvent()   {}
