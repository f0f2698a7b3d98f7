package partition

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io/fs"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/engine/waitqueue"
	"narad/env"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/segment"
)

// An idempotent message carries an ID from its producer. The first message with an ID is the
// original, and a later one within the deduplication window is a repeat. Dropping a repeat whose
// original is never delivered would lose the message. So a repeat counts as a duplicate only if its
// original has been or will be delivered (RTY-11, RTY-12), and in any doubt it is delivered.
//
// That decision, the verdict, is made once: when the record is committed, and with the settings
// under which the message was accepted. The verdict is stored in the record, as the distance back
// to the original. No restart, move, repair or later setting can change it, and the ledger's intake
// and the fan-out to children read the same one. Both check that the original can still be read
// before they drop the duplicate.
//
// When an operator deletes an original, a deletion record frees its ID for the records that follow;
// see operator_ids.go.

const (
	// maxDedupBytes bounds how far back the log is read to rebuild the deduplication table.
	maxDedupBytes = 256 << 20
	// dedupSlackMs is how much further back in time a rebuild reads than a record needs. It is
	// added twice: for later records that were accepted earlier, and for an original from a node
	// whose clock was ahead, which was committed before the time at which it was sent.
	dedupSlackMs = 5 * 60 * 1000
	// dedupOverscanBytes is how much a rebuild reads beyond the last record that is recent enough.
	// It thus also finds the records of a node whose clock was ahead by more than the slack, as
	// long as that node kept producing.
	dedupOverscanBytes = 256 << 10
	// dedupReportInterval is the least time between two reports that the same limit may have let a
	// duplicate through.
	dedupReportInterval = 10 * time.Minute
	// dedupReadTimeout is how long commits may fail because earlier records cannot be read.
	dedupReadTimeout = 5 * time.Second
	// dedupRereads is how many more times a record is read after that timeout before it counts as
	// damaged. The rereads distinguish a bad sector from errors that hit a different record each
	// time.
	dedupRereads = 8
)

// DedupOf returns what to store with an idempotent message that is accepted now.
func DedupOf(settings *metastore.Topic, partition int32) record.Dedup {
	return record.Dedup{
		WindowMs:  cmp.Or(settings.DedupWindowMs, metastore.DefaultDedupWindowMs),
		Records:   int64(cmp.Or(settings.DedupRecords, metastore.DefaultDedupRecords)),
		Partition: int64(partition),
	}
}

// dedupLimits returns the limits stored with r, or the current settings if r is not idempotent.
func (p *Partition) dedupLimits(r *segment.Record) record.Dedup {
	if d, ok := r.Fields.Dedup(); ok {
		return d
	}
	return DedupOf(p.topic.Settings(), waitqueue.Any)
}

// sightingOf returns the deduplication table's item for an idempotent record. Its hash covers all
// that a repeat must share with it: the user, the ID, the key, and the partition that the producer
// asked for.
func sightingOf(offset int64, r *segment.Record) ledger.Sighting {
	hash, _ := r.Fields.Hash()
	d, _ := r.Fields.Dedup()
	return ledger.Sighting{
		Hash:   hash.Within(dedupKey(r), d.Partition),
		Offset: offset,
		SentMs: r.Fields.SentMs(),
	}
}

// dedupKey returns the key that a repeat of r must have too, if any.
func dedupKey(r *segment.Record) []byte {
	if r.Fields.IsHashOnly() {
		return nil
	}
	return r.Key
}

// isIdempotent reports whether r takes part in deduplication.
func isIdempotent(r segment.Record) bool {
	_, ok := r.Fields.Hash()
	return ok
}

// dedupTable holds the recent originals of one open log.
type dedupTable struct {
	p    *Partition
	log  *segment.Log
	size atomic.Int64 // originals.Size()

	mu         *env.Mutex // guards the fields below; held across reads of the log
	originals  ledger.Dedup
	horizon    int64 // how many offsets back originals reaches; 0 until it is built
	neededAt   int64 // the last offset whose record needed that horizon
	fromMs     int64 // originals may lack the records that were sent before this time
	freedBelow int64 // the offset after the last deletion record that originals reflects

	readFailed bool // an I/O error occurred during the current commit
}

// markDuplicates implements [segment.Options.Prepare]: it gives each idempotent record its verdict.
func (p *Partition) markDuplicates(log *segment.Log, records []segment.Record) error {
	t := p.dedup.Load()
	if t == nil || t.log != log {
		if !slices.ContainsFunc(records, isIdempotent) {
			return nil
		}
		t = &dedupTable{p: p, log: log, mu: p.shared.env.NewMutex()}
		p.dedup.Store(t)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	defer t.limit()

	base := log.HighWatermark()
	t.originals.Truncate(base) // forget the records of a commit that failed
	if base < t.freedBelow {
		t.horizon, t.freedBelow = 0, 0 // that commit freed IDs, and only a rebuild restores them
	}
	t.readFailed = false
	if err := t.cover(base, records); err != nil {
		return err
	}
	for i := range records {
		r := &records[i]
		for _, offset := range r.Fields.Deleted() {
			t.originals.Free(offset)
			t.freedBelow = base + int64(i) + 1
		}
		if isIdempotent(*r) {
			distance, err := t.admit(base, records, i)
			if err != nil {
				return err
			}
			r.Fields = r.Fields.WithVerdict(distance)
		}
	}
	if !t.readFailed && slices.ContainsFunc(records, isIdempotent) {
		p.dedupGivesUpAt.Store(0)
	}
	return nil
}

// read returns an earlier record, or the limit that makes it unavailable for good. An I/O error may
// be transient, so at first it fails the commit, which is then retried. If it lasts for
// dedupReadTimeout, the record counts as damaged: a bad sector among messages that were acked long
// ago must not block new ones. orEarlier says that the caller then reads no earlier record either.
func (t *dedupTable) read(offset int64, orEarlier bool) (segment.Record, event.DedupLimit, error) {
	r, err := t.log.View(offset)
	if !isIOError(err) {
		return r, limitOfRead(err), err
	}
	t.readFailed = true
	now := t.p.shared.env.Now()
	t.p.dedupGivesUpAt.CompareAndSwap(0, int64(now.Add(dedupReadTimeout)))
	if int64(now) < t.p.dedupGivesUpAt.Load() {
		return r, "", err
	}
	for range dedupRereads {
		r, err = t.log.View(offset)
		if !isIOError(err) {
			return r, limitOfRead(err), err
		}
	}
	t.p.shared.emit(event.OriginalUnread{Key: t.p.key, Offset: offset, OrEarlier: orEarlier})
	return r, event.LimitDamage, err
}

// isIOError reports whether a read failed in a way that may or may not last.
func isIOError(err error) bool {
	return err != nil && limitOfRead(err) == "" && !IsTransient(err)
}

// admit returns the verdict for records[i]: how many offsets earlier its original is. If it has no
// original, admit returns 0 and adds it to the table as one. The records are about to be written
// from base on.
func (t *dedupTable) admit(base int64, records []segment.Record, i int) (distance int64, err error) {
	r := &records[i]
	offset := base + int64(i)
	limits := t.p.dedupLimits(r)
	s := sightingOf(offset, r)
	// The latest candidate may not qualify although an earlier one does.
	for at := range t.originals.Originals(s, limits.WindowMs) {
		if offset-at > limits.Records {
			t.p.reportDedupLimit(event.LimitRecords, limits.Records)
			break
		}
		suppresses, err := t.suppresses(base, records, at, s.SentMs)
		if err != nil {
			return 0, err
		}
		if suppresses {
			return offset - at, nil
		}
	}
	t.originals.Add(s)
	return 0, nil
}

// suppresses reports whether a repeat that was sent at sentMs is a duplicate of the original at
// offset.
func (t *dedupTable) suppresses(
	base int64, records []segment.Record, offset, sentMs int64,
) (bool, error) {
	var original segment.Record
	inThisCommit := offset >= base
	if inThisCommit {
		original = records[offset-base]
	} else {
		r, limit, err := t.read(offset, false)
		if limit != "" {
			t.p.reportDedupLimit(limit, 0)
			return false, nil
		}
		if err != nil {
			return false, err
		}
		original = r
	}
	if !isIdempotent(original) { // compaction dropped its ID before the window was raised
		return false, nil
	}
	// The original may have been sent after the repeat, and have overtaken it on the way to the
	// log. If the two were sent more than the original's window apart, they are distinct messages,
	// whatever their order in the log.
	if original.Fields.SentMs()-sentMs > t.p.dedupLimits(&original).WindowMs {
		return false, nil
	}
	return inThisCommit || t.willBeDelivered(offset, &original), nil
}

// willBeDelivered reports whether an original has been delivered, or can be expected to be. If the
// topic expires messages, an original that is still open after half its retention does not count,
// because it might expire long before the repeat would have.
func (t *dedupTable) willBeDelivered(offset int64, original *segment.Record) bool {
	p := t.p
	p.queue.mu.Lock()
	ageMs := p.shared.env.Wall().UnixMilli() - p.shift.Local(original.CommittedMs)
	open := p.queue.tracker == nil || p.queue.tracker.ledger.MayBeOpen(offset)
	p.queue.mu.Unlock()
	expiryMs := p.topic.Settings().ExpiryMs()
	if expiring := expiryMs > 0 && ageMs > expiryMs/2; expiring && open {
		p.reportDedupLimit(event.LimitRetention, 0)
		return false
	}
	return true
}

// openForDedup opens the ledger before a commit that may ask it whether an original is open.
func (p *Partition) openForDedup(records []segment.Record) {
	if slices.ContainsFunc(records, isIdempotent) && p.tracker() == nil {
		_, _ = p.Open() // a damaged ledger blocks no commit
	}
}

// limitOfRead returns why a record is gone for good, or "" if err does not say that it is.
func limitOfRead(err error) event.DedupLimit {
	if _, expired := errors.AsType[*segment.FloorError](err); expired {
		return event.LimitRetention
	}
	if isCorrupt(err) || needsOperator(err) {
		return event.LimitDamage
	}
	return ""
}

// needsOperator reports whether a read failed in a way that no retry can fix. New messages must not
// wait for an operator, since the unreadable ones may have been acked long ago.
func needsOperator(err error) bool {
	_, swapped := errors.AsType[*segment.DamageError](err)
	return swapped || errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist)
}

// cover makes the table reach as far back as the given records need, and forgets older originals.
// The records are about to be written from base on. Records with different limits can be
// interleaved, and shrinking the horizon for each would force a rebuild for the next. So the
// horizon shrinks only after a whole horizon of records has not needed it.
func (t *dedupTable) cover(base int64, records []segment.Record) error {
	var needed int64                // the largest record limit
	sinceMs := int64(math.MaxInt64) // the earliest time at which an original could have been sent
	fromMs := int64(math.MaxInt64)  // the same, but even if the sender's clock is ahead of ours
	nowMs := t.p.shared.env.Wall().UnixMilli()
	for i := range records {
		r := &records[i]
		limits := t.p.dedupLimits(r)
		if sentMs := r.Fields.SentMs(); sentMs != 0 {
			sinceMs = min(sinceMs, sentMs-limits.WindowMs)
		}
		if isIdempotent(*r) {
			needed = max(needed, limits.Records)
			fromMs = min(fromMs, min(r.Fields.SentMs(), nowMs)-limits.WindowMs)
		}
	}

	if needed > t.horizon || fromMs < t.fromMs {
		err := t.rebuild(base, max(needed, t.horizon), sinceMs, fromMs-dedupSlackMs)
		if err != nil {
			return err
		}
	}
	unneeded := needed > 0 && base-t.neededAt > t.horizon
	if needed >= t.horizon || unneeded {
		t.horizon = needed
		t.neededAt = base
	}
	sentMs, forgot := t.originals.Forget(base - t.horizon)
	if forgot {
		t.fromMs = math.MinInt64 // the horizon is the limit now, so a rebuild would find no more
	}
	if forgot && sentMs >= sinceMs {
		t.p.reportDedupLimit(event.LimitRecords, t.horizon)
	}
	return nil
}

// rebuild fills the table by reading the log backwards from end, for at most horizon records. It
// stops once it has all that were sent since fromMs, because commits wait for it and a log can hold
// days of older ones. If a limit stops it before it has reached the records that were sent at
// sinceMs, it reports that limit.
func (t *dedupTable) rebuild(end, horizon, sinceMs, fromMs int64) error {
	p, sh := t.p, t.p.shared
	p.queue.mu.Lock()
	shift := p.shift
	p.queue.mu.Unlock()

	coveredMs := int64(math.MinInt64) // unless it stops for fromMs, reading again would not help
	var seen []ledger.Sighting        // newest first
	freed := map[int64]bool{}
	var limit event.DedupLimit
	offset := end // the records from here to end have been read
	bytes := 0
	recentBytes := 0                       // the bytes up to the oldest record that may be needed
	reachedMs := sh.env.Wall().UnixMilli() // when the oldest of them was sent
	for ; offset > 0 && limit == ""; offset-- {
		r, gone, err := t.read(offset-1, true)
		if isCorrupt(err) {
			p.reportDedupLimit(event.LimitDamage, 0)
		} else if gone != "" {
			limit = gone
			break
		} else if err != nil {
			return err
		}
		if max(shift.Local(r.CommittedMs), r.Fields.SentMs()) >= fromMs-dedupSlackMs {
			recentBytes = bytes + r.Size()
		}
		if bytes-recentBytes >= dedupOverscanBytes { // commit times never decrease
			coveredMs = fromMs
			break
		}
		for _, deleted := range r.Fields.Deleted() {
			if deleted >= end-horizon {
				freed[deleted] = true
			}
		}
		if distance, hasVerdict := r.Fields.Verdict(); hasVerdict && distance == 0 && !freed[offset-1] {
			seen = append(seen, sightingOf(offset-1, &r))
			t.setSize(len(seen)) // after a restart, many tables grow at once
		}
		bytes += r.Size()
		reachedMs = cmp.Or(r.Fields.SentMs(), r.CommittedMs, reachedMs)
		switch {
		case offset == 1: // nothing is left
		case end-offset+1 >= horizon:
			limit = event.LimitRecords
		case bytes >= maxDedupBytes:
			limit = event.LimitRebuild
		case int64(len(seen)) >= sh.trackers.dedupLimit.Load():
			limit = event.LimitMemory
		}
	}
	harmless := limit == event.LimitRetention && p.onlyReclaimedSince(sinceMs)
	hasLostIDs := offset < end || limit == event.LimitDamage // even if it could read no record
	if limit != "" && !harmless && reachedMs >= sinceMs && hasLostIDs {
		p.reportDedupLimit(limit, end-offset)
	}

	seed := sh.env.Seed("dedup")
	t.originals = ledger.Dedup{Seed: binary.LittleEndian.Uint64(seed[:])}
	t.limit()
	for _, s := range slices.Backward(seen) {
		t.originals.Add(s)
	}
	t.originals.Truncate(end) // these are committed
	t.fromMs = coveredMs
	return nil
}

// isDuplicate reports whether the intake must drop r, the record at offset, and for which original.
func (p *Partition) isDuplicate(
	log *segment.Log, offset int64, r *segment.Record,
) (original int64, drop bool, err error) {
	o, limit, err := OriginalOf(log, offset, r)
	if limit != "" {
		p.reportDedupLimit(limit, 0)
	}
	return o.Offset, o.Offset != offset, err
}

// OriginalOf returns the original of r, the record at offset. That is r itself if r is not a
// duplicate, or if its original can no longer be read. In the second case it also returns the limit
// that is to blame.
func OriginalOf(
	log *segment.Log, offset int64, r *segment.Record,
) (private.Original, event.DedupLimit, error) {
	self := private.Original{Offset: offset, SentMs: r.Fields.SentMs()}
	distance, _ := r.Fields.Verdict()
	if distance == 0 || distance > offset {
		return self, "", nil
	}
	original, err := log.View(offset - distance)
	if limit := limitOfRead(err); limit != "" {
		return self, limit, nil
	}
	if err != nil {
		return self, "", err
	}
	// A wrong verdict would lose a message, so check that the record it points to is an original,
	// and has the same ID and key.
	hash, _ := r.Fields.Hash()
	originalHash, _ := original.Fields.Hash()
	originalDistance, _ := original.Fields.Verdict()
	sameMessage := originalHash == hash && bytes.Equal(dedupKey(&original), dedupKey(r))
	if !sameMessage || originalDistance != 0 {
		return self, "", nil
	}
	return private.Original{
		Offset: offset - distance, SentMs: original.Fields.SentMs(), Tombstone: original.IsTombstone(),
		NoCopies: original.Fields.Redriven(),
	}, "", nil
}
