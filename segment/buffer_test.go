package segment

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// G14
func TestBufferedCommitsShareAWrite(t *testing.T) {
	dir, h := realDir(t)
	l := open(t, dir, Options{Replica: true, Buffer: new(Buffer)})
	all := recs(0, 10, 100)
	for i := range all {
		all[i].Origin, all[i].CommittedMs = Origin{Log: 7, Seq: uint64(i)}, int64(i)
		require.NoError(t, l.CommitAt(int64(i), all[i:i+1]))
	}
	require.Equal(t, 1, h.count("sync"), "only the segment's first record")
	requireAll(t, l, all)
	require.EqualValues(t, 9, l.LastMs())
	had, err := l.Find(all)
	require.NoError(t, err)
	require.Len(t, had, len(all))

	require.NoError(t, l.Flush())
	require.Equal(t, 2, h.count("sync"))
	requireAll(t, l, all)
}

func TestWhatEmptiesTheBuffer(t *testing.T) {
	for name, do := range map[string]func(*Log) error{
		"SyncBounds": (*Log).SyncBounds, "Seal": (*Log).Seal, "Close": (*Log).Close,
		"a large commit": func(l *Log) error { return l.CommitAt(2, recs(2, 1, maxBuffered)) },
	} {
		dir, _ := realDir(t)
		var b Buffer
		l := open(t, dir, Options{Replica: true, Buffer: &b})
		commit(t, l, 0, rec(0, 10))
		commit(t, l, 1, rec(1, 10))
		require.Equal(t, 1, b.Len())
		require.NoError(t, do(l), name)
		require.Zero(t, b.Len(), name)
		requireRead(t, reopen(t, l, dir, Options{}), 1, rec(1, 10))
	}
}

// G14: all replicas may fail to write at once, so none may need another to get its records back.
func TestBufferOutlastsAFailedFlush(t *testing.T) {
	for _, op := range []string{"write", "sync"} {
		dir, h := realDir(t)
		o := Options{Replica: true, Buffer: new(Buffer), FrameBytes: 300}
		l, all := open(t, dir, o), recs(0, 8, 100)
		commit(t, l, 0, all[0])
		commit(t, l, 1, all[1:]...)
		h.before = failOn(op)
		require.ErrorIs(t, l.Flush(), errDisk)
		requireAll(t, l, all)
		require.NoError(t, l.Close())

		h.before = nil
		l = open(t, dir, o)
		requireAll(t, l, all)
		requireAll(t, reopen(t, l, dir, Options{}), all)
	}
}
