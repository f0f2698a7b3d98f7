package ledger

import (
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/inflight"
	"narad/sim/disk"
)

// withRun returns a ledger whose messages are the due offsets 0 and 2, in a run in dir. acked are
// the acks that it inherits.
func withRun(t *testing.T, hook disk.Hook, acked ...int64) (l *Ledger, run Run, dir vfs.Dir) {
	dir, err := disk.FS(disk.New(disk.Ordered), hook).OpenRoot("p", true)
	require.NoError(t, err)
	run, err = WriteRun(dir, new(sync.Mutex), &Spill{ID: 1, Entries: []Entry{{}, {Offset: 2}}})
	require.NoError(t, err)
	s := State{Mark: 3, Runs: []Run{run}}
	return New(Options{}, s, inflight.State{Committed: -1, Ahead: acked}), run, dir
}

func noFaults(disk.Op) error { return nil }

// A recall adds its entry only if the run had it, and retention has not removed it meanwhile.
func TestRecall(t *testing.T) {
	for name, c := range map[string]struct{ offset, oldest, available int64 }{
		"found":        {offset: 2, available: 1},
		"not in run":   {offset: 1},
		"just removed": {offset: 0, oldest: 1},
	} {
		l, run, dir := withRun(t, noFaults)
		written, err := WriteRun(dir, new(sync.Mutex), l.BeginRecall(run.ID, c.offset))
		require.NoError(t, err)
		l.DropBelow(c.oldest)
		l.EndSpill(written)
		require.Equal(t, c.available, l.Available(), name)
		require.Nil(t, l.BeginRecall(run.ID, c.offset), "the run was replaced")
	}
}

// A spill may still be reading a run whose messages retention has removed.
func TestRetentionKeepsAMergingRun(t *testing.T) {
	l, run, _ := withRun(t, noFaults)
	l.BeginRecall(run.ID, 2)
	l.DropBelow(3)
	require.True(t, l.Uses(run.ID))
}

// A failed spill does not bring back the messages that retention has removed meanwhile.
func TestRetentionDuringAFailedSpill(t *testing.T) {
	s := State{Mark: MinCapacity + 1}
	for offset := range s.Mark {
		s.Entries = append(s.Entries, Entry{Offset: offset})
	}
	l := New(Options{}, s, inflight.State{Committed: -1})
	require.NotNil(t, l.BeginSpill())
	l.DropBelow(s.Mark)
	l.Checkpoint(0, 0)
	require.False(t, l.IsDrained(s.Mark), "the spill has yet to end")
	l.EndSpill(Run{})
	require.True(t, l.IsDrained(s.Mark))
}

// Retention may overtake a refill, from a run or from the log, while the caller is reading.
func TestObsoleteRefillsAreIgnored(t *testing.T) {
	l, run, _ := withRun(t, noFaults)
	fromLog, _ := l.RefillTo(3)
	l.DropBelow(5)
	l.Load(Refill{Run: run, Limit: 1}, []Entry{{}})
	l.Intake(fromLog, []Arrival{{}})
	require.Zero(t, l.InMemory())
	require.EqualValues(t, 5, l.Mark())
}

// A load that finds only settled entries still has a cursor to journal.
func TestMovedCursorIsAChange(t *testing.T) {
	l, run, _ := withRun(t, noFaults, 0)
	l.Checkpoint(0, 0)
	l.Load(Refill{Run: run, Limit: 1}, []Entry{{}, {Offset: 2}})
	require.Zero(t, l.InMemory())
	require.True(t, l.Changed())
}

// A run that is too short is damaged, but one that cannot be read may be intact.
func TestUnreadableRun(t *testing.T) {
	var failure error
	_, run, dir := withRun(t, func(disk.Op) error { return failure })
	longer := run
	longer.Count++
	_, err := longer.Holds(dir, 1)
	require.ErrorAs(t, err, new(*DamageError))
	require.ErrorContains(t, err, "too short")

	failure = syscall.EIO
	_, err = run.Holds(dir, 1)
	require.ErrorIs(t, err, failure)
}
