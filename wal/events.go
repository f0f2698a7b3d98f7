package wal

import (
	"time"

	"narad/internal/base"
)

// Event is something that a log did. It has one of the types of this file. Logs, metrics and the
// simulator's checkers receive the same events.
type Event interface{ walEvent() }

// Recovered reports that a log was opened. Everything in it is durable.
type Recovered struct {
	First, Next uint64 // the log has the records First … Next-1
	Checkpoint  uint64
	Segments    int
	// Lowered means that the stored checkpoint pointed below the oldest segment; Checkpoint was
	// raised to that segment.
	Lowered bool
}

// TailCut reports that opening the log removed the remains of an unfinished write. No record in
// them had been acknowledged.
type TailCut struct {
	File          string
	Offset, Bytes int64
	Cause         error // the damage of the first frame that was cut
	// Whole means that a whole frame stood behind the torn one: the disk had not kept the order of
	// the write.
	Whole bool
}

// NamesLost reports that the file with the names of the log is damaged. The log has new names, so
// partitions do not recognise records above the checkpoint that they already hold, and may store
// them once more. No record is lost.
type NamesLost struct {
	File string
	Err  error
}

// Damaged reports that Open or a reader passed over a damaged place in synced bytes, with the
// records First … Next-1. Lost is the number of records among them that were not done. The ones
// below the checkpoint were done, so losing them costs nothing.
type Damaged struct {
	File          string
	Offset, Bytes int64
	First, Next   uint64
	Lost          uint64
	// Kept is the file beside the segments that holds the damaged bytes, if Lost > 0.
	Kept string
	// Cause is the damage of the first frame.
	Cause error
	// Err is why the bytes could not be copied to Kept. The segment still has them until its other
	// records are done.
	Err error
}

// CheckpointIgnored reports that the stored checkpoint is damaged: the log hands out all its
// records again.
type CheckpointIgnored struct{ Err error }

// BatchSynced reports that the records First … Next-1 were written and synced, or that this failed.
type BatchSynced struct {
	First, Next uint64
	Records     int
	Bytes       int
	Took        time.Duration // of the sync alone; 0 with Err
	Err         error
}

// Failed reports that the log has latched: it accepts nothing until it is reopened.
type Failed struct{ Err error }

// RollFailed reports that no new segment could be created. Nothing was written; the next append
// tries again.
type RollFailed struct {
	File string
	Err  error
}

// SegmentRolled reports that a new segment exists durably. First will be its first record. Prepared
// means that its file was made ahead.
type SegmentRolled struct {
	First    uint64
	Prepared bool
}

// SegmentPrepared reports that the file for the next segment is ready, or that preparing it failed.
// Recycled means that it was made from the file of a removed segment. After a failure the next
// segment's file grows with the appends; nothing else depends on it. The event comes before the
// SegmentRolled of that file.
type SegmentPrepared struct {
	Recycled bool
	Err      error
}

// SegmentRemoved reports that the segment with the records First … Next-1 was removed, or that
// removing it failed and will be tried again. All its records are below the durable checkpoint.
// Recycled means that the log keeps the file to prepare it; its SegmentPrepared comes later.
type SegmentRemoved struct {
	First, Next uint64
	Recycled    bool
	Err         error
}

// CheckpointStored reports a checkpoint in the page cache: it survives the end of the process, but
// not a power failure.
type CheckpointStored struct {
	Seq base.Seq
	Err error
}

// CheckpointSynced reports a checkpoint that survives a power failure, or a failed sync. After a
// failure the log writes the checkpoint anew and tries again.
type CheckpointSynced struct {
	Seq base.Seq
	Err error
}

func (Recovered) walEvent()         {}
func (TailCut) walEvent()           {}
func (Damaged) walEvent()           {}
func (CheckpointIgnored) walEvent() {}
func (BatchSynced) walEvent()       {}
func (Failed) walEvent()            {}
func (RollFailed) walEvent()        {}
func (SegmentRolled) walEvent()     {}
func (SegmentPrepared) walEvent()   {}
func (SegmentRemoved) walEvent()    {}
func (CheckpointStored) walEvent()  {}
func (CheckpointSynced) walEvent()  {}
func (NamesLost) walEvent()         {}
