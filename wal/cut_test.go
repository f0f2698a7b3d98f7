package wal

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
)

// survivors returns the payloads that a reader finds, starting at from.
func survivors(t *testing.T, l *Log, from uint64) []string {
	r, got := l.NewReader(from), []string{}
	defer r.Close()
	for {
		_, payload, ok, err := r.Next()
		require.NoError(t, err)
		if !ok {
			return got
		}
		got = append(got, string(payload))
	}
}

// Truncating an open log at any byte loses only the records after that byte, even after reopening.
func TestCutWhileOpen(t *testing.T) {
	payloads := []string{"one", "ends with zeros\x00\x00", "three"}
	whole := segmentOf(1, payloads...)
	for _, sealed := range []bool{false, true} {
		for size := range whole {
			files := map[string][]byte{SegmentName(1): whole}
			if sealed {
				files[SegmentName(4)] = nil
			}
			r := writeLog(t, files)
			l := r.open(Options{})
			file, err := l.dir.Open(SegmentName(1))
			require.NoError(t, err)
			require.NoError(t, file.Truncate(int64(size)))
			require.NoError(t, file.Close())

			left := recordAt(payloads, size) - 1
			require.Empty(t, survivors(t, l, 3))
			require.Equal(t, payloads[:left], survivors(t, l, 1))
			require.Len(t, eventsOf[Damaged](r), 1)
			require.Equal(t, 3-left, eventsOf[Damaged](r)[0].Lost)
			require.NoError(t, eventsOf[Damaged](r)[0].Err)
			_, err = l.Append([]byte("later"))
			require.NoError(t, err)
			require.Equal(t, append(payloads[:left:left], "later"), survivors(t, l, 1))
			require.NoError(t, l.Close())

			// A log rolls a damaged segment in the background, which may have come before the append.
			rolled := slices.Contains(segmentsOf(r), SegmentName(4))
			l, err = r.tryOpen(Options{})
			if rolled && left > 0 && size == len(segmentOf(1, payloads[:left]...)) {
				require.ErrorIs(t, err, errChain, "a cut between frames looks like a missing file")
				continue
			}
			require.NoError(t, err)
			require.Equal(t, []string{"later"}, survivors(t, l, 4), "cut at %d", size)
			require.NoError(t, l.Close())
		}
	}
}

// Recovery could not find records in an unlinked file, so the log must stop accepting them.
func TestActiveSegmentUnlinked(t *testing.T) {
	name := SegmentName(1)
	for i, lose := range []func(vfs.Dir) error{
		func(d vfs.Dir) error { return d.Remove(name) },
		func(d vfs.Dir) error { return vfs.ReplaceFile(d, name, nil) },
	} {
		checkpoint := point(uint64(1 + i)) // whether or not its records are processed
		r := writeLog(t, map[string][]byte{name: segmentOf(1, "one"), checkpointName: checkpoint})
		l := r.open(Options{})
		require.NoError(t, lose(l.dir))
		for range 2 {
			_, _, _, err := l.NewReader(1).Next()
			require.ErrorContains(t, err, name)
		}
		_, err := l.Append([]byte("two"))
		require.ErrorAs(t, err, new(*FailedError))
		require.Len(t, eventsOf[Failed](r), 1)
		require.NoError(t, l.Close())
	}
}

// A missing segment may exist elsewhere, so the reader reports it instead of skipping its records.
func TestSealedSegmentMissingWhileOpen(t *testing.T) {
	name := SegmentName(1)
	l := writeLog(t, map[string][]byte{name: segmentOf(1, "one"), SegmentName(2): nil}).open(Options{})
	require.NoError(t, l.dir.Rename(name, "away"))
	_, _, _, err := l.NewReader(1).Next()
	require.ErrorContains(t, err, name)
	require.NoError(t, l.dir.Rename("away", name))
	require.Equal(t, []string{"one"}, survivors(t, l, 1))
	require.NoError(t, l.Err())
	require.NoError(t, l.Close())
}

// A file with the right size and valid frames may still lack records. The reader must not loop.
func TestSegmentReplacedByOneWithFewerRecords(t *testing.T) {
	name := SegmentName(1)
	files := map[string][]byte{name: segmentOf(1, "a", "b"), SegmentName(3): nil}
	l := writeLog(t, files).open(Options{})
	require.NoError(t, vfs.ReplaceFile(l.dir, name, segmentOf(1, string(make([]byte, 1+minFrame)))))
	_, _, _, err := l.NewReader(2).Next()
	require.ErrorAs(t, err, new(*CorruptError))
	require.NoError(t, l.Close())
}
