package wire

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// everything has a field of each kind.
type everything struct {
	small    int32
	large    uint64
	flag     bool
	names    []string
	optional time.Duration
}

func (m *everything) Fields(c *Codec) {
	Int(c, &m.small)
	Int(c, &m.large)
	Bool(c, &m.flag)
	List(c, &m.names, 2, String)
	if c.More(m.optional != 0) {
		Int(c, &m.optional)
	}
}

var _ = sample("everything",
	&everything{-1, math.MaxUint64, true, []string{"", "b"}, time.Second})

func TestMalformedMessagesAreRefused(t *testing.T) {
	good := []byte{0, 0, 0, 2, 2, 'a'}
	require.Equal(t, good, Append(nil, &everything{names: []string{"a"}}))
	for n := range good {
		require.ErrorIs(t, Decode(good[:n], &everything{}), ErrMalformed, "%d bytes", n)
	}
	for name, b := range map[string][]byte{
		"a number above 32 bits": {0x80, 0x80, 0x80, 0x80, 0x10, 0, 0, 0},
		"a third truth value":    {0, 0, 2, 0},
		"a negative count":       {0, 0, 0, 1},
		"too many items":         {0, 0, 0, 6, 0, 0, 0},
	} {
		require.ErrorIs(t, Decode(b, &everything{}), ErrMalformed, name)
	}
	require.ErrorIs(t, Decode(append(good, 2, 0), &everything{}), ErrTrailing)
}

func TestFrameEncodingIsStable(t *testing.T) {
	var all []byte
	for _, kind := range []FrameKind{
		FrameHello, FrameRequest, FrameReply, FrameCancel, FramePing, FramePong,
	} {
		h := Header{Kind: kind, Code: 0x0102, Call: 0x030405060708090a, Budget: time.Second}
		frame := AppendFrame(nil, h, []byte("some body"))
		got, size, err := ParseHeader((*[HeaderSize]byte)(frame))
		require.NoError(t, err)
		require.Equal(t, h, got)
		require.Equal(t, 9, size)
		all = append(all, frame...)
	}
	requireGolden(t, "frames", all)
}
