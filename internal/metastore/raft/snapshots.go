package raft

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
)

const (
	snapshotsDir  = "snapshots"
	snapshotsKept = 2
	metaFile      = "meta.json"
	stateFile     = "state.bin"
	draftSuffix   = ".tmp" // suffix of an incomplete snapshot
)

// snapshots manages the snapshots in a directory. Each one is a directory with meta.json and
// state.bin, like the ones of the library's FileSnapshotStore. A failed snapshot leaves neither
// files nor open descriptors.
type snapshots struct {
	dir    string
	noSync bool
	logger *slog.Logger
	counts *counts
}

var _ hraft.SnapshotStore = (*snapshots)(nil)

// snapshotMeta is the content of meta.json.
type snapshotMeta struct {
	hraft.SnapshotMeta
	CRC []byte // CRC-64 of state.bin
	// CRC-32C of meta.json without this field; older versions do not write it
	Checksum *uint32 `json:",omitempty"`
}

func (m snapshotMeta) sum() (uint32, error) {
	m.Checksum = nil
	b, err := json.Marshal(m)
	return crc32.Checksum(b, castagnoli), err
}

// openSnapshots creates the directory if there is none. It removes incomplete snapshots.
func openSnapshots(raft string, noSync bool, logger *slog.Logger, c *counts) (*snapshots, error) {
	s := &snapshots{filepath.Join(raft, snapshotsDir), noSync, logger, c}
	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(s.dir)
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), draftSuffix) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, e.Name())))
		}
	}
	return s, err
}

// badSnapshot is a snapshot with an unreadable meta.json.
type badSnapshot struct {
	id  string
	err error
}

// all returns the readable snapshots, newest first, and the errors of the others.
func (s *snapshots) all() (good []*hraft.SnapshotMeta, bad []badSnapshot, err error) {
	entries, err := os.ReadDir(s.dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil, nil
	}
	for _, e := range entries {
		if !e.IsDir() || strings.HasSuffix(e.Name(), draftSuffix) {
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
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index), cmp.Compare(b.ID, a.ID))
	})
	return good, bad, err
}

// List returns the snapshots, newest first.
func (s *snapshots) List() ([]*hraft.SnapshotMeta, error) {
	good, _, err := s.all()
	return good[:min(len(good), snapshotsKept)], err
}

func (s *snapshots) meta(id string) (m snapshotMeta, err error) {
	path := filepath.Join(s.dir, id, metaFile)
	b, err := os.ReadFile(path)
	if err != nil {
		return m, err
	}
	if err = decode(b, &m); err == nil && m.Checksum != nil {
		if sum, _ := m.sum(); sum != *m.Checksum {
			err = errors.New("it fails its checksum")
		}
	}
	if err == nil && m.Version != hraft.SnapshotVersionMax || m.ID != id {
		err = cmp.Or(err, fmt.Errorf("it is of snapshot %.60q, version %d", m.ID, m.Version))
	}
	if err != nil {
		return m, &metastore.CorruptError{File: path, Why: err.Error()}
	}
	return m, nil
}

// decode decodes JSON and refuses fields that v does not have.
func decode(b []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	return d.Decode(v)
}

// Open opens a snapshot after checking its checksum.
func (s *snapshots) Open(id string) (*hraft.SnapshotMeta, io.ReadCloser, error) {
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
	to    *snapshots
	meta  snapshotMeta
	draft string // its directory
	state *os.File
	sum   hash.Hash64
	out   *bufio.Writer
	ended bool
}

// Create begins a snapshot.
func (s *snapshots) Create(
	version hraft.SnapshotVersion, index, term uint64,
	servers hraft.Configuration, serversAt uint64, _ hraft.Transport,
) (hraft.SnapshotSink, error) {
	id := fmt.Sprintf("%d-%d-%d", term, index, time.Now().UnixMilli())
	k := &sink{to: s, draft: filepath.Join(s.dir, id+draftSuffix), sum: newStateSum()}
	k.meta.SnapshotMeta = hraft.SnapshotMeta{
		Version: version, ID: id, Index: index, Term: term, Configuration: servers, ConfigurationIndex: serversAt,
	}
	err := os.Mkdir(k.draft, 0o755)
	if err == nil {
		path := filepath.Join(k.draft, stateFile)
		k.state, err = os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	}
	if err != nil {
		s.failed(err)
		return nil, errors.Join(err, os.RemoveAll(k.draft))
	}
	k.out = bufio.NewWriter(io.MultiWriter(k.state, k.sum))
	return k, nil
}

// ID names the snapshot.
func (k *sink) ID() string { return k.meta.ID }

// Write appends to the snapshot.
func (k *sink) Write(b []byte) (int, error) { return k.out.Write(b) }

// Close completes the snapshot and makes it durable. If that fails, it removes the snapshot.
func (k *sink) Close() error {
	if k.ended {
		return nil
	}
	k.ended = true
	err := k.complete()
	if err != nil {
		k.to.failed(err)
		return errors.Join(err, os.RemoveAll(k.draft))
	}
	k.to.reap()
	return nil
}

func (k *sink) complete() error {
	err := k.out.Flush()
	if err == nil && !k.to.noSync {
		err = k.state.Sync()
	}
	info, statErr := k.state.Stat()
	if err := errors.Join(err, statErr, k.state.Close()); err != nil {
		return err
	}
	k.meta.Size, k.meta.CRC = info.Size(), k.sum.Sum(nil)
	sum, err := k.meta.sum()
	if err != nil {
		return err
	}
	k.meta.Checksum = &sum
	b, err := json.Marshal(k.meta)
	if err == nil {
		err = receive(filepath.Join(k.draft, metaFile), bytes.NewReader(b))
	}
	if err == nil {
		err = syncDir(k.draft)
	}
	if err != nil {
		return err
	}
	final := strings.TrimSuffix(k.draft, draftSuffix)
	if err := os.Rename(k.draft, final); err != nil {
		return err
	}
	if err := syncDir(k.to.dir); err != nil {
		return errors.Join(err, os.RemoveAll(final))
	}
	return nil
}

// Cancel removes the snapshot.
func (k *sink) Cancel() error {
	if k.ended {
		return nil
	}
	k.ended = true
	return errors.Join(k.state.Close(), os.RemoveAll(k.draft))
}

// failed counts a failed snapshot. Raft tries again after a while.
func (s *snapshots) failed(err error) {
	s.counts.snapshotFailures.Add(1)
	s.logger.Warn("metastore: a snapshot failed; the node tries again, and the log grows until then", "error", err)
}

// reap removes old snapshots that newer ones replace, and damaged ones.
func (s *snapshots) reap() {
	good, bad, err := s.all()
	for _, old := range good[min(len(good), snapshotsKept):] {
		err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, old.ID)))
	}
	for _, b := range bad {
		err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, b.id)))
	}
	if err != nil {
		s.logger.Warn("metastore: could not remove an old snapshot; the next snapshot tries again", "error", err)
	}
}
