package metaraft

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"

	"narad/env/vfs"
	"narad/internal/metastore"

	"github.com/hashicorp/go-msgpack/v2/codec"
	hraft "github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// Buckets in raft.db. The layout matches raft-boltdb.
const (
	entryBucket = "logs" // key: index, 8 bytes, big-endian. Value: the entry in MessagePack
	voteBucket  = "conf" // term, vote and elections
)

var logBuckets = []string{entryBucket, voteBucket}

// errNoValue reports a key that was never set. hashicorp/raft matches on its text.
var errNoValue = errors.New("not found")

// logStore stores Raft's log, term and vote. It reports disk errors to the store, which shuts the
// instance down. See workarounds.go for the two errors that hashicorp/raft must never see.
type logStore struct {
	file   *checksummedDB
	failed atomic.Bool // blocks further writes
	onFail func(error)
	tests  forTests

	elections knownElections
	snapshots *snapshotStore // for the term of an entry that precedes the log
	// installed returns the end of Raft's snapshot. It is nil until there is an instance.
	installed func() entryID

	appended atomic.Int64  // bytes since trimLog last measured the log
	grown    chan struct{} // wakes trimLog; may be nil
}

var (
	_ hraft.LogStore    = (*logStore)(nil)
	_ hraft.StableStore = (*logStore)(nil)
)

var errBroken = errors.New("an earlier write failed")

func indexKey(index uint64) []byte { return binary.BigEndian.AppendUint64(nil, index) }

// write makes changes durable.
func (s *logStore) write(change func(*changes) error) error {
	if s.failed.Load() {
		return errBroken
	}
	var err error
	if s.tests.failLog != nil {
		err = s.tests.failLog()
	}
	if err == nil {
		err = s.file.update(change)
	}
	if err == nil && vfs.Unlinked(s.file.path, s.file.file) {
		err = vfs.ErrUnlinked // restart Raft on the files now at these paths
	}
	return s.reportError(err)
}

// reportError reports a failure to the store, and returns it with the file name added.
func (s *logStore) reportError(err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("%s: %w", logFile, err)
	if s.failed.CompareAndSwap(false, true) && s.onFail != nil {
		s.onFail(err)
	}
	return err
}

// FirstIndex returns the index of the oldest entry, or 0 if there is none.
func (s *logStore) FirstIndex() (uint64, error) {
	return s.edge(func(c *bbolt.Cursor) []byte {
		key, _ := c.First()
		return key
	})
}

// LastIndex returns the index of the newest entry, or 0 if there is none.
func (s *logStore) LastIndex() (uint64, error) {
	return s.edge(func(c *bbolt.Cursor) []byte {
		key, _ := c.Last()
		return key
	})
}

// edge returns the index in the key that find returns, or 0 if the log is empty.
func (s *logStore) edge(find func(*bbolt.Cursor) []byte) (index uint64, err error) {
	err = s.file.view(func(tx *bbolt.Tx) error {
		if key := find(tx.Bucket([]byte(entryBucket)).Cursor()); len(key) == 8 {
			index = binary.BigEndian.Uint64(key)
		}
		return nil
	})
	return index, s.reportError(err)
}

// GetLog reads an entry, or returns hraft.ErrLogNotFound.
func (s *logStore) GetLog(index uint64, l *hraft.Log) error {
	payload, err := s.file.get(entryBucket, indexKey(index))
	if s.tests.failRead != nil {
		err = errors.Join(err, s.tests.failRead(index))
	}
	if err == nil && payload == nil {
		err = hraft.ErrLogNotFound
	} else if err == nil {
		err = decodeEntry(payload, l)
	}
	if err == nil {
		return nil
	}

	// A compacted entry is routinely missing. An entry that Raft is about to apply must exist.
	if errors.Is(err, hraft.ErrLogNotFound) && !calledBy(raftProcessLogs) {
		return err
	}
	err = s.reportError(fmt.Errorf("entry %d: %w", index, err))
	exitIfCalledBy(raftProcessLogs)
	return err
}

func decodeEntry(payload []byte, l *hraft.Log) error {
	return codec.NewDecoderBytes(payload, &codec.MsgpackHandle{}).Decode(l)
}

func encodeEntry(l *hraft.Log) ([]byte, error) {
	var b bytes.Buffer
	var h codec.MsgpackHandle
	h.TimeNotBuiltin = true
	err := codec.NewEncoder(&b, &h).Encode(l)
	return b.Bytes(), err
}

// StoreLog appends an entry.
func (s *logStore) StoreLog(l *hraft.Log) error { return s.StoreLogs([]*hraft.Log{l}) }

// StoreLogs appends entries atomically.
func (s *logStore) StoreLogs(entries []*hraft.Log) error {
	if err := s.dropStalePrefix(entries[0].Index); err != nil {
		return err
	}
	size := 0
	defer func() { s.noteGrowth(size) }()

	// An election is saved in the transaction of its entry, so that a crash cannot separate them.
	s.noteElections(entries)
	return s.write(func(c *changes) error {
		for _, l := range entries {
			payload, err := encodeEntry(l)
			size += len(payload)
			if err == nil {
				err = c.put(
					metastore.Record{Bucket: entryBucket, Key: indexKey(l.Index), Value: payload})
			}
			if err != nil {
				return err
			}
		}
		return s.elections.save(c)
	})
}

// noteGrowth wakes trimLog, without waiting for it.
func (s *logStore) noteGrowth(bytes int) {
	s.appended.Add(int64(bytes))
	select {
	case s.grown <- struct{}{}:
	default:
	}
}

// DeleteRange removes the entries in [from, to].
func (s *logStore) DeleteRange(from, to uint64) error {
	return s.write(func(c *changes) error {
		var keys [][]byte // collect first, because deleting invalidates the cursor
		cursor := c.tx.Bucket([]byte(entryBucket)).Cursor()
		for key, _ := cursor.Seek(indexKey(from)); key != nil; key, _ = cursor.Next() {
			if binary.BigEndian.Uint64(key) > to {
				break
			}
			keys = append(keys, bytes.Clone(key))
		}
		for _, key := range keys {
			if err := c.put(metastore.Record{Bucket: entryBucket, Key: key}); err != nil {
				return err
			}
		}
		return nil
	})
}

// Set implements hraft.StableStore.
func (s *logStore) Set(key, value []byte) error {
	return s.write(func(c *changes) error {
		nonNil := append([]byte{}, value...) // put would take nil for a deletion
		return c.put(metastore.Record{Bucket: voteBucket, Key: key, Value: nonNil})
	})
}

// Get implements hraft.StableStore.
func (s *logStore) Get(key []byte) ([]byte, error) {
	value, err := s.file.get(voteBucket, key)
	if err == nil && value == nil {
		return nil, errNoValue
	}
	return value, s.reportError(err)
}

// SetUint64 implements hraft.StableStore. If Raft's term cannot be written, it exits the calling
// goroutine.
func (s *logStore) SetUint64(key []byte, value uint64) error {
	err := s.Set(key, binary.BigEndian.AppendUint64(nil, value))
	if err != nil {
		exitIfCalledBy(raftSetCurrentTerm)
	}
	return err
}

// GetUint64 implements hraft.StableStore.
func (s *logStore) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	if err == nil && len(value) != 8 {
		err = s.reportError(fmt.Errorf("%s has %d bytes", key, len(value)))
	}
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(value), nil
}
