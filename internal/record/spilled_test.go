package record

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A spilled message survives a round trip, and truncated or extended encodings are rejected.
func TestSpilled(t *testing.T) {
	for _, p := range []Produce{
		{Topic: "t", Incarnation: "0123456789abcdef", Key: []byte("k"), Partition: 3, CreatedMs: 77, Payload: []byte("x")},
		{Payload: []byte("unreadable record")},
	} {
		o := Origin{Log: 1<<63 + 5, Seq: 99}
		b := AppendSpilled([]byte("before"), o, p)[len("before"):]
		require.Len(t, b, SpilledSize(p))
		origin, back, err := ParseSpilled(b)
		require.NoError(t, err)
		require.Equal(t, o, origin)
		require.Equal(t, string(p.Key)+string(p.Payload), string(back.Key)+string(back.Payload))
		require.Equal(t, []any{p.Topic, p.Incarnation, p.Partition, p.CreatedMs}, []any{back.Topic, back.Incarnation, back.Partition, back.CreatedMs})
		for n := range b {
			_, _, err := ParseSpilled(b[:n])
			require.Error(t, err, "%d bytes", n)
		}
		_, _, err = ParseSpilled(append(b, 0))
		require.ErrorIs(t, err, ErrLength)
	}
	_, _, err := ParseSpilled([]byte{2})
	require.ErrorIs(t, err, ErrFormat)
}
