package segment

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"narad/env/vfs"
	"narad/internal/record"
)

// A replica that cannot read some of its records gets them from another, and writes a new file for
// each segment that lacks any. As in a compaction, one rename replaces the old file, so a crash
// leaves either of them and loses nothing that was readable.

// Range is the offsets [From, To).
type Range struct{ From, To int64 }

func (r Range) covers(other Range) bool { return r.From <= other.From && other.To <= r.To }

// mendedFrameBytes ends a frame that Mend writes.
const mendedFrameBytes = 32 << 10

// StandIn returns a tombstone for a record that is lost for good. committedMs should be the commit
// time of the record before it.
func StandIn(committedMs int64) Record {
	return Record{CommittedMs: committedMs, Fields: record.StandIn()}
}

// IsStandIn reports whether r comes from [StandIn], and so says nothing about the original.
func (r *Record) IsStandIn() bool { return r.Fields.IsStandIn() }

// Mend durably puts records back into the log in dir, which must not be open. have lists the
// offsets for which supply returns one, as ranges that do not touch. Mend rewrites each segment
// whose lost offsets, as [Scan] reports them, are all among those, and leaves the others as they
// are. It returns the offsets that it has put back, even with an error, which is an I/O error or
// [ErrReadBack].
func Mend(dir vfs.Dir, have []Range, supply func(offset int64) Record) (mended []Range, _ error) {
	m := mender{Log: &Log{dir: dir}, stored: ReadBounds(dir), have: have, supply: supply}
	if _, err := m.list(); err != nil {
		return nil, err
	}
	oldest := m.stored.Oldest
	segs := slices.DeleteFunc(m.segs, func(s *segment) bool { return s.base < oldest })
	if len(segs) == 0 {
		segs = []*segment{{base: oldest}}
	} else if m.stored.Found && segs[0].base > oldest { // the oldest file is missing
		segs = slices.Insert(segs, 0, &segment{base: oldest, end: segs[0].base})
	}
	segs[len(segs)-1].end = noLimit

	for _, s := range segs {
		if !slices.ContainsFunc(have, func(r Range) bool { return r.From < s.end && s.base < r.To }) {
			continue
		}
		gaps, err := m.mend(s)
		if err != nil {
			return mended, fmt.Errorf("segment: mend %s: %w", s.name(), err)
		}
		mended = append(mended, gaps...)
	}
	return mended, nil
}

// mender is the state of one Mend.
type mender struct {
	*Log   // only for its directory
	stored StoredBounds
	have   []Range
	supply func(offset int64) Record
}

// mend rewrites a segment, if it has gaps and all of them can be closed. It returns them.
func (m *mender) mend(s *segment) (gaps []Range, err error) {
	var file vfs.File
	var frames []scanned
	end := s.base
	if s.size > 0 { // otherwise there may be no file
		if file, err = m.dir.Open(s.name()); err != nil {
			return nil, err
		}
		defer file.Close()
		if frames, end, err = intactFrames(file, s, s.end); err != nil {
			return nil, err
		}
	}
	next := &segment{base: s.base, end: s.end}
	if s.end == noLimit {
		next.end = max(end, m.stored.End)
	}

	gaps = gapsBetween(frames, Range{next.base, next.end})
	lacks := func(gap Range) bool {
		return !slices.ContainsFunc(m.have, func(r Range) bool { return r.covers(gap) })
	}
	if len(gaps) == 0 || slices.ContainsFunc(gaps, lacks) {
		return nil, nil
	}

	if err := m.prepare(next, gaps); err != nil {
		return nil, err
	}
	err = m.writeTemp(next, func(temp io.Writer) error {
		w := &mendWriter{mender: m, out: temp, next: next.base}
		err := w.write(file, frames, next.end)
		next.size = w.size
		return err
	})
	if err == nil {
		err = m.dir.Rename(next.tempName(), next.name())
	}
	if err != nil {
		return nil, errors.Join(err, removeIfThere(m.dir, next.tempName()))
	}
	return gaps, m.dir.Sync()
}

// gapsBetween returns the parts of all that no frame has.
func gapsBetween(frames []scanned, all Range) (gaps []Range) {
	for _, f := range frames {
		if f.Base > all.From {
			gaps = append(gaps, Range{all.From, f.Base})
		}
		all.From = f.Next()
	}
	if all.From < all.To {
		gaps = append(gaps, all)
	}
	return gaps
}

// prepare durably makes the index and the bounds fit both the old and the new file of s. If they
// still described the old frames, Open would take the new file for that of another log.
func (m *mender) prepare(s *segment, gaps []Range) error {
	b := m.stored.Bounds
	lastFrame := Range{b.End - 1, b.End}
	if b.HasCRC && slices.ContainsFunc(gaps, func(gap Range) bool { return gap.covers(lastFrame) }) {
		b.HasCRC = false
		file := make([]byte, boundsFileSize)
		PutBounds(file, b)
		PutBounds(file[BoundsCellAt:], b)
		if err := vfs.ReplaceFile(m.dir, BoundsFile, file); err != nil {
			return err
		}
	}
	for _, name := range []string{indexName(s.base), ActiveIndexFile, s.tempName()} {
		if err := removeIfThere(m.dir, name); err != nil {
			return err
		}
	}
	return m.dir.Sync()
}

func removeIfThere(dir vfs.Dir, name string) error {
	if err := dir.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// mendWriter writes the new file of a segment.
type mendWriter struct {
	*mender
	out        io.Writer
	next, size int64 // the offset and the position of the next frame

	sources []record.Ceiling
	origins originEncoder
	frame   record.FrameWriter
}

// write copies the frames of the old file, and adds the records that they lack below end.
func (w *mendWriter) write(old vfs.File, frames []scanned, end int64) error {
	for i, f := range frames {
		b, err := readFrame(old, f)
		if err != nil {
			return err
		}
		if !f.matches(b) {
			return ErrReadBack
		}
		if i == 0 { // for a gap before it; ceilings that are too high only prolong a search
			w.sources = slices.Clone(endingOf(b).sources)
		}
		if err := w.addBelow(f.Base); err != nil {
			return err
		}
		if err := w.put(b, f.Next()); err != nil {
			return err
		}
		w.sources = endingOf(b).sources
	}
	return w.addBelow(end)
}

// addBelow writes the supplied records up to an offset.
func (w *mendWriter) addBelow(end int64) error {
	for w.next < end {
		records := w.nextFrame(end)
		w.frame.Reset(nil, w.next, CodecNone)
		origins := w.origins.encode(records, &w.sources)
		for _, r := range records {
			w.frame.AddRecordFields(r.Key, r.CommittedMs, append(origins, r.Fields...), r.Payload)
			origins = nil // the first record carries those of the whole frame
		}
		b, err := w.frame.Finish()
		if err == nil {
			err = w.put(b, w.next+int64(len(records)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// nextFrame returns the records of the next frame. Open expects one to end where the bounds do.
func (w *mendWriter) nextFrame(end int64) (records []Record) {
	if w.next < w.stored.End {
		end = min(end, w.stored.End)
	}
	end = min(end, w.next+compactedFrameRecords)
	for offset, size := w.next, 0; offset < end; offset++ {
		r := w.supply(offset)
		if size += r.Size(); size > mendedFrameBytes && len(records) > 0 {
			break
		}
		records = append(records, r)
	}
	return records
}

func (w *mendWriter) put(frame []byte, next int64) error {
	_, err := w.out.Write(frame)
	w.next, w.size = next, w.size+int64(len(frame))
	return err
}
