// Package textfile reads the text that people write and save. Every reader of such input uses it,
// so that the same rules hold for all:
//
//   - Text is UTF-8. Anything else is refused with its line, and no encoding is guessed.
//   - A byte order mark is dropped.
//   - Each input has a size limit, and no more than that is read.
//
// Payloads are bytes, not text, and never pass through [Decode].
//
// This package is not a stable API.
package textfile

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"unicode/utf8"
)

// Stdin is the name of standard input in errors.
const Stdin = "standard input"

const bom = "\ufeff"

// Error is a mistake at some place in a text.
type Error struct {
	Line, Column int // from 1; the column counts characters
	Reason       string
}

func (e *Error) Error() string {
	return fmt.Sprintf("line %d, column %d: %s", e.Line, e.Column, e.Reason)
}

// ErrorAt returns an error for the byte of text at offset, or for its end.
func ErrorAt(text []byte, offset int64, reason string) *Error {
	before := text[:min(max(offset, 0), int64(len(text)))]
	inLine := before[bytes.LastIndexByte(before, '\n')+1:]
	return &Error{1 + bytes.Count(before, []byte("\n")), 1 + utf8.RuneCount(inLine), reason}
}

// ReadFile is [Read] for the file at path, which may be a pipe or an endless device.
func ReadFile(path string, limit int) ([]byte, error) {
	raw, err := ReadBytes(path, limit)
	if err != nil {
		return nil, err
	}
	return decodeNamed(raw, path)
}

// Read returns the result of [Decode] for all of r, which must have at most limit bytes. Its errors
// include name.
func Read(r io.Reader, name string, limit int) ([]byte, error) {
	raw, err := readAll(r, name, limit)
	if err != nil {
		return nil, err
	}
	return decodeNamed(raw, name)
}

// ReadBytes is like [ReadFile], but does not decode.
func ReadBytes(path string, limit int) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readAll(f, path, limit)
}

func readAll(r io.Reader, name string, limit int) ([]byte, error) {
	raw, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	switch {
	case err != nil:
		return nil, err
	case len(raw) > limit:
		return nil, fmt.Errorf("%s is larger than %d bytes", name, limit)
	}
	return raw, nil
}

func decodeNamed(raw []byte, name string) ([]byte, error) {
	text, err := Decode(raw)
	if err != nil {
		return nil, fmt.Errorf("%s, %w", name, err)
	}
	return text, nil
}

// Decode returns raw without byte order marks, or the error of [Check]. It drops a mark at the
// start of any line, where joining two files leaves one. The result may share raw's memory.
func Decode(raw []byte) ([]byte, error) {
	text := TrimBOM(raw)
	if bytes.Contains(text, []byte("\n"+bom)) {
		text = bytes.ReplaceAll(text, []byte("\n"+bom), []byte("\n"))
	}
	if err := Check(text); err != nil {
		return nil, err
	}
	return text, nil
}

// TrimBOM returns a text or a line without a leading byte order mark.
func TrimBOM(text []byte) []byte { return bytes.TrimPrefix(text, []byte(bom)) }

// Check returns an error unless text is UTF-8 without NUL bytes. Those are valid UTF-8, but are
// what UTF-16 without a byte order mark looks like.
func Check(text []byte) *Error {
	if utf8.Valid(text) && bytes.IndexByte(text, 0) < 0 {
		return nil
	}
	const advice = "; save it as UTF-8"
	if bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")) {
		return ErrorAt(text, 0, "the text is not UTF-8: it has the byte order mark of UTF-16"+advice)
	}
	for at := 0; ; {
		r, size := utf8.DecodeRune(text[at:])
		switch {
		case r == 0:
			return ErrorAt(text, int64(at), "the text is not UTF-8: it has a NUL byte, as UTF-16 does"+advice)
		case r == utf8.RuneError && size == 1:
			return ErrorAt(text, int64(at), "the text is not UTF-8"+advice)
		}
		at += size
	}
}
