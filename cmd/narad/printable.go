package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"unicode"
	"unicode/utf8"

	"golang.org/x/term"
)

// printable replaces control characters with escapes such as \x1b, so that a terminal displays them
// instead of interpreting them. Newlines, tabs and other valid UTF-8 are left alone.
func printable(text string) string { return string(appendPrintable(nil, []byte(text))) }

func appendPrintable(to, text []byte) []byte {
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		switch {
		case r == utf8.RuneError && size == 1: // invalid UTF-8
			to = fmt.Appendf(to, `\x%02x`, text[0])
		case r == '\n' || r == '\t' || !isUnsafeRune(r):
			to = append(to, text[:size]...)
		case r < utf8.RuneSelf:
			to = fmt.Appendf(to, `\x%02x`, r)
		default:
			to = fmt.Appendf(to, `\u%04x`, r)
		}
		text = text[size:]
	}
	return to
}

// isUnsafeRune reports whether r is a control character or can reorder the text around it.
func isUnsafeRune(r rune) bool {
	bidiOverride := r >= 0x202a && r <= 0x202e // LRE, RLE, PDF, LRO and RLO
	bidiIsolate := r >= 0x2066 && r <= 0x2069  // LRI, RLI, FSI and PDI
	return unicode.IsControl(r) || bidiOverride || bidiIsolate
}

// printableWriter writes text to a terminal with control characters escaped. A character may be
// split over several writes.
type printableWriter struct {
	w    io.Writer
	rest []byte // incomplete character at the end of the last write
}

func (p *printableWriter) Write(b []byte) (int, error) {
	text := append(bytes.Clone(p.rest), b...)
	whole := len(text) - partialRune(text)
	p.rest = text[whole:]
	if _, err := p.w.Write(appendPrintable(nil, text[:whole])); err != nil {
		return 0, err
	}
	return len(b), nil
}

// partialRune returns the length of the incomplete character at the end of text, or 0.
func partialRune(text []byte) int {
	for n := 1; n < utf8.UTFMax && n <= len(text); n++ {
		if end := text[len(text)-n:]; utf8.RuneStart(end[0]) {
			if utf8.FullRune(end) {
				return 0
			}
			return n
		}
	}
	return 0
}

// isTerminal reports whether a stream is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// escapeIfTerminal wraps w to escape control characters if it is a terminal, because payloads are
// untrusted. Pipes and files get the bytes unchanged.
func escapeIfTerminal(w io.Writer) io.Writer {
	if isTerminal(w) {
		return &printableWriter{w: w}
	}
	return w
}
