package inspect

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"

	"narad/env/vfs"
	"narad/internal/record"
	"narad/segment"
)

const (
	// maxDecoded is the largest frame whose records are decoded. Larger frames are only
	// checksummed, in chunks. The server writes frames of about 1 MiB, or of a single message.
	maxDecoded = 16 << 20
	// maxFrameRecords bounds the offsets that can be lost per frame header's worth of damaged
	// bytes.
	maxFrameRecords = record.MaxFrame / 4
)

const (
	// searchBudget bounds the search for frames after damage in one file, in bytes checksummed.
	searchBudget = 256 << 20
	// searchDiscount is how many bytes can be scanned for a magic at the cost of checksumming one.
	searchDiscount = 16
)

// logScan reads one segment of a partition's log. Its methods keep two kinds of failure apart:
// cause says why bytes are not a valid frame, and err is an I/O error, which ends the scan.
type logScan struct {
	x   *inspector
	n   *Node
	s   *source
	seg *LogSegment
	// limit is the next segment's base offset, or MaxInt64 for the newest segment.
	limit int64
	deep  bool   // verify and decode each frame, not just its header
	stamp *int64 // latest commit time seen, across all segments
	// recorded is the end in the log's bounds, or 0.
	recorded int64

	dataEnd int64 // where the padding began when the scan did
	at      int64 // position of the next frame
	lastAt  int64 // position of the last accepted frame
	next    int64 // offset that the next frame must start with
	budget  int64 // what is left of searchBudget
	gaveUp  bool  // the exhausted budget has been reported
}

// run reads the file and reports its findings.
func (l *logScan) run() {
	l.seg.Sealed = l.limit != math.MaxInt64
	l.next = l.seg.Base
	l.budget = searchBudget + l.s.size
	l.findPadding()
	if err := l.scan(); err != nil {
		l.x.unread(l.n, err)
	}
	if l.at == l.s.size && l.seg.Sealed && l.next < l.limit {
		l.missing()
	}
	l.seg.Next, l.seg.End = l.next, l.at
	l.seg.Compacted = l.seg.Sealed && l.endsCompacted()
}

// endsCompacted reports whether compaction wrote the last accepted frame.
func (l *logScan) endsCompacted() bool {
	h, cause, err := l.header(l.lastAt)
	if cause != nil || err != nil || h.Size() > maxDecoded || h.Uncompressed > maxDecoded {
		return false
	}
	b, _ := l.s.at(l.lastAt, int(h.Size())) // a failed read leaves no frame to parse
	f, _, cause := record.ParseFrame(b)
	return cause == nil && f.IsCompacted()
}

// scan reads frames until the file ends, or no intact frame follows some damage.
func (l *logScan) scan() error {
	for l.at < l.s.size {
		ok, cause, err := l.frame()
		switch {
		case err != nil:
			return err
		case ok:
		case !l.deep:
			l.restart() // an earlier header may be the damaged one
		default:
			if more, err := l.damaged(cause); err != nil || !more {
				return err
			}
		}
	}
	return nil
}

// restart rescans the file, reading every byte.
func (l *logScan) restart() {
	l.deep = true
	l.at, l.next = 0, l.seg.Base
	l.seg.Frames, l.seg.Zstd = 0, 0
}

// frame reads one frame. If there is no valid frame here, cause says why.
func (l *logScan) frame() (ok bool, cause, err error) {
	h, cause, err := l.header(l.at)
	if cause != nil || err != nil {
		return false, cause, err
	}
	if h.Base != l.next {
		cause = fmt.Errorf("a frame of offset %d where %d was expected: %w",
			h.Base, l.next, record.ErrSequence)
		return false, cause, nil
	}
	if l.deep {
		if cause, err = l.body(l.at, h); cause != nil || err != nil {
			return false, cause, err
		}
	}

	l.seg.Frames++
	if h.Codec == record.CodecZstd {
		l.seg.Zstd++
	}
	l.lastAt = l.at
	l.at += h.Size()
	l.next = h.Next()
	l.seg.lastNext = h.Next()
	l.seg.lastCRC = h.CRC
	return true, nil, nil
}

// header decodes the header at position at and checks that the frame fits in the file and the
// segment's offset range.
func (l *logScan) header(at int64) (h record.FrameHeader, cause, err error) {
	b, err := l.s.at(at, record.FrameHeaderSize)
	if err != nil {
		return h, nil, err
	}
	h, cause = record.ParseFrameHeader(b)
	switch {
	case cause != nil:
	case h.Size() > l.s.size-at:
		cause = fmt.Errorf("a frame of %d bytes with only %d remaining: %w",
			h.Size(), l.s.size-at, record.ErrShort)
	case h.Next() > l.limit:
		cause = fmt.Errorf("a frame up to offset %d, but the next segment starts at %d: %w",
			h.Next(), l.limit, record.ErrSequence)
	}
	return h, cause, nil
}

// body verifies a frame, and decodes its messages unless it is too large (N2).
func (l *logScan) body(at int64, h record.FrameHeader) (cause, err error) {
	if h.Size() > maxDecoded || h.Uncompressed > maxDecoded {
		return l.sum(at, h)
	}
	b, err := l.s.at(at, int(h.Size()))
	if err != nil {
		return nil, err
	}
	f, _, cause := record.ParseFrame(b)
	if cause == nil {
		l.records(f)
	}
	return cause, nil
}

// sum verifies a large frame's checksum in chunks.
func (l *logScan) sum(at int64, h record.FrameHeader) (cause, err error) {
	b, err := l.s.at(at, record.FrameHeaderSize)
	if err != nil {
		return nil, err
	}
	crc := record.HeaderFrameCRC(b)
	for from, end := at+record.FrameHeaderSize, at+h.Size(); from < end; from += int64(len(b)) {
		b, err = l.s.at(from, int(min(windowBytes, end-from)))
		if err != nil {
			return nil, err
		}
		if len(b) == 0 {
			return record.ErrShort, nil
		}
		crc = record.UpdateFrameCRC(crc, b)
	}
	if crc != h.CRC {
		return record.ErrChecksum, nil
	}
	return nil, nil
}

// records reads the messages of an intact frame.
func (l *logScan) records(f record.Frame) {
	origins, err := f.Origins()
	if err != nil {
		l.x.damage(l.n, l.at, f.Size(), "log-origins",
			fmt.Sprintf(
				"the frame at offset %d is intact, but its message origins are unreadable: %s",
				f.Base, reason(err)),
			"The messages are delivered, but are stored twice if they are dispatched again "+
				"after a crash.",
			noAdvice)
	}
	for i, b := range f.Records() {
		offset := f.Base + int64(i)
		r, err := record.ParseRecord(b)
		if err != nil {
			l.lose(offset, offset+1)
			l.x.damage(l.n, l.at, f.Size(), "log-record",
				fmt.Sprintf(
					"the frame holding offset %d is intact, but the record is malformed: %s",
					offset, reason(err)),
				fmt.Sprintf("The message at offset %d cannot be read; consumers skip it.", offset),
				noAdvice)
			continue
		}
		l.checkTime(offset, r.CommittedMs)
		tombstone := r.Fields.OfMessage().IsTombstone()
		if tombstone {
			l.seg.Tombstones++
		}

		if l.x.takeRecordSlot(len(l.n.Records)) {
			rec := LogRecord{
				Offset: offset, At: l.at, CommittedMs: r.CommittedMs, Tombstone: tombstone,
				Message: message(r.Key, r.Payload, r.Fields),
			}
			if o := origins.At(i); !o.IsZero() {
				rec.OriginLog = fmt.Sprintf("%016x", o.Log)
				rec.OriginSeq = o.Seq
			}
			l.n.Records = append(l.n.Records, rec)
		} else if l.x.o.Records {
			l.n.Withheld++
		}
	}
}

// checkTime checks that commit times never decrease, and records the segment's range of times.
func (l *logScan) checkTime(offset, ms int64) {
	if ms < *l.stamp {
		l.x.warn(l.n, l.at, "log-time",
			fmt.Sprintf("offset %d was committed at %s, before its predecessor at %s",
				offset, timeText(ms), timeText(*l.stamp)),
			"Delivery is unaffected. Retention uses these times and may delete too "+
				"early or too late.")
	}
	*l.stamp = ms
	if l.seg.OldestMs == 0 || ms < l.seg.OldestMs {
		l.seg.OldestMs = ms
	}
	l.seg.NewestMs = max(l.seg.NewestMs, ms)
}

// damaged handles bytes that are not the expected frame. It reports them and continues with the
// next intact frame, if there is one.
func (l *logScan) damaged(cause error) (more bool, err error) {
	if !l.seg.Sealed && errors.Is(cause, record.ErrSequence) {
		if found, err := l.checkMisplaced(cause); found || err != nil {
			return false, err
		}
	}
	if l.at >= l.dataEnd {
		return false, nil
	}
	to, base, err := l.search()
	if err != nil {
		return false, err
	}

	// If nothing intact follows in the newest segment, the server decides between a torn write
	// and frames that were complete and have rotted.
	if to < 0 && !l.seg.Sealed {
		lost, end, err := segment.DamagedTail(l.s.file, l.at, l.next, l.s.size, l.recorded)
		if err != nil {
			return false, err
		}
		if end > l.at {
			l.gap(l.at, end-l.at, l.next, l.next+lost, cause)
			l.at, l.next = end, l.next+lost
			if l.at >= l.dataEnd {
				return false, nil
			}
			if _, cause, err = l.header(l.at); err != nil { // of the torn write that follows
				return false, err
			}
			cause = cmp.Or(cause, record.ErrChecksum)
		}
	}

	left := l.s.size - l.at
	switch {
	case to >= 0:
		l.gap(l.at, to-l.at, l.next, base, cause)
		l.at, l.next = to, base
		return true, nil
	case l.seg.Sealed:
		l.gap(l.at, left, l.next, l.limit, cause)
		l.next = l.limit
	case l.x.clean:
		l.seg.Torn = left
		l.x.damage(l.n, l.at, left, "log-tail-after-clean-stop",
			fmt.Sprintf("the frame at offset %d is incomplete: %s", l.next, reason(cause)),
			fmt.Sprintf("The server treats it as a torn write, truncates %s and reuses offsets "+
				"from %d for new messages. But the last shutdown was clean, "+
				"so unless the server log shows that this partition had already failed, "+
				"the frame was fully written and its messages are lost.",
				bytesText(left), l.next),
			adviceKeep)
	default:
		l.seg.Torn = left
		what := fmt.Sprintf("torn write: the frame at offset %d is incomplete (%s)",
			l.next, reason(cause))
		l.x.note(l.n, l.at, "log-torn-tail", what+rotText(cause),
			"The server truncates "+bytesText(left)+" on its next start. If it last stopped by "+
				"crashing, no message is lost: the data is still in the WAL and is "+
				"committed again.")
	}
	return false, nil
}

// findPadding notes where only zeros follow in the newest segment. It looks once, before the scan,
// because a running server overwrites them. If they replace committed frames, the bounds show it.
func (l *logScan) findPadding() {
	l.dataEnd = l.s.size
	if l.seg.Sealed {
		return
	}
	if end, err := segment.DataEnd(l.s.file, 0, l.s.size); err == nil { // or the scan reports it
		l.dataEnd, l.s.window = end, l.s.window[:0]
	}
}

// checkMisplaced reports the frame at the current position if it is intact, and so only has the
// wrong offset. No torn write produces that.
func (l *logScan) checkMisplaced(cause error) (found bool, err error) {
	h, invalid, err := l.header(l.at)
	if invalid != nil || err != nil {
		return false, err
	}
	if invalid, err := l.sum(l.at, h); invalid != nil || err != nil {
		return false, err
	}
	l.x.damage(l.n, l.at, h.Size(), "log-misplaced",
		fmt.Sprintf("an intact frame of offset %d where %d was expected: %s",
			h.Base, l.next, reason(cause)),
		"The server refuses every call to this partition. The file belongs to another segment or "+
			"partition, or part of it is missing or duplicated.",
		adviceLost)
	return true, nil
}

// gap reports bytes without an intact frame, and the offsets [from, to) that are lost with them.
func (l *logScan) gap(at, length, from, to int64, cause error) {
	what := fmt.Sprintf("no intact frame for offset %d: %s", from, reason(cause))
	effect := "No message is lost: the damage lies between two frames, and the server skips it."
	if to > from {
		l.lose(from, to)
		effect = fmt.Sprintf("%s lost: %s. Consumers skip %s; all others are intact.",
			messages(to-from, "is", "are"), offsets(from, to), itThem(to-from))
	}
	l.x.damage(l.n, at, length, "log-frame", what, effect, adviceLost)
}

// lose counts the offsets [from, to) as lost.
func (l *logScan) lose(from, to int64) {
	l.seg.Lost += to - from
	if len(l.seg.Gaps) < maxFindings {
		l.seg.Gaps = append(l.seg.Gaps, Gap{from, to})
	}
}

// missing reports a sealed segment that ends before the next one begins.
func (l *logScan) missing() {
	l.lose(l.next, l.limit)
	l.x.damage(l.n, l.s.size, 0, "log-short",
		fmt.Sprintf("the file ends after offset %d, but the next segment starts at %d",
			l.next-1, l.limit),
		fmt.Sprintf("%s missing: %s. Consumers skip %s; all others are intact.",
			messages(l.limit-l.next, "is", "are"), offsets(l.next, l.limit),
			itThem(l.limit-l.next)),
		adviceLost)
	l.next = l.limit
}

// search finds the next intact frame after damage, as the server's recovery does. If the header is
// damaged, every occurrence of the magic is a candidate. If the header is valid and uncompressed,
// and its frame is followed by an intact frame or the end of the file, search trusts its length.
// This keeps payload bytes in a torn final frame from being mistaken for a frame. at is -1 if no
// frame was found.
func (l *logScan) search() (at, base int64, err error) {
	b, err := l.s.at(l.at, record.FrameHeaderSize)
	if err != nil {
		return -1, 0, err
	}
	h, cause := record.ParseFrameHeader(b)
	if cause == nil && h.Codec == record.CodecNone && h.Base == l.next {
		end := l.at + h.Size()
		if end == l.s.size || (end >= l.dataEnd && !l.seg.Sealed) {
			return -1, 0, nil
		}
		if base, ok, err := l.candidate(end); ok || err != nil {
			return end, base, err
		}
	}
	return l.searchFrom(l.at + 1)
}

// searchFrom tries each occurrence of the magic, until the budget is spent (N2).
func (l *logScan) searchFrom(from int64) (at, base int64, err error) {
	for from < l.s.size && l.budget > 0 {
		b, err := l.s.some(from, record.FrameHeaderSize)
		if err != nil {
			return -1, 0, err
		}
		if len(b) <= record.FrameHeaderSize {
			break
		}
		i := bytes.Index(b, record.FrameMagic[:])
		l.budget -= int64(max(i, 0)/searchDiscount + 1)
		if i < 0 {
			l.budget -= int64(len(b) / searchDiscount)
			from += int64(len(b) - 1) // the magic may begin in the last bytes
			continue
		}
		from += int64(i)
		base, ok, err := l.candidate(from)
		if err != nil {
			return -1, 0, err
		}
		if ok {
			return from, base, nil
		}
		from++
	}
	if l.budget <= 0 && !l.gaveUp {
		l.gaveUp = true
		l.x.searchGivenUp(l.n, from)
	}
	return -1, 0, nil
}

// candidate reports whether a plausible intact frame starts at position at. Its offset must not be
// lower than the expected one, nor higher than the damaged bytes before it could account for.
func (l *logScan) candidate(at int64) (base int64, ok bool, err error) {
	h, cause, err := l.header(at)
	if err != nil {
		return 0, false, err
	}
	maxLost := (at - l.at) / record.FrameHeaderSize * maxFrameRecords
	if cause != nil || h.Base < l.next || h.Base-l.next > maxLost {
		return 0, false, nil
	}
	l.budget -= h.Size()
	cause, err = l.sum(at, h)
	return h.Base, err == nil && cause == nil, err
}

// singleLog inspects one segment on its own. The next segment in its directory determines where it
// must end.
func (x *inspector) singleLog(n *Node, f vfs.File, siblings []vfs.Info) {
	base, named := parseLogName(n.Name)
	x.scanFile(f, n, func(s *source) {
		if !named {
			if b, err := s.at(0, record.FrameHeaderSize); err == nil {
				if h, cause := record.ParseFrameHeader(b); cause == nil {
					base = h.Base
				}
			}
			x.note(n, -1, "renamed",
				"the file does not have a segment name, so its base offset is unknown",
				fmt.Sprintf("Using offset %d from the first frame.", base))
		}

		limit := int64(math.MaxInt64)
		for _, e := range siblings {
			if b, ok := parseLogName(e.Name); ok && named && b > base {
				limit = min(limit, b)
			}
		}
		stamp := int64(math.MinInt64)
		x.logSegment(n, s, base, limit, 0, &stamp)
	})
}

// logSegment inspects one segment.
func (x *inspector) logSegment(n *Node, s *source, base, limit, recorded int64, stamp *int64) {
	n.Log = &LogSegment{Base: base}
	l := &logScan{x: x, n: n, s: s, seg: n.Log, limit: limit, deep: x.deep, stamp: stamp}
	l.recorded = recorded
	l.run()
	if n.Worst.rank() < SeverityUnread.rank() || n.Summary == "" { // keep a read error's summary
		n.Summary = logSummary(n.Log)
	}
}

// searchGivenUp reports that the search for frames has spent its budget at position at.
func (x *inspector) searchGivenUp(n *Node, at int64) {
	x.warn(n, at, "search-given-up",
		"gave up searching for frames after the damage, because too many bytes look like frames",
		"The rest of the file was not read.")
}
