package raft

import (
	"errors"
	"io"
	"time"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// snapshot is the replica at the start of the snapshot, as a read transaction.
type snapshot struct {
	tx   *bbolt.Tx
	disk *disk
	fsm  *fsm
}

// Snapshot begins a snapshot. Further entries are applied while it is written.
func (f *fsm) Snapshot() (hraft.FSMSnapshot, error) {
	if err := f.failed(); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	tx, err := f.disk.db.Begin(false)
	if err != nil {
		f.snapshots.failed(err)
		return nil, err
	}
	return &snapshot{tx, f.disk, f}, nil
}

// Persist copies the file without loading it into memory. If the file is damaged, this life of the
// store ends. Otherwise Raft would remove log entries that are needed for the repair.
func (s *snapshot) Persist(sink hraft.SnapshotSink) error {
	start := time.Now()
	n, err := s.disk.copyOf(s.tx, sink)
	c := s.fsm.counts
	if err != nil {
		s.fsm.snapshots.failed(err)
		var corrupt *metastore.CorruptError
		if errors.As(err, &corrupt) {
			s.fsm.fail(err)
		}
		return err
	}
	c.snapshots.Add(1)
	c.snapshotBytes.Store(n)
	took := time.Since(start)
	c.snapshotNanos.Store(int64(took))
	c.snapshotNanosSum.Add(int64(took))
	return nil
}

// Release ends the transaction.
func (s *snapshot) Release() { _ = s.tx.Rollback() }

// copyTo writes the current content of the file.
func (d *disk) copyTo(to io.Writer) (n int64, err error) {
	err = d.view(func(tx *bbolt.Tx) error { n, err = d.copyOf(tx, to); return err })
	return n, err
}

// copyOf writes the file in the state of a transaction, after checking its checksums.
func (d *disk) copyOf(tx *bbolt.Tx, to io.Writer) (int64, error) {
	if err := d.verify(tx); err != nil {
		return 0, err
	}
	return tx.WriteTo(to)
}
