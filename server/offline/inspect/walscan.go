package inspect

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"narad/internal/record"
	"narad/wal"
)

const (
	// searchBudget bounds the search for frames after damage in one file, in bytes checksummed.
	searchBudget = 256 << 20
	// searchDiscount is how many bytes can be scanned for a magic at the cost of checksumming one.
	searchDiscount = 16
	// classifiedBytes bounds the bytes passed to wal.ClassifyTail. It exceeds the largest possible
	// torn write, so the omitted bytes affect the verdict only if they contain a later frame.
	classifiedBytes = 2 * wal.MaxUnsynced
	minWALFrame     = record.WALHeaderSize + 1
)

// walScan reads one WAL segment. Its methods keep two kinds of failure apart: cause says why bytes
// are not a valid frame, and err is an I/O error, which ends the scan.
type walScan struct {
	walFacts
	x      *inspector
	n      *Node
	s      *source
	seg    *WALSegment
	sealed bool   // another segment follows
	deep   bool   // verify and decode each frame, not just its header
	opaque bool   // the payloads are not messages
	end    uint64 // first record of the next segment, if sealed
	point  uint64 // the checkpoint: records below it are dispatched
	ingest *ingest

	at     int64  // position of the next frame
	seq    uint64 // sequence number that the next frame must have
	budget int64  // what is left of searchBudget
	gaveUp bool   // the exhausted budget has been reported

	looked   bool  // prepared and used are valid
	prepared bool  // preallocated: zeros and a trailer follow the frames
	used     int64 // start of the trailing zeros, or the file size if there are none

	classified bool // the server's verdict on the first damage is known
	// refused is why the server would not truncate the tail, or nil if it would.
	refused error
	whole   bool // the tail to be truncated contains a complete frame
}

// ingest tracks the comparison of a WAL with the topics. It is nil for a segment inspected on its
// own.
type ingest struct {
	orphanReported bool // a record without a partition was reported
}

// run reads the file and reports its findings. It also counts intact frames after damage.
func (w *walScan) run() {
	w.seg.Sealed = w.sealed
	w.opaque = w.x.inGroups(w.n.file)
	w.seq = w.seg.First
	w.budget = searchBudget + w.s.size
	if err := w.scan(); err != nil {
		w.x.unread(w.n, err)
	}
	w.seg.Next = w.seq
	w.seg.End = w.at
}

// scan reads frames until the written part of the file ends, or no intact frame follows some
// damage.
func (w *walScan) scan() error {
	for w.at < w.s.size {
		ok, cause, err := w.frame()
		if err != nil {
			return err
		}
		if ok {
			continue
		}

		if unused, err := w.unused(); unused || err != nil {
			return err
		}
		if !w.deep {
			w.restart() // an earlier header may be the damaged one
			continue
		}
		if more, err := w.damaged(cause); err != nil || !more {
			return err
		}
	}
	return nil
}

// unused reports whether only unused preallocated space follows, and if so excludes it from the
// scan.
func (w *walScan) unused() (bool, error) {
	if !w.looked {
		rest, err := wal.InspectRest(w.s.file, w.at, w.s.size)
		if err != nil {
			return false, &readError{w.at, err}
		}
		w.looked = true
		w.prepared = rest.Prepared
		w.used = w.s.size
		if rest.Prepared {
			w.used = w.at + rest.Written
		} else if w.sealed && rest.Zeros { // a trailer that was being truncated
			w.used = w.at
		}
	}
	if w.at < w.used {
		return false, nil
	}
	w.seg.Prepared = w.s.size - w.at
	w.s.size = w.at
	return true, nil
}

// restart rescans the file, reading every byte.
func (w *walScan) restart() {
	w.deep = true
	w.at, w.seq = 0, w.seg.First
	w.seg.Records = 0
}

// frame reads one frame. If there is no valid frame here, cause says why.
func (w *walScan) frame() (ok bool, cause, err error) {
	b, err := w.s.at(w.at, record.WALHeaderSize)
	if err != nil {
		return false, nil, err
	}
	h, cause := record.ParseWALHeader(b)
	switch {
	case cause != nil:
	case h.Sequence != w.seq:
		cause = fmt.Errorf("record %d where %d was expected: %w",
			h.Sequence, w.seq, record.ErrSequence)
	case int64(h.Size()) > w.s.size-w.at:
		cause = fmt.Errorf("a frame of %d bytes with only %d remaining: %w",
			h.Size(), w.s.size-w.at, record.ErrShort)
	}
	if cause != nil {
		return false, cause, nil
	}

	if w.deep {
		if b, err = w.s.at(w.at, h.Size()); err != nil {
			return false, nil, err
		}
		payload, _, cause := record.ParseWALFrame(b, w.seq)
		if cause != nil {
			return false, cause, nil
		}
		if !w.opaque {
			w.record(payload)
		}
	}
	w.seg.Records++
	w.seq++
	w.at += int64(h.Size())
	return true, nil, nil
}

// record decodes the message in an intact frame.
func (w *walScan) record(payload []byte) {
	p, err := w.parse(payload)
	if err != nil {
		effect := "The server keeps the message in ingress/parked/unreadable and delivers all others."
		if w.done(w.seq) {
			effect = "None: the record is below the checkpoint, so its message is already in " +
				"its partition."
		}
		w.x.damage(w.n, w.at, 0, "wal-record",
			fmt.Sprintf("the frame of record %d is intact, but its message is malformed: %v",
				w.seq, err),
			effect, adviceKeep)
		return
	}
	if w.ingest != nil && !w.done(w.seq) && w.x.topicsKnown && !w.spill {
		w.checkDestination(p)
	}
	if w.x.takeRecordSlot(len(w.n.WALRecords)) {
		w.n.WALRecords = append(w.n.WALRecords, WALRecord{
			Seq: w.seq, At: w.at, Topic: p.Topic, Incarnation: p.Incarnation, Partition: p.Partition,
			CreatedMs: p.CreatedMs, Message: message(p.Key, p.Payload, p.Fields),
		})
	} else if w.x.o.Records {
		w.n.Withheld++
	}
}

// done reports whether a record has been dispatched.
func (w *walScan) done(seq uint64) bool { return seq < w.point }

// checkDestination checks that an undispatched message has a partition to go to.
func (w *walScan) checkDestination(p record.Produce) {
	t, ok := w.x.topics[p.Topic]
	var what string
	switch {
	case !ok:
		what = fmt.Sprintf("record %d is for topic %q, which is not in the metastore", w.seq, p.Topic)
	case p.Incarnation != t.ID:
		what = fmt.Sprintf("record %d is for incarnation %s of topic %s, which is now %s",
			w.seq, p.Incarnation, p.Topic, t.ID)
	case p.Partition >= t.Partitions:
		what = fmt.Sprintf("record %d is for partition %d of topic %s, which has %d",
			w.seq, p.Partition, p.Topic, t.Partitions)
	default:
		return
	}
	if w.ingest.orphanReported {
		return // one finding is enough; more would crowd out others
	}
	w.ingest.orphanReported = true
	w.x.damage(w.n, w.at, 0, "wal-orphan",
		what+"; it was accepted but is not yet in a partition",
		"The server delivers all other messages and keeps this one in ingress/parked until the "+
			"partition exists. Messages for a deleted topic are discarded.",
		adviceKeep)
}

// reason describes a codec error in plain words.
func reason(err error) string {
	switch {
	case errors.Is(err, record.ErrShort):
		return "it is truncated"
	case errors.Is(err, record.ErrMagic):
		return "no frame starts here"
	case errors.Is(err, record.ErrChecksum):
		return "the checksum does not match"
	case errors.Is(err, record.ErrLength):
		return "its header has an invalid length"
	case errors.Is(err, record.ErrSequence):
		return "the frame here is out of sequence"
	case errors.Is(err, record.ErrCodec):
		return "the codec is unknown or the body does not decompress"
	case errors.Is(err, record.ErrCount):
		return "its header has an invalid record count"
	case errors.Is(err, record.ErrFormat):
		return "the format is unknown"
	}
	return err.Error()
}

// damaged handles bytes that are not the expected frame. It reports them and continues with the
// next whole frame, if there is one.
func (w *walScan) damaged(cause error) (more bool, err error) {
	first := !w.classified
	if err := w.classifyTail(); err != nil {
		return false, err
	}
	to, next, err := w.search()
	if err != nil {
		return false, err
	}
	left := w.used - w.at
	found := to >= 0

	// ClassifyTail cannot have seen a frame that lies beyond classifiedBytes.
	mayHaveMissedFrame := found && left > classifiedBytes
	if !w.sealed && first && w.refused == nil && !mayHaveMissedFrame {
		w.tornTail(cause, left)
		return false, nil
	}
	if !found {
		w.damagedTail(cause, left, first)
		return false, nil
	}

	what := fmt.Sprintf("record %d is damaged: %s; ", w.seq, reason(cause))
	if next == w.seq {
		what += fmt.Sprintf("an intact copy follows %d bytes later", to-w.at)
	} else {
		what += fmt.Sprintf("the next intact frame is record %d, at byte %d", next, to)
	}
	w.x.damage(w.n, w.at, to-w.at, "wal-frame", what, w.lost(next), w.advice(KeepWALTail))
	w.at, w.seq = to, next
	return true, nil
}

// tornTail reports the last left bytes of the newest segment, which look like a torn write. They
// are damage nonetheless if the checkpoint or a clean shutdown proves that the write had completed.
func (w *walScan) tornTail(cause error, left int64) {
	w.seg.Torn = left
	switch {
	case w.point > w.seq:
		what := fmt.Sprintf("record %d is incomplete (%s), although the checkpoint says that "+
			"everything below record %d was dispatched",
			w.seq, reason(cause), w.point)
		next := w.nextAfterTail()
		if next < w.point && w.point != w.cleanNext {
			w.x.damage(w.n, w.at, left, "wal-tail-dispatched", what,
				"The server refuses to start because the checkpoint is past the last record. "+
					"Messages below the checkpoint are already in their partitions.",
				restoreOr(RewindWAL))
			return
		}
		effect, advice := "None for the messages: those below the checkpoint are already in their "+
			"partitions. The server skips the damage.", noAdvice
		if w.cleanNext > w.point {
			effect, advice = w.lost(w.cleanNext), adviceKeep
		}
		w.x.damage(w.n, w.at, left, "wal-tail-dispatched", what, effect, advice)
		w.seq = max(w.point, next)

	case w.spill && w.seq < w.cleanNext:
		w.x.damage(w.n, w.at, left, "wal-tail-after-clean-stop",
			fmt.Sprintf("record %d is incomplete: %s", w.seq, reason(cause)),
			effectSpillRefused, restoreOr(KeepWALTail))

	case w.x.clean:
		w.x.damage(w.n, w.at, left, "wal-tail-after-clean-stop",
			fmt.Sprintf("record %d is incomplete: %s", w.seq, reason(cause)),
			"The last shutdown was clean, so the record was fully written. "+
				"The server skips it and saves the bytes to a file. Messages from record "+
				seqText(w.seq)+" onward are lost unless they were already dispatched.",
			adviceKeep)
		w.seq = max(w.seq, w.cleanNext)

	default:
		what := fmt.Sprintf("torn write: record %d is incomplete (%s)", w.seq, reason(cause))
		if w.whole {
			what += "; complete frames follow, as happens when a disk reorders the sectors of a write"
		}
		if !w.prepared || w.frameEnd(w.at) <= w.used {
			what += rotText(cause)
		}
		w.x.note(w.n, w.at, "wal-torn-tail",
			what,
			"The server truncates "+bytesText(left)+
				" on its next start. If it crashed during this write, none of it was acknowledged.")
	}
}

// damagedTail reports the last left bytes of a segment, which hold no intact frame and are not a
// torn write. first means that they are the first damage in the file.
func (w *walScan) damagedTail(cause error, left int64, first bool) {
	if w.sealed {
		w.x.damage(w.n, w.at, left, "wal-sealed-tail",
			fmt.Sprintf(
				"the segment is sealed but does not end with a complete frame: record %d: %s",
				w.seq, reason(cause)),
			w.lost(w.end),
			w.advice(KeepWALTail))
		return
	}
	what := fmt.Sprintf("record %d is damaged: %s", w.seq, reason(cause))
	if first {
		what += fmt.Sprintf("; this cannot be a torn write: %v", w.refused)
	}
	var next uint64 // unknown, unless the damage is one frame and the checkpoint follows it
	if w.point == w.seq+1 && w.frameEnd(w.at) >= w.used {
		next = w.point
	}
	w.x.damage(w.n, w.at, left, "wal-tail", what, w.lost(next), w.advice(KeepWALTail))
	w.seq = w.nextAfterTail()
}

// nextAfterTail returns the record at which the server continues after a damaged tail. Of the
// records that are known to have existed, it counts one for each frame of full length. It takes the
// remaining bytes for the others if they could hold them, or if the clean mark confirms them.
func (w *walScan) nextAfterTail() uint64 {
	known := max(w.point, w.cleanNext)
	at, seq := w.at, w.seq
	for ; seq < known && at < w.s.size; seq++ {
		end := w.frameEnd(at)
		if end == at || end > w.s.size {
			if w.cleanNext > 0 || known-seq <= uint64(max(w.used-at, 0)/minWALFrame+1) {
				return known
			}
			break
		}
		at = end
	}
	return seq
}

// frameEnd returns where the frame at a position ends according to its header, or that position if
// the header is invalid.
func (w *walScan) frameEnd(at int64) int64 {
	b, err := w.s.at(at, record.WALHeaderSize)
	if err != nil {
		return at
	}
	h, err := record.ParseWALHeader(b)
	if err != nil {
		return at
	}
	return at + int64(h.Size())
}

// advice returns the advice for the current damage, with a repair if the server needs one to start.
func (w *walScan) advice(repair Repair) remedy {
	switch {
	case w.seg.Done:
		return noAdvice
	case w.refuses():
		return restoreOr(repair)
	}
	return adviceKeep
}

// refuses reports whether the current damage prevents the server from starting.
func (w *walScan) refuses() bool {
	return !w.sealed && w.seq >= max(w.point, w.cleanNext) && wal.Refuses(w.refused)
}

// lost describes the messages lost to damage that extends up to record next, or to the end of the
// log if next is 0.
func (w *walScan) lost(next uint64) string {
	if w.seg.Done {
		return "None for the messages: every record in this file is below the checkpoint and " +
			"already in its partition. The server no longer reads the file."
	}
	text := "The server skips the damaged region, saving its bytes to a file if they are needed. "
	if w.refuses() {
		text = "The server refuses to start rather than lose accepted messages. "
	}
	switch {
	case next > w.seq && next <= w.point:
		return text + "The damaged records are below the checkpoint, " +
			"so their messages are already in their partitions."
	case next > w.seq+1:
		return text + fmt.Sprintf("Up to %d accepted messages, records %d to %d, may be lost.",
			next-w.seq, w.seq, next-1)
	case next == w.seq+1:
		return text + fmt.Sprintf("One accepted message, record %d, may be lost.", w.seq)
	case next == w.seq && next != 0:
		return text + "No message is lost: the damage lies between two frames."
	}
	return text + fmt.Sprintf("Accepted messages from record %d onward may be lost.", w.seq)
}

// classifyTail determines how the server would treat the first damage in the newest segment.
func (w *walScan) classifyTail() error {
	if w.sealed || w.classified {
		w.classified = true
		return nil
	}
	b, err := w.s.at(w.at, int(min(w.s.size-w.at, classifiedBytes)))
	if err != nil {
		return err
	}
	w.classified = true
	w.whole, w.refused = wal.ClassifyTail(b, w.at, w.seq, w.used-w.at)
	return nil
}

var walMagic = binary.BigEndian.AppendUint32(nil, record.WALMagic)

// search finds the next plausible intact frame after damage. Its sequence number must be at least
// the missing record's, and no higher than the intervening bytes allow. If the damaged frame has a
// valid header, the search starts after that frame, so that payload bytes are not mistaken for a
// frame. at is -1 if no frame was found.
func (w *walScan) search() (at int64, seq uint64, err error) {
	b, err := w.s.at(w.at, record.WALHeaderSize)
	if err != nil {
		return -1, 0, err
	}
	if h, cause := record.ParseWALHeader(b); cause == nil && h.Sequence == w.seq {
		to, seq, err := w.searchFrom(w.at + int64(h.Size()))
		if to >= 0 || err != nil {
			return to, seq, err
		}
	}
	return w.searchFrom(w.at + 1)
}

// searchFrom tries each occurrence of the magic, until the budget is spent (N2).
func (w *walScan) searchFrom(from int64) (at int64, seq uint64, err error) {
	for from < w.s.size && w.budget > 0 {
		b, err := w.s.some(from, record.WALHeaderSize)
		if err != nil {
			return -1, 0, err
		}
		if len(b) < minWALFrame {
			break
		}
		i := bytes.Index(b, walMagic)
		w.budget -= int64(max(i, 0)/searchDiscount + 1)
		if i < 0 {
			w.budget -= int64(len(b) / searchDiscount)
			from += int64(len(b) - len(walMagic) + 1) // the magic may begin in the last bytes
			continue
		}
		from += int64(i)
		seq, ok, err := w.candidate(from)
		if err != nil {
			return -1, 0, err
		}
		if ok {
			return from, seq, nil
		}
		from++
	}
	if w.budget <= 0 && !w.gaveUp {
		w.gaveUp = true
		w.x.searchGivenUp(w.n, from)
	}
	return -1, 0, nil
}

// searchGivenUp reports that the search for frames has spent its budget at position at.
func (x *inspector) searchGivenUp(n *Node, at int64) {
	x.warn(n, at, "search-given-up",
		"gave up searching for frames after the damage, because too many bytes look like frames",
		"The rest of the file was not read.")
}

// candidate reports whether a plausible intact frame starts at position at.
func (w *walScan) candidate(at int64) (seq uint64, ok bool, err error) {
	b, err := w.s.at(at, record.WALHeaderSize)
	if err != nil {
		return 0, false, err
	}
	h, cause := record.ParseWALHeader(b)
	if cause != nil || int64(h.Size()) > w.s.size-at {
		return 0, false, nil
	}
	maxLost := uint64((at - w.at) / minWALFrame)
	inSequence := h.Sequence >= w.seq && h.Sequence-w.seq <= maxLost
	inNextSegment := w.sealed && h.Sequence >= w.end
	if !inSequence || inNextSegment {
		return 0, false, nil
	}

	w.budget -= int64(h.Size())
	if b, err = w.s.at(at, h.Size()); err != nil {
		return 0, false, err
	}
	_, _, cause = record.ParseWALFrame(b, h.Sequence)
	return h.Sequence, cause == nil, nil
}
