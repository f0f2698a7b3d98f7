package group

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/sim/disk"
	"narad/wal"
)

// G11: a recovery resets every log, but each replica first saves what it had not applied.
func TestRecoveryKeepsUnappliedEntries(t *testing.T) {
	script(t, func(r *rig) {
		survivor, loser := r.followers()
		r.commit(3)
		r.e.Sleep(tick) // too short for a sync of the state machine to reach the WAL
		survivor.PowerLoss()
		loser.PowerLoss()
		r.strand()
		r.awaitBoot()
		r.e.Sleep(electionTimeout)
		r.refound(survivor)
		r.verify()
		for _, m := range []*member{survivor, loser} {
			kept := countKeptEntries(t, m.Disk().Durable())
			r.check(kept >= 3, "%s has kept %d entries", m.Name(), kept)
		}
	})
}

func countKeptEntries(t *testing.T, d *disk.Disk) (count int) {
	dir, err := disk.FS(d).OpenRoot("data", false)
	require.NoError(t, err)
	defer dir.Close()
	files, err := dir.List()
	require.NoError(t, err)
	for _, f := range files {
		if !IsKeptEntries(f.Name) {
			continue
		}
		b, err := vfs.ReadFile(dir, f.Name, f.Size)
		require.NoError(t, err)
		lost, err := wal.ScanLost(b, func([]byte) error {
			count++
			return nil
		})
		require.NoError(t, err)
		require.Zero(t, lost)
	}
	return count
}
