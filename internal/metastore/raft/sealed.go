package raft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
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
	// sumBucket sorts before all other buckets. So a page that lost its end does not look like a
	// page of a file without checksums.
	sumBucket   = "checksums"
	sumKey      = "all"
	sumBytes    = 4
	freshSuffix = ".new"
	batchBytes  = 4 << 20     // size of one transaction while a file is created
	roomBytes   = 64 << 10    // free space in a new file, so that small changes work on a full disk
	lockWait    = time.Second // longest wait for another process that has the file open
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sumOf returns the checksum of a record. It includes the bucket and the key, so a record in the
// wrong place is noticed.
func sumOf(bucket string, key, payload []byte) uint32 {
	sum := crc32.Checksum(append([]byte(bucket), 0, byte(len(key)>>8), byte(len(key))), castagnoli)
	return crc32.Update(crc32.Update(sum, castagnoli, key), castagnoli, payload)
}

// totals identifies the records of a file by their number and the sum of their checksums.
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
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, t.count), t.sum)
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

// records calls visit for each record of a file and checks all checksums. The file must have
// exactly the given buckets. A file of an older version has no checksums; p.sealed is false then.
func (p *pages) records(
	buckets []string, visit func(bucket string, key, payload []byte) error,
) error {
	var all totals
	var want []byte
	p.sealed = false
	err := p.each("", func(bucket string, key, value []byte) error {
		if bucket == sumBucket {
			p.sealed = true
		} else if !slices.Contains(buckets, bucket) {
			return p.damaged("there is a bucket %.40q", bucket)
		}
		if !p.sealed {
			return visit(bucket, key, value)
		}
		payload, ok := payloadOf(bucket, key, value)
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
	if err == nil && p.sealed && string(want) != string(all.bytes()) {
		err = p.damaged("records are missing: %d are there", all.count)
	}
	return err
}

// sealed is a bbolt file with checksums. Each record has one, and another one covers the set of all
// records. A failed write leaves the result of the previous transaction.
type sealed struct {
	db   *bbolt.DB
	file *os.File // file of db; it holds the lock
	path string

	// stuck is set if a transaction ended in a panic. bbolt then keeps its locks, and the next call
	// would wait for ever.
	stuck atomic.Bool
}

// refresh writes a file again, with the changes of finish. p has the current content, after a call
// of records, or is nil for an empty file.
//
// After a failed sync the content may be in the page cache only, so it must be written again before
// it is used. This also adds checksums to files of older versions. If the disk has no room, the
// file stays as it is. The lack of room is an error only if the file has no checksums.
func refresh(path string, p *pages, buckets []string, noSync bool, finish edit) error {
	fresh := path + freshSuffix
	if err := os.Remove(fresh); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err := write(fresh, p, buckets, noSync, finish)
	if err == nil {
		err = os.Rename(fresh, path)
	}
	if err == nil {
		return syncDir(filepath.Dir(path))
	}
	os.Remove(fresh)
	if vfs.IsNoSpace(err) && p != nil && p.path == path && p.sealed {
		return unlock(p.file) // attach needs the exclusive lock on this same file
	}
	return fmt.Errorf("rewrite %s: %w", path, err)
}

// write writes the new file for refresh.
func write(fresh string, p *pages, buckets []string, noSync bool, finish edit) (err error) {
	s, err := attach(fresh, true)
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
	room := metastore.Record{Bucket: buckets[0], Key: []byte("room"), Value: make([]byte, roomBytes)}
	err = s.update(func(c *changes) error { return c.put(room) })
	room.Value = nil
	err = errors.Join(err, s.update(func(c *changes) error { return c.put(room) }))
	if err = errors.Join(err, s.update(finish), s.settle()); err != nil || noSync {
		return err
	}
	defer vfs.BeginIO().End()
	return s.db.Sync()
}

// copy writes all records of another file, a few megabytes at a time.
func (s *sealed) copy(p *pages, buckets []string) error {
	var batch []metastore.Record
	size := 0
	flush := func() error {
		err := s.update(func(c *changes) error { return c.putAll(batch) })
		batch, size = batch[:0], 0
		return err
	}
	err := p.records(buckets, func(bucket string, key, payload []byte) error {
		batch = append(batch, metastore.Record{Bucket: bucket, Key: key, Value: payload})
		if size += len(key) + len(payload); size < batchBytes {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// settle writes a transaction without a change. Then both meta pages lead to the same data, and the
// last change does not depend on one of them.
func (s *sealed) settle() error { return s.update(func(*changes) error { return nil }) }

// attach opens a file that refresh has written.
func attach(path string, noSync bool) (s *sealed, err error) {
	defer guard(path, &err)()
	defer vfs.BeginIO().End()
	s = &sealed{path: path}
	o := &bbolt.Options{Timeout: lockWait, FreelistType: bbolt.FreelistMapType, NoSync: noSync}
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

// guard turns two kinds of panic into an error: bbolt panics on impossible pages, and the runtime
// on a mapped page that the disk cannot read. Call guard at the beginning of a function, and its
// result at the end.
func guard(path string, err *error) func() {
	before := debug.SetPanicOnFault(true)
	return func() {
		debug.SetPanicOnFault(before)
		if r := recover(); r != nil {
			*err = &metastore.CorruptError{File: path, Why: fmt.Sprint(r)}
		}
	}
}

var errStuck = errors.New("an earlier write found damage")

// edit makes the changes of one transaction.
type edit func(*changes) error

// update makes changes in one transaction and syncs them.
func (s *sealed) update(change edit) (err error) {
	if s.stuck.Load() {
		return errStuck
	}
	defer guard(s.path, &err)()
	defer vfs.BeginIO().End()
	returned := false // other goroutines may write at the same time, so only a panic sets stuck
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
		return c.seal()
	})
	returned = true
	return err
}

// view reads in one transaction.
func (s *sealed) view(read func(*bbolt.Tx) error) (err error) {
	defer guard(s.path, &err)()
	return s.db.View(read)
}

// get returns a copy of the payload of a record, or nil if there is none.
func (s *sealed) get(bucket string, key []byte) (payload []byte, err error) {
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

func (c *changes) seal() error {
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

// close closes the file. If the file is stuck, its mapping stays until the process ends, but its
// lock is released.
func (s *sealed) close() error {
	if s.stuck.Load() {
		return errors.Join(unlock(s.file), s.file.Close())
	}
	return s.db.Close()
}
