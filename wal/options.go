package wal

import (
	"fmt"
	"time"

	"narad/env/vfs"
)

// Options tune a log. The zero value of a field means its default.
type Options struct {
	// SegmentBytes is the size at which a segment file ends and the next begins. A larger record
	// gets a segment of its own. Default 64 MiB.
	SegmentBytes int64
	// BatchBytes bounds the bytes that are staged for the next write while another is under way;
	// further appends wait. A single larger Append is staged alone. Default 4 MiB.
	BatchBytes int
	// CheckpointSync is the longest time for which a stored checkpoint stays unsynced. Default 250
	// ms.
	CheckpointSync time.Duration
	// IdleRollBytes is the size from which the log leaves the active segment once all its records
	// are below the durable checkpoint, so that its space can be freed. Default 1 MiB.
	IdleRollBytes int64
	// Preallocate prepares the file of the next segment in the background, as zeros on the disk, so
	// that an append changes neither the file's size nor its blocks. Syncs become faster where such
	// changes need the file system's journal. Measured on ext4 on a virtual disk, with
	// BenchmarkGroupCommit, preparing included: appends of 1 to 16 writers took 0.5 to 0.7 of the
	// time, and appends of 64 writers about 0.6 to 1.
	//
	// The price is a second write of every byte and twice SegmentBytes of disk space, used or not.
	// The option changes only how files are written: a log reads both kinds.
	Preallocate bool
	// KeepFree is the free disk space, in bytes, that preallocation must not count on.
	KeepFree int64
	// End is the number below which every record is known to have been durable when the log was
	// last closed. Damage among these records is never taken for an unfinished write, and a
	// checkpoint above End is ignored. Default: not known.
	End uint64
	// Location is where the next Open will look for the directory. The log fails with
	// [vfs.ErrUnlinked] instead of acknowledging records in a file that is no longer there.
	// Default: appends do not check.
	Location vfs.Location
	// OnDurable is called after the durable end has advanced. The caller is the committing task,
	// which can be an appending one, so OnDurable must not block.
	OnDurable func()
	// Event receives the log's events. The task that causes an event calls it with no lock held. It
	// must neither block nor call the log.
	Event func(Event)
}

func (o Options) withDefaults() Options {
	if o.SegmentBytes == 0 {
		o.SegmentBytes = 64 << 20
	}
	if o.BatchBytes == 0 {
		o.BatchBytes = 4 << 20
	}
	if o.CheckpointSync == 0 {
		o.CheckpointSync = 250 * time.Millisecond
	}
	if o.IdleRollBytes == 0 {
		o.IdleRollBytes = 1 << 20
	}
	if o.OnDurable == nil {
		o.OnDurable = func() {}
	}
	return o
}

// Validate returns an error that names the first invalid field.
func (o Options) Validate() error {
	switch {
	case o.SegmentBytes < 0:
		return fmt.Errorf("wal: SegmentBytes is %d", o.SegmentBytes)
	case o.BatchBytes < 0:
		return fmt.Errorf("wal: BatchBytes is %d", o.BatchBytes)
	case o.CheckpointSync < 0:
		return fmt.Errorf("wal: CheckpointSync is %v", o.CheckpointSync)
	case o.IdleRollBytes < 0:
		return fmt.Errorf("wal: IdleRollBytes is %d", o.IdleRollBytes)
	}
	return nil
}
