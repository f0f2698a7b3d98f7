package metaraft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"narad/env/vfs"
	"narad/internal/metastore"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

const (
	// sumBucket sorts before all other buckets, so that a truncated page cannot be mistaken for one
	// from a file without checksums.
	sumBucket = "checksums"
	sumKey    = "all"
	sumBytes  = 4 // length of the checksum at the end of each value

	freshSuffix = ".new"  // marks a file that is being rewritten
	batchBytes  = 4 << 20 // transaction size when rewriting a file
	// roomBytes is the free space reserved in a new file, so that small changes work on a full
	// disk.
	roomBytes = 64 << 10
	lockWait  = time.Second // how long to wait for another process to release the file
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sumOf returns a record's checksum. It covers the bucket and key, to detect misplaced records.
func sumOf(bucket string, key, payload []byte) uint32 {
	prefix := binary.BigEndian.AppendUint16(append([]byte(bucket), 0), uint16(len(key)))
	sum := crc32.Checksum(prefix, castagnoli)
	sum = crc32.Update(sum, castagnoli, key)
	return crc32.Update(sum, castagnoli, payload)
}

// totals summarizes a file's records as their count and the sum of their checksums. A sum can be
// updated for one record without reading the others, yet it reveals a record that is missing or
// stale although its own checksum is valid.
type totals struct{ count, sum uint64 }

func (t *totals) add(value []byte) {
	t.count++
	t.sum += uint64(binary.BigEndian.Uint32(value[len(value)-sumBytes:]))
}

func (t *totals) remove(value []byte) {
	t.count--
	t.sum -= uint64(binary.BigEndian.Uint32(value[len(value)-sumBytes:]))
}

func (t totals) bytes() []byte {
	b := binary.BigEndian.AppendUint64(nil, t.count)
	return binary.BigEndian.AppendUint64(b, t.sum)
}

// payloadOf returns a value without its checksum. ok is false if the checksum is wrong.
func payloadOf(bucket string, key, value []byte) (payload []byte, ok bool) {
	at := len(value) - sumBytes
	if at < 0 {
		return nil, false
	}
	payload = value[:at:at]
	return payload, binary.BigEndian.Uint32(value[at:]) == sumOf(bucket, key, payload)
}

// records calls visit for each record and verifies all checksums. The file must have exactly the
// given buckets. A file of format 1, which has no checksums, is a *metastore.OldFormatError.
func (p *pages) records(
	buckets []string, visit func(bucket string, key, payload []byte) error,
) error {
	var all totals
	var want []byte
	err := p.each("", func(bucket string, key, value []byte) error {
		if bucket != sumBucket && !slices.Contains(buckets, bucket) {
			return p.damaged("unexpected bucket %.40q", bucket)
		}
		payload, ok := payloadOf(bucket, key, value)
		// sumBucket comes first. A file that has neither that bucket nor a checksum on its first
		// record never had checksums.
		isFirst := want == nil && all.count == 0
		if !ok && isFirst && bucket != sumBucket {
			return &metastore.OldFormatError{File: p.path, Format: 1, Oldest: oldestFormat}
		}
		if !ok {
			return p.damaged("record %.40q of %s fails its checksum", key, bucket)
		}
		if bucket == sumBucket {
			want = payload
			return nil
		}
		all.add(value)
		return visit(bucket, key, payload)
	})
	if err == nil && string(want) != string(all.bytes()) {
		err = p.damaged("records are missing: found only %d", all.count)
	}
	return err
}

// checksummedDB is a bbolt file with a checksum on each record and another over the set of records.
// A failed write leaves the previous transaction intact.
type checksummedDB struct {
	db   *bbolt.DB
	file *os.File // db's file, which holds the lock
	path string

	// stuck is set if a transaction panicked. bbolt then still holds its locks, so the next call
	// would block forever.
	stuck atomic.Bool
}

// rewriteFile rewrites a file and applies finish to it. p is the current content, on which records
// must have been called, or nil for an empty file.
//
// After a failed fsync the content may exist only in the page cache, so it must be rewritten before
// use. If the disk is full, the file is left as it is.
func rewriteFile(path string, p *pages, buckets []string, noSync bool, finish edit) error {
	fresh := path + freshSuffix
	if err := os.Remove(fresh); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err := writeCopy(fresh, p, buckets, noSync, finish)
	if err == nil && runtime.GOOS == "windows" && p != nil && p.path == path {
		err = p.close() // Windows cannot replace a file that is open
	}
	if err == nil {
		err = os.Rename(fresh, path)
		// A rename that failed may have taken effect (vfs D6). On a full disk, the new file would
		// then be used without a durable name.
		if _, statErr := os.Lstat(fresh); vfs.IsNoSpace(err) && errors.Is(statErr, fs.ErrNotExist) {
			err = nil
		}
	}
	if err == nil {
		return syncDir(filepath.Dir(path))
	}
	os.Remove(fresh)
	if vfs.IsNoSpace(err) && p != nil && p.path == path {
		return unlock(p.file) // openChecksummed needs the exclusive lock on this same file
	}
	return fmt.Errorf("rewrite %s: %w", path, err)
}

// writeCopy writes the new file for rewriteFile.
func writeCopy(fresh string, p *pages, buckets []string, noSync bool, finish edit) (err error) {
	s, err := openChecksummed(fresh, true)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	if err := s.update(func(c *changes) error { return c.makeBuckets(buckets) }); err != nil {
		return err
	}
	if p != nil {
		if err := s.copy(p, buckets); err != nil {
			return err
		}
	}
	err = errors.Join(s.reserveRoom(buckets[0]), s.update(finish), s.syncMetaPages())
	if err != nil || noSync {
		return err
	}
	// The transactions above were not synced, because nothing reads the file before its rename.
	defer vfs.BeginIO().End()
	return s.db.Sync()
}

// reserveRoom writes a large record and deletes it. bbolt never shrinks a file, so the record's
// pages stay allocated and serve later changes.
func (s *checksummedDB) reserveRoom(bucket string) error {
	put := func(value []byte) error {
		return s.update(func(c *changes) error {
			return c.put(metastore.Record{Bucket: bucket, Key: []byte("room"), Value: value})
		})
	}
	return errors.Join(put(make([]byte, roomBytes)), put(nil))
}

// copy writes all records of another file, a few megabytes at a time.
func (s *checksummedDB) copy(p *pages, buckets []string) error {
	var batch []metastore.Record
	size := 0
	flush := func() error {
		err := s.update(func(c *changes) error { return c.putAll(batch) })
		batch, size = batch[:0], 0
		return err
	}
	err := p.records(buckets, func(bucket string, key, payload []byte) error {
		batch = append(batch, metastore.Record{Bucket: bucket, Key: key, Value: payload})
		size += len(key) + len(payload)
		if size < batchBytes {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// syncMetaPages commits an empty transaction so that both meta pages point to the same data, and
// the last change survives the loss of either.
func (s *checksummedDB) syncMetaPages() error {
	return s.update(func(*changes) error { return nil })
}

// openChecksummed opens a file that rewriteFile has written.
func openChecksummed(path string, noSync bool) (s *checksummedDB, err error) {
	defer recoverCorruption(path, &err)()
	defer vfs.BeginIO().End()
	s = &checksummedDB{path: path}
	o := &bbolt.Options{Timeout: lockWait, FreelistType: bbolt.FreelistMapType, NoSync: noSync}
	// bbolt does not expose its file, which is needed to unlock a stuck database and to notice that
	// the file was unlinked.
	o.OpenFile = func(name string, flags int, mode os.FileMode) (*os.File, error) {
		f, err := os.OpenFile(name, flags, mode)
		if s.file == nil {
			s.file = f
		}
		return f, err
	}
	s.db, err = bbolt.Open(path, 0o600, o)
	if errors.Is(err, bolterrors.ErrTimeout) {
		err = vfs.ErrLocked
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return s, nil
}

// recoverCorruption converts two kinds of panic into an error: bbolt's on an invalid page, and the
// runtime's on a mapped page that the disk cannot read. Use it as
//
//	defer recoverCorruption(path, &err)()
func recoverCorruption(path string, err *error) func() {
	before := debug.SetPanicOnFault(true)
	return func() {
		debug.SetPanicOnFault(before)
		if r := recover(); r != nil {
			*err = &metastore.CorruptError{File: path, Why: fmt.Sprint(r)}
		}
	}
}

var errStuck = errors.New("an earlier write found corruption")

// edit makes the changes of one transaction.
type edit func(*changes) error

// update makes changes in one transaction and syncs them.
func (s *checksummedDB) update(change edit) (err error) {
	if s.stuck.Load() {
		return errStuck
	}
	defer recoverCorruption(s.path, &err)()
	defer vfs.BeginIO().End()

	returned := false // other goroutines may be writing, so set stuck only on a panic
	defer func() {
		if !returned {
			s.stuck.Store(true)
		}
	}()
	err = s.db.Update(func(tx *bbolt.Tx) error {
		c := &changes{tx: tx, path: s.path}
		if err := c.begin(); err != nil {
			return err
		}
		if err := change(c); err != nil {
			return err
		}
		return c.writeTotals()
	})
	returned = true
	return err
}

// view reads in one transaction.
func (s *checksummedDB) view(read func(*bbolt.Tx) error) (err error) {
	defer recoverCorruption(s.path, &err)()
	return s.db.View(read)
}

// get returns a copy of the payload of a record, or nil if there is none.
func (s *checksummedDB) get(bucket string, key []byte) (payload []byte, err error) {
	err = s.view(func(tx *bbolt.Tx) error {
		value := tx.Bucket([]byte(bucket)).Get(key)
		if value == nil {
			return nil
		}
		got, ok := payloadOf(bucket, key, value)
		if !ok {
			why := fmt.Sprintf("record %x of %s fails its checksum", key, bucket)
			return &metastore.CorruptError{File: s.path, Why: why}
		}
		payload = append([]byte{}, got...)
		return nil
	})
	return payload, err
}

// changes collects the changes of one transaction.
type changes struct {
	tx   *bbolt.Tx
	path string
	all  totals
}

// begin loads the totals, which put then keeps up to date.
func (c *changes) begin() error {
	b := c.tx.Bucket([]byte(sumBucket))
	if b == nil {
		return nil // the file is still being created
	}
	payload, ok := payloadOf(sumBucket, []byte(sumKey), b.Get([]byte(sumKey)))
	if !ok || len(payload) != 16 {
		return &metastore.CorruptError{File: c.path, Why: "the checksum of all records is damaged"}
	}
	c.all = totals{binary.BigEndian.Uint64(payload), binary.BigEndian.Uint64(payload[8:])}
	return nil
}

func (c *changes) makeBuckets(names []string) error {
	for _, name := range append([]string{sumBucket}, names...) {
		if _, err := c.tx.CreateBucket([]byte(name)); err != nil {
			return err
		}
	}
	return nil
}

func (c *changes) writeTotals() error {
	payload := c.all.bytes()
	value := binary.BigEndian.AppendUint32(payload, sumOf(sumBucket, []byte(sumKey), payload))
	return c.tx.Bucket([]byte(sumBucket)).Put([]byte(sumKey), value)
}

// put writes a record, or removes it if the value is nil.
func (c *changes) put(r metastore.Record) error {
	b := c.tx.Bucket([]byte(r.Bucket))
	if old := b.Get(r.Key); len(old) >= sumBytes {
		c.all.remove(old)
	}
	if r.Value == nil {
		return b.Delete(r.Key)
	}
	value := binary.BigEndian.AppendUint32(slices.Clip(r.Value), sumOf(r.Bucket, r.Key, r.Value))
	c.all.add(value)
	return b.Put(r.Key, value)
}

func (c *changes) putAll(records []metastore.Record) error {
	for _, r := range records {
		if err := c.put(r); err != nil {
			return err
		}
	}
	return nil
}

// close closes the file. A stuck file is unlocked, but stays mapped until the process exits.
func (s *checksummedDB) close() error {
	if s.stuck.Load() {
		return errors.Join(unlock(s.file), s.file.Close())
	}
	return s.db.Close()
}
