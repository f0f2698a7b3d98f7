package wal

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/record"
	"narad/sim/disk"
)

// fill appends n records and returns the origins of all records in the log.
func fill(t *testing.T, l *Log, n int) (all []record.Origin) {
	for range n {
		_, err := l.Append([]byte("x"))
		require.NoError(t, err)
	}
	for seq := uint64(1); seq < l.Next(); seq++ {
		all = append(all, l.Origin(seq))
	}
	return all
}

// a record's origin is stable across restarts and unique, both across logs and after this log
// is restored from an older copy and reuses sequence numbers.
func TestOrigins(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{})
	first := fill(t, l, 3)
	require.NoError(t, l.Close())
	older := r.contents()
	l = r.open(Options{})
	second := fill(t, l, 2)
	require.Equal(t, first, second[:3])
	require.NotEqual(t, first[2].Log, second[3].Log)
	require.Equal(t, first[0].Source(), second[4].Source())
	require.NoError(t, l.Close())

	for range 3 { // without new records
		l = r.open(Options{})
		require.Equal(t, second, fill(t, l, 0))
		require.NoError(t, l.Close())
	}

	files := map[string][]byte{}
	for name, b := range older {
		files[name] = []byte(b)
	}
	copied := writeLog(t, files)
	l = copied.open(Options{})
	again := fill(t, l, 2)
	require.Equal(t, first, again[:3])
	require.NotContains(t, second, again[3])
	require.NotContains(t, second, again[4])
	require.NoError(t, l.Close())
}

// a record keeps its origin if the process dies with an unsynced checkpoint and power is lost
// during the next Open, which can roll back the checkpoint but keep the new names file.
func TestOriginsAfterCrashWhileOpening(t *testing.T) {
	for _, personality := range []disk.Personality{disk.Adversarial, disk.Ordered} {
		d := disk.New(personality)
		r := newDiskRig(t, d)
		o := Options{CheckpointSync: time.Hour}
		for range 3 {
			l := r.open(o)
			fill(t, l, 1)
			require.NoError(t, l.Close())
		}
		l := r.open(o)
		want := fill(t, l, 1)
		require.NoError(t, l.SetCheckpoint(l.Next()))
		killed := d.Clone()
		killed.ProcessCrash()
		require.NoError(t, l.Close())

		wentBack := 0
		next := newDiskRig(t, killed)
		next.hooks.after = func(op) {
			for image := range tally.Crashes(killed, 0) {
				l, err := newDiskRig(inHook{t}, image).tryOpen(o)
				require.NoError(inHook{t}, err)
				stored, _ := l.Checkpoint()
				for seq := stored; seq < l.Next(); seq++ {
					require.Equal(inHook{t}, want[seq-1], l.Origin(seq), "record %d", seq)
					wentBack++
				}
				require.NoError(inHook{t}, l.Close())
			}
		}
		require.NoError(t, next.open(o).Close())
		require.Positive(t, wentBack)
	}
}

// Names are dropped once the segments holding their records are removed.
func TestNamesAreForgotten(t *testing.T) {
	r := newRig(t)
	for range 5 {
		l := r.open(Options{SegmentBytes: 1, CheckpointSync: atOnce})
		fill(t, l, 1)
		require.NoError(t, l.SetCheckpoint(l.Next()))
		awaitRemovals(t, l)
		require.LessOrEqual(t, len(l.names), 2)
		require.NoError(t, l.Close())
	}
}

// A corrupt names file loses the names but no records.
func TestNamesAreDamaged(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{})
	before := fill(t, l, 3)
	require.NoError(t, l.Close())
	files := map[string][]byte{}
	for name, b := range r.contents() {
		files[name] = []byte(b)
	}
	files[NamesFile][20] ^= 1
	damaged := writeLog(t, files)
	l = damaged.open(Options{})
	lost := eventsOf[NamesLost](damaged)
	require.Len(t, lost, 1)
	require.ErrorIs(t, lost[0].Err, record.ErrChecksum)
	after := fill(t, l, 0)
	require.Len(t, after, 3)
	require.NotEqual(t, before, after)
	require.NoError(t, l.Close())
}

func TestNamesFileIsTooLarge(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.open(Options{}).Close())
	require.NoError(t, os.Truncate(filepath.Join(r.path, NamesFile), maxNamesSize+1))
	require.NoError(t, r.open(Options{}).Close())
	require.Len(t, eventsOf[NamesLost](r), 1)
}
