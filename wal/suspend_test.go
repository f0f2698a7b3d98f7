package wal

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSuspendAndResume(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{SegmentBytes: 500})
	var want []string
	for i := range 10 {
		want = append(want, strings.Repeat("x", 100+i))
		_, err := l.Append([]byte(want[i]))
		require.NoError(t, err)
		require.NoError(t, l.SetCheckpoint(uint64(1+i/2)))
		suspended, err := l.Suspend()
		require.NoError(t, err)
		l, err = suspended.Resume(r.dir())
		require.NoError(t, err)
	}
	require.Len(t, eventsOf[Recovered](r), 1)
	for range 2 {
		from, _ := l.Checkpoint()
		got, _ := readAll(t, l, from)
		require.Equal(t, want[4:], got)
		require.NoError(t, l.Close())
		l = r.open(Options{})
	}
	require.NoError(t, l.Close())
}

func TestResumeRejectsAChangedSegment(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{})
	_, err := l.Append([]byte("x"))
	require.NoError(t, err)
	suspended, err := l.Suspend()
	require.NoError(t, err)
	require.NoError(t, os.Truncate(filepath.Join(r.path, segmentName(1)), 0))
	_, err = suspended.Resume(r.dir())
	require.ErrorIs(t, err, errChanged)
}
