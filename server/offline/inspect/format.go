package inspect

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"narad/internal/record"
)

const effectCheckpoint = "The server ignores it and dispatches the whole WAL again. " +
	"No message is lost, and partitions discard the duplicates."

// maxPreview is how many bytes of a key or payload a report shows.
const maxPreview = 64

// message returns the part of a message that a report shows.
func message(key, payload []byte, fields record.Fields) Message {
	m := Message{
		Key: preview(key), KeyBytes: len(key),
		Payload: preview(payload), PayloadBytes: len(payload),
	}
	if len(fields.OfMessage()) == 0 {
		return m
	}

	a := fields.Attributes()
	m.Attributes = &Attributes{
		ID:         preview([]byte(a.ID)),
		SentMs:     a.SentMs,
		DelayMs:    a.DelayMs,
		Idempotent: a.Hash != record.Hash{},
		Redriven:   a.Redriven,
	}
	names := slices.Sorted(maps.Keys(a.Headers))
	for _, name := range names[:min(len(names), maxHeaders)] {
		header := name + "=" + a.Headers[name]
		m.Attributes.Headers = append(m.Attributes.Headers, preview([]byte(header)))
	}
	if d := a.DeadLetter; d != nil {
		m.Attributes.DeadLetter = &DeadLetter{
			Topic:    preview([]byte(d.Topic)),
			Reason:   d.Reason.String(),
			Failures: d.Failures,
			Error:    d.Error,
		}
	}
	return m
}

// maxHeaders is how many headers a message may have. It bounds the report if a file has more.
const maxHeaders = 32

// attributesText returns the suffix of a record's line, which is empty in a plain topic.
func attributesText(a *Attributes) string {
	if a == nil {
		return ""
	}
	words := []string{"id " + a.ID}
	if a.Idempotent {
		words = append(words, "idempotent")
	}
	if a.DelayMs != 0 {
		words = append(words, fmt.Sprint("delay ", time.Duration(a.DelayMs)*time.Millisecond))
	}
	if a.Redriven {
		words = append(words, "redriven")
	}
	if d := a.DeadLetter; d != nil {
		failures := plural(int64(d.Failures), "failure", "failures")
		words = append(words, fmt.Sprintf("dead letter of %s (%s, %s)", d.Topic, d.Reason, failures))
		if d.Error != "" {
			words = append(words, fmt.Sprintf("error %q", d.Error))
		}
	}
	return "\t[" + strings.Join(append(words, a.Headers...), ", ") + "]"
}

// preview returns the start of b as a Go string literal without its quotes.
func preview(b []byte) string {
	more := ""
	if len(b) > maxPreview {
		b, more = b[:maxPreview], "…"
	}
	quoted := strconv.Quote(string(b))
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`) + more
}

func bytesText(n int64) string {
	if n < exactBytes {
		return plural(n, "byte", "bytes")
	}
	return sizeText(n)
}

// exactBytes is the size below which sizes are not rounded.
const exactBytes = 10_000

// sizeText is bytesText for a column of a table.
func sizeText(n int64) string {
	if n < exactBytes {
		return fmt.Sprintf("%d B", n)
	}
	return humanize.IBytesN(uint64(n), 3)
}

func timeText(ms int64) string {
	return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.000Z")
}

// messages counts messages and adds the matching verb, as in "2 messages are".
func messages(n int64, one, many string) string {
	return plural(n, "message "+one, "messages "+many)
}

func itThem(n int64) string { return english.PluralWord(int(n), "it", "them") }

func plural(n int64, one, many string) string {
	return fmt.Sprint(n, " ", english.PluralWord(int(n), one, many))
}

// offsets names the offsets [from, to).
func offsets(from, to int64) string {
	if to-from == 1 {
		return fmt.Sprintf("offset %d", from)
	}
	return fmt.Sprintf("offsets %d to %d", from, to-1)
}

func seqText(seq uint64) string { return strconv.FormatUint(seq, 10) }

// logSummary describes a partition's segment in one line.
func logSummary(l *LogSegment) string {
	if l.Frames == 0 && l.Lost == 0 {
		return fmt.Sprintf("empty, next offset %d", l.Base) + tornText(l.Torn)
	}
	text := offsets(l.Base, l.Next)
	if l.Next <= l.Base {
		text = "no offsets"
	}
	text += ", " + plural(l.Frames, "frame", "frames")
	if l.Zstd > 0 {
		text += fmt.Sprintf(" (%d zstd)", l.Zstd)
	}
	if l.Compacted {
		text += ", compacted"
	}
	if l.Tombstones > 0 {
		text += ", " + plural(l.Tombstones, "tombstone", "tombstones")
	}
	if l.Lost > 0 {
		text += fmt.Sprintf(", %d LOST", l.Lost)
	}
	text += tornText(l.Torn)
	if l.NewestMs > 0 {
		text += ", to " + timeText(l.NewestMs)
	}
	return text
}

// walSummary describes a WAL segment in one line.
func walSummary(w *WALSegment) string {
	tail := tornText(w.Torn) + preparedText(w.Prepared)
	if w.Records == 0 {
		return fmt.Sprintf("empty, next record %d", w.First) + tail
	}
	text := fmt.Sprintf("records %d to %d", w.First, w.Next-1)
	if w.Next == w.First+1 {
		text = fmt.Sprintf("record %d", w.First)
	}
	if w.Done {
		text += ", all dispatched"
	}
	return text + tail
}

func preparedText(n int64) string {
	if n == 0 {
		return ""
	}
	return ", " + bytesText(n) + " preallocated"
}

// rotText returns the caveat for a final frame that has its full length: the server treats it as
// torn, but it may have been complete.
func rotText(cause error) string {
	if errors.Is(cause, record.ErrChecksum) {
		return "; it has its full length, so it may instead have been complete and corrupted " +
			"later, in which case its messages are lost"
	}
	return ""
}

func tornText(n int64) string {
	if n == 0 {
		return ""
	}
	return ", then " + bytesText(n) + " of a torn write"
}

// ranges formats ascending offsets as ranges, at most the first few.
func ranges(offsets []int64) string {
	const runsMax = 8
	var b strings.Builder
	for i, runs := 0, 0; i < len(offsets); runs++ {
		last := i
		for last+1 < len(offsets) && offsets[last+1] == offsets[last]+1 {
			last++
		}
		if runs > 0 {
			b.WriteString(", ")
		}
		if runs == runsMax {
			b.WriteString("…")
			break
		}
		b.WriteString(strconv.FormatInt(offsets[i], 10))
		if last > i {
			b.WriteString("–" + strconv.FormatInt(offsets[last], 10))
		}
		i = last + 1
	}
	return b.String()
}

// settledText describes a frontier and the offsets acked ahead of it.
func settledText(frontier int64, ahead int, ranges string) string {
	text := fmt.Sprintf("settled up to %d", frontier)
	if frontier < 0 {
		text = "nothing settled"
	}
	if ahead == 0 {
		return text
	}
	if frontier < 0 {
		text += " but"
	} else {
		text += " and"
	}
	text += fmt.Sprintf(" %d ahead", ahead)
	if ranges != "" {
		text += ": " + ranges
	}
	return text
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
