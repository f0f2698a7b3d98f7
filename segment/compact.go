package segment

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"narad/env/vfs"
	"narad/internal/invariant"
)

// Compaction replaces a sealed segment with a smaller file for the same offsets (G12). It writes a
// temporary file, syncs it, verifies it and renames it over the segment. Either file is a valid
// segment, and the index and the bounds are valid with either, so a crash needs no recovery.

// Compaction tells [Log.Compact] what to keep. Its functions must not call the log.
type Compaction struct {
	// Needed reports whether the record at an offset must stay. Its answers must not change during
	// the call. All other records become tombstones; see [Record.IsTombstone].
	Needed func(offset int64) bool
	// Digests makes each new tombstone keep a checksum of its record, in up to 8 bytes.
	Digests bool
	// DropIDs makes all tombstones, old and new, drop the keys and IDs that deduplication reads.
	DropIDs bool
	// MinBytes is the smallest saving that is worth a new file.
	MinBytes int64
	// Reserve, if set, is called with the size of the new file before it is written. An error ends
	// the compaction.
	Reserve func(bytes int64) error
	// Allowed, if set, is asked last. [Options.Naming] is held from before that call until
	// [Log.Files] lists the new file.
	Allowed func() bool
}

// Usage describes a segment, which holds the offsets [Base, End).
type Usage struct {
	Base, End, Bytes int64
	// CompactAt is the number of needed records at or below which [Log.Compact] is worth calling:
	// half of the bytes that it last found needed may then be free. It is -1 if none are left.
	CompactAt int64
	// KeptIDs reports that a call with [Compaction.DropIDs] may save more than the last one did.
	KeptIDs bool
}

// census is what Compact last found out about a segment's file.
type census struct {
	compactAt      int64 // see Usage
	keptIDs        bool  // likewise
	tombstones     int64
	tombstoneBytes int64 // an estimate
}

// Usage describes the segments, oldest first. The last one is active. It does no I/O.
func (l *Log) Usage() []Usage {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := make([]Usage, len(l.segs))
	for i, s := range l.segs {
		all[i] = Usage{Base: s.base, End: s.end, Bytes: s.size, CompactAt: s.end - s.base - 1}
		if s.warmState != nil && s.census != nil {
			all[i].CompactAt, all[i].KeptIDs = s.census.compactAt, s.census.keptIDs
		}
	}
	return all
}

// Tombstones describes those that [Log.Compact] has made or seen since the log was opened.
type Tombstones struct {
	Count int64
	Bytes int64 // an estimate
}

// Tombstones does no I/O.
func (l *Log) Tombstones() (all Tombstones) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segs {
		if s.warmState != nil && s.census != nil {
			all.Count += s.census.tombstones
			all.Bytes += s.census.tombstoneBytes
		}
	}
	return all
}

// Compact rewrites the sealed segment that starts at base, if there is one and that saves at least
// a quarter of it. It returns the number of bytes saved. A corrupt segment is left as it is. Calls
// must not overlap.
//
// A concurrent read returns either a record or its tombstone. So does a read after an error, or
// after a crash during the call. Errors are [ErrClosed], a *[PoisonedError], a *[DamageError] and
// I/O errors.
func (l *Log) Compact(base int64, c Compaction) (saved int64, err error) {
	s, err := l.enterSealed(base)
	if s == nil {
		return 0, err
	}
	defer l.leave()
	saved, err = l.compact(s, c)
	if removed := base < l.Oldest(); err != nil && !removed {
		return saved, fmt.Errorf("segment: compact %s: %w", s.name(), err)
	}
	return saved, nil
}

// enterSealed is like enter for the sealed segment that starts at base. If it returns nil, the
// caller must not call leave.
func (l *Log) enterSealed(base int64) (*segment, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.refuseLocked(); err != nil {
		return nil, err
	}
	i := slices.IndexFunc(l.segs, func(s *segment) bool { return s.base == base })
	if i < 0 || i == len(l.segs)-1 {
		return nil, nil
	}
	l.readers++
	return l.segs[i], nil
}

func (l *Log) compact(s *segment, c Compaction) (saved int64, err error) {
	// While the file is pinned, no read opens it by its name, which is about to change hands.
	file, err := l.pin(s)
	if err != nil {
		return 0, err
	}
	defer l.unpin(s)
	if err := l.ensureIndex(s, file); err != nil { // it detects the segment of another log
		return 0, err
	}

	d := &draft{limit: int64(l.env.Limit(maxDraftBytes))}
	w, err := l.rewriteSegment(s, file, c, d)
	if bad, ok := errors.AsType[*CorruptError](err); ok {
		return 0, l.leaveCorrupt(s, bad)
	}
	if err != nil {
		return 0, err
	}
	if s.size-d.size < max(s.size/4, c.MinBytes) {
		l.setCensus(s, w.census(w.oldTombstones, d.size))
		return 0, nil
	}

	if c.Reserve != nil {
		if err := c.Reserve(d.size); err != nil {
			return 0, err
		}
	}
	next := &segment{base: s.base, end: s.end, size: d.size}
	next.warm(l.env)
	next.census = w.census(w.oldTombstones+w.newTombstones, d.size)
	err = l.writeTemp(next, func(temp io.Writer) (err error) {
		if d.isComplete() {
			_, err = temp.Write(d.bytes)
		} else {
			_, err = l.rewriteSegment(s, file, c, temp)
		}
		return err
	})
	if err == nil {
		l.env.Point("segment: compacted, not renamed")
		saved, err = l.install(s, next, c.Allowed)
	}
	if saved == 0 {
		err = errors.Join(err, l.removeTemp(s))
	}
	return saved, err
}

// maxDraftBytes bounds the memory for a new file. A larger one takes a second pass over the old.
const maxDraftBytes = 4 << 20

// draft measures a new file, so that none is written in vain. It also keeps a small one.
type draft struct {
	size, limit int64
	bytes       []byte
}

func (d *draft) isComplete() bool { return d.size <= d.limit }

func (d *draft) Write(b []byte) (int, error) {
	d.size += int64(len(b))
	if d.isComplete() {
		d.bytes = append(d.bytes, b...)
	}
	return len(b), nil
}

// leaveCorrupt gives up on a segment if a read confirms its corruption (G7). A new file could not
// have the lost offsets, and would destroy what an operator might still recover.
func (l *Log) leaveCorrupt(s *segment, bad *CorruptError) error {
	l.mu.Lock()
	l.cache.dropRange(s.base, s.end)
	l.mu.Unlock()
	_, err := l.View(bad.Offset)
	if _, confirmed := errors.AsType[*CorruptError](err); !confirmed {
		return errors.Join(bad.Cause, err)
	}
	l.setCensus(s, &census{compactAt: -1})
	return nil
}

func (l *Log) setCensus(s *segment, t *census) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.census = t
}

func (s *segment) tempName() string { return s.name()[:nameDigits] + tempSuffix }

// writeTemp has write fill the temporary file for s, and then syncs and verifies it (G1).
func (l *Log) writeTemp(s *segment, write func(io.Writer) error) error {
	temp, err := l.dir.Create(s.tempName())
	if err != nil {
		return err
	}
	defer temp.Close()
	if err := write(io.NewOffsetWriter(temp, 0)); err != nil {
		return err
	}
	if err := temp.Sync(); err != nil {
		return err
	}
	return verifySegment(temp, s)
}

func verifySegment(file vfs.File, s *segment) error {
	scan := scanner{file: file, size: s.size, limit: s.end, sums: true}
	p, err := scan.scan(s.base, func(scanned) {})
	if err == nil && (p.End != s.size || p.Next != s.end || len(p.lost()) > 0) {
		return ErrReadBack
	}
	return err
}

func (l *Log) removeTemp(s *segment) error {
	l.naming.Lock()
	defer l.naming.Unlock()
	if err := l.dir.Remove(s.tempName()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return l.dir.Sync()
}

// install puts next, whose temporary file is durable, in the place of old, which must be pinned. It
// returns the bytes that this has saved.
func (l *Log) install(old, next *segment, allowed func() bool) (saved int64, err error) {
	l.retaining.Lock()
	defer l.retaining.Unlock()
	l.naming.Lock()
	defer l.naming.Unlock()
	if err := l.refusal(); err != nil {
		return 0, err
	}
	if removed := old.base < l.Oldest(); removed || (allowed != nil && !allowed()) {
		return 0, nil
	}

	l.opt.Event(Compacting{Base: old.base, End: old.end, File: old.tempName()})
	if err := l.dir.Rename(old.tempName(), old.name()); err != nil {
		// The name may now stand for either file (vfs D6). Reads keep the open one, and the next
		// Open finds out.
		l.mu.Lock()
		old.users++
		l.renameFailed = true
		l.mu.Unlock()
		l.latch(err)
		return 0, err
	}
	l.env.Point("segment: compacted file renamed, old one still in use")
	_ = l.dir.Remove(indexName(old.base)) // one that stays is rebuilt by the first read
	l.exchange(old, next)
	return old.size - next.size, l.dir.Sync()
}

// refusal returns an error if the log is closed or poisoned.
func (l *Log) refusal() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refuseLocked()
}

// exchange directs reads to next. Those that have already found old start again; see load.
func (l *Log) exchange(old, next *segment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	next.first, next.last, next.sources = old.first, old.last, old.sources
	old.gone = true
	old.replacement = next
	l.segs[slices.Index(l.segs, old)] = next
	l.hot = slices.DeleteFunc(l.hot, func(s *segment) bool { return s == old })
	l.cache.dropRange(old.base, old.end)
	if invariant.Enabled() {
		l.verifyLocked()
	}
}
