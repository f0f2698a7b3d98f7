package segment

import (
	"errors"
	"io/fs"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/record"
)

// fillActive commits n records of the given size, one in each frame, and returns them.
func fillActive(t testing.TB, l *Log, n, size int) []Record {
	from := l.HighWatermark()
	all := recs(int(from), n, size)
	for i, r := range all {
		commit(t, l, from+int64(i), r)
	}
	return all
}

// bytesRead returns how much was read from segment files since the hook was reset.
func (h *hook) bytesRead() (n int) {
	for _, c := range h.calls {
		if _, isSegment := parseName(c.name, fileSuffix); isSegment && c.op == "read" {
			n += c.size
		}
	}
	return n
}

func readWhole(t testing.TB, dir vfs.Dir, name string) []byte {
	b, err := vfs.ReadFile(dir, name, 1<<30)
	require.NoError(t, err)
	return b
}

// copyOf returns a directory with the files of dir, as a killed process would leave them.
func copyOf(t testing.TB, dir vfs.Dir) (hooked, *hook) {
	copied, h := realDir(t)
	entries, err := dir.List()
	require.NoError(t, err)
	for _, e := range entries {
		writeFile(t, copied, e.Name, readWhole(t, dir, e.Name))
	}
	h.reset()
	return copied, h
}

func TestOpenAfterCloseReadsTheLastFrame(t *testing.T) { // LOG-26
	dir, h := realDir(t)
	l := open(t, dir, Options{})
	want := fillActive(t, l, 50, 10_000)
	require.NoError(t, l.Close())

	h.reset()
	l = open(t, dir, Options{})
	require.Less(t, h.bytesRead(), 21_000, "once to verify it, and once to rewrite it")
	require.NoError(t, l.Close())
	require.NotContains(t, h.ops(), "write "+ActiveIndexFile, "nothing has changed")

	l = open(t, dir, Options{})
	want = append(want, fillActive(t, l, 5, 10_000)...)
	requireAll(t, l, want)
	requireAll(t, reopen(t, l, dir, Options{}), want)
}

func TestOpenAfterCrashScansABoundedTail(t *testing.T) { // LOG-26
	dir, _ := realDir(t)
	// This log writes its bounds only every 30 s, and the second segment inherits a longer index.
	o := Options{Files: NewFileShare(0), SegmentBytes: 6 << 20}
	want := fillActive(t, open(t, dir, o), 105, 100_000)
	require.Len(t, logFiles(t, dir), 2)

	crashed, h := copyOf(t, dir)
	l := open(t, crashed, o)
	require.Less(t, h.bytesRead(), saveIndexEvery+300_000)
	requireAll(t, l, want)
}

// After a power loss the bounds can be older than the index. They must still be compared with the
// log.
func TestOldBoundsAreCheckedDespiteTheIndex(t *testing.T) { // LOG-26
	dir, _ := realDir(t)
	l := open(t, dir, Options{})
	fillActive(t, l, 20, 10_000)
	old := ReadBounds(dir).Bounds
	fillActive(t, l, 20, 10_000)
	require.NoError(t, l.Close())

	old.CRC++
	cell := make([]byte, BoundsCellSize)
	PutBounds(cell, old)
	writeFile(t, dir, BoundsFile, cell)
	_, err := Open(env.OS(), dir, Options{})
	require.ErrorIs(t, err, ErrOtherFrame)
}

func TestCorruptionBelowTheIndexIsReportedWhenReadOrVerified(t *testing.T) { // LOG-12, LOG-26
	for name, at := range map[string]int{"header": 1, "payload": 5000} {
		t.Run(name, func(t *testing.T) {
			dir, _ := realDir(t)
			l := open(t, dir, Options{})
			want := fillActive(t, l, 7, 10_000)
			frameAt := int(l.active().size)
			want = append(want, fillActive(t, l, 13, 10_000)...)
			require.NoError(t, l.Close())
			b := fileBytes(t, dir, 0)
			b[frameAt+at] ^= 1
			writeFile(t, dir, fileName(0), b)

			l = open(t, dir, Options{})
			want = append(want, fillActive(t, l, 2, 10_000)...)
			for offset, r := range want {
				if offset != 7 {
					requireRead(t, l, int64(offset), r)
				}
			}
			_, err := l.Read(7)
			require.True(t, isCorrupt(err), "%v", err)
			var lost []Loss
			require.NoError(t, Verify(dir, Verification{Segment: func(_ int64, l []Loss) { lost = l }}))
			require.Len(t, lost, 1)
		})
	}
}

// misleadingIndex draws an index that agrees with x about the last frame, as that of another
// replica can, but whose entries are off.
func misleadingIndex(t *rapid.T, x Index) Index {
	x.Entries = slices.Clone(x.Entries)
	frame := x.Bytes - x.LastAt
	for i := range x.Entries[1:] {
		e := &x.Entries[i+1]
		e.Offset += rapid.Int64Range(-1, 1).Draw(t, "offsets")
		e.At += rapid.SampledFrom([]int64{0, 0, -frame, frame, 1, -record.FrameHeaderSize}).Draw(t, "bytes")
	}
	return x
}

// Whatever the index holds, and whatever has become of the log, the result is that of a whole scan.
func TestAnyActiveIndexIsHarmless(t *testing.T) { // LOG-26
	original, _ := realDir(t)
	l := open(t, original, Options{})
	fillActive(t, l, 12, 9000)
	l = reopen(t, l, original, Options{})
	stale, staleBounds := readWhole(t, original, ActiveIndexFile), readWhole(t, original, BoundsFile)
	fillActive(t, l, 18, 9000)
	require.NoError(t, l.Close())
	current := readWhole(t, original, ActiveIndexFile)
	parsed, err := ParseIndex(current)
	require.NoError(t, err)

	other, _ := realDir(t)
	l = open(t, other, Options{})
	fillActive(t, l, 30, 8000)
	require.NoError(t, l.Close())
	foreign := readWhole(t, other, ActiveIndexFile)

	dir, _ := realDir(t)
	rapid.Check(t, func(rt *rapid.T) {
		log := fileBytes(t, original, 0)
		switch at := rapid.IntRange(0, len(log)-1).Draw(rt, "at"); rapid.IntRange(0, 3).Draw(rt, "harm") {
		case 1:
			log = log[:len(log)-1-at]
		case 2:
			log[len(log)-1-at] ^= 4
		}
		bounds := rapid.SampledFrom([][]byte{readWhole(t, original, BoundsFile), staleBounds, nil}).Draw(rt, "bounds")
		misleading := AppendIndex(nil, misleadingIndex(rt, parsed))
		index := rapid.SampledFrom([][]byte{misleading, misleading, current, stale, foreign, current[:70]}).Draw(rt, "index")
		offsets := rapid.SliceOfN(rapid.Int64Range(0, 30), 0, 5).Draw(rt, "first reads")
		for offset := range int64(31) {
			offsets = append(offsets, offset)
		}

		outcome := func(index []byte) (payloads []string) {
			writeFile(t, dir, fileName(0), log)
			writeFile(t, dir, BoundsFile, bounds)
			writeFile(t, dir, ActiveIndexFile, index)
			l, err := Open(env.OS(), dir, Options{})
			if err != nil {
				return []string{err.Error()}
			}
			defer l.Close()
			for _, offset := range offsets {
				r, err := l.Read(offset)
				switch {
				case isCorrupt(err):
					payloads = append(payloads, "corrupt")
				case err != nil:
					payloads = append(payloads, err.Error())
				default:
					payloads = append(payloads, string(r.Payload[:3]))
				}
			}
			return payloads
		}
		require.Equal(rt, outcome(nil), outcome(index))
	})
}

// Retention seals the newest segment by the age of its first record.
func TestMisleadingIndexDoesNotHideTheFirstRecord(t *testing.T) { // LOG-26
	dir, _ := realDir(t)
	l := open(t, dir, Options{Replica: true})
	for i := range int64(10) {
		r := rec(int(i), 10_000)
		r.CommittedMs = 1000 + i
		commit(t, l, i, r)
	}
	require.NoError(t, l.Close())
	x, err := ParseIndex(readWhole(t, dir, ActiveIndexFile))
	require.NoError(t, err)
	x.Entries[1].At = 100
	writeFile(t, dir, ActiveIndexFile, AppendIndex(nil, x))

	first, err := open(t, dir, Options{}).firstOfActive()
	require.NoError(t, err)
	require.EqualValues(t, 1000, first)
}

// Readers replace a misleading index while commits extend the segment and seal it.
func TestMisleadingIndexIsReplacedDuringCommits(t *testing.T) { // LOG-26
	dir, _ := realDir(t)
	o := Options{SegmentBytes: 350_000}
	l := open(t, dir, o)
	want := fillActive(t, l, 30, 10_000)
	require.NoError(t, l.Close())
	x, err := ParseIndex(readWhole(t, dir, ActiveIndexFile))
	require.NoError(t, err)
	for i := range x.Entries[1:] {
		x.Entries[i+1].At--
	}
	writeFile(t, dir, ActiveIndexFile, AppendIndex(nil, x))

	l = open(t, dir, o)
	var readers sync.WaitGroup
	errs := make([]error, len(want))
	for offset := range want {
		readers.Go(func() { _, errs[offset] = l.Read(int64(offset)) })
	}
	want = append(want, fillActive(t, l, 10, 10_000)...)
	readers.Wait()
	require.NoError(t, errors.Join(errs...))
	requireAll(t, l, want)
	requireAll(t, reopen(t, l, dir, o), want)
}

func TestFailureToSaveTheIndexFailsNothing(t *testing.T) { // LOG-26
	dir, h := realDir(t)
	h.before = func(c call) error {
		if c.name == ActiveIndexFile {
			return fs.ErrPermission
		}
		return nil
	}
	l := open(t, dir, Options{})
	want := fillActive(t, l, 12, 100_000)
	requireAll(t, reopen(t, l, dir, Options{}), want)
}
