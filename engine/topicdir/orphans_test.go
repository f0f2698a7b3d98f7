package topicdir

import (
	"io/fs"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/env"
	"narad/internal/record"
	"narad/sim"
	"narad/sim/disk"
	"narad/wal"
)

// One failed read of the WAL must not quarantine a directory. After two, any incarnation may have
// messages.
func TestAddressedInRereadsTheWAL(t *testing.T) {
	const sent, other = "0000000000000001", "0000000000000002"
	for failures := range 3 {
		w := sim.New(sim.Options{Seed: 1})
		m := w.Machine("m", sim.MachineConfig{})
		m.Boot(func(e *env.Env) {
			dir, err := e.FS().OpenRoot("wal", true)
			require.NoError(t, err)
			log, err := wal.Open(e, dir, wal.Options{})
			require.NoError(t, err)
			defer log.Close()
			_, err = log.Append(record.AppendProduce(nil, record.Produce{Topic: "t", Incarnation: sent}))
			require.NoError(t, err)

			for range failures {
				m.AimFault(sim.FailEIO, sim.OpRead, func(path string) bool {
					return strings.HasSuffix(path, ".wal")
				})
			}
			addressed := AddressedIn(log)
			assert.True(t, addressed(sent), "%d failures", failures)
			assert.Equal(t, failures == 2, addressed(other), "%d failures", failures)
			assert.Zero(t, m.Armed())
		})
		require.NoError(t, w.Run(time.Minute))
	}
}

// T2
func TestWhichOrphansAreKept(t *testing.T) {
	const kept = "t.kept-" + string(oldID)
	for _, c := range []struct {
		dir   string
		paths []string
		kept  bool
	}{
		{"t", []string{owned("t", oldID), "t/p00000/log"}, false},
		{kept, []string{owned(kept, oldID), kept + "/p00000/log"}, false},
		{kept, []string{kept + "/p00000/log"}, true}, // a name is no proof
		{"t", []string{owned("t", newID), "t/p00000/log"}, true},
		{"t", []string{owned("t", newID), "t/p00000/"}, false}, // its creation was interrupted
		{"t", []string{"t/p00000/log", "t/removal-0"}, true},
		{"t", []string{"t/removal-0"}, false}, // from an older build
		{"t", []string{"t/p00000/log", "t/0"}, true},
		{"t", []string{"t/notes.txt"}, true},
		{"t", []string{"t/notes.used", "t/p20240101.used-cars.csv"}, true},
		{"t", []string{"t/removal-notes.txt", "t/incarnations.txt"}, true},
		{"t", []string{"t/" + UsedName(0)}, false}, // a removal was interrupted
		{"t", []string{"t/lost+found/"}, false},
	} {
		f := newFixture(t, c.paths...)
		f.bury(oldID)
		require.NoError(t, f.Tidy(c.dir, NoneAddressed))
		require.Equal(t, c.kept, len(f.Quarantined()) == 1, "%v", c.paths)
	}
}

// A retry does not find the old name, but the operator must be told.
func TestQuarantineWhoseRenameFailsLate(t *testing.T) {
	f := newFixture(t, owned("t", oldID), "t/p00000/log")
	f.fail("rename topics/t", syscall.EIO)
	require.ErrorIs(t, f.Tidy("t", NoneAddressed), syscall.EIO)
	require.Empty(t, f.events, "this one had no effect")

	f.faults["rename topics/t"] = func() error {
		f.hook = func(disk.Op) error { return syscall.EIO } // nor can the outcome be checked
		require.NoError(t, f.disk.Rename(Path("t"), Path("t"+string(QuarantineMark)+string(oldID))))
		return syscall.EIO
	}
	require.ErrorIs(t, f.Tidy("t", NoneAddressed), syscall.EIO)
	f.hook = nil
	require.NoError(t, f.Tidy("t", NoneAddressed))
	require.Len(t, f.Quarantined(), 1)
}

// T1: a directory that cannot be renamed is emptied, and removed if that is possible.
func TestEmptyInPlace(t *testing.T) {
	for extra, stays := range map[string]bool{"t/file": false, "t/lost+found/file": true} {
		f := newFixture(t, owned("t", oldID), "t/p00000/log", extra)
		f.fail("rename topics/t", syscall.EXDEV)
		require.NoError(t, f.MarkStale("t", oldID))
		require.False(t, f.has("t/p00000"))
		require.Equal(t, stays, f.has("t"))
		require.Equal(t, []event.Event{event.StaleRemoved{Stale: "t"}}, f.events)
	}
}

// The caller holds up all changes, so it must not wait for a writer that never stops.
func TestEmptyInPlaceGivesUp(t *testing.T) {
	f := newFixture(t, owned("t", oldID), "t/p00000/")
	f.mount("t")
	attempts := 0
	f.faults["remove topics/t/p00000"] = func() error {
		attempts++
		require.Less(t, attempts, 100)
		return fs.ErrExist
	}
	require.ErrorIs(t, f.MarkStale("t", oldID), fs.ErrExist)
}

// Messages that a shutdown leaves behind keep their owner.
func TestEmptyInPlaceDuringShutdown(t *testing.T) {
	f := newFixture(t, owned("t", oldID), "t/p00000/log")
	f.mount("t")
	f.Start()
	f.Stop()
	require.ErrorIs(t, f.MarkStale("t", oldID), ErrClosed)
	require.True(t, f.has("t/"+IncarnationFile))
}

// T2: a directory's name says something about it only if it has the incarnation in its file.
func TestNamesOfAnotherIncarnation(t *testing.T) {
	for _, name := range []string{stale, "t.kept-" + string(oldID)} {
		f := newFixture(t, owned(name, newID), name+"/p00000/log")
		require.NoError(t, f.Clear(NoneAddressed))
		require.Len(t, f.Quarantined(), 1, name)
	}

	f := newFixture(t, owned("t", oldID), "t/p00000/log", owned(stale, oldID))
	require.NoError(t, f.MarkStale("t", oldID))
	require.NoError(t, f.Clear(NoneAddressed))
	require.Empty(t, f.Quarantined(), "the stale name was taken")
}

// T2: an orphan that cannot be examined at startup keeps the messages that were on their way then.
func TestOrphanWithoutPermission(t *testing.T) {
	f := newFixture(t, owned("t", oldID))
	f.fail("open topics/t", fs.ErrPermission)
	require.NoError(t, f.Clear(allAddressed))
	_, retried := f.cleaner.next()
	require.False(t, retried)
	require.Error(t, f.Tidy("t", NoneAddressed))
	clear(f.faults)
	require.NoError(t, f.Tidy("t", NoneAddressed))
	require.Len(t, f.Quarantined(), 1)
}
