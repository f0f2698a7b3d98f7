package wal

import (
	"time"
)

// Event is a notification passed to [Options.Event]. It is one of [Recovered], [TailCut],
// [NamesLost], [Damaged], [CheckpointIgnored], [BatchSynced], [Failed], [RollFailed],
// [SegmentRolled], [SegmentPrepared], [SegmentRemoved], [CheckpointStored] and [CheckpointSynced].
type Event interface{ walEvent() }

// Recovered reports that the log was opened. All its records are durable.
type Recovered struct {
	First, Next uint64 // the log holds records [First, Next)
	Checkpoint  uint64
	Segments    int
	// Lowered is set if the stored checkpoint was below the oldest segment. Checkpoint has then
	// been raised to that segment's first record.
	Lowered bool
}

// TailCut reports that Open truncated a torn write. None of its records had been acknowledged.
type TailCut struct {
	File          string
	Offset, Bytes int64
	Cause         error // what was wrong with the first truncated frame
	// Whole is set if a valid frame followed the torn one, meaning that the disk persisted the
	// write's sectors out of order.
	Whole bool
}

// NamesLost reports that [NamesFile] is corrupt. No records are lost, but they get new origins, so
// a partition that already holds a record above the checkpoint may store a duplicate.
type NamesLost struct {
	File string
	Err  error
}

// Damaged reports that Open or a reader skipped a corrupt range of synced data, which held records
// [First, Next). Lost counts those that were unprocessed; records below the checkpoint were no
// longer needed.
type Damaged struct {
	File          string
	Offset, Bytes int64
	First, Next   uint64
	Lost          uint64
	// Kept names the file, in the log's directory, where the bytes were quarantined if Lost > 0.
	Kept string
	// Cause is what was wrong with the first frame.
	Cause error
	// Err is set if quarantining failed. The bytes then remain in the segment until it is
	// compacted.
	Err error
}

// CheckpointIgnored reports that the stored checkpoint is corrupt. Every record in the log is
// treated as unprocessed.
type CheckpointIgnored struct{ Err error }

// BatchSynced reports the outcome of writing and syncing records [First, Next).
type BatchSynced struct {
	First, Next uint64
	Records     int
	Deferred    int // how many of the records came from [Log.Defer]; 0 if Err is set
	Bytes       int
	Took        time.Duration // duration of the sync; 0 if Err is set
	Err         error
}

// Failed reports that the log has latched and rejects all appends until it is reopened.
type Failed struct{ Err error }

// RollFailed reports that a new segment could not be created. Nothing was written. The next append
// retries, unless a [Failed] event follows.
type RollFailed struct {
	File string
	Err  error
}

// SegmentRolled reports that a new segment, starting at record First, is durable. Prepared is set
// if its file was preallocated.
type SegmentRolled struct {
	First    uint64
	Prepared bool
}

// SegmentPrepared reports the outcome of preallocating the next segment's file. Recycled is set if
// a removed segment's file was reused. A failure only means that the next segment grows on demand.
// The event precedes the file's [SegmentRolled].
type SegmentPrepared struct {
	Recycled bool
	Err      error
}

// SegmentRemoved reports the outcome of removing the segment with records [First, Next), all of
// which are below the durable checkpoint. A failed removal is retried. Recycled is set if the file
// was kept for reuse; its [SegmentPrepared] comes later.
type SegmentRemoved struct {
	First, Next uint64
	Recycled    bool
	Err         error
}

// CheckpointStored reports the outcome of writing a checkpoint to the page cache, where it survives
// a process crash but not a power loss.
type CheckpointStored struct {
	Seq uint64
	Err error
}

// CheckpointSynced reports the outcome of syncing the checkpoint. After a failure the log rewrites
// it and retries.
type CheckpointSynced struct {
	Seq uint64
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
