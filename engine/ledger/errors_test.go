package ledger

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/inflight"
)

// Error texts are bounded (L8), and pass through checkpoints and batches.
func TestErrorTexts(t *testing.T) {
	const messages, capacity = 8, 16
	o := Options{Capacity: capacity, Policy: Policy{MaxDeliveries: 9}}
	none := inflight.State{Committed: -1}
	l := New(o, State{}, none)
	l.Intake(Refill{}, make([]Arrival, messages))
	fail := func(r inflight.Retry) {
		offset, ok := l.Take()
		require.True(t, ok)
		l.Fail(offset, r)
	}
	for i := range messages {
		fail(inflight.Retry{Error: fmt.Sprint("nack ", i), HasDelay: true, Delay: 1e6})
	}
	require.Len(t, l.errors, capacity/8)
	journal := Encode(1, l.Checkpoint(0, 0))

	l.Advance(1e9)
	fail(inflight.Retry{}) // keeps its text
	l.Take()               // likewise
	want := map[int64]string{0: "nack 0", 1: "nack 1"}
	for offset := int64(2); offset < messages; offset++ {
		want[offset] = fmt.Sprint("reject ", offset)
		fail(inflight.Retry{Reject: true, Error: want[offset]})
	}
	l.Forwarded([]int64{2})
	delete(want, 2)
	require.Equal(t, want, l.errors)

	sum := binary.LittleEndian.Uint32(journal[headerSize+4:])
	journal, _ = appendBatch(journal, sum, l.Batch(1e9, 0))
	s, _, err := Decode(1, journal)
	require.NoError(t, err)
	l = New(o, s, none)
	require.Equal(t, want, l.errors)
	l.DropBelow(messages)
	require.Empty(t, l.errors)
}

func TestErrorsOfAnOutageAreShared(t *testing.T) {
	const messages, capacity = 100, 16
	l := New(Options{Capacity: capacity}, State{}, inflight.State{Committed: -1})
	l.Intake(Refill{}, make([]Arrival, messages))
	kept := map[string]int{}
	for i := range messages {
		offset, _ := l.Take()
		l.Fail(offset, inflight.Retry{Error: fmt.Sprint("error ", max(i, 97)), HasDelay: true, Delay: 1e6})
		kept[l.LastError(offset)]++
	}
	require.Equal(t, map[string]int{"error 97": capacity/8 + 4*capacity, "error 98": 1, "": 33}, kept)

	l.DropBelow(98)
	require.True(t, l.Seize(98))
	l.Settle(98)
	require.Zero(t, l.shared)
}
