package metaraft

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"hash/crc64"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

const (
	snapshotsDir  = "snapshots"
	snapshotsKept = 2
	metaFile      = "meta.json"
	stateFile     = "state.bin"
	tmpSuffix     = ".tmp" // suffix of an incomplete snapshot
)

// snapshotStore keeps each snapshot in a directory with meta.json and state.bin, the same layout as
// hraft.FileSnapshotStore. Unlike that store it checksums meta.json, reports and removes snapshots
// whose metadata is corrupt, can be read without writing to the disk, and leaks neither files nor
// descriptors when a snapshot fails.
type snapshotStore struct {
	dir    string
	noSync bool
	logger *slog.Logger
	counts *counts
}

var _ hraft.SnapshotStore = (*snapshotStore)(nil)

// snapshotMeta is the content of meta.json.
type snapshotMeta struct {
	hraft.SnapshotMeta
	CRC []byte // CRC-64 of state.bin
	// CRC-32C of meta.json without this field; absent in older releases
	Checksum *uint32 `json:",omitempty"`
}

// sum returns the value that Checksum should have.
func (m snapshotMeta) sum() (uint32, error) {
	m.Checksum = nil
	b, err := json.Marshal(m)
	return crc32.Checksum(b, castagnoli), err
}

// openSnapshots creates the directory if needed and removes incomplete snapshots.
func openSnapshots(raft string, noSync bool, logger *slog.Logger, c *counts) (*snapshotStore, error) {
	s := &snapshotStore{filepath.Join(raft, snapshotsDir), noSync, logger, c}
	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(s.dir)
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), tmpSuffix) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, e.Name())))
		}
	}
	return s, err
}

// badSnapshot is a snapshot whose meta.json is unreadable.
type badSnapshot struct {
	id  string
	err error
}

// all returns the readable snapshots, newest first, and the errors of the others.
func (s *snapshotStore) all() (good []*hraft.SnapshotMeta, bad []badSnapshot, err error) {
	entries, err := os.ReadDir(s.dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil, nil
	}
	for _, e := range entries {
		if !e.IsDir() || strings.HasSuffix(e.Name(), tmpSuffix) {
			continue
		}
		m, damage := s.meta(e.Name())
		if damage != nil {
			bad = append(bad, badSnapshot{e.Name(), damage})
			continue
		}
		good = append(good, &m.SnapshotMeta)
	}
	slices.SortFunc(good, func(a, b *hraft.SnapshotMeta) int {
		return cmp.Or(
			cmp.Compare(b.Term, a.Term),
			cmp.Compare(b.Index, a.Index),
			cmp.Compare(b.ID, a.ID),
		)
	})
	return good, bad, err
}

// List returns the snapshots, newest first.
func (s *snapshotStore) List() ([]*hraft.SnapshotMeta, error) {
	good, _, err := s.all()
	return good[:min(len(good), snapshotsKept)], err
}

// meta reads and verifies a snapshot's meta.json.
func (s *snapshotStore) meta(id string) (m snapshotMeta, err error) {
	path := filepath.Join(s.dir, id, metaFile)
	b, err := os.ReadFile(path)
	if err != nil {
		return m, err
	}
	err = decode(b, &m)
	if err == nil {
		err = m.check(id)
	}
	if err != nil {
		return m, &metastore.CorruptError{File: path, Why: err.Error()}
	}
	return m, nil
}

// check returns an error unless m is intact and describes the snapshot with the given ID.
func (m snapshotMeta) check(id string) error {
	if m.Checksum != nil {
		if sum, _ := m.sum(); sum != *m.Checksum {
			return errors.New("it fails its checksum")
		}
	}
	if m.Version != hraft.SnapshotVersionMax || m.ID != id {
		return fmt.Errorf("it describes snapshot %.60q, version %d", m.ID, m.Version)
	}
	return nil
}

// decode decodes JSON, rejecting unknown fields.
func decode(b []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	return d.Decode(v)
}

// Open opens a snapshot after checking its checksum.
func (s *snapshotStore) Open(id string) (*hraft.SnapshotMeta, io.ReadCloser, error) {
	m, err := s.meta(id)
	if err != nil {
		return nil, nil, err
	}
	path := filepath.Join(s.dir, id, stateFile)
	f, err := os.Open(path)
	if err != nil {
		return nil, nil, err
	}

	sum := newStateSum()
	n, err := io.Copy(sum, f)
	if err == nil && (n != m.Size || !bytes.Equal(sum.Sum(nil), m.CRC)) {
		err = &metastore.CorruptError{File: path, Why: "it fails its checksum"}
	}
	if err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		f.Close()
		return nil, nil, err
	}
	return &m.SnapshotMeta, f, nil
}

func newStateSum() hash.Hash64 { return crc64.New(crc64.MakeTable(crc64.ECMA)) }

// sink is a snapshot that is being written.
type sink struct {
	to     *snapshotStore
	meta   snapshotMeta
	tmpDir string // temporary directory
	state  *os.File
	sum    hash.Hash64
	out    *bufio.Writer
	ended  bool // Close or Cancel has run; Raft may call both
}

// Create begins a snapshot.
func (s *snapshotStore) Create(
	version hraft.SnapshotVersion, index, term uint64,
	servers hraft.Configuration, serversAt uint64, _ hraft.Transport,
) (hraft.SnapshotSink, error) {
	id := fmt.Sprintf("%d-%d-%d", term, index, time.Now().UnixMilli())
	sk := &sink{to: s, tmpDir: filepath.Join(s.dir, id+tmpSuffix), sum: newStateSum()}
	sk.meta.SnapshotMeta = hraft.SnapshotMeta{
		Version: version, ID: id, Index: index, Term: term,
		Configuration: servers, ConfigurationIndex: serversAt,
	}
	err := os.Mkdir(sk.tmpDir, 0o755)
	if err == nil {
		path := filepath.Join(sk.tmpDir, stateFile)
		sk.state, err = os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	}
	if err != nil {
		s.failed(err)
		return nil, errors.Join(err, os.RemoveAll(sk.tmpDir))
	}
	sk.out = bufio.NewWriter(io.MultiWriter(sk.state, sk.sum))
	return sk, nil
}

// ID returns the snapshot's ID.
func (sk *sink) ID() string { return sk.meta.ID }

// Write appends to the snapshot.
func (sk *sink) Write(b []byte) (int, error) { return sk.out.Write(b) }

// Close completes the snapshot and makes it durable. If that fails, it removes the snapshot.
func (sk *sink) Close() error {
	if sk.ended {
		return nil
	}
	sk.ended = true
	err := sk.complete()
	if err != nil {
		sk.to.failed(err)
		return errors.Join(err, os.RemoveAll(sk.tmpDir))
	}
	sk.to.reap()
	return nil
}

// complete syncs the state, writes the metadata and renames the directory, in that order, so that a
// directory without tmpSuffix is always a whole snapshot.
func (sk *sink) complete() error {
	err := sk.out.Flush()
	if err == nil && !sk.to.noSync {
		err = sk.state.Sync()
	}
	info, statErr := sk.state.Stat()
	if err := errors.Join(err, statErr, sk.state.Close()); err != nil {
		return err
	}

	sk.meta.Size = info.Size()
	sk.meta.CRC = sk.sum.Sum(nil)
	sum, err := sk.meta.sum()
	if err != nil {
		return err
	}
	sk.meta.Checksum = &sum
	b, err := json.Marshal(sk.meta)
	if err == nil {
		err = writeSynced(filepath.Join(sk.tmpDir, metaFile), bytes.NewReader(b))
	}
	if err == nil {
		err = syncDir(sk.tmpDir)
	}
	if err != nil {
		return err
	}

	final := strings.TrimSuffix(sk.tmpDir, tmpSuffix)
	if err := os.Rename(sk.tmpDir, final); err != nil {
		return err
	}
	if err := syncDir(sk.to.dir); err != nil {
		return errors.Join(err, os.RemoveAll(final))
	}
	return nil
}

// Cancel removes the snapshot.
func (sk *sink) Cancel() error {
	if sk.ended {
		return nil
	}
	sk.ended = true
	return errors.Join(sk.state.Close(), os.RemoveAll(sk.tmpDir))
}

// failed records a failed snapshot. Raft retries later.
func (s *snapshotStore) failed(err error) {
	s.counts.snapshotFailures.Add(1)
	s.logger.Warn("metastore: snapshot failed; the log will grow until a retry succeeds", "error", err)
}

// reap removes superseded and corrupt snapshots. One that cannot be read stays, because the error
// may pass.
func (s *snapshotStore) reap() {
	good, bad, err := s.all()
	for _, old := range good[min(len(good), snapshotsKept):] {
		err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, old.ID)))
	}
	for _, b := range bad {
		_, corrupt := errors.AsType[*metastore.CorruptError](b.err)
		if corrupt || errors.Is(b.err, os.ErrNotExist) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, b.id)))
		} else {
			err = errors.Join(err, b.err)
		}
	}
	if err != nil {
		s.logger.Warn("metastore: failed to remove an old snapshot; will retry after the next one",
			"error", err)
	}
}

// snapshot is a point-in-time view of the replica, held as a read transaction.
type snapshot struct {
	tx   *bbolt.Tx
	disk *disk
	fsm  *fsm
}

// Snapshot starts a snapshot. Entries continue to be applied while it is written.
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

// Persist streams the file to sink. If the file is corrupt it fails the instance, because Raft
// would otherwise compact log entries that are needed for the repair.
func (s *snapshot) Persist(sink hraft.SnapshotSink) error {
	start := time.Now()
	n, err := s.disk.copyOf(s.tx, sink)
	c := s.fsm.counts
	if err != nil {
		s.fsm.snapshots.failed(err)
		if _, ok := errors.AsType[*metastore.CorruptError](err); ok {
			s.fsm.fail(err)
		}
		return err
	}
	c.snapshots.Add(1)
	c.snapshotBytes.Store(n)
	c.snapshotNanos.Store(int64(time.Since(start)))
	return nil
}

// Release ends the transaction.
func (s *snapshot) Release() { _ = s.tx.Rollback() }

// copyTo writes the current content of the file.
func (d *disk) copyTo(to io.Writer) (n int64, err error) {
	err = d.view(func(tx *bbolt.Tx) error {
		n, err = d.copyOf(tx, to)
		return err
	})
	return n, err
}

// copyOf verifies the file's checksums and writes its content as of tx.
func (d *disk) copyOf(tx *bbolt.Tx, to io.Writer) (int64, error) {
	if err := d.verify(tx); err != nil {
		return 0, err
	}
	return tx.WriteTo(to)
}
