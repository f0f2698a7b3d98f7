package ledger

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/inflight"
	"narad/sim/disk"
)

// verify reads the journal in dir and every entry that it still needs from its runs. Errors are as
// for Read.
func verify(dir vfs.Dir, identity uint64) (Report, error) {
	s, report, err := Read(dir, identity)
	if err != nil {
		return report, err
	}
	for _, err := range s.All(dir) {
		if err != nil {
			return report, err
		}
	}
	return report, nil
}

// A power loss during a quarantine leaves the whole ledger or none, and one after it leaves none.
func TestQuarantineSurvivesCrashes(t *testing.T) {
	d, probing := disk.New(disk.Adversarial), false
	someHaveLedger := func() (found bool) {
		for image := range d.Crashes(64) {
			dir, err := disk.FS(image).OpenRoot("p", false)
			require.NoError(t, err)
			report, err := verify(dir, identity)
			require.NoError(t, err)
			found = found || report.Found
		}
		return found
	}
	dir, err := disk.FS(d, func(disk.Op) error {
		if probing {
			someHaveLedger()
		}
		return nil
	}).OpenRoot("p", true)
	require.NoError(t, err)
	s := State{Mark: 2}
	for i := range s.Mark {
		run, err := writeRun(dir, &Spill{ID: uint64(i), Entries: []Entry{{Offset: i}}})
		require.NoError(t, err)
		s.Runs = append(s.Runs, run)
	}
	require.NoError(t, (&Journal{Identity: identity}).Checkpoint(dir, s))
	require.True(t, someHaveLedger())
	probing = true
	require.NoError(t, Quarantine(dir))
	require.False(t, someHaveLedger())
	for _, run := range s.Runs {
		_, err = dir.Stat(run.Name() + QuarantineSuffix)
		require.NoError(t, err)
	}
}

// Acks inherited from a plain partition are not waiting, even before the intake has passed them.
func TestStatsExcludeInheritedAcks(t *testing.T) {
	l := New(Options{}, State{}, inflight.State{Committed: 0, Ahead: []int64{2, 3}})
	require.EqualValues(t, 2, l.Stats(5).Waiting)
}
