package wal

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/record"
)

// Whichever byte of a frame is corrupt, ScanLost finds all intact payloads, and no forged one.
func TestScanLost(t *testing.T) {
	carrier := "<" + string(record.AppendWALFrame(nil, 2, []byte("forged"))) + ">"
	first := record.AppendWALFrame(nil, 1, []byte(carrier))
	file := slices.Concat(first, record.AppendWALFrame(nil, 2, []byte("next")))
	scan := func(b []byte) (got []string, lost uint64) {
		lost, err := ScanLost(b, func(payload []byte) error {
			got = append(got, strings.ReplaceAll(string(payload), carrier, "carrier"))
			return nil
		})
		require.NoError(t, err)
		return got, lost
	}
	for at := range first {
		b := slices.Concat(file, make([]byte, 50))
		b[at] ^= 4
		want, wantLost := []string{"carrier", "next"}, uint64(0)
		inStamp := at == 8 || at == 9 // the checksum covers it
		if checksumAt := record.WALHeaderSize - 4; at >= checksumAt || inStamp {
			want, wantLost = want[1:], 1
		}
		got, lost := scan(b)
		require.Equal(t, want, got, "byte %d", at)
		require.Equal(t, wantLost, lost, "byte %d", at)
	}
	for size := 1; size < len(first); size++ {
		got, lost := scan(file[:size])
		require.Empty(t, got, "torn after %d bytes", size)
		require.EqualValues(t, 1, lost)
	}
}
