package frames

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func appendFrame(dst, fields, payload []byte) []byte {
	return Append(dst, func(b []byte) []byte { return append(b, fields...) }, payload)
}

func TestEncoding(t *testing.T) {
	body := appendFrame(appendFrame(nil, []byte("{}"), []byte("a")), nil, []byte(`"b"`))
	require.Equal(t, "\x00\x00\x00\x02{}\x00\x00\x00\x01a\x00\x00\x00\x00\x00\x00\x00\x03\"b\"", string(body))

	_, payload, rest, err := Cut(body)
	require.NoError(t, err)
	require.Equal(t, "a!", string(append(payload, '!')))
	require.Zero(t, rest[0], "appending to a payload changed the next frame")
}

func TestNamed(t *testing.T) {
	for header, want := range map[string]bool{
		ContentType:                           true,
		"Application/VND.narad.frames":        true,
		"application/json, " + ContentType:    true,
		ContentType + "; q=0.5, */*":          true,
		ContentType + ";q=0.0":                false,
		ContentType + "2":                     false,
		"*/*":                                 false,
		"application/*, application/json;q=1": false,
		"":                                    false,
	} {
		require.Equal(t, want, Named(header), header)
	}
}

// FuzzCut checks that whatever Cut accepts is the only encoding of its frame.
func FuzzCut(f *testing.F) {
	f.Add(appendFrame(nil, []byte(`{"key":"k"}`), []byte("payload")))
	f.Add([]byte("\xff\xff\xff\xff"))
	f.Add([]byte("\x00\x00\x00\x00\x00\x00\x00\x02a"))
	f.Fuzz(func(t *testing.T, body []byte) {
		fields, payload, rest, err := Cut(body)
		if err != nil {
			require.ErrorIs(t, err, ErrTruncated)
			return
		}
		require.Equal(t, body, append(appendFrame(nil, fields, payload), rest...))
	})
}
