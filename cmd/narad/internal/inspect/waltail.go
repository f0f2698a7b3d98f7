package inspect

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"narad/internal/record"
	"narad/wal"
)

// damaged handles bytes that are not the expected frame. It reports them and continues with the
// next whole frame, if there is one.
func (w *walScan) damaged(cause error) (more bool, err error) {
	first := !w.judged
	if err := w.judge(); err != nil {
		return false, err
	}
	to, next, err := w.search()
	if err != nil {
		return false, err
	}
	left := w.used - w.at
	found := to >= 0
	length := left
	if found {
		length = to - w.at
	}
	torn := !w.sealed && first && w.refused == nil && !(found && left > judgedBytes)
	switch {
	case torn && w.point > w.seq && (w.x.mark.WALNext > 0 || w.point-w.seq <= w.mostHere(left)):
		w.x.damage(w.n, w.at, left, "wal-tail-dispatched", fmt.Sprintf("record %d is not whole (%s), although the checkpoint says that everything below record %d was dispatched", w.seq, reason(cause), w.point),
			"None for the messages: those below the checkpoint are in their partitions already. The broker passes over it.", "")
		w.seq = max(w.point, w.x.mark.WALNext)
	case torn && w.point > w.seq:
		w.x.damage(w.n, w.at, left, "wal-tail-dispatched", fmt.Sprintf("record %d is not whole (%s), although the checkpoint says that everything below record %d was dispatched", w.seq, reason(cause), w.point),
			"The broker refuses to start, because the checkpoint is beyond the last record. The messages below the checkpoint are in their partitions already.", adviceRewind)
	case torn && w.x.clean:
		w.x.damage(w.n, w.at, left, "wal-tail-after-clean-stop", fmt.Sprintf("record %d is not whole: %s", w.seq, reason(cause)),
			"The last stop was graceful, so this had been written in full. The broker passes over it and keeps the bytes in a file: what was accepted as record "+seqText(w.seq)+" or later is lost, unless it was dispatched.", adviceKeep)
		w.seq = max(w.seq, w.x.mark.WALNext)
	case torn:
		what := fmt.Sprintf("an unfinished write: record %d is not whole (%s)", w.seq, reason(cause))
		if w.whole {
			what += "; whole frames follow, as when a disk does not keep the order within a write"
		}
		if !w.prepared || w.frameEnd() <= w.used {
			what += rotText(cause)
		}
		w.x.note(w.n, w.at, "wal-torn-tail", what, "The broker cuts "+bytesText(left)+" off at the next start. Nothing of it had been acknowledged, if the last stop was a crash in the middle of a write.")
	case found:
		what := fmt.Sprintf("record %d is damaged: %s; ", w.seq, reason(cause))
		if next == w.seq {
			what += fmt.Sprintf("the record itself follows, whole, %d bytes further on", length)
		} else {
			what += fmt.Sprintf("the next whole frame is that of record %d, at byte %d", next, to)
		}
		w.x.damage(w.n, w.at, length, "wal-frame", what, w.lost(next), w.advice())
	case w.sealed:
		w.x.damage(w.n, w.at, left, "wal-sealed-tail", fmt.Sprintf("the segment does not end with a whole frame, though another follows it: record %d: %s", w.seq, reason(cause)), w.lost(w.end), w.advice())
	default:
		what := fmt.Sprintf("record %d is damaged: %s", w.seq, reason(cause))
		if first {
			what += fmt.Sprintf("; this cannot be an unfinished write: %v", w.refused)
		}
		w.x.damage(w.n, w.at, left, "wal-tail", what, w.lost(0), w.advice())
	}
	if torn {
		w.seg.Torn = left
	}
	if !found || torn {
		return false, nil
	}
	w.at, w.seq = to, next
	return true, nil
}

// mostHere returns the largest number of records that the broker assumes in the remaining bytes.
func (w *walScan) mostHere(left int64) uint64 {
	// the damaged frame has its full length: this frame and the ones behind it
	if end := w.frameEnd(); end > w.at && end <= w.s.size {
		return uint64(max(w.used-end, 0)/minWALFrame + 2)
	}
	return uint64(left/minWALFrame + 1)
}

// frameEnd returns the end of the frame at this place, according to its header.
func (w *walScan) frameEnd() int64 {
	b, err := w.s.at(w.at, record.WALHeaderSize)
	if err != nil {
		return w.at
	}
	h, err := record.ParseWALHeader(b)
	if err != nil {
		return w.at
	}
	return w.at + int64(h.Size())
}

func (w *walScan) advice() string {
	switch {
	case w.seg.Done:
		return ""
	case w.refuses():
		return adviceRefuses
	}
	return adviceKeep
}

// refuses reports whether the damage at this place keeps the broker from starting.
func (w *walScan) refuses() bool {
	return !w.sealed && w.seq >= max(w.point, w.x.mark.WALNext) && wal.Refuses(w.refused)
}

// lost describes the messages that are lost when damage reaches up to record next.
func (w *walScan) lost(next uint64) string {
	if w.seg.Done {
		return "None for the messages: every record of this file is below the checkpoint and in its partition already. The broker does not read the file any more."
	}
	text := "The broker passes over the damaged place, and keeps its bytes in a file if they are needed. "
	if w.refuses() {
		text = "The broker refuses to start rather than lose what it accepted. "
	}
	switch {
	case next > w.seq && next <= w.point:
		return text + "The records that are damaged are below the checkpoint: their messages are in their partitions already."
	case next > w.seq+1:
		return text + fmt.Sprintf("Up to %d accepted messages, records %d to %d, may be lost.", next-w.seq, w.seq, next-1)
	case next == w.seq+1:
		return text + fmt.Sprintf("One accepted message, record %d, may be lost.", w.seq)
	case next == w.seq && next != 0:
		return text + "No message is lost: only bytes between two frames are wrong."
	}
	return text + fmt.Sprintf("What was accepted as record %d or later may be lost.", w.seq)
}

// judge determines how the broker would treat the first damage in the newest segment.
func (w *walScan) judge() error {
	if w.sealed || w.judged {
		w.judged = true
		return nil
	}
	b, err := w.s.at(w.at, int(min(w.s.size-w.at, judgedBytes)))
	if err != nil {
		return err
	}
	w.judged = true
	w.whole, w.refused = wal.JudgeTail(b, w.at, w.seq, w.used-w.at)
	return nil
}

var walMagic = binary.BigEndian.AppendUint32(nil, record.WALMagic)

// search finds the next whole frame behind damage that can belong here. Its number must not be
// lower than that of the missing record, and not higher than the bytes between them allow. When the
// damaged frame has a good header, the search begins behind that frame, so that data of a producer
// in the payload is not mistaken for a frame.
func (w *walScan) search() (at int64, seq uint64, err error) {
	at = w.at + 1
	b, err := w.s.at(w.at, record.WALHeaderSize)
	if err != nil {
		return -1, 0, err
	}
	if h, cause := record.ParseWALHeader(b); cause == nil && h.Sequence == w.seq {
		to, seq, err := w.searchFrom(w.at+int64(h.Size()), w.s.size)
		if to >= 0 || err != nil {
			return to, seq, err
		}
	}
	return w.searchFrom(at, w.s.size)
}

func (w *walScan) searchFrom(from, end int64) (at int64, seq uint64, err error) {
	for from < end && w.budget > 0 {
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
			from += int64(len(b) - len(walMagic) + 1)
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
		w.x.warn(w.n, from, "search-given-up", "the search for frames behind the damage ended early, because too many bytes look like frames", "The rest of the file was not read.")
	}
	return -1, 0, nil
}

// candidate reports whether a whole frame that can belong here begins at a place.
func (w *walScan) candidate(at int64) (seq uint64, ok bool, err error) {
	b, err := w.s.at(at, record.WALHeaderSize)
	if err != nil {
		return 0, false, err
	}
	h, cause := record.ParseWALHeader(b)
	if cause != nil || int64(h.Size()) > w.s.size-at || h.Sequence < w.seq || h.Sequence-w.seq > uint64((at-w.at)/minWALFrame) ||
		w.sealed && h.Sequence >= w.end {
		return 0, false, nil
	}
	w.budget -= int64(h.Size())
	if b, err = w.s.at(at, h.Size()); err != nil {
		return 0, false, err
	}
	_, _, cause = record.ParseWALFrame(b, h.Sequence)
	return h.Sequence, cause == nil, nil
}
