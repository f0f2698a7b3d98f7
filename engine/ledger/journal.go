package ledger

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"narad/inflight"
	"narad/internal/record"
)

// The journal is a header, a checkpoint and any number of batches. A checkpoint is encoded as the
// batch that leads from the empty state to it.
//
//	header (little-endian)                   batch (little-endian)
//	0  4  magic "NLDG"                       0  4  body length
//	4  4  version, 1                         4  4  CRC-32C of the header and all bodies so far
//	8  8  identity of the partition          8     body
//
//	body: varints, except as noted
//	  mark, clock, wall clock
//	  count, and for each run: ID (u64), count, cursor, low, high, next, last;
//	         the count is negated if the run has a key (u64), which then follows it
//	  count, and for each entry, by offset: offset minus the previous one, clock minus due, clock
//	         minus arrived, failures, reason for dying plus 256 if a lease has expired
//	         and 512 if it has a key, and 1024 if it has a line; then each of those (u64)
//	  count, and for each settled offset, ascending: offset minus the previous one
//	  to the end of the body, for each of the entries
//	    that has an error text: offset, size, text
//	    that has had a durable lease: -1 minus offset, wall clock minus first receive, nonce or 0;
//	         after a nonce: expiry minus clock, visibility, 1 if confirmed or else 0
//
// The checkpoint is synced before the file gets its name, so a bad checkpoint is always damage. A
// later batch may have been torn by a power loss. If the end file shows that a bad batch had been
// synced, it is damage too; see end.go. Otherwise recovery drops it with all that follows, which
// leaves a state that the ledger once had (L2).
const (
	// JournalName is the journal's name in a partition's directory.
	JournalName = "ledger"

	journalMagic = "NLDG\x01\x00\x00\x00" // includes the version
	headerSize   = 16
	batchHead    = 8       // a batch's length and checksum
	minEntrySize = 5       // five varints of one byte each
	expiredFlag  = 1 << 8  // is added to an entry's reason for dying
	keyFlag      = 1 << 9  // likewise
	lineFlag     = 1 << 10 // likewise
	// maxJournal bounds what Read allocates. It is far above the size of a journal that is
	// checkpointed on time.
	maxJournal = 1 << 30
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// DamageError reports a journal or run that is corrupt, missing or from another partition.
type DamageError struct {
	File string // in the partition's directory
	At   int64  // in bytes
	Why  string
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("%s is damaged at byte %d: %s", e.File, e.At, e.Why)
}

// Encode returns a journal that holds just the checkpoint s. It sorts s.Entries.
func Encode(identity uint64, s State) []byte {
	b := binary.LittleEndian.AppendUint64([]byte(journalMagic), identity)
	b, _ = appendBatch(b, crc32.Checksum(b, castagnoli), Batch{State: s})
	return b
}

// appendBatch appends a batch that follows bytes with the checksum sum, and returns the new sum.
func appendBatch(dst []byte, sum uint32, b Batch) ([]byte, uint32) {
	slices.SortFunc(b.Entries, byOffset)
	head := len(dst)
	dst = append(dst, make([]byte, batchHead)...)
	put := func(values ...int64) {
		for _, v := range values {
			dst = binary.AppendVarint(dst, v)
		}
	}

	put(b.Mark, b.ClockMs, b.WallMs, int64(len(b.Runs)))
	for _, r := range b.Runs {
		dst = binary.LittleEndian.AppendUint64(dst, r.ID)
		if r.Key == 0 {
			put(r.Count)
		} else {
			put(-r.Count)
			dst = binary.LittleEndian.AppendUint64(dst, uint64(r.Key))
		}
		put(r.Cursor, r.Low, r.High, r.NextMs, r.LastMs)
	}

	put(int64(len(b.Entries)))
	previous := int64(0)
	for _, e := range b.Entries {
		// Differences are small, so their varints are short.
		put(e.Offset-previous, b.ClockMs-e.DueMs, b.ClockMs-e.ArrivedMs)
		flags := int64(e.Dying)
		if e.Expired {
			flags |= expiredFlag
		}
		if e.Key != 0 {
			flags |= keyFlag
		}
		if e.Line != 0 {
			flags |= lineFlag
		}
		put(int64(e.Failures), flags)
		if e.Key != 0 {
			dst = binary.LittleEndian.AppendUint64(dst, uint64(e.Key))
		}
		if e.Line != 0 {
			dst = binary.LittleEndian.AppendUint64(dst, uint64(e.Line))
		}
		previous = e.Offset
	}

	put(int64(len(b.Settled)))
	previous = 0
	for _, offset := range b.Settled {
		put(offset - previous)
		previous = offset
	}

	for _, e := range b.Entries {
		if text := b.Errors[e.Offset]; text != "" {
			put(e.Offset, int64(len(text)))
			dst = append(dst, text...)
		}
		lease := b.Leases[e.Offset]
		if e.FirstMs != 0 || lease.Nonce != 0 {
			put(-1-e.Offset, b.WallMs-e.FirstMs, int64(lease.Nonce))
		}
		if lease.Nonce != 0 {
			confirmed := int64(0)
			if lease.Confirmed {
				confirmed = 1
			}
			put(lease.UntilMs-b.ClockMs, lease.VisibilityMs, confirmed)
		}
	}

	body := dst[head+batchHead:]
	sum = crc32.Update(sum, castagnoli, body)
	binary.LittleEndian.PutUint32(dst[head:], uint32(len(body)))
	binary.LittleEndian.PutUint32(dst[head+4:], sum)
	return dst, sum
}

// Report describes a journal file.
type Report struct {
	Found   bool
	Batches int   // intact batches after the checkpoint
	Torn    int64 // bytes after the last intact batch
	End     End   // from the end file, if that was read; set even if the journal is damaged or missing
}

// Decode replays a journal. The entries of the result are sorted by offset. An identity of 0
// matches any journal. Any error is a [*DamageError].
func Decode(identity uint64, b []byte) (State, Report, error) {
	damaged := func(at int, why string) (State, Report, error) {
		return State{}, Report{Found: true}, &DamageError{JournalName, int64(at), why}
	}
	if len(b) < headerSize || !bytes.HasPrefix(b, []byte(journalMagic)) {
		return damaged(0, "it is not a ledger of version 1")
	}
	if identity != 0 && binary.LittleEndian.Uint64(b[8:]) != identity {
		return damaged(8, "it belongs to another partition")
	}

	r := replay{changed: make(map[int64]Entry)}
	at := headerSize
	sum := crc32.Checksum(b[:headerSize], castagnoli)
	batches := 0 // including the checkpoint
	for {
		body, next, ok := cutBatch(b[at:], sum)
		if !ok {
			break
		}
		wellFormed := r.apply(body)
		if !wellFormed {
			return damaged(at, "a batch is malformed")
		}
		at += batchHead + len(body)
		sum = next
		batches++
	}
	if batches == 0 {
		return damaged(at, "the checkpoint does not match its checksum")
	}
	return r.finish(), Report{Found: true, Batches: batches - 1, Torn: int64(len(b) - at)}, nil
}

// cutBatch returns the body of the batch at the start of b, which follows bytes with the checksum
// sum, and the checksum after it. ok is false if the batch is incomplete or fails its checksum.
func cutBatch(b []byte, sum uint32) (body []byte, next uint32, ok bool) {
	if len(b) < batchHead {
		return nil, 0, false
	}
	size := int64(binary.LittleEndian.Uint32(b))
	rest := b[batchHead:]
	if size == 0 || size > int64(len(rest)) {
		return nil, 0, false
	}
	body = rest[:size]
	next = crc32.Update(sum, castagnoli, body)
	return body, next, next == binary.LittleEndian.Uint32(b[4:])
}

// replay applies batches to a state. A checkpoint is large and sorted, so its entries go straight
// into Entries, and only later changes go through a map.
type replay struct {
	State
	changed map[int64]Entry // overrides Entries; a settled offset has an Offset of -1
	firstMs map[int64]int64 // Entry.FirstMs by offset; nil if there is none
	body    []byte          // what is left of the current batch
	// bad is set for good once a value is missing or out of range, so that the decoding functions
	// need not return errors. The state is then garbage.
	bad bool
}

// apply applies a batch, and reports whether it is well formed. Each call of varint, within or
// count consumes a value, so their order is the order of the format.
func (r *replay) apply(body []byte) bool {
	r.body = body
	r.Mark = r.within(r.Mark, math.MaxInt64) // the mark never decreases
	r.ClockMs = r.varint()
	r.WallMs = r.varint()

	for n := r.count(); n > 0 && !r.bad; n-- {
		r.applyRun()
	}
	r.applyEntries()
	r.applySettled()
	for len(r.body) > 0 && !r.bad {
		if offset := r.within(-r.Mark, r.Mark-1); offset >= 0 {
			r.applyError(offset)
		} else {
			r.applyReceived(-1 - offset)
		}
	}
	return !r.bad
}

func (r *replay) applyEntries() {
	n := r.count()
	if len(r.Entries) == 0 && !r.bad {
		r.Entries = slices.Grow(r.Entries, min(int(n), len(r.body)/minEntrySize))
	}
	var offset int64
	for ; n > 0 && !r.bad; n-- {
		offset = r.offsetAfter(offset)
		e := Entry{Offset: offset}
		e.DueMs = r.ClockMs - r.varint()
		e.ArrivedMs = r.ClockMs - r.varint()
		e.Failures = int32(r.within(0, math.MaxInt32))
		flags := r.within(0, lineFlag|keyFlag|expiredFlag|math.MaxUint8)
		e.Dying = record.Reason(flags & math.MaxUint8)
		e.Expired = flags&expiredFlag != 0
		if flags&keyFlag != 0 {
			e.Key = Key(r.uint64())
		}
		if flags&lineFlag != 0 {
			e.Line = Key(r.uint64())
		}
		r.put(e)
	}
}

func (r *replay) applySettled() {
	var offset int64
	for n := r.count(); n > 0 && !r.bad; n-- {
		offset = r.offsetAfter(offset)
		r.changed[offset] = Entry{Offset: -1}
		r.forget(offset)
	}
}

// forget drops the error text, the lease and the time of the first receive that earlier batches
// stored for an offset.
func (r *replay) forget(offset int64) {
	delete(r.Errors, offset)
	delete(r.Leases, offset)
	delete(r.firstMs, offset)
}

// maxLeaseMs is the longest lease that a time.Duration can hold.
const maxLeaseMs = math.MaxInt64 / 1_000_000

func (r *replay) applyReceived(offset int64) {
	if r.firstMs == nil {
		r.firstMs = map[int64]int64{}
	}
	r.firstMs[offset] = r.WallMs - r.varint()
	lease := Lease{Nonce: inflight.Nonce(r.within(0, math.MaxInt64))}
	if lease.Nonce != 0 {
		lease.UntilMs = r.ClockMs + r.varint()
		lease.VisibilityMs = r.within(0, maxLeaseMs)
		lease.Confirmed = r.within(0, 1) == 1
	}
	r.setLease(offset, lease)
}

func (r *replay) applyError(offset int64) {
	size := r.within(1, record.MaxError)
	if r.bad || size > int64(len(r.body)) {
		r.bad = true
		return
	}
	r.setError(offset, string(r.body[:size]))
	r.body = r.body[size:]
}

// put adds or replaces an entry. It drops the entry's old error text and lease, because the batch
// repeats them if they still apply.
func (r *replay) put(e Entry) {
	r.forget(e.Offset)
	n := len(r.Entries)
	inOrder := n == 0 || r.Entries[n-1].Offset < e.Offset
	if inOrder && len(r.changed) == 0 {
		r.Entries = append(r.Entries, e)
	} else {
		r.changed[e.Offset] = e
	}
}

// finish merges the changes into the entries.
func (r *replay) finish() State {
	r.Entries = slices.DeleteFunc(r.Entries, func(e Entry) bool {
		_, changed := r.changed[e.Offset]
		return changed
	})
	for _, e := range r.changed { // order-free: sorted below
		if e.Offset >= 0 {
			r.Entries = append(r.Entries, e)
		}
	}
	slices.SortFunc(r.Entries, byOffset)
	if len(r.Entries) == 0 {
		r.Entries = nil
	}

	// Keep only the texts and leases that belong to an entry.
	texts, leases := r.Errors, r.Leases
	r.Errors, r.Leases = nil, nil
	for i, e := range r.Entries {
		r.Entries[i].FirstMs = r.firstMs[e.Offset]
		r.setLease(e.Offset, leases[e.Offset])
		r.setError(e.Offset, texts[e.Offset])
	}
	return r.State
}

func (r *replay) applyRun() {
	run := Run{ID: r.uint64()}
	const maxCount = math.MaxInt64 / runEntrySize
	if run.Count = r.within(-maxCount, maxCount); run.Count < 0 {
		run.Count, run.Key = -run.Count, Key(r.uint64())
	}
	run.Cursor = r.within(0, run.Count-1)
	run.Low = r.within(0, r.Mark-1)
	run.High = r.within(run.Low+1, r.Mark)
	run.NextMs = r.varint()
	run.LastMs = r.varint()

	if i := slices.IndexFunc(r.Runs, func(have Run) bool { return have.ID == run.ID }); i >= 0 {
		r.Runs[i] = run
	} else {
		r.Runs = append(r.Runs, run)
	}
}

// uint64 consumes the next value, which has a fixed size.
func (r *replay) uint64() uint64 {
	if len(r.body) < 8 {
		r.bad = true
		return 0
	}
	v := binary.LittleEndian.Uint64(r.body)
	r.body = r.body[8:]
	return v
}

// varint consumes the next value.
func (r *replay) varint() int64 {
	v, n := binary.Varint(r.body)
	if n <= 0 {
		r.bad = true
		return 0
	}
	r.body = r.body[n:]
	return v
}

// within consumes the next value, which must be in [low, high].
func (r *replay) within(low, high int64) int64 {
	v := r.varint()
	if v < low || v > high {
		r.bad = true
	}
	return v
}

// offsetAfter consumes an offset that is stored as its distance from previous. It must be below the
// mark.
func (r *replay) offsetAfter(previous int64) int64 {
	return previous + r.within(0, r.Mark-1-previous)
}

// count consumes the length of a list. Each item takes at least a byte, which bounds it.
func (r *replay) count() int64 { return r.within(0, int64(len(r.body))) }
