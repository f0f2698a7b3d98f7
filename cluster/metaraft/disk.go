package metaraft

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"narad/internal/metastore"

	"go.etcd.io/bbolt"
)

const (
	// The formats have one layout, and differ in the records that they may hold.
	oldestFormat = 2 // the oldest that is read
	newestFormat = 5 // the one that is written

	metaBucket = "meta"
	metaValues = 5 // records in metaBucket; see position.records
)

var replicaBuckets = append([]string{metaBucket}, metastore.Buckets...)

// position identifies the last applied log entry.
type position struct {
	index, term, sequence uint64

	// voters is the number of servers in the latest known configuration, or 0 if there is none.
	voters uint64
}

// records returns the records of metaBucket for a file at this position.
func (p position) records() []metastore.Record {
	record := func(key string, value uint64) metastore.Record {
		return metastore.Record{
			Bucket: metaBucket, Key: []byte(key), Value: binary.BigEndian.AppendUint64(nil, value),
		}
	}
	return []metastore.Record{
		record("format", newestFormat), record("index", p.index), record("term", p.term),
		record("sequence", p.sequence), record("voters", p.voters),
	}
}

// replicaFile is the content of a replica file.
type replicaFile struct {
	pages *pages // nil: the file does not exist
	state *metastore.State
	at    position
}

func (r replicaFile) close() error {
	if r.pages == nil {
		return nil
	}
	return r.pages.close()
}

// readReplica reads a whole file without changing it. Errors: vfs.ErrLocked,
// *metastore.CorruptError.
func readReplica(path string) (r replicaFile, err error) {
	r.state = &metastore.State{}
	if r.pages, err = openPages(path); err != nil || r.pages == nil {
		return r, err
	}
	if err = r.load(); err != nil {
		r.close()
	}
	return r, err
}

// load sets the state and the position from r.pages.
func (r *replicaFile) load() error {
	// The first pass verifies every checksum, and keeps only the position.
	var meta []metastore.Record
	err := r.pages.records(replicaBuckets, func(bucket string, key, payload []byte) error {
		if bucket == metaBucket {
			meta = append(meta, metastore.Record{Bucket: bucket, Key: key, Value: payload})
		}
		return nil
	})
	if err != nil {
		return err
	}

	r.at, err = positionOf(meta)
	if err == nil {
		r.state, err = r.pages.loadState(r.at.sequence)
	}
	if _, ok := errors.AsType[*newerError](err); ok {
		return fmt.Errorf("%s: %w", r.pages.path, err)
	}
	if err != nil {
		return r.pages.damaged("%v", err)
	}
	return nil
}

// newerError rejects a file written by a newer release. Such a file is not corrupt.
type newerError struct{ format uint64 }

func (e *newerError) Error() string {
	return fmt.Sprintf(
		"it has format %d, but this binary supports formats up to %d: use a newer release",
		e.format, newestFormat)
}

// loadState loads the state from a file whose checksums have been verified. It streams the records
// to avoid holding the state in memory twice.
func (p *pages) loadState(sequence uint64) (*metastore.State, error) {
	var failed error
	s, err := metastore.LoadState(sequence, func(yield func(metastore.Record) bool) {
		for _, bucket := range metastore.Buckets {
			failed = errors.Join(failed, p.each(bucket, func(_ string, key, value []byte) error {
				payload := value[:len(value)-sumBytes]
				if !yield(metastore.Record{Bucket: bucket, Key: key, Value: payload}) {
					return errStopIteration
				}
				return nil
			}))
			if failed != nil {
				return
			}
		}
	})
	if failed != nil && !errors.Is(failed, errStopIteration) {
		return nil, failed
	}
	return s, err
}

var errStopIteration = errors.New("iteration stopped")

// positionOf decodes the records of metaBucket.
func positionOf(meta []metastore.Record) (position, error) {
	values := map[string]uint64{}
	for _, r := range meta {
		if len(r.Value) != 8 {
			return position{}, fmt.Errorf("meta: %s has %d bytes", r.Key, len(r.Value))
		}
		values[string(r.Key)] = binary.BigEndian.Uint64(r.Value)
	}

	format := values["format"]
	if format > newestFormat && len(values) >= metaValues {
		return position{}, &newerError{format}
	}
	if format < oldestFormat || len(values) != metaValues {
		return position{}, fmt.Errorf("format %d with %d values, expected %d with %d",
			format, len(values), newestFormat, metaValues)
	}
	return position{
		index: values["index"], term: values["term"],
		sequence: values["sequence"], voters: values["voters"],
	}, nil
}

// disk is the on-disk replica, fsm.db.
type disk struct{ *checksummedDB }

// openDisk copies from into a new file and opens it.
func openDisk(path string, from replicaFile, noSync bool) (*disk, error) {
	putPosition := func(c *changes) error { return c.putAll(from.at.records()) }
	err := rewriteFile(path, from.pages, replicaBuckets, noSync, putPosition)
	if err != nil {
		return nil, err
	}
	s, err := openChecksummed(path, noSync)
	if err != nil {
		return nil, err
	}
	return &disk{s}, nil
}

// write durably stores the changed records and the new position in one transaction.
func (d *disk) write(changed []metastore.Record, p position) error {
	return d.update(func(c *changes) error {
		return errors.Join(c.putAll(changed), c.putAll(p.records()))
	})
}

// verify checks every record in a transaction, so that corruption does not spread to a copy. It
// returns a *metastore.CorruptError on failure.
func (d *disk) verify(tx *bbolt.Tx) (err error) {
	defer recoverCorruption(d.path, &err)()
	var all totals
	var want []byte
	err = tx.ForEach(func(name []byte, b *bbolt.Bucket) error {
		bucket := string(name)
		return b.ForEach(func(key, value []byte) error {
			payload, ok := payloadOf(bucket, key, value)
			if !ok {
				return fmt.Errorf("record %.40q of %s fails its checksum", key, bucket)
			}
			if bucket == sumBucket {
				want = payload
			} else {
				all.add(value)
			}
			return nil
		})
	})
	if err == nil && !bytes.Equal(want, all.bytes()) {
		err = errors.New("records are missing")
	}
	if err != nil {
		return &metastore.CorruptError{File: d.path, Why: err.Error()}
	}
	return nil
}

// size returns the size of the file in bytes.
func (d *disk) size() int64 {
	var n int64
	_ = d.view(func(tx *bbolt.Tx) error {
		n = tx.Size()
		return nil
	})
	return n
}

// writeSynced writes a stream into a file and syncs it.
func writeSynced(path string, from io.Reader) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, from)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}
