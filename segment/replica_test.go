package segment

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/disk"
)

// A replica with a full disk relies on this to free space.
func TestRemoveBelowWithoutRoomForANewSegment(t *testing.T) {
	dir, h := realDir(t)
	l := open(t, dir, Options{})
	commit(t, l, 0, rec(0, 10))
	require.NoError(t, l.Seal())
	commit(t, l, 1, rec(1, 10))

	h.before = failOn("create")
	_, err := l.RemoveBelow(2)
	require.ErrorIs(t, err, errDisk)
	require.EqualValues(t, 1, l.Oldest())

	h.before = nil
	_, err = l.RemoveBelow(2)
	require.NoError(t, err)
	require.EqualValues(t, 2, l.Oldest())
}

// Without them it would count as damaged, and perhaps all three replicas at once.
func TestReplicaKeepsItsBoundsOnAFullDisk(t *testing.T) {
	dir, h := realDir(t)
	l := open(t, dir, Options{Replica: true})
	commit(t, l, 0, rec(0, 10))
	require.NoError(t, l.Seal())
	commit(t, l, 1, rec(1, 10))

	h.before = failOn("write")
	_, err := l.RemoveBelow(1)
	require.ErrorIs(t, err, errDisk)
	l.Close()
	h.before = nil
	l = open(t, dir, Options{Replica: true, RequireBounds: true})
	_, err = l.RemoveBelow(1)
	require.NoError(t, err)
	require.Equal(t, []int64{1}, logFiles(t, dir))
}

// A bounds file that could not be created with its segment has no durable name yet.
func TestLateBoundsFileIsNamedDurably(t *testing.T) {
	for name, use := range map[string]func(*Log) error{
		"sync": (*Log).SyncBounds,
		"removal": func(l *Log) error {
			_, err := l.RemoveBelow(1)
			return err
		},
	} {
		l := newUnsharedLog(t, Options{SegmentBytes: 100})
		l.hook.before = func(c call) error {
			if c.name == BoundsFile {
				return errDisk
			}
			return nil
		}
		commit(t, l.log, 0, rec(0, 200))
		commit(t, l.log, 1, rec(1, 200))
		l.hook.before = failOn("create")
		require.ErrorIs(t, l.log.SyncBounds(), errDisk)
		l.hook.before = failOn("syncdir")
		l.hook.reset()
		require.ErrorIs(t, use(l.log), errDisk)
		require.Zero(t, l.hook.count("remove"))
		l.hook.before = nil
		l.hook.reset()
		require.NoError(t, use(l.log))
		ops := append(l.hook.ops(), "")
		require.Equal(t, "syncdir .", ops[slices.Index(ops, "sync "+BoundsFile)+1], "%s: %q", name, ops)
	}
}

func TestRemoveBelowOfNothing(t *testing.T) {
	dir, _ := memDir(t)
	removed, err := open(t, dir, Options{}).RemoveBelow(5)
	require.NoError(t, err)
	require.Zero(t, removed)
}

// A replica has the offsets and commit times that it is given, however often it is given them.
func TestCommitAt(t *testing.T) {
	dir, _ := memDir(t)
	l := open(t, dir, Options{Replica: true})
	require.Equal(t, Extent{}, l.Extent())
	require.Zero(t, l.OldestEnd())
	require.ErrorIs(t, l.CommitAt(1, stamped(1, 1)), ErrHole)
	for _, n := range []int{2, 1, 4} {
		require.NoError(t, l.CommitAt(0, stamped(0, n)))
	}
	require.EqualValues(t, 4, l.HighWatermark())
	require.EqualValues(t, 10, l.Extent().FirstMs)
	l = reopen(t, l, dir, Options{Replica: true})
	require.Zero(t, l.Extent().FirstMs, "it has not been read")
	for i, want := range stamped(0, 4) {
		got, err := l.Read(int64(i))
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}

// What StartAt and SyncBounds have done survives any power loss, unless they report an error.
func TestStartAtAndSyncBoundsAreDurable(t *testing.T) {
	for n, failed := 0, true; failed; n++ {
		d := disk.New(disk.Adversarial)
		dir, h := onDisk(t, d)
		failures := failNthCall(h, n)
		err := StartAt(dir, 5)
		if failed = *failures > 0; failed {
			require.ErrorIs(t, err, errDisk)
			continue
		}
		require.NoError(t, err)
		h.before = nil
		requireEnd := func(o Options, end int64) {
			for image := range tally.Crashes(d, 0) {
				dir, _ := onDisk(t, image)
				require.Equal(t, end, open(t, dir, o).HighWatermark())
			}
		}
		requireEnd(Options{}, 5)
		l := open(t, dir, Options{Replica: true})
		require.NoError(t, l.CommitAt(5, stamped(5, 1)))
		require.NoError(t, l.SyncBounds())
		requireEnd(Options{RequireBounds: true}, 6)
	}
}

// G11: a former leader finds the records that another one has stored since, also among those that
// it had searched for.
func TestFindAfterCommitAt(t *testing.T) {
	dir, _ := memDir(t)
	l := open(t, dir, Options{Replica: true})
	require.NoError(t, l.CommitAt(0, []Record{placed(1, 1), placed(1, 3)}))
	_, err := l.Find([]Record{placed(1, 1)})
	require.NoError(t, err)
	require.NoError(t, l.CommitAt(2, []Record{placed(1, 2)}))
	had, err := l.Find([]Record{placed(1, 2)})
	require.NoError(t, err)
	require.Equal(t, []Stored{{placed(1, 2).Origin, 2}}, had)
}
