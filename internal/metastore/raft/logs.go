package raft

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"

	"narad/env/vfs"
	"narad/internal/metastore"

	"github.com/hashicorp/go-msgpack/v2/codec"
	hraft "github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// Buckets of raft.db and their records. raft-boltdb uses the same.
const (
	entryBucket = "logs" // key: index, 8 bytes, big-endian. Value: the entry in MessagePack
	voteBucket  = "conf" // term and vote
)

var logBuckets = []string{entryBucket, voteBucket}

// errNoValue has the text by which the library recognises a value that was never set.
var errNoValue = errors.New("not found")

// logs has Raft's log, term and vote. The library ends the process if it cannot write its term or
// read a committed entry. Here the store gets the failure instead and ends this run of Raft. The
// goroutine of the library that met the failure ends at once. So the library does nothing, and
// answers nothing, on the basis of data that was not written. Deferred functions of the goroutine
// answer its callers.
type logs struct {
	file   *sealed
	failed atomic.Bool // no further writes
	onFail func(error)
	tests  forTests
}

var (
	_ hraft.LogStore    = (*logs)(nil)
	_ hraft.StableStore = (*logs)(nil)
)

var errBroken = errors.New("an earlier write failed")

func indexKey(index uint64) []byte { return binary.BigEndian.AppendUint64(nil, index) }

// write makes changes durable.
func (s *logs) write(change func(*changes) error) error {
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
		err = vfs.ErrUnlinked // Raft restarts on the files that have the names now
	}
	return s.met(err)
}

// met reports a failure to the store.
func (s *logs) met(err error) error {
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
func (s *logs) FirstIndex() (uint64, error) {
	return s.edge(func(c *bbolt.Cursor) []byte { key, _ := c.First(); return key })
}

// LastIndex returns the index of the newest entry, or 0 if there is none.
func (s *logs) LastIndex() (uint64, error) {
	return s.edge(func(c *bbolt.Cursor) []byte { key, _ := c.Last(); return key })
}

func (s *logs) edge(find func(*bbolt.Cursor) []byte) (index uint64, err error) {
	err = s.file.view(func(tx *bbolt.Tx) error {
		if key := find(tx.Bucket([]byte(entryBucket)).Cursor()); len(key) == 8 {
			index = binary.BigEndian.Uint64(key)
		}
		return nil
	})
	return index, s.met(err)
}

// GetLog reads an entry. The error is hraft.ErrLogNotFound if there is none.
func (s *logs) GetLog(index uint64, l *hraft.Log) error {
	payload, err := s.file.get(entryBucket, indexKey(index))
	if s.tests.failRead != nil {
		err = errors.Join(err, s.tests.failRead(index))
	}
	if err == nil && payload == nil {
		err = hraft.ErrLogNotFound
	} else if err == nil {
		err = decodeEntry(payload, l)
	}
	if err == nil || errors.Is(err, hraft.ErrLogNotFound) && !calledBy("processLogs") {
		return err
	}
	err = s.met(fmt.Errorf("entry %d: %w", index, err))
	if calledBy("processLogs") {
		runtime.Goexit()
	}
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
func (s *logs) StoreLog(l *hraft.Log) error { return s.StoreLogs([]*hraft.Log{l}) }

// StoreLogs appends entries, all or none.
func (s *logs) StoreLogs(entries []*hraft.Log) error {
	return s.write(func(c *changes) error {
		for _, l := range entries {
			payload, err := encodeEntry(l)
			if err == nil {
				err = c.put(metastore.Record{Bucket: entryBucket, Key: indexKey(l.Index), Value: payload})
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// DeleteRange removes the entries from one index to another, including both.
func (s *logs) DeleteRange(from, to uint64) error {
	return s.write(func(c *changes) error {
		var keys [][]byte // collect first: a cursor does not continue after a removal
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

// Set writes a value of the vote.
func (s *logs) Set(key, value []byte) error {
	return s.write(func(c *changes) error {
		return c.put(metastore.Record{Bucket: voteBucket, Key: key, Value: append([]byte{}, value...)})
	})
}

// Get returns a value of the vote.
func (s *logs) Get(key []byte) ([]byte, error) {
	value, err := s.file.get(voteBucket, key)
	if err == nil && value == nil {
		return nil, errNoValue
	}
	return value, s.met(err)
}

// SetUint64 writes a number of the vote. If the term cannot be written, it ends the calling
// goroutine.
func (s *logs) SetUint64(key []byte, value uint64) error {
	err := s.Set(key, binary.BigEndian.AppendUint64(nil, value))
	if err != nil && calledBy("setCurrentTerm") {
		runtime.Goexit()
	}
	return err
}

// GetUint64 returns a number of the vote.
func (s *logs) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	if err == nil && len(value) != 8 {
		err = s.met(fmt.Errorf("%s has %d bytes", key, len(value)))
	}
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(value), nil
}

// calledBy reports whether the given method of the library is in the call stack. Only the main loop
// of the library calls the two that panic.
func calledBy(method string) bool {
	pcs := make([]uintptr, 16)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs)])
	for {
		f, more := frames.Next()
		if strings.HasSuffix(f.Function, "hashicorp/raft.(*Raft)."+method) {
			return true
		}
		if !more {
			return false
		}
	}
}
