package metaraft

import (
	"errors"

	hraft "github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// maxLogBytes is the size of the log at which a snapshot is taken regardless of the number of
// entries, and at most half of it is retained. hashicorp/raft only counts entries, which can have
// 256 KiB each: with the default settings the log could grow to several gigabytes.
const maxLogBytes = 64 << 20

// trimLog keeps the log within its size limit until the instance shuts down.
func (in *instance) trimLog() {
	limit := in.config.maxLogBytes
	for {
		if size, recent := in.files.logs.measure(limit / 2); size > limit {
			if err := in.snapshotRetaining(recent); err != nil && in.ctx.Err() == nil {
				in.config.Logger.Warn("metastore: failed to trim the log; will retry as it grows",
					"error", err)
			}
		}

		// Measuring reads the whole log, so wait until it has grown noticeably.
		for in.files.logs.appended.Load() < limit/8 {
			select {
			case <-in.files.logs.grown:
			case <-in.closing:
				return
			}
		}
		in.files.logs.appended.Store(0)
	}
}

// snapshotRetaining takes a snapshot and retains at most n entries of the log.
func (in *instance) snapshotRetaining(n uint64) error {
	usual := in.raft.ReloadableConfig()
	short := usual
	short.TrailingLogs = min(n, usual.TrailingLogs)
	if err := in.raft.ReloadConfig(short); err != nil {
		return err
	}
	err := in.raft.Snapshot().Error()
	if errors.Is(err, hraft.ErrNothingNewToSnapshot) {
		err = nil
	}
	return errors.Join(err, in.raft.ReloadConfig(usual))
}

// measure returns the size of all entries in bytes, and how many of the newest ones fit in keep.
func (s *logStore) measure(keep int64) (size int64, recent uint64) {
	_ = s.reportError(s.file.view(func(tx *bbolt.Tx) error { // an error shuts the instance down
		c := tx.Bucket([]byte(entryBucket)).Cursor()
		for key, value := c.Last(); key != nil; key, value = c.Prev() {
			size += int64(len(value))
			if size <= keep {
				recent++
			}
		}
		return nil
	}))
	return size, recent
}
