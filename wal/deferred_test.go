package wal

import (
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDeferredRecordsShareTheNextSync(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{})
	require.False(t, l.Defer(2, []byte("early")), "not the next number")
	require.True(t, l.Defer(1, []byte("one")))
	require.True(t, l.Defer(2, []byte("two")))
	require.EqualValues(t, 3, l.End())

	seq, err := l.Append([]byte("three"))
	require.NoError(t, err)
	require.EqualValues(t, 3, seq)
	require.NoError(t, l.Close())
	requireSame(t, r, []string{"one", "two", "three"})
}

// Nobody asks for these syncs. One comes with time, and the other with the size.
func TestDeferredRecordsBecomeDurable(t *testing.T) {
	for _, payload := range []string{"small", strings.Repeat("x", deferBytes)} {
		r := newRig(t)
		durable := make(chan struct{}, 1)
		l := r.open(Options{OnDurable: func() { durable <- struct{}{} }})
		require.True(t, l.Defer(1, []byte(payload)))
		<-durable
		got, _ := readAll(t, l, 1)
		require.Equal(t, []string{payload}, got)
		require.NoError(t, l.Close())
	}
}

// A partition may have a deferred record under its origin. Another record with the same origin
// would be taken for a retry, and lost.
func TestNumberOfADeferredRecordIsNotReclaimed(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{})
	require.True(t, l.Defer(1, []byte("deferred")))

	r.setHook(func(o op) (int, error) {
		if o.kind == "write" && strings.HasSuffix(o.name, segmentSuffix) {
			return 7, syscall.ENOSPC
		}
		return 0, nil
	})
	_, err := l.Append([]byte("refused"))
	require.ErrorIs(t, err, syscall.ENOSPC)
	require.ErrorIs(t, l.Sync(2), syscall.ENOSPC)
	require.False(t, l.MayDefer(), "the disk is full")

	r.setHook(nil)
	seq, err := l.Append([]byte("next"))
	require.NoError(t, err)
	require.EqualValues(t, 2, seq)
	require.NoError(t, l.Close())
	requireSame(t, r, []string{"deferred", "next"})
	require.Empty(t, eventsOf[Damaged](r))
}

// A refused append may leave a frame behind, which a crash would recover under its number.
func TestNothingIsDeferredAfterARollback(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{})
	r.failOnce("write", segmentSuffix, 0, syscall.ENOSPC)
	_, err := l.Append([]byte("refused"))
	require.ErrorIs(t, err, syscall.ENOSPC)
	require.False(t, l.Defer(1, []byte("early")))
	_, err = l.Append([]byte("one"))
	require.NoError(t, err)
	require.True(t, l.Defer(2, []byte("two")))
	require.NoError(t, l.Close())
}

func TestDroppedRecordKeepsItsOrigin(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{})
	r.setHook(func(o op) (int, error) {
		if o.kind == "write" && strings.HasSuffix(o.name, segmentSuffix) {
			return 0, syscall.ENOSPC // in case the test takes longer than deferFor
		}
		return 0, nil
	})
	require.True(t, l.Defer(1, []byte("dropped")))
	dropped := l.Origin(1)
	require.NoError(t, l.Close())

	r.setHook(nil)
	l = r.open(Options{})
	seq, err := l.Append([]byte("other"))
	require.NoError(t, err)
	require.EqualValues(t, 1, seq)
	require.NotEqual(t, dropped, l.Origin(seq))
	require.NoError(t, l.Close())
}

func TestSyncOfADeferredRecordReportsTheLatch(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{})
	r.failOnce("sync", segmentSuffix, 0, syscall.EIO)
	require.True(t, l.Defer(1, []byte("one")))
	require.ErrorAs(t, l.Sync(2), new(*FailedError))
	require.False(t, l.Defer(2, []byte("two")))
	l.Close()
}
