package messagefile

import (
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"io"
	"time"
)

// version is that of the format of an export. A reader refuses any other.
const version = 1

// header is the first line of an export.
type header struct {
	Version int    `json:"version"`
	Topic   string `json:"topic"`
	BeganMs int64  `json:"began_ms"`
}

// trailer is the last line of an export.
type trailer struct {
	Messages int64 `json:"messages"`
	// SHA256 covers the lines between the header and the trailer, each with one "\n".
	SHA256 string `json:"sha256"`
	// Omissions say why the export may lack messages.
	Omissions []string `json:"omissions,omitempty"`
}

// framing has the fields of the lines that are not messages.
type framing struct {
	Header  *header  `json:"narad_export,omitzero"`
	Trailer *trailer `json:"narad_export_end,omitzero"`
}

// tally counts and hashes the messages of an export.
type tally struct {
	messages int64
	sum      hash.Hash
}

func newTally() *tally { return &tally{sum: sha256.New()} }

// add takes a line without its newline.
func (t *tally) add(line []byte) {
	t.messages++
	t.sum.Write(line)
	t.sum.Write([]byte{'\n'})
}

func (t *tally) trailer() trailer {
	return trailer{Messages: t.messages, SHA256: hex.EncodeToString(t.sum.Sum(nil))}
}

// Writer writes an export. It does not buffer, and is not safe for concurrent use.
type Writer struct {
	out   io.Writer
	tally *tally
}

// NewWriter begins the export of a topic.
func NewWriter(out io.Writer, topic string, began time.Time) (*Writer, error) {
	w := &Writer{out: out, tally: newTally()}
	return w, w.writeFraming(framing{Header: &header{version, topic, began.UnixMilli()}})
}

// Add writes a result of [Line.Encode].
func (w *Writer) Add(encoded []byte) error {
	w.tally.add(encoded[:len(encoded)-1])
	_, err := w.out.Write(encoded)
	return err
}

// Clone returns a writer that goes on from w's last line, for an output that is cut back to there.
func (w *Writer) Clone() *Writer {
	sum, _ := w.tally.sum.(hash.Cloner).Clone() // that of SHA-256 cannot fail
	return &Writer{out: w.out, tally: &tally{w.tally.messages, sum}}
}

// Messages returns how many messages have been added.
func (w *Writer) Messages() int64 { return w.tally.messages }

// Checksum returns the checksum of the messages that have been added, as the trailer has it.
func (w *Writer) Checksum() string { return w.tally.trailer().SHA256 }

// End writes the trailer. With any omissions, a [Reader] reports the export as incomplete.
func (w *Writer) End(omissions []string) error {
	end := w.tally.trailer()
	end.Omissions = omissions
	return w.writeFraming(framing{Trailer: &end})
}

func (w *Writer) writeFraming(f framing) error { return write(w.out, f) }
