package main

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/campaign"
	"narad/sim/workload"
)

func TestResumeSkipsPassedSeeds(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	c := campaign.Campaign{Profile: workload.ErasuresProfile, First: 1, Seeds: 4}
	j, err := openJournal(path, c)
	require.NoError(t, err)
	j.record(workload.Result{Seed: 1})
	j.record(workload.Result{Seed: 2, Err: errors.New("lost")})
	j.record(workload.Result{Seed: 3, Diverged: true})
	_, err = j.file.WriteString("4") // a torn line
	require.NoError(t, err)
	j.close()

	for _, left := range []int{3, 0} {
		j, err = openJournal(path, c)
		require.NoError(t, err)
		c.Passed = j.passed
		s := c.Run(j.record)
		j.close()
		require.Equal(t, left, s.Seeds)
		require.Equal(t, 4, s.Seeds+c.Earlier())
	}

	c.Twice = true
	_, err = openJournal(path, c)
	require.ErrorContains(t, err, "start over")
}
