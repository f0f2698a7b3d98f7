package wal

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/disk"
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
	require.NoError(t, os.Truncate(filepath.Join(r.path, SegmentName(1)), 0))
	_, err = suspended.Resume(r.dir())
	require.ErrorIs(t, err, errChanged)
}

func TestFailedLogIsNotSuspended(t *testing.T) {
	r := writeLog(t, nil)
	l := r.open(Options{})
	r.failOnce("sync", segmentSuffix, 0, syscall.EIO)
	_, err := l.Append([]byte("x"))
	require.Error(t, err)
	_, err = l.Suspend()
	require.ErrorIs(t, err, errNeedsRecovery)
}

func TestResumeReportsAnUnknownSize(t *testing.T) {
	var failure error
	r := newDiskRig(t, disk.New(disk.Ordered), func(o disk.Op) error {
		if o.Kind == disk.OpSize {
			return failure
		}
		return nil
	})
	l := r.open(Options{})
	fill(t, l, 1)
	suspended, err := l.Suspend()
	require.NoError(t, err)
	failure = syscall.EIO
	_, err = suspended.Resume(r.dir())
	require.ErrorIs(t, err, failure)
}
