package inspect

import (
	"errors"
	"fmt"

	"narad/internal/record"
	"narad/wal"
)

const (
	// searchBudget bounds, in bytes to checksum, the search for frames behind damage in one file.
	searchBudget = 256 << 20
	// searchDiscount is how many bytes can be searched for a magic at the cost of one byte to
	// checksum.
	searchDiscount = 16
	// judgedBytes bounds the bytes that are passed to wal.JudgeTail. The bound is more than one
	// unfinished write can have left, so the verdict on a longer tail depends on the omitted bytes
	// only when they contain a later frame.
	judgedBytes = 2 * wal.MaxUnsynced
	minWALFrame = record.WALHeaderSize + 1
)

// walScan reads one segment of the ingress log.
type walScan struct {
	x      *inspector
	n      *Node
	s      *source
	seg    *WALSegment
	sealed bool
	deep   bool
	end    uint64 // for a sealed segment: the first record of the next one
	point  uint64 // the checkpoint: records below it are dispatched
	ingest *ingest

	at       int64
	seq      uint64
	budget   int64
	gaveUp   bool
	looked   bool  // the fields below are valid
	prepared bool  // the file was allocated in advance: zeros and a trailer follow its frames
	used     int64 // start of the zeros at the end; the end of the file when there are none

	judged bool // the broker's verdict on the first damage is known
	// the verdict: the reason why the broker would not cut the tail, nil when it would
	refused error
	whole   bool // the tail that the broker would cut contains a whole frame
}

// ingest is the state of the comparison of an ingress log with the topics, nil for a segment
// without its log.
type ingest struct {
	stalled bool // a record without a partition was reported
}

// run reads the file and reports its findings. It counts intact frames behind damage too.
func (w *walScan) run() {
	w.seg.Sealed = w.sealed
	w.seq, w.budget = w.seg.First, searchBudget+w.s.size
	for w.at < w.s.size {
		ok, cause, err := w.frame()
		if err == nil && !ok {
			var unused bool
			if unused, err = w.unused(); unused {
				break
			}
		}
		if err == nil && !ok {
			if !w.deep {
				w.restart() // an earlier header may be the damaged one
				continue
			}
			var more bool
			if more, err = w.damaged(cause); err == nil && !more {
				break
			}
		}
		if err != nil {
			w.x.unread(w.n, err)
			break
		}
	}
	w.seg.Next = w.seq
	w.seg.End = w.at
}

// unused reports whether only the unused rest of a prepared segment follows. The rest then no
// longer counts as part of the file.
func (w *walScan) unused() (bool, error) {
	if !w.looked {
		rest, err := wal.LookBehind(w.s.file, w.at, w.s.size)
		if err != nil {
			return false, &readError{w.at, err}
		}
		w.looked, w.prepared, w.used = true, rest.Prepared, w.s.size
		if rest.Prepared {
			w.used = w.at + rest.Written
		} else if w.sealed && rest.Zeros { // a trailer that was being cut off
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

// restart begins again and reads everything.
func (w *walScan) restart() {
	w.deep = true
	w.at, w.seq, w.seg.Records = 0, w.seg.First, 0
}

// frame reads one frame. When there is no valid frame at this place, cause gives the reason.
func (w *walScan) frame() (ok bool, cause, err error) {
	b, err := w.s.at(w.at, record.WALHeaderSize)
	if err != nil {
		return false, nil, err
	}
	h, cause := record.ParseWALHeader(b)
	switch {
	case cause != nil:
		return false, cause, nil
	case h.Sequence != w.seq:
		return false, fmt.Errorf("record %d where %d belongs: %w", h.Sequence, w.seq, record.ErrSequence), nil
	case int64(h.Size()) > w.s.size-w.at:
		return false, fmt.Errorf("a frame of %d bytes, %d are left: %w", h.Size(), w.s.size-w.at, record.ErrShort), nil
	}
	if w.deep {
		if b, err = w.s.at(w.at, h.Size()); err != nil {
			return false, nil, err
		}
		payload, _, cause := record.ParseWALFrame(b, w.seq)
		if cause != nil {
			return false, cause, nil
		}
		w.record(payload)
	}
	w.seg.Records++
	w.seq++
	w.at += int64(h.Size())
	return true, nil, nil
}

// record decodes the message in an intact frame.
func (w *walScan) record(payload []byte) {
	p, err := w.x.parse(payload)
	if err != nil {
		effect := "The broker keeps the message in ingress/parked/unreadable, and delivers all others."
		if w.done(w.seq) {
			effect = "None: the record is below the checkpoint, so its message is in its partition already."
		}
		w.x.damage(w.n, w.at, 0, "wal-record", fmt.Sprintf("the frame of record %d is intact, the message in it is not: %v", w.seq, err), effect, adviceKeep)
		return
	}
	if w.ingest != nil && !w.done(w.seq) && w.x.known && !w.x.parked {
		w.place(p)
	}
	if w.x.room(len(w.n.WALRecords)) {
		w.n.WALRecords = append(w.n.WALRecords, WALRecord{
			Seq: w.seq, At: w.at, Topic: p.Topic, Incarnation: p.Incarnation, Partition: p.Partition,
			CreatedMs: p.CreatedMs, Message: message(p.Key, p.Payload),
		})
	} else if w.x.o.Records {
		w.n.Withheld++
	}
}

func (w *walScan) done(seq uint64) bool { return seq < w.point }

// place checks that a message which is not dispatched yet has a partition to go to.
func (w *walScan) place(p record.Produce) {
	t, ok := w.x.topics[p.Topic]
	var what string
	switch {
	case !ok:
		what = fmt.Sprintf("record %d is for topic %q, which the metastore does not hold", w.seq, p.Topic)
	case p.Incarnation != t.ID:
		what = fmt.Sprintf("record %d is for incarnation %s of topic %s, which is %s now", w.seq, p.Incarnation, p.Topic, t.ID)
	case p.Partition >= t.Partitions:
		what = fmt.Sprintf("record %d is for partition %d of topic %s, which has %d", w.seq, p.Partition, p.Topic, t.Partitions)
	default:
		return
	}
	if w.ingest.stalled {
		return // the first finding is enough; more would hide the others
	}
	w.ingest.stalled = true
	w.x.damage(w.n, w.at, 0, "wal-orphan", what+"; it was accepted and is not in a partition yet",
		"The broker delivers all others, and keeps this one in ingress/parked until there is such a partition; what was accepted for a topic that was deleted it discards.", adviceKeep)
}

// reason describes an error of a codec in plain words.
func reason(err error) string {
	switch {
	case errors.Is(err, record.ErrShort):
		return "it ends early"
	case errors.Is(err, record.ErrMagic):
		return "no frame begins here"
	case errors.Is(err, record.ErrChecksum):
		return "the checksum does not match"
	case errors.Is(err, record.ErrLength):
		return "the length in its header is impossible"
	case errors.Is(err, record.ErrSequence):
		return "a frame of another number or offset is here"
	case errors.Is(err, record.ErrCodec):
		return "the codec is unknown or the body does not decompress"
	case errors.Is(err, record.ErrCount):
		return "the number of records in its header is impossible"
	case errors.Is(err, record.ErrFormat):
		return "the format is unknown"
	}
	return err.Error()
}
