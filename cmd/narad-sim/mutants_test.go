package main

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/mutants"
	"narad/sim/workload"
)

func TestSeedThatFailsAnywayIsNoCatch(t *testing.T) {
	run := func(o workload.Options) (r workload.Result) {
		if o.Seed == 641 && o.Profile == workload.NodeProfile {
			r.Err = errors.New("over budget")
		}
		return r
	}

	o := mutants.Outcome{Caught: true, Seed: 641, Seeds: 641}
	c := control{run: run}
	require.NoError(t, c.passes(mutants.Mutant{Profile: "cluster"}, o))
	require.ErrorContains(t, c.passes(mutants.Mutant{}, o), "without the patch")

	crash := mutants.Outcome{Caught: true, CPUSeconds: 3600}
	require.ErrorContains(t, c.passes(mutants.Mutant{}, crash), "seed 641")
}

func TestTestThatFailsAnywayIsNoCatch(t *testing.T) {
	runs, broken := 0, errors.New("broken")
	c := control{tested: map[string]error{}, test: func(mutants.Mutant) error { runs++; return broken }}
	for range 2 {
		require.ErrorIs(t, c.passes(mutants.Mutant{Tests: []string{"TestX"}}, mutants.Outcome{}), broken)
	}
	require.Equal(t, 1, runs)
}
