package dispatch

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// WAL-19: the window's base is the lowest sequence number that is not done.
func TestWindow(t *testing.T) {
	w := window{base: 5}
	for seq := uint64(5); seq < 1000; seq++ {
		w.add(seq)
	}
	w.done(6)
	w.done(7)
	require.EqualValues(t, 5, w.base)
	w.done(5)
	require.EqualValues(t, 8, w.base)
	for seq := uint64(999); seq >= 8; seq-- {
		w.done(seq)
	}
	require.EqualValues(t, 1000, w.base)
	require.Zero(t, w.size())
	require.Panics(t, func() { w.add(999) })
	w.add(1003) // 1000 to 1002 are damaged
	require.EqualValues(t, 1003, w.base)
	w.add(1007)
	require.Equal(t, 5, w.size())
	w.done(1003)
	require.EqualValues(t, 1007, w.base)
}
