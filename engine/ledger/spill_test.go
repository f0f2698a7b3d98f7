package ledger

import (
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/sim/disk"
)

// withRun returns a ledger whose messages are the due offsets 0 and 2, in a run in dir. acked are
// the acks that it inherits.
func withRun(t *testing.T, hook disk.Hook, acked ...int64) (l *Ledger, run Run, dir vfs.Dir) {
	dir, err := disk.FS(disk.New(disk.Ordered), hook).OpenRoot("p", true)
	require.NoError(t, err)
	run, err = writeRun(dir, &Spill{ID: 1, Entries: []Entry{{}, {Offset: 2}}})
	require.NoError(t, err)
	s := State{Mark: 3, Runs: []Run{run}}
	return New(Options{}, s, inflight.State{Committed: -1, Ahead: acked}), run, dir
}

// writeRun writes a spill of one run.
func writeRun(dir vfs.Dir, s *Spill) (Run, error) {
	runs, err := WriteRuns(dir, new(sync.Mutex), s)
	if err != nil {
		return Run{}, err
	}
	return runs[0], nil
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
		written, err := WriteRuns(dir, new(sync.Mutex), l.BeginRecall(run.ID, c.offset))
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
	_, needed := l.NextRefill(3, true)
	require.False(t, needed, "Load would ignore it")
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
	require.NotEqual(t, env.Forever, l.QuietUntil(s.Mark), "the spill has yet to end")
	l.EndSpill(nil)
	require.Equal(t, env.Forever, l.QuietUntil(s.Mark))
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

// A run that is too short or missing is damaged, but one that cannot be read may be intact.
func TestUnreadableRun(t *testing.T) {
	var failure error
	_, run, dir := withRun(t, func(disk.Op) error { return failure })
	longer := run
	longer.Count++
	_, err := longer.Find(dir, []int64{1})
	require.ErrorAs(t, err, new(*DamageError))
	require.ErrorContains(t, err, "too short")
	_, err = ReadRun(dir, Run{ID: 2, Count: 1}, 1)
	require.ErrorAs(t, err, new(*DamageError), "it is missing")

	failure = syscall.EIO
	_, err = run.Find(dir, []int64{1})
	require.ErrorIs(t, err, failure)
}

// A merge keeps every entry of a run that takes several reads, and sorts them among its own.
func TestMergeOfALongRun(t *testing.T) {
	_, _, dir := withRun(t, noFaults)
	const count = 3 * runChunk
	var all []Entry
	var halves [2][]Entry
	for i := range int64(count) {
		all = append(all, Entry{Offset: 10 + i, DueMs: 20 + i})
		halves[i%2] = append(halves[i%2], all[i])
	}
	run, err := writeRun(dir, &Spill{ID: 2, Entries: halves[0]})
	require.NoError(t, err)
	run, err = writeRun(dir, &Spill{ID: 3, Entries: halves[1], Merge: []Run{run}})
	require.NoError(t, err)
	want := Run{ID: 3, Count: count, Low: 10, High: 10 + count, NextMs: 20, LastMs: 19 + count}
	require.Equal(t, want, run)
	entries, err := ReadRun(dir, run, count)
	require.NoError(t, err)
	require.True(t, slices.Equal(all, entries))
}

// A load takes only due entries, and counts those that retention has removed.
func TestLoad(t *testing.T) {
	s := State{Mark: 3, Runs: []Run{{ID: 1, Count: 3, High: 3, LastMs: 1000}}}
	entries := []Entry{{}, {Offset: 1}, {Offset: 2, DueMs: 1000}}
	l := New(Options{Capacity: 64}, s, noAcks)
	l.DropBelow(1)
	l.Checkpoint(0, 0)
	l.DropBelow(1)
	require.False(t, l.Changed(), "retention has removed nothing more")

	r, _ := l.NextRefill(s.Mark, true)
	l.Load(r, entries)
	require.Equal(t, 1, l.InMemory())
	require.EqualValues(t, 1, l.TakeLost())
	require.False(t, l.NeedsCheckpoint())

	l.Advance(1e9)
	r, _ = l.NextRefill(s.Mark, true)
	l.Load(r, entries[2:])
	require.True(t, l.NeedsCheckpoint(), "a batch cannot remove the run (L3)")
}

// L6: the entries of a pending spill still take memory, but no second spill begins.
func TestOneSpillIsPendingAtATime(t *testing.T) {
	l := New(Options{}, State{}, noAcks)
	l.Intake(Refill{}, make([]Arrival, 2*MinCapacity))
	require.NotNil(t, l.BeginSpill())
	require.Equal(t, 2*MinCapacity, l.Demand().Waiting)
	require.Nil(t, l.BeginSpill())
}
