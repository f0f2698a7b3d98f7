package inspect

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"narad/env/vfs"
	"narad/internal/record"
	"narad/segment"
)

// maxDecoded is the largest frame whose records are decoded (N2). The server writes frames of about
// 1 MiB, or of a single message.
const maxDecoded = 16 << 20

// logReport turns the [segment.Plan] of one segment, and its records, into findings.
type logReport struct {
	x     *inspector
	n     *Node
	s     *source
	seg   *LogSegment
	stamp *int64 // latest commit time seen, across all segments

	at      int64              // position of the last frame visited
	header  record.FrameHeader // of that frame
	readErr error              // the first, while decoding records
}

// logSegment inspects one segment. o needs only its Base, Limit and Bounds.
func (x *inspector) logSegment(n *Node, s *source, o segment.PlanOptions, e extent, stamp *int64) {
	l := &logReport{x: x, n: n, s: s, stamp: stamp}
	if o.Limit == math.MaxInt64 {
		s.freezePadding()
	}
	o.Name, o.Size, o.HeadersOnly = n.Name, s.size, !x.deep
	plan, err := l.scan(o)
	_, refused := errors.AsType[*segment.DamageError](err)
	if o.HeadersOnly && (refused || len(plan.Damage) > 0 || plan.Torn > 0) {
		o.HeadersOnly = false // where one frame is bad, others may be
		plan, err = l.scan(o)
	}

	n.Log = l.seg
	l.seg.Next, l.seg.End = plan.Next, plan.End
	for _, d := range plan.Damage {
		l.damage(d)
		l.seg.Next = max(l.seg.Next, d.To)
	}
	if at, detail, found := plan.OtherFrame(); found && !l.seg.Sealed {
		x.refuse(n, at, 0, "log-other-frame",
			"this frame is not the one that was committed: "+detail,
			effectRefused, restoreOr(AcceptLog))
	}
	if refusal, ok := errors.AsType[*segment.DamageError](err); ok {
		l.refusal(refusal)
		err = nil
	}
	if plan.Torn > 0 {
		l.torn(plan, e)
	}
	l.seg.Compacted = l.seg.Sealed && l.endsCompacted()
	if err := cmp.Or(err, l.readErr); err != nil {
		x.unread(n, err)
	}
	if n.Worst.rank() < SeverityUnread.rank() || n.Summary == "" { // keep a read error's summary
		n.Summary = logSummary(n.Log)
	}
}

// scan counts the segment's frames, and decodes their records unless o.HeadersOnly is set.
func (l *logReport) scan(o segment.PlanOptions) (segment.Plan, error) {
	l.seg = &LogSegment{Base: o.Base, Sealed: o.Limit != math.MaxInt64}
	return segment.PlanFile(l.s, o, func(at int64, h record.FrameHeader) {
		l.at, l.header = at, h
		l.seg.Frames++
		if h.Codec == record.CodecZstd {
			l.seg.Zstd++
		}
		l.seg.lastNext, l.seg.lastCRC = h.Next(), h.CRC
		if o.HeadersOnly {
			return
		}
		switch f, ok, cause := l.decode(); {
		case ok:
			l.records(f)
		case cause != nil:
			l.damage(segment.Damage{
				At: at, Size: h.Size(), From: h.Base, To: h.Next(), Cause: cause,
			})
		}
	})
}

// decode decodes the last frame visited, unless it is too large or cannot be read. cause says why
// its bytes are invalid, as they can be in spite of their checksum.
func (l *logReport) decode() (f record.Frame, ok bool, cause error) {
	if l.header.Size() > maxDecoded || l.header.Uncompressed > maxDecoded {
		return f, false, nil
	}
	b, err := l.s.at(l.at, int(l.header.Size()))
	if err != nil {
		l.readErr = cmp.Or(l.readErr, err)
		return f, false, nil
	}
	f, _, cause = record.ParseFrame(b)
	return f, cause == nil, cause
}

// endsCompacted reports whether compaction wrote the last frame.
func (l *logReport) endsCompacted() bool {
	f, ok, _ := l.decode()
	return ok && f.IsCompacted()
}

// records reads the messages of an intact frame.
func (l *logReport) records(f record.Frame) {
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
func (l *logReport) checkTime(offset, ms int64) {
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

// damage reports bytes without an intact frame, and the offsets that are lost with them.
func (l *logReport) damage(d segment.Damage) {
	code, state := "log-frame", "lost"
	what := fmt.Sprintf("no intact frame for offset %d: %s", d.From, reason(d.Cause))
	if d.Size == 0 && l.seg.Sealed {
		code, state = "log-short", "missing"
		what = l.shortText(d)
	}
	effect := "No message is lost: the damage lies between two frames, and the server skips it."
	if count := d.To - d.From; count > 0 {
		l.lose(d.From, d.To)
		effect = fmt.Sprintf("%s %s: %s. Consumers skip %s; all others are intact.",
			messages(count, "is", "are"), state, offsets(d.From, d.To), itThem(count))
	}
	l.x.damage(l.n, d.At, d.Size, code, what, effect, adviceLost)
}

// shortText describes a sealed segment that ends early. That is also how an intact one looks if its
// successor is gone, and the operator must know which file to restore.
func (l *logReport) shortText(d segment.Damage) string {
	if d.From == l.seg.Base {
		return fmt.Sprintf("the file is empty, but the next segment starts at offset %d", d.To)
	}
	return fmt.Sprintf("the file ends after offset %d, but the next segment starts at %d: "+
		"either this file has lost its end, or %s is missing",
		d.From-1, d.To, segment.File{Base: d.From}.Name())
}

// lose counts the offsets [from, to) as lost.
func (l *logReport) lose(from, to int64) {
	l.seg.Lost += to - from
	if len(l.seg.Gaps) < maxFindings {
		l.seg.Gaps = append(l.seg.Gaps, Gap{from, to})
	}
}

// torn reports the incomplete frame at the end of the newest segment. The server truncates it,
// unless it refuses the partition.
func (l *logReport) torn(p segment.Plan, e extent) {
	left := l.s.size - p.End
	l.seg.Torn = left
	l.x.checkEnd(l.n, p.End, left, p.Next, e)

	what := fmt.Sprintf("the frame at offset %d is incomplete (%s)", p.Next, reason(p.TornCause))
	truncates := "The server truncates " + bytesText(left) + " on its next start"
	switch {
	case l.x.refused:
	case !l.x.clean:
		l.x.note(l.n, p.End, "log-torn-tail", "torn write: "+what+rotText(p.TornCause),
			truncates+". If it last stopped by crashing, no message is lost: "+
				"the data is still in the WAL and is committed again.")
	case e.known:
		l.x.warn(l.n, p.End, "log-tail-after-clean-stop",
			what+", although the last shutdown was clean",
			fmt.Sprintf("%s, and keeps the offsets below %d. No file records a later message.",
				truncates, p.Next))
	default:
		l.x.damage(l.n, p.End, left, "log-tail-after-clean-stop", what,
			fmt.Sprintf("%s, and reuses offsets from %d for new messages. The last shutdown was "+
				"clean, so the frame's messages may be lost: no file records where the log ended.",
				truncates, p.Next),
			adviceKeep)
	}
}

// refusal reports a newest segment that the server does not open.
func (l *logReport) refusal(e *segment.DamageError) {
	if errors.Is(e, record.ErrSequence) {
		l.x.refuse(l.n, e.At, 0, "log-misplaced",
			fmt.Sprintf("an intact frame where offset %d was expected: %s", l.seg.Next, reason(e)),
			effectRefused+" The file belongs to another segment or partition, "+
				"or part of it is missing or duplicated.",
			adviceRestore)
		return
	}
	l.x.refuse(l.n, e.At, 0, "search-given-up",
		"gave up searching for frames after the damage, because too many bytes look like frames",
		effectRefused, adviceRestore)
}

// singleLog inspects one segment on its own. The next segment in its directory determines where it
// must end.
func (x *inspector) singleLog(n *Node, f vfs.File, siblings []vfs.Info) {
	base, named := segment.ParseFileName(n.Name)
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
			if b, ok := segment.ParseFileName(e.Name); ok && named && b > base {
				limit = min(limit, b)
			}
		}
		var recorded extent
		if named {
			recorded = x.extentOf(x.ownerAbove(), nil)
		}
		stamp := int64(math.MinInt64)
		x.logSegment(n, s, segment.PlanOptions{Base: base, Limit: limit}, recorded, &stamp)
	})
}
