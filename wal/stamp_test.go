package wal

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/env/vfs"
	"narad/internal/record"
)

// writeOf encodes records numbered from first, as one write of the log.
func (l *Log) writeOf(first uint64, payloads ...string) []byte {
	b := segmentOf(first, payloads...)
	record.StampWALFrame(b, stampOf(l.names))
	return b
}

// filesAfter returns the files of a new log that has had one Append for each of the writes.
func filesAfter(t *testing.T, writes ...[]string) map[string][]byte {
	r := writeLog(t, nil)
	l := r.open(Options{})
	for _, write := range writes {
		var payloads [][]byte
		for _, p := range write {
			payloads = append(payloads, []byte(p))
		}
		_, err := l.Append(payloads...)
		require.NoError(t, err)
	}
	require.NoError(t, l.Close())
	files := map[string][]byte{}
	for name, contents := range r.contents() {
		files[name] = []byte(contents)
	}
	return files
}

// W7: a zeroed sector before the last write is corruption. It loses only the records that it
// touches, and each is reported.
func TestZeroedSectorBeforeALaterWrite(t *testing.T) {
	payload := rapid.Map(rapid.IntRange(1, 1200), func(n int) string { return strings.Repeat("x", n) })
	rapid.Check(t, func(rt *rapid.T) {
		writes := rapid.SliceOfN(rapid.SliceOfN(payload, 1, 4), 1, 6).Draw(rt, "writes")
		writes = append(writes, []string{strings.Repeat("y", vfs.SectorSize)}, []string{"last"})
		payloads, files := slices.Concat(writes...), filesAfter(t, writes...)

		b := files[SegmentName(1)]
		sectors := (len(b) - frameBytes("last")) / vfs.SectorSize
		from := vfs.SectorSize * rapid.IntRange(0, sectors-1).Draw(rt, "sector")
		clear(b[from : from+vfs.SectorSize])
		if rapid.Bool().Draw(rt, "prepared") {
			files[SegmentName(1)] = preparedSegment(b, 2*len(b))
		}

		var lost []uint64
		for seq := recordAt(payloads, from); seq <= recordAt(payloads, from+vfs.SectorSize-1); seq++ {
			lost = append(lost, seq)
		}
		requireLost(t, writeLog(t, files), Options{}, payloads, lost...)
	})
}

// A client that tries every stamp cannot make its torn write pass for corruption, after which the
// log would go on with the frames in its payload.
func TestForgedStamps(t *testing.T) {
	files := filesAfter(t, []string{"one"})
	genuine, err := record.ParseWALHeader(files[SegmentName(1)])
	require.NoError(t, err)

	evil := strings.Repeat("-", vfs.SectorSize)
	for _, guess := range []uint16{genuine.Stamp%100 + 1, genuine.Stamp} {
		frame := segmentOf(3, "forged")
		record.StampWALFrame(frame, guess)
		evil += string(frame)
	}
	b := append(files[SegmentName(1)], segmentOf(2, evil)...)
	clear(b[genuine.Size():vfs.SectorSize])
	files[SegmentName(1)] = b
	requireSame(t, writeLog(t, files), []string{"one"})
}
