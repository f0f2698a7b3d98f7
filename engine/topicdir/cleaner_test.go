package topicdir

import (
	"io/fs"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/sim/disk"
)

const stale = "t.stale-" + string(oldID)

func TestCleanerSparesTheNamesOfTopics(t *testing.T) {
	f := newFixture(t, owned(stale, newID), owned("u", oldID))
	f.create(stale, newID)
	f.undecided = "u"
	require.NoError(t, f.tryRemove(stale))
	require.NoError(t, f.tryTidy("u"))
	require.True(t, f.has(stale+"/"+IncarnationFile))
	require.True(t, f.has("u"))
}

// A new topic may move a stale directory out of its way while the cleaner empties it.
func TestStaleDirectoryIsRenamedDuringItsRemoval(t *testing.T) {
	for _, replaced := range []bool{false, true} {
		f := newFixture(t, stale+"/file")
		f.faults["remove "+Path(stale)+"/file"] = func() error {
			require.NoError(t, f.disk.Rename(Path(stale), Path("moved")))
			if replaced {
				f.add(stale + "/")
			}
			return nil
		}
		require.NoError(t, f.tryRemove(stale))
		require.Equal(t, replaced, f.has(stale))
	}
}

// An empty lost+found is removed. Any other fails the job, which is reported from the second time.
func TestStaleDirectoryWithLostAndFound(t *testing.T) {
	f := newFixture(t, stale+"/lost+found/file")
	f.RemoveLater(stale)
	for attempt := range 2 {
		f.clean()
		require.Len(t, f.events, attempt)
		f.cleaner.retryAt = 0
	}
	require.ErrorIs(t, f.events[0].(event.TidyFailed).Err, fs.ErrExist)
	require.NoError(t, f.disk.Remove(Path(stale)+"/lost+found/file"))
	f.clean()
	require.False(t, f.has(stale))
}

// A topic may be named like a stale directory. If its creation is undecided, the directory is its.
func TestCleanerSparesAnUndecidedTopic(t *testing.T) {
	f := newFixture(t, owned(stale, newID))
	f.undecided = stale
	require.NoError(t, f.tryRemove(stale))
	require.True(t, f.has(stale+"/"+IncarnationFile))
}

// A removal that failed may have taken effect (vfs D6). The retry must still make it durable before
// it removes the owner, or a crash could bring back messages without one.
func TestOwnerOutlastsAFailedRemoval(t *testing.T) {
	f := newFixture(t, owned(stale, oldID), stale+"/p00000/")
	partition := Path(stale) + "/p00000"
	f.faults["remove "+partition] = func() error {
		require.NoError(t, f.disk.Remove(partition))
		return syscall.EIO
	}
	require.ErrorIs(t, f.tryRemove(stale), syscall.EIO)

	syncedWithOwner := false
	f.faults["sync "+Path(stale)] = func() error {
		syncedWithOwner = f.has(stale + "/" + IncarnationFile)
		return nil
	}
	require.NoError(t, f.tryRemove(stale))
	require.True(t, syncedWithOwner)
}

// Wherever a shutdown interrupts a removal, it stops at once and does not report the job as done.
func TestShutdownDuringARemoval(t *testing.T) {
	for step := 1; step <= 6; step++ {
		f := newFixture(t, owned(stale, oldID), stale+"/p00000/a", stale+"/p00000/b")
		f.add(stale + "/p00001/a")
		left := step
		f.hook = func(op disk.Op) error {
			if op.Kind == disk.OpRemove {
				if left--; left == 0 {
					f.Stop()
				}
			}
			return nil
		}
		f.RemoveLater(stale)
		f.clean()
		require.Zero(t, left, "step %d", step)
		require.Empty(t, f.events)
	}
}

// A failure is reported at once, and retried unless only an operator can help.
func TestFailedRemovalIsReported(t *testing.T) {
	for cause, retried := range map[error]bool{syscall.EIO: true, syscall.EBUSY: false} {
		f := newFixture(t, stale+"/p00000/")
		f.fail("remove "+Path(stale)+"/p00000", cause)
		f.RemoveLater(stale)
		f.clean()
		require.Equal(t, []event.Event{event.TidyFailed{Name: stale, Err: cause}}, f.events)
		_, queued := f.cleaner.next()
		require.Equal(t, retried, queued)
	}
}
