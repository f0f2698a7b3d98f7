package textfile

import (
	"crypto/rand"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// result returns a value, or the text of its error.
func result[T ~string | ~[]byte](v T, err error) string {
	if err != nil {
		return err.Error()
	}
	return string(v)
}

func TestRead(t *testing.T) {
	const save = "; save it as UTF-8"
	for raw, want := range map[string]string{
		"é\r\n \ufffd":       "é\r\n \ufffd",
		"\ufeffa\n\ufeffb":   "a\nb",
		"a\ufeff":            "a\ufeff",
		"a\né\xe9":           "f, line 2, column 2: the text is not UTF-8" + save,
		"\xff\xfea\x00":      "f, line 1, column 1: the text is not UTF-8: it has the byte order mark of UTF-16" + save,
		"a\x00b\x00":         "f, line 1, column 2: the text is not UTF-8: it has a NUL byte, as UTF-16 does" + save,
		"0123456789":         "0123456789",
		"0123456789 is more": "f is larger than 10 bytes",
	} {
		require.Equal(t, want, result(Read(strings.NewReader(raw), "f", 10)), "%q", raw)
	}
	require.Equal(t, "f is larger than 10 bytes", result(Read(rand.Reader, "f", 10)))
}

func TestPassword(t *testing.T) {
	for raw, want := range map[string]string{
		"\ufeff\r\np w\r\n\r\n": "p w",
		"\ufeff\n":              "f is empty",
		"pw \r\n":               "f has a space before or after the password; remove it",
		"# note\npw":            "f has several lines, but must have only the password",
	} {
		require.Equal(t, want, result(Password([]byte(raw), "f")), "%q", raw)
	}
}

func TestReadPasswordLeavesTheRest(t *testing.T) {
	in := strings.NewReader("\ufeffpw\r\n\ufeff\xffpayload")
	require.Equal(t, "pw", result(ReadPassword(in)))
	require.Equal(t, "\ufeff\xffpayload", result(io.ReadAll(in)))
	require.Equal(t, "unexpected end of standard input", result(ReadPassword(in)))

	long := strings.Repeat("x", MaxSecretBytes)
	require.Equal(t, long, result(ReadPassword(strings.NewReader(long+"\n"))))
	require.Contains(t, result(ReadPassword(strings.NewReader(long+"x\n"))), "longer than")
}

func TestJSONErrorsHavePositions(t *testing.T) {
	for text, want := range map[string]string{
		"{\n\"a\": \"é\",}":         "line 2, column 10: invalid JSON",
		"{}\n {}":                   "line 2, column 2: invalid JSON",
		"{\n \"b\": 1}":             `line 2, column 2: unknown field "b"`,
		"{\n \"a\": 1}":             `line 2, column 7: the field "a" has a wrong type`,
		"{\"a\":\"\",\n\"a\":\"\"}": `line 2, column 1: duplicate object member name "a"`,
		"[]":                        "line 1, column 1: expected a JSON object",
	} {
		var into struct {
			A string `json:"a"`
		}
		require.ErrorContains(t, UnmarshalJSON([]byte(text), &into), want, text)
	}
}
