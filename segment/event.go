package segment

import "time"

// Event is something that happened to a log. Options.Event receives it; metrics, logs and traces
// are listeners.
type Event interface{ event() }

type (
	// Recovered reports a successful Open.
	Recovered struct {
		Next    int64 // the high watermark
		Oldest  int64 // lowest offset of the log
		TailCut int64 // bytes of a torn tail that were cut off
		Gap     int64 // unreadable offsets in the newest segment
	}
	// Committed reports that the records with offsets in [Base, Next) are stored, verified and
	// visible.
	Committed struct {
		Base, Next int64
		Records    int
		Bytes      int64         // of frames
		DataBytes  int64         // of keys and payloads
		StampMs    int64         // commit time of the records, unix milliseconds
		Took       time.Duration // from the first write to the last read-back
		Syncs      int
		SyncTook   time.Duration // of all syncs together
	}
	// CommitFailed reports a commit that was not confirmed. Its records are hidden.
	CommitFailed struct{ Err error }
	// Rolled reports a new segment that begins at offset Base. Older segments are immutable from
	// now on.
	Rolled struct{ Base int64 }
	// Removed reports that retention removed the oldest segments. Oldest is the lowest offset from
	// now on. The files are deleted a little later.
	Removed struct {
		Segments int
		Records  int64 // offsets
		Bytes    int64
		Oldest   int64
		LastMs   int64 // commit time of the newest of the records, unix milliseconds
	}
	// Poisoned reports that the log takes no more commits until it is reopened.
	Poisoned struct{ Err error }
	// Closed reports that the log was closed. Only events of calls that overlapped the close may
	// follow.
	Closed struct{ Next int64 }
	// CorruptRead reports a read of a permanently unreadable offset.
	CorruptRead struct {
		File   string
		At     int64 // position in the file, in bytes
		Offset int64
		Cause  error
	}
)

func (Recovered) event()    {}
func (Committed) event()    {}
func (CommitFailed) event() {}
func (Rolled) event()       {}
func (Removed) event()      {}
func (Poisoned) event()     {}
func (Closed) event()       {}
func (CorruptRead) event()  {}
