package segment

import (
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/internal/record"
)

// Stored finds exactly the committed origins, whatever the commit order, across several WALs
// and restarts.
func TestStored(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		dir, _ := realDir(t)
		o := Options{SegmentBytes: 2000, FrameBytes: 300, Codec: rapid.SampledFrom([]record.Codec{record.CodecNone, record.CodecZstd}).Draw(rt, "codec")}
		l := open(t, dir, o)
		names := []uint64{0, 1<<32 | 1, 1<<32 | 2, 2<<32 | 1}
		has := map[record.Origin]int64{}
		next := int64(0)
		for range rapid.IntRange(1, 20).Draw(rt, "steps") {
			if rapid.IntRange(0, 5).Draw(rt, "reopen") == 0 {
				require.NoError(rt, l.Close())
				l = open(t, dir, o)
			}
			var recs []Record
			for range rapid.IntRange(1, 12).Draw(rt, "records") {
				r := Record{Payload: make([]byte, rapid.IntRange(0, 90).Draw(rt, "size"))}
				r.Origin = record.Origin{Log: rapid.SampledFrom(names).Draw(rt, "log"), Seq: rapid.Uint64Range(1, 400).Draw(rt, "seq")}
				if _, twice := has[r.Origin]; twice || r.Origin.Log == 0 {
					r.Origin = record.Origin{}
				} else {
					has[r.Origin] = next + int64(len(recs))
				}
				recs = append(recs, r)
			}
			base, err := l.Commit(recs)
			require.NoError(rt, err)
			require.Equal(rt, next, base)
			next += int64(len(recs))
		}
		from := record.Origin{Log: rapid.SampledFrom([]uint64{1<<32 | 7, 2<<32 | 7, 3<<32 | 7}).Draw(rt, "ask"), Seq: rapid.Uint64Range(1, 400).Draw(rt, "from")}
		all, err := l.Stored(from)
		require.NoError(rt, err)
		want := 0
		for origin, offset := range has {
			at, found := FindStored(all, origin)
			owed := origin.Source() == from.Source() && origin.Seq >= from.Seq
			require.Equal(rt, owed, found, "%v", origin)
			if owed {
				want++
				require.Equal(rt, offset, at)
			}
			r, err := l.Read(offset)
			require.NoError(rt, err)
			require.Equal(rt, origin, r.Origin)
		}
		require.Len(rt, all, want)
		require.NoError(rt, l.Close())
	})
}

// Stored stops scanning once earlier frames cannot match. Here the last frame already shows that
// all records are older.
func TestStoredStopsEarly(t *testing.T) {
	dir, _ := realDir(t)
	l := open(t, dir, Options{SegmentBytes: 1000})
	for seq := range uint64(100) {
		_, err := l.Commit([]Record{{Payload: make([]byte, 100), Origin: record.Origin{Log: 1 << 32, Seq: seq + 1}}})
		require.NoError(t, err)
	}
	require.NoError(t, l.Close())
	l = open(t, dir, Options{SegmentBytes: 1000})
	all, err := l.Stored(record.Origin{Log: 1 << 32, Seq: 101})
	require.NoError(t, err)
	require.Empty(t, all)
	require.Empty(t, l.cache.blocks, "nothing was read")
	all, err = l.Stored(record.Origin{Log: 1 << 32, Seq: 99})
	require.NoError(t, err)
	require.Len(t, all, 2)
	require.LessOrEqual(t, len(l.cache.blocks), 2)
}

// Records without an origin match no WAL, and Stored does not search those before the first origin.
func TestStoredAmongRecordsWithoutOrigins(t *testing.T) {
	dir, _ := memDir(t)
	l := open(t, dir, Options{SegmentBytes: 1})
	for i := range 5 {
		commit(t, l, int64(i), rec(i, 10))
	}
	origin := record.Origin{Log: 7} // its source and sequence number are those of no origin
	commit(t, l, 5, rec(5, 10), Record{Origin: origin})
	all, err := l.Stored(origin)
	require.NoError(t, err)
	require.Equal(t, []Stored{{origin, 6}}, all)
	require.LessOrEqual(t, len(l.cache.blocks), 2)
}

func TestStoredConcurrentWithRetain(t *testing.T) {
	dir, h := memDir(t)
	l := open(t, dir, Options{})
	commit(t, l, 0, placed(1, 1))
	require.NoError(t, l.Seal())
	l = reopen(t, l, dir, Options{})
	retainAt(t, l, h, "open")
	all, err := l.Stored(placed(1, 1).Origin)
	require.NoError(t, err)
	require.Empty(t, all)
}

// Retention keeps records that may be resent, because the log would otherwise mistake them for new
// ones.
func TestRetainKeepsResendableRecords(t *testing.T) {
	dir, _ := realDir(t)
	settled := uint64(1)
	o := Options{SegmentBytes: 1, MayResend: func(c record.Ceiling) bool {
		require.EqualValues(t, 1, c.Source)
		return c.Next > settled
	}}
	l := open(t, dir, o)
	for seq := range uint64(4) {
		_, err := l.Commit([]Record{{Payload: []byte("x"), Origin: record.Origin{Log: 1 << 32, Seq: seq + 1}}})
		require.NoError(t, err)
	}
	for _, c := range []struct {
		settled uint64
		oldest  int64
	}{{1, 0}, {2, 1}, {3, 2}, {5, 4}} {
		settled = c.settled
		r, err := l.Retain(NeverMs - 1)
		require.NoError(t, err)
		require.Equal(t, c.oldest, r.Oldest)
		require.NoError(t, l.Close())
		l = open(t, dir, o)
	}
}

// G7, G8, G11: a segment without a readable frame does not hide the origins and times before it.
func TestStoredBeforeAnUnreadableSegment(t *testing.T) {
	l := newTimed(t, Options{Replica: true})
	for i := range 2 {
		require.NoError(t, l.CommitAt(int64(i), stamped(i, 1)))
		require.NoError(t, l.Seal())
	}
	b := fileBytes(t, l.dir, 1)
	b[len(b)-1] ^= 1
	writeFile(t, l.dir, fileName(1), b)
	l.reopen(t, Options{})
	had, err := l.Find(stamped(0, 2))
	require.NoError(t, err)
	require.Equal(t, []Stored{{stamped(0, 1)[0].Origin, 0}}, had)
	require.EqualValues(t, 10, l.LastMs())
}

// Beyond maxSources, only the least recently used WAL is forgotten.
func TestStoredFromManySources(t *testing.T) {
	dir, _ := memDir(t)
	l := open(t, dir, Options{})
	for i := range maxSources + 1 {
		commit(t, l, int64(i), placed(uint64(1+i), 1))
	}
	for source, want := range []int{0, 0, 1, 1} {
		had, err := l.Stored(placed(uint64(source), 1).Origin)
		require.NoError(t, err)
		require.Len(t, had, want, "source %d", source)
	}
}

// A tailing reader leaves a block in the cache that overlaps the one which Stored loads next.
func TestStoredAfterATailingReader(t *testing.T) {
	dir, _ := memDir(t)
	l := open(t, dir, Options{Cache: NewCacheShare(1)})
	for i, r := range stamped(0, 2) {
		commit(t, l, int64(i), r)
		requireRead(t, l, int64(i), r)
	}
	all, err := l.Stored(Origin{Log: 1 << 32})
	require.NoError(t, err)
	require.Len(t, all, 2)
	require.NoError(t, l.Close())
	_, err = l.Stored(Origin{Log: 1 << 32})
	require.ErrorIs(t, err, ErrClosed)
}

// A frame stores its origins once, and a search passes a frame whose origins it cannot decode.
func TestOriginsOfAFrame(t *testing.T) {
	dir, _ := memDir(t)
	l := open(t, dir, Options{})
	commit(t, l, 0, placed(1, 1), placed(1, 2))
	require.NoError(t, l.Close())
	b := fileBytes(t, dir, 0)
	f, _, err := record.ParseFrame(b)
	require.NoError(t, err)
	for i, encoded := range f.Records() {
		r, err := record.ParseRecord(encoded)
		require.NoError(t, err)
		require.Equal(t, i == 0, len(r.Fields) > 0)
	}

	var w record.FrameWriter
	w.Reset(b, 2, CodecNone)
	w.AddRecordFields(nil, 1, record.AppendField(nil, record.FieldOrigins, []byte{9}), nil)
	b, err = w.Finish()
	require.NoError(t, err)
	writeFile(t, dir, fileName(0), b)
	l = open(t, dir, Options{})
	commit(t, l, 3, placed(1, 3))
	all, err := l.Stored(placed(1, 1).Origin)
	require.NoError(t, err)
	require.Len(t, all, 3)
}
