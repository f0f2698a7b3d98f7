package ledger

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"iter"
	"slices"
	"strconv"
	"strings"
	"sync"

	"narad/env/vfs"
)

// A run file is a sequence of entries, sorted by due time and then offset. Each has its own
// checksum, so a read can start anywhere.
//
//	offset size  little-endian
//	     0    8  offset
//	     8    8  due
//	    16    8  arrived
//	    24    3  failures, saturating
//	    27    1  format, 1; plus 128 if a lease has expired
//	    28    4  CRC-32C of bytes 0 to 27, seeded with the run's ID and the entry's index
//
// An entry whose [Entry.FirstMs] is set has format 2. Its first 24 bytes are four signed values of
// 6 bytes each: offset, due, arrived and first receive.
const (
	runEntrySize   = 32
	runFormat      = 1
	receivedFormat = 2
	runExpiredFlag = 1 << 7
	maxRunFailures = 1<<24 - 1
	// runChunk is how many entries a sequential reader or writer buffers.
	runChunk = 2048
)

// Run describes a run file and how much of it has been loaded.
type Run struct {
	ID     uint64 // random, so that a name never stands for two different contents
	Count  int64  // entries in the file
	Cursor int64  // entries that have been loaded
	// The run's valid entries have offsets in [Low, High). The file may also have higher offsets,
	// which are ignored; see [State.Cut].
	Low, High int64
	// NextMs and LastMs are the due times of the entry at the cursor and of the last one.
	NextMs, LastMs int64
	// Key is the [Entry.Line] of all entries in a keyed run, and 0 for an ordinary run. It is
	// stored in the journal, and not in the run file.
	Key Key
}

// Name returns the file's name in the partition's directory.
func (r Run) Name() string { return fmt.Sprintf("%s-%016x.run", JournalName, r.ID) }

// Size returns the file's size in bytes.
func (r Run) Size() int64 { return r.Count * runEntrySize }

// ParseRunName is the inverse of [Run.Name].
func ParseRunName(name string) (id uint64, ok bool) {
	digits := strings.TrimSuffix(strings.TrimPrefix(name, JournalName+"-"), ".run")
	id, err := strconv.ParseUint(digits, 16, 64)
	// The round trip rejects every spelling but the canonical one.
	return id, err == nil && name == Run{ID: id}.Name()
}

// checksum returns the checksum of the entry at the start of b, which has the given index. The seed
// makes an intact entry fail if it is in the wrong file or at the wrong position.
func (r Run) checksum(index int64, b []byte) uint32 {
	seed := uint32(r.ID>>32) ^ uint32(r.ID) ^ uint32(index)
	return crc32.Update(seed, castagnoli, b[:runEntrySize-4])
}

// appendEntry appends the encoding of the next entry to dst, and updates r.
func (r *Run) appendEntry(dst []byte, e Entry) []byte {
	le := binary.LittleEndian
	start := len(dst)
	format := uint32(runFormat)
	values := [...]int64{e.Offset, e.DueMs, e.ArrivedMs, e.FirstMs}
	if e.FirstMs != 0 && !slices.ContainsFunc(values[:], exceeds48) {
		format = receivedFormat
		for _, v := range values {
			dst = le.AppendUint16(le.AppendUint32(dst, uint32(v)), uint16(v>>32))
		}
	} else {
		for _, v := range values[:3] {
			dst = le.AppendUint64(dst, uint64(v))
		}
	}
	if e.Expired {
		format |= runExpiredFlag
	}
	failures := uint32(min(e.Failures, maxRunFailures))
	dst = le.AppendUint32(dst, format<<24|failures)
	dst = le.AppendUint32(dst, r.checksum(r.Count, dst[start:]))

	if r.Count == 0 {
		r.Low = e.Offset
		r.NextMs = e.DueMs
	}
	r.Count++
	r.Low = min(r.Low, e.Offset)
	r.High = max(r.High, e.Offset+1)
	r.LastMs = e.DueMs
	return dst
}

// exceeds48 reports whether v needs more than 6 bytes, as a time after the year 6000 does.
func exceeds48(v int64) bool { return v<<16>>16 != v }

// int48 decodes the signed 6 bytes at the start of b, which has at least 8.
func int48(b []byte) int64 { return int64(binary.LittleEndian.Uint64(b)) << 16 >> 16 }

// DecodeRun decodes the entries in b, the first of which is at r's cursor. Any error is a
// [*DamageError].
func DecodeRun(r Run, b []byte) ([]Entry, error) {
	le := binary.LittleEndian
	entries := make([]Entry, 0, len(b)/runEntrySize)
	for i := r.Cursor; len(b) > 0; i++ {
		var format byte // stays 0 unless the entry is intact
		if len(b) >= runEntrySize && le.Uint32(b[28:]) == r.checksum(i, b) {
			format = b[27] &^ runExpiredFlag
		}
		if format != runFormat && format != receivedFormat {
			return nil, &DamageError{r.Name(), i * runEntrySize, "an entry does not match its checksum"}
		}
		e := Entry{
			Offset:    int64(le.Uint64(b)),
			DueMs:     int64(le.Uint64(b[8:])),
			ArrivedMs: int64(le.Uint64(b[16:])),
			Line:      r.Key,
			Failures:  int32(le.Uint32(b[24:]) & maxRunFailures),
			Expired:   b[27]&runExpiredFlag != 0,
		}
		if format == receivedFormat {
			e.Offset, e.DueMs = int48(b), int48(b[6:])
			e.ArrivedMs, e.FirstMs = int48(b[12:]), int48(b[18:])
			if e.FirstMs == 0 {
				return nil, &DamageError{r.Name(), i * runEntrySize, "an entry lacks its first receive"}
			}
		}
		entries = append(entries, e)
		b = b[runEntrySize:]
	}
	return entries, nil
}

// ReadRun returns up to limit entries from r's cursor and one more, whose due time tells when to
// read again. Errors are a [*DamageError] or I/O errors.
func ReadRun(dir vfs.Dir, r Run, limit int) ([]Entry, error) {
	b := make([]byte, min(int64(limit)+1, r.Count-r.Cursor)*runEntrySize)
	if err := r.read(dir, b); err != nil {
		return nil, err
	}
	return DecodeRun(r, b)
}

// read fills b from r's cursor.
func (r Run) read(dir vfs.Dir, b []byte) error {
	f, err := dir.Open(r.Name())
	if errors.Is(err, fs.ErrNotExist) {
		return &DamageError{r.Name(), 0, "the file is missing"}
	}
	if err != nil {
		return err
	}
	defer f.Close()

	if n, err := f.ReadAt(b, r.Cursor*runEntrySize); n < len(b) {
		if errors.Is(err, io.EOF) {
			err = &DamageError{r.Name(), r.Cursor*runEntrySize + int64(n), "the file is too short"}
		}
		return err
	}
	return nil
}

// runReader reads the remaining entries of a run in order.
type runReader struct {
	run     Run
	entries []Entry // read but not yet consumed
}

// newReaders returns a reader for the entries in memory, followed by one for each run.
func newReaders(inMemory []Entry, runs []Run) []runReader {
	readers := []runReader{{entries: inMemory}}
	for _, run := range runs {
		readers = append(readers, runReader{run: run})
	}
	return readers
}

// head returns the slot of the next entry, which fill must have made available.
func (r *runReader) head() slot { return slot{r.entries[0].DueMs, r.entries[0].Offset} }

// fill makes the next entry available in entries, unless the run has ended.
func (r *runReader) fill(dir vfs.Dir) (err error) {
	for len(r.entries) == 0 && r.run.Cursor < r.run.Count {
		if r.entries, err = ReadRun(dir, r.run, runChunk); err != nil {
			return err
		}
		r.run.Cursor += int64(len(r.entries))
		cutOff := func(e Entry) bool { return e.Offset >= r.run.High } // see State.Cut
		r.entries = slices.DeleteFunc(r.entries, cutOff)
	}
	return nil
}

// All yields every entry of s, including those in its runs. It stops after the first error. Some of
// the entries may be settled according to consumer.ahead (L2).
func (s State) All(dir vfs.Dir) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for _, r := range newReaders(s.Entries, s.Runs) {
			for {
				if err := r.fill(dir); err != nil {
					yield(Entry{}, err)
					return
				}
				if len(r.entries) == 0 {
					break
				}
				if !yield(r.entries[0], nil) {
					return
				}
				r.entries = r.entries[1:]
			}
		}
	}
}

// VerifyRuns reads the entries that are left in some runs. Errors are as for [ReadRun].
func VerifyRuns(dir vfs.Dir, runs ...Run) error {
	for _, err := range (State{Runs: runs}).All(dir) {
		if err != nil {
			return err
		}
	}
	return nil
}

// VerifyChunk checks b, a part of r's file that begins at byte at, which must be the start of an
// entry. It skips the entries before r's cursor. Any error is a [*DamageError].
func (r Run) VerifyChunk(at int64, b []byte) error {
	loaded := min(max(r.Cursor*runEntrySize-at, 0), int64(len(b)))
	r.Cursor = (at + loaded) / runEntrySize
	_, err := DecodeRun(r, b[loaded:])
	return err
}

// RunScanner picks a few entries out of long runs. The zero value is ready for use.
type RunScanner struct{ buf []byte }

// Scan calls visit for the entries that are left in r and have an offset in [from, end). It
// verifies the checksums of only those entries, so it can miss one whose offset is damaged. Errors
// are as for [ReadRun].
func (s *RunScanner) Scan(dir vfs.Dir, r Run, from, end int64, visit func(Entry)) error {
	end = min(end, r.High)
	for r.Cursor < r.Count {
		size := int(min(r.Count-r.Cursor, MaxCapacity)) * runEntrySize
		s.buf = slices.Grow(s.buf[:0], size)[:size]
		if err := r.read(dir, s.buf); err != nil {
			return err
		}
		for b := s.buf; len(b) > 0; b, r.Cursor = b[runEntrySize:], r.Cursor+1 {
			if offset := int48(b); offset < from || offset >= end { // both formats begin with these bits
				continue
			}
			entries, err := DecodeRun(r, b[:runEntrySize])
			if err != nil {
				return err
			}
			visit(entries[0])
		}
	}
	return nil
}

// Find returns those of some sorted offsets that are left in r, ascending. Errors are as for
// [ReadRun].
func (r Run) Find(dir vfs.Dir, offsets []int64) (found []int64, _ error) {
	for e, err := range (State{Runs: []Run{r}}).All(dir) {
		if err != nil {
			return nil, err
		}
		if _, wanted := slices.BinarySearch(offsets, e.Offset); wanted {
			found = append(found, e.Offset)
		}
	}
	slices.Sort(found)
	return found, nil
}

// WriteRuns durably writes the runs that s describes (L3): one, unless s is a regrouping. naming is
// the lock that serializes changes to the directory's entries, and WriteRuns holds it only while it
// creates or removes the files. After an error it tries to remove them.
func WriteRuns(dir vfs.Dir, naming sync.Locker, s *Spill) (runs []Run, err error) {
	starts, err := s.divide(dir)
	if err != nil {
		return nil, err
	}
	writers := make([]runWriter, 1+len(s.moreIDs))
	for i, id := range slices.Concat([]uint64{s.ID}, s.moreIDs) {
		writers[i].run = Run{ID: id, Key: s.key}
	}
	defer func() {
		for _, w := range writers {
			w.close(dir, naming, err != nil)
		}
	}()
	if err := createRuns(dir, naming, writers); err != nil {
		return nil, err
	}

	s.failed = make([]int64, len(writers))
	err = s.merge(dir, func(e Entry) {
		i, _ := slices.BinarySearch(starts, e.Offset+1)
		w := &writers[i]
		w.buf.Write(w.run.appendEntry(w.buf.AvailableBuffer(), e))
		s.failed[i] += e.failed()
	})
	if err != nil {
		return nil, err
	}
	for _, w := range writers {
		if err := w.buf.Flush(); err != nil { // reports the first failed Write
			return nil, err
		}
		if err := w.file.Sync(); err != nil {
			return nil, err
		}
		runs = append(runs, w.run)
	}
	return runs, nil
}

// runWriter is a run that is being written.
type runWriter struct {
	run  Run
	file vfs.File // nil until it is created
	buf  *bufio.Writer
}

// createRuns creates the writers' files, and makes their names durable.
func createRuns(dir vfs.Dir, naming sync.Locker, writers []runWriter) error {
	naming.Lock()
	defer naming.Unlock()
	for i := range writers {
		w := &writers[i]
		f, err := dir.Create(w.run.Name())
		if err != nil {
			return err
		}
		w.file, w.buf = f, bufio.NewWriterSize(io.NewOffsetWriter(f, 0), runChunk*runEntrySize)
	}
	return dir.Sync()
}

func (w runWriter) close(dir vfs.Dir, naming sync.Locker, remove bool) {
	if w.file != nil {
		w.file.Close()
	}
	if remove {
		naming.Lock()
		defer naming.Unlock()
		dir.Remove(w.run.Name())
	}
}

// merge passes the entries of the spill and of the runs that it absorbs to put, in order.
func (s *Spill) merge(dir vfs.Dir, put func(Entry)) error {
	readers := newReaders(s.Entries, s.Merge)
	for {
		var first *runReader
		for i := range readers {
			r := &readers[i]
			if err := r.fill(dir); err != nil {
				return err
			}
			if len(r.entries) == 0 {
				continue
			}
			if first == nil || r.head().before(first.head()) {
				first = r
			}
		}
		if first == nil {
			return nil
		}
		e := first.entries[0]
		if _, found := slices.BinarySearch(s.recall, e.Offset); found {
			s.recalled = append(s.recalled, e)
		} else {
			put(e)
		}
		first.entries = first.entries[1:]
	}
}

// RemoveRuns removes the run files in dir for which keep returns false. It does not sync the
// directory: a file that reappears after a power loss is still garbage, and is removed again. The
// caller must hold the directory's naming lock.
func RemoveRuns(dir vfs.Dir, keep func(id uint64) bool) error {
	files, err := dir.List()
	for _, f := range files {
		if id, ok := ParseRunName(f.Name); ok && !keep(id) {
			err = errors.Join(err, dir.Remove(f.Name))
		}
	}
	return err
}
