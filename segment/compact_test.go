package segment

import (
	"cmp"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/internal/record"
	"narad/sim/disk"
)

func everyFifth(offset int64) bool { return offset%5 == 0 }

// logToCompact returns a log with one sealed segment of several index entries, from two WALs.
func logToCompact(t testing.TB, dir vfs.Dir) (*Log, []Record) {
	l, want := open(t, dir, Options{}), recs(0, 24, 4<<10)
	for i := range want {
		want[i].Origin = Origin{Log: uint64(1+i%2) << 32, Seq: uint64(i)}
	}
	for i := 0; i < len(want); i += 4 {
		commit(t, l, int64(i), want[i:i+4]...)
	}
	require.NoError(t, l.Seal())
	return l, want
}

// requireNeeded checks that each record is intact, or is not needed and has left a tombstone. It
// returns the number of tombstones.
func requireNeeded(t testing.TB, l *Log, want []Record, needed func(int64) bool) (tombstones int) {
	t.Helper()
	for i, w := range want {
		r, err := l.Read(int64(i))
		require.NoError(t, err)
		require.Equal(t, w.Origin, r.Origin)
		had, err := l.Find(want[i : i+1])
		require.NoError(t, err)
		require.Equal(t, []Stored{{w.Origin, int64(i)}}, had)
		if r.IsTombstone() && !needed(int64(i)) {
			require.Empty(t, r.Payload)
			tombstones++
			continue
		}
		require.Equal(t, string(w.Key)+string(w.Fields), string(r.Key)+string(r.Fields))
		require.Equal(t, string(w.Payload), string(r.Payload))
	}
	return tombstones
}

func mustCompact(t testing.TB, l *Log, needed func(int64) bool) int64 {
	t.Helper()
	saved, err := l.Compact(0, Compaction{Needed: needed})
	require.NoError(t, err)
	return saved
}

// G12: a power loss may leave either segment with either index.
func TestCompactedSegmentOpensWithAnyIndex(t *testing.T) {
	dir, _ := realDir(t)
	l, want := logToCompact(t, dir)
	var segments, indexes [2][]byte
	for i, tombstones := range []int{0, 19} {
		require.Equal(t, tombstones, requireNeeded(t, l, want, everyFifth))
		segments[i] = fileBytes(t, dir, 0)
		indexes[i], _ = vfs.ReadFile(dir, indexName(0), maxIndexBytes)
		require.NotEmpty(t, indexes[i])
		require.Equal(t, i == 0, mustCompact(t, l, everyFifth) > 0)
	}
	require.EqualValues(t, 2, l.Usage()[0].CompactAt)
	for _, segment := range segments {
		for _, index := range indexes {
			require.NoError(t, l.Close())
			writeFile(t, dir, fileName(0), segment)
			writeFile(t, dir, indexName(0), index)
			l = open(t, dir, Options{})
			requireNeeded(t, l, want, everyFifth)
		}
	}
}

// G7, G12: a read that has found the old segment opens the new file.
func TestReadAcrossCompaction(t *testing.T) {
	dir, _ := realDir(t)
	l, want := logToCompact(t, dir)
	_, old, err := l.enter(20)
	require.NoError(t, err)
	defer l.leave()
	mustCompact(t, l, everyFifth)
	b, err := l.load(old, 20)
	require.NoError(t, err)
	require.Equal(t, l.Usage()[0].Bytes, b.endAt)
	r, err := b.record(20)
	require.NoError(t, err)
	require.Equal(t, want[20].Payload, r.Payload)
}

// G5: a failed rename refuses later commits, but one that is under way has nothing to fear from it.
func TestCommitOutlastsAFailedCompaction(t *testing.T) {
	dir, h := realDir(t)
	l, want := logToCompact(t, dir)
	commit(t, l, int64(len(want)), recs(len(want), 1, 10)...)
	compacted := false
	h.before = func(c call) error {
		switch {
		case c.op == "rename":
			return errDisk
		case c.op == "sync" && !compacted:
			compacted = true
			_, err := l.Compact(0, Compaction{Needed: everyFifth})
			require.ErrorIs(t, err, errDisk)
		}
		return nil
	}
	commit(t, l, int64(len(want)+1), recs(len(want)+1, 1, 10)...)
	require.Error(t, l.Err())
}

// G12: any call may fail, with or without taking effect.
func TestCompactionOutlastsEveryFailedCall(t *testing.T) {
	for n, struck := 0, true; struck; n++ {
		dir, h := realDir(t)
		l, want := logToCompact(t, dir)
		calls := 0
		fail := func(call) error {
			if calls++; calls == n/2+1 {
				return errDisk
			}
			return nil
		}
		if n%2 == 0 {
			h.before = fail
		} else {
			h.after = func(c call, _ []byte, err error) error { return cmp.Or(err, fail(c)) }
		}
		_, _ = l.Compact(0, Compaction{Needed: everyFifth})
		h.before, h.after, struck = nil, nil, calls > n/2
		requireRead(t, l, 20, want[20])
		l = reopen(t, l, dir, Options{})
		mustCompact(t, l, everyFifth)
		require.Equal(t, 19, requireNeeded(t, l, want, everyFifth))
	}
}

func TestCompactionLeavesASegment(t *testing.T) {
	dir, _ := realDir(t)
	l, _ := logToCompact(t, dir)
	b := fileBytes(t, dir, 0)
	_, err := l.Compact(0, Compaction{Needed: everyFifth, Allowed: func() bool { return false }})
	require.NoError(t, err)
	require.Equal(t, b, fileBytes(t, dir, 0), "it is not allowed")
	_, err = dir.Stat(l.segs[0].tempName())
	require.Error(t, err)

	b[len(b)/2+100] ^= 1
	writeFile(t, dir, fileName(0), b)
	l = reopen(t, l, dir, Options{})
	require.Zero(t, mustCompact(t, l, everyFifth), "it is corrupt")
	require.Negative(t, l.Usage()[0].CompactAt)
}

// G11, G12: each byte of shape is a record: its size, its WAL, whether it is idempotent and ends a
// commit, and which of two compactions drops it. damage then overwrites part of the result.
func FuzzCompact(f *testing.F) {
	f.Add([]byte("\xf0\xe1\xf6\x7b\xfc\x00\xf3\xf8"), []byte("x"), uint16(40))
	f.Fuzz(func(t *testing.T, shape, damage []byte, at uint16) {
		if len(shape) == 0 || len(shape) > 2*compactedFrameRecords {
			return
		}
		dir, err := disk.FS(disk.New(disk.Ordered)).OpenRoot("log", true)
		require.NoError(t, err)
		o := Options{FrameBytes: 1 + int(at), Codec: Codec(at % 2)}
		l := open(t, dir, o)
		var want []Record
		for i, b := range shape {
			r := rec(i, int(b>>5)*100)
			r.Origin = Origin{Log: uint64(1+b>>2&1) << 32, Seq: uint64(i ^ 3)}
			if b&8 != 0 {
				r.Fields = (&Attributes{ID: "id", SentMs: 1, Hash: record.Hash{b}}).Append(nil)
			}
			if want = append(want, r); b&16 != 0 || i == len(shape)-1 {
				commit(t, l, l.HighWatermark(), want[l.HighWatermark():]...)
			}
		}
		require.NoError(t, l.Seal())
		for round := range byte(2) {
			needed := func(offset int64) bool { return shape[offset]&3 > round }
			_, err := l.Compact(0, Compaction{Needed: needed, Digests: true})
			require.NoError(t, err)
			l = reopen(t, l, dir, o)
			requireNeeded(t, l, want, needed)
		}

		b := fileBytes(t, dir, 0)
		copy(b[int(at)%len(b):], damage)
		writeFile(t, dir, fileName(0), b)
		l = reopen(t, l, dir, o)
		_, _ = l.Compact(0, Compaction{Needed: everyFifth, Digests: true})
		for i, w := range want {
			switch r, err := l.Read(int64(i)); {
			case err != nil:
				require.True(t, isCorrupt(err), err)
			case r.IsTombstone():
				sent := record.Record{Key: w.Key, Fields: w.Fields, Payload: w.Payload}
				require.True(t, r.Fields.IsTombstoneOf(sent))
				require.Equal(t, w.Fields.Attributes().Hash, r.Fields.Attributes().Hash)
				require.Equal(t, len(w.Fields) > 0, HasFields([]Record{r}))
				sent.Payload = []byte("other")
				require.False(t, r.Fields.IsTombstoneOf(sent))
			default:
				require.Equal(t, string(w.Payload), string(r.Payload))
			}
		}
	})
}
