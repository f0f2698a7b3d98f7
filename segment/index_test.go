package segment

import (
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"io/fs"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/internal/record"
)

var goldenIndex = Index{
	Base: 4711, End: 9000, Bytes: 67_108_900, LastAt: 67_100_000, LastCRC: 0xdeadbeef,
	Entries: []IndexEntry{{4711, 0}, {4800, 32_768}, {8999, 67_100_000}},
}

// The format is frozen.
func TestIndexGolden(t *testing.T) {
	text, err := os.ReadFile("testdata/index.hex")
	require.NoError(t, err)
	want, err := hex.DecodeString(string(text[:len(text)-1]))
	require.NoError(t, err)
	require.Equal(t, want, AppendIndex(nil, goldenIndex))
	x, err := ParseIndex(want)
	require.NoError(t, err)
	require.Equal(t, goldenIndex, x)
}

// Every flipped bit, truncation and extension is detected.
func TestIndexDamage(t *testing.T) {
	b := AppendIndex(nil, goldenIndex)
	for i := range len(b) * 8 {
		b[i/8] ^= 1 << (i % 8)
		_, err := ParseIndex(b)
		switch at := i / 8; {
		case at < 8:
			require.ErrorIs(t, err, record.ErrMagic)
		case at < 10:
			require.ErrorIs(t, err, record.ErrFormat)
		case at < 12: // reserved, but covered by the checksum
			require.ErrorIs(t, err, record.ErrChecksum)
		}
		require.Error(t, err, "bit %d", i)
		b[i/8] ^= 1 << (i % 8)
	}
	for n := range len(b) {
		_, err := ParseIndex(b[:n])
		require.Error(t, err)
	}
	_, err := ParseIndex(append(b, 0))
	require.ErrorIs(t, err, record.ErrLength)
}

// Inconsistent fields are rejected even if the checksum matches.
func TestIndexContradictions(t *testing.T) {
	for name, change := range map[string]func(x *Index){
		"first offset": func(x *Index) { x.Entries[0].Offset++ },
		"first byte":   func(x *Index) { x.Entries[0].At = 1 },
		"order":        func(x *Index) { x.Entries[1].Offset = x.Entries[2].Offset },
		"order, bytes": func(x *Index) { x.Entries[1].At = x.Entries[2].At },
		"end":          func(x *Index) { x.End = 8999 },
		"last frame":   func(x *Index) { x.LastAt = 4711 },
		"size":         func(x *Index) { x.Bytes = x.LastAt + 26 },
		"negative":     func(x *Index) { x.Base, x.Entries[0].Offset = -1, -1 },
	} {
		t.Run(name, func(t *testing.T) {
			x := goldenIndex
			x.Entries = append([]IndexEntry(nil), x.Entries...)
			change(&x)
			_, err := ParseIndex(AppendIndex(nil, x))
			require.ErrorIs(t, err, record.ErrSequence)
		})
	}
	_, err := ParseIndex(AppendIndex(nil, Index{End: 1, Bytes: 100}))
	require.ErrorIs(t, err, record.ErrLength, "no entries")
}

func FuzzParseIndex(f *testing.F) {
	f.Add(AppendIndex(nil, goldenIndex))
	f.Add(AppendIndex(nil, Index{Bytes: 100, End: 1, Entries: []IndexEntry{{0, 0}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		x, err := ParseIndex(b)
		if err != nil && len(b) >= indexHeaderSize { // let the fuzzer past the checksum
			binary.BigEndian.PutUint32(b[52:], crc32.Update(crc32.Checksum(b[:52], castagnoli), castagnoli, b[indexHeaderSize:]))
			x, err = ParseIndex(b)
		}
		if err != nil {
			return
		}
		b[10], b[11] = 0, 0
		again, err := ParseIndex(AppendIndex(nil, x))
		require.NoError(t, err)
		require.Equal(t, x, again)
		require.LessOrEqual(t, len(x.Entries)*indexEntrySize, len(b))
	})
}

// sealedLog creates and closes a log whose first segment is sealed and has many frames.
func sealedLog(t testing.TB, dir vfs.Dir) (n int) {
	l := open(t, dir, Options{SegmentBytes: 300_000})
	for ; len(logFiles(t, dir)) < 2; n++ {
		commit(t, l, int64(n), rec(n, 10_000))
	}
	require.NoError(t, l.Close())
	return n
}

// A sealed segment is scanned and reindexed only if its index is unusable.
func TestIndexIsUsedOrRebuilt(t *testing.T) {
	with := func(change func(x *Index)) func([]byte) []byte {
		return func(good []byte) []byte {
			x, err := ParseIndex(good)
			require.NoError(t, err)
			require.Greater(t, len(x.Entries), 5)
			change(&x)
			return AppendIndex(nil, x)
		}
	}
	for _, c := range []struct {
		name   string
		file   func(good []byte) []byte
		walked bool
	}{
		{"good", func(b []byte) []byte { return b }, false},
		{"missing", func(b []byte) []byte { return nil }, true},
		{"empty", func(b []byte) []byte { return []byte{} }, true},
		{"torn", func(b []byte) []byte { return b[:100] }, true},
		{"of another end", with(func(x *Index) { x.End++ }), true},
		{"of another end and frame", with(func(x *Index) { x.End++; x.LastCRC++ }), true},
		{"wrong position", with(func(x *Index) { x.Entries[3].At++ }), true},
		{"wrong offset", with(func(x *Index) { x.Entries[3].Offset++ }), true},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir, h := memDir(t)
			n := sealedLog(t, dir.Dir)
			good, err := vfs.ReadFile(dir.Dir, indexName(0), 1<<20)
			require.NoError(t, err)
			require.NoError(t, dir.Dir.Remove(indexName(0)))
			if b := c.file(good); b != nil {
				writeFile(t, dir.Dir, indexName(0), b)
			}
			var reported events
			l := open(t, dir, Options{Event: reported.add})
			reported.take()
			h.reset()
			for off := n - 2; off >= 0; off-- { // backwards, to force a lookup for each block
				requireRead(t, l, int64(off), rec(off, 10_000))
			}
			require.Empty(t, reported.take(), "a bad index is not log corruption")
			require.Equal(t, c.walked, h.count("create") == 1, "%v", h.ops())
			now, err := vfs.ReadFile(dir.Dir, indexName(0), 1<<20)
			require.NoError(t, err)
			require.True(t, string(good) == string(now), "the index written at seal time differs from a rescan")
		})
	}
}

// Corruption in an indexed segment loses only the affected frame, and no index is kept for a
// corrupt segment.
func TestDamagedSegmentIndex(t *testing.T) {
	for _, indexed := range []bool{true, false} {
		dir, _ := memDir(t)
		n := sealedLog(t, dir.Dir)
		if !indexed {
			require.NoError(t, dir.Dir.Remove(indexName(0)))
		}
		b := fileBytes(t, dir.Dir, 0)
		b[len(b)/2] ^= 1
		writeFile(t, dir.Dir, fileName(0), b)
		l := open(t, dir, Options{})
		lost := 0
		for off := range n - 1 {
			_, err := l.Read(int64(off))
			if isCorrupt(err) {
				lost++
			} else {
				require.NoError(t, err)
			}
		}
		require.Equal(t, 1, lost)
	}
}

// A scan remembers where a segment is corrupt, so reads neither repeat it nor decode across it.
func TestKnownDamageIsNotReadAgain(t *testing.T) {
	for _, sealed := range []bool{false, true} {
		dir, h := memDir(t)
		var b []byte
		var at int
		for i := range 200 {
			if i == 100 {
				at = len(b)
			}
			b = append(b, frames(1000, i)...)
		}
		b[at] ^= 1
		writeFile(t, dir, fileName(0), b)
		if sealed {
			writeFile(t, dir, fileName(200), frames(10, 200))
		}
		l := open(t, dir, Options{})
		requireRead(t, l, 199, rec(199, 1000))
		for _, offset := range []int{0, 99, 101} {
			h.reset()
			requireRead(t, l, int64(offset), rec(offset, 1000))
			require.Equal(t, 1, h.count("read"), "offset %d", offset)
			require.Less(t, h.calls[0].size, 2*indexStride)
		}
		h.reset()
		_, err := l.Read(100)
		var corrupt *CorruptError
		require.ErrorAs(t, err, &corrupt)
		require.EqualValues(t, at, corrupt.At)
		require.ErrorIs(t, err, record.ErrMagic)
		require.Zero(t, h.count("read"))
		_, err = dir.Stat(indexName(0))
		require.ErrorIs(t, err, fs.ErrNotExist)
	}
}

// A segment that is corrupt when sealed gets no index, and its lost offsets are still reported.
func TestSealedWithDamage(t *testing.T) { // LOG-11, LOG-12
	dir, _ := memDir(t)
	o := Options{SegmentBytes: 1000}
	l := open(t, dir, o)
	for i := range 3 {
		commit(t, l, int64(i), rec(i, 100))
	}
	require.NoError(t, l.Close())
	b := fileBytes(t, dir, 0)
	b[len(b)/2] ^= 1 // in the second of three equal frames
	writeFile(t, dir, fileName(0), b)
	l = open(t, dir, o)
	commit(t, l, 3, rec(3, 1000))
	commit(t, l, 4, rec(4, 10)) // rolls
	require.Len(t, logFiles(t, dir), 2)
	_, err := dir.Stat(indexName(0))
	require.ErrorIs(t, err, fs.ErrNotExist)
	l = reopen(t, l, dir, o)
	for i := range 5 {
		_, err := l.Read(int64(i))
		require.Equal(t, i == 1, isCorrupt(err), "offset %d: %v", i, err)
	}
}

// An index made from a bad read of the last header would make the segment look exchanged for good.
func TestNoIndexFromABadHeader(t *testing.T) {
	for name, bytes := range map[string][]int{
		"count": {6}, "one length": {18}, "both lengths": {18, 22}, "checksum": {26},
	} {
		t.Run(name, func(t *testing.T) {
			dir, h := memDir(t)
			l := open(t, dir, Options{})
			commit(t, l, 0, rec(0, 100))
			h.after = func(c call, p []byte, err error) error {
				if c.op == "read" && c.size == record.FrameHeaderSize {
					for _, at := range bytes {
						p[at] ^= 2
					}
				}
				return err
			}
			require.NoError(t, l.Seal())
			h.after = nil
			_, err := dir.Stat(indexName(0))
			requireAll(t, reopen(t, l, dir, Options{}), recs(0, 1, 100))
			require.ErrorIs(t, err, fs.ErrNotExist)
		})
	}
}

// The verdict that a segment was exchanged is cached, but an I/O error on the way to it is not.
func TestOnlyARefusalIsCached(t *testing.T) {
	other, _ := sealedPair(t, windowBytes)
	dir, h := sealedPair(t, 10)
	l := open(t, dir, Options{})
	commit(t, l, 2, rec(2, 10))
	writeFile(t, dir, fileName(0), fileBytes(t, other, 0))
	for n, failed := 0, true; failed; n++ {
		l = reopen(t, l, dir, Options{})
		failed = failNthRead(h, n, func() { l.Read(0) })
		_, err := l.Read(0)
		require.ErrorIs(t, err, ErrOtherSegment, "read %d", n)
	}
	h.reset()
	_, err := l.Read(0)
	require.ErrorIs(t, err, ErrOtherSegment)
	require.Zero(t, h.count("read"))
}

// Open deletes indexes that have no segment.
func TestOrphanIndexes(t *testing.T) { // INV-32
	dir, _ := memDir(t)
	sealedLog(t, dir.Dir)
	bases := logFiles(t, dir.Dir)
	for _, base := range []int64{1, bases[1], 1 << 40} {
		writeFile(t, dir.Dir, indexName(base), []byte("stray"))
	}
	open(t, dir, Options{})
	entries, err := dir.List()
	require.NoError(t, err)
	require.Len(t, entries, 4)

	dir, _ = memDir(t)
	o, _ := boundedLog(t, dir, nil)
	writeFile(t, dir, indexName(0), []byte("of a removed segment"))
	open(t, dir, o)
	_, err = dir.Stat(indexName(0))
	require.ErrorIs(t, err, fs.ErrNotExist)
}

func TestRecoveredSegmentIsIndexedWhenSealed(t *testing.T) {
	dir, _ := memDir(t)
	writeFile(t, dir, fileName(0), frames(10, 0, 1))
	require.NoError(t, open(t, dir, Options{}).Seal())
	_, err := dir.Stat(indexName(0))
	require.NoError(t, err)
}

// LOG-11, INV-01: the index reveals that a sealed segment was replaced by another file, even one
// with valid frames. Reads of it fail, while other segments are served. Without the index, the
// replacement is served too. A corrupt segment is not mistaken for a replaced one.
func TestSealedSegmentExchanged(t *testing.T) {
	other := func(size int) []byte { // another log's frames for the same offsets
		dir, _ := memDir(t)
		l := open(t, dir.Dir, Options{SegmentBytes: 1000})
		for i := range 3 {
			commit(t, l, int64(i), rec(5+i, size))
		}
		require.NoError(t, l.Close())
		return fileBytes(t, dir.Dir, 0)
	}
	for name, c := range map[string]struct {
		change  func(b []byte) []byte
		refused bool
		lost    int
	}{
		"as it was":                  {func(b []byte) []byte { return b }, false, 0},
		"same sizes":                 {func([]byte) []byte { return other(400) }, true, 0},
		"other sizes":                {func([]byte) []byte { return other(300) }, true, 0},
		"of fewer offsets":           {func(b []byte) []byte { return b[:len(b)*2/3] }, false, 1},
		"last frame damaged":         {func(b []byte) []byte { b[len(b)-3] ^= 1; return b }, false, 1},
		"last checksum damaged":      {func(b []byte) []byte { b[len(b)*2/3+24] ^= 1; return b }, false, 1},
		"other, and damaged":         {func([]byte) []byte { b := other(400); b[len(b)/2] ^= 1; return b }, true, 0},
		"other, last one damaged":    {func([]byte) []byte { b := other(400); b[len(b)-3] ^= 1; return b }, false, -1},
		"bytes behind":               {func(b []byte) []byte { return append(b, 1, 2, 3) }, false, 0},
		"last frame of other only":   {func(b []byte) []byte { o := other(400); copy(b[len(b)*2/3:], o[len(o)*2/3:]); return b }, true, 0},
		"other, with trailing bytes": {func([]byte) []byte { return append(other(400), 1, 2, 3) }, true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			dir, _ := memDir(t)
			o := Options{SegmentBytes: 1000}
			l := open(t, dir.Dir, o)
			for i := range 5 {
				commit(t, l, int64(i), rec(i, 400))
			}
			require.NoError(t, l.Close())
			require.Equal(t, []int64{0, 3}, logFiles(t, dir.Dir))
			writeFile(t, dir.Dir, fileName(0), c.change(fileBytes(t, dir.Dir, 0)))
			before := dump(t, dir.Dir)
			l = open(t, dir.Dir, o)
			lost := 0
			for range 2 { // the second result is cached
				lost = 0
				for off := range int64(3) {
					_, err := l.Read(off)
					var damage *DamageError
					switch {
					case c.refused:
						require.ErrorAs(t, err, &damage)
						require.ErrorIs(t, err, ErrOtherSegment)
						require.Equal(t, fileName(0), damage.File)
					case isCorrupt(err):
						lost++
					default:
						require.NoError(t, err)
					}
				}
			}
			if c.lost >= 0 {
				require.Equal(t, c.lost, lost)
			}
			requireRead(t, l, 3, rec(3, 400))
			require.NoError(t, l.Close())
			if !c.refused {
				return
			}
			require.Equal(t, before, dump(t, dir.Dir), "nothing is changed")
			require.NoError(t, dir.Dir.Remove(indexName(0)))
			l = open(t, dir.Dir, o)
			_, err := l.Read(0)
			require.NoError(t, err)
			require.NoError(t, l.Close())
		})
	}
}
