package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPrintable(t *testing.T) {
	for text, want := range map[string]string{
		"plain\ttext\n":            "plain\ttext\n",
		"Grüße, 世界 👩‍💻":            "Grüße, 世界 👩‍💻",
		"\x1b]0;owned\x07":         `\x1b]0;owned\x07`,
		"over\rwritten\x7f":        `over\x0dwritten\x7f`,
		"C1: \u009b31m":            `C1: \u009b31m`,
		"bytes: \xff\x9b":          `bytes: \xff\x9b`,
		"reordered: \u202etxt.exe": `reordered: \u202etxt.exe`,
	} {
		require.Equal(t, want, printable(text))
		for size := 1; size < 5; size++ { // writes may split a multi-byte character
			var out bytes.Buffer
			w := &printableWriter{w: &out}
			for rest := text + "\n"; rest != ""; rest = rest[min(size, len(rest)):] {
				_, err := w.Write([]byte(rest[:min(size, len(rest))]))
				require.NoError(t, err)
			}
			require.Equal(t, want+"\n", out.String())
		}
	}
}

// Control characters in a server error are escaped.
func TestServerErrorIsEscaped(t *testing.T) {
	r := newRecorder(t, always(400, `{"error":"\u001b[2Jgone"}`))
	got := narad("", "-s", r.url, "topic", "info", "t")
	require.Equal(t, result{1, "", `narad: the server responded 400: \x1b[2Jgone` + "\n"}, got)
}

// A key with control characters is printed in hex.
func TestKeyOnItsLine(t *testing.T) {
	require.Equal(t, "key=610a62 (binary) ", keyText([]byte("a\nb")))
	require.False(t, strings.Contains(keyText([]byte("\x1b[2J")), "\x1b"))
}
