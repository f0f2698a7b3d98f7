package segment

import "time"

// Event is a notification passed to [Options.Event]. It is one of [Recovered], [Committed],
// [CommitFailed], [Rolled], [Removed], [Compacting], [Poisoned], [Closed] and [CorruptRead].
type Event interface{ event() }

type (
	// Recovered reports a successful Open.
	Recovered struct {
		Next    int64 // the high watermark
		Oldest  int64 // oldest retained offset
		TailCut int64 // bytes truncated from a torn tail, up to its last nonzero one
		Gap     int64 // number of unreadable offsets in the newest segment
	}
	// Committed reports that offsets [Base, Next) are durable, verified and visible.
	Committed struct {
		Base, Next int64
		Records    int
		At         int64         // position in the active segment
		Bytes      int64         // encoded size
		DataBytes  int64         // size of the keys and payloads
		StampMs    int64         // commit time, in Unix milliseconds
		Took       time.Duration // from the first write to the last read-back
		Syncs      int
		SyncTook   time.Duration // total time spent syncing
	}
	// CommitFailed reports a failed commit. Its records are not visible.
	CommitFailed struct{ Err error }
	// Rolled reports a new segment starting at offset Base. All older segments are now immutable.
	Rolled struct{ Base int64 }
	// Removed reports that retention removed the oldest segments, making Oldest the lowest offset.
	// The files are deleted shortly afterwards.
	Removed struct {
		Segments int
		Records  int64 // number of offsets removed
		Bytes    int64
		Oldest   int64
		LastMs   int64 // commit time of the newest removed record, in Unix milliseconds
		Early    bool  // by RemoveWhile, not because of their age
	}
	// Compacting reports that File, which is durable, is about to replace the segment that holds
	// the offsets [Base, End).
	Compacting struct {
		Base, End int64
		File      string
	}
	// Poisoned reports that the log rejects commits until it is reopened.
	Poisoned struct{ Err error }
	// Closed reports that the log was closed. Only events from calls that overlapped Close can
	// follow.
	Closed struct{ Next int64 }
	// CorruptRead reports a read of a permanently unreadable offset.
	CorruptRead struct {
		File   string
		At     int64 // byte position in the file
		Offset int64
		Cause  error
	}
)

func (Recovered) event()    {}
func (Committed) event()    {}
func (CommitFailed) event() {}
func (Rolled) event()       {}
func (Removed) event()      {}
func (Compacting) event()   {}
func (Poisoned) event()     {}
func (Closed) event()       {}
func (CorruptRead) event()  {}
