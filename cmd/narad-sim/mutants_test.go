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
	require.NoError(t, discardFalseCatch(mutants.Mutant{Profile: "cluster"}, &o, run))
	require.True(t, o.Caught)

	require.ErrorContains(t, discardFalseCatch(mutants.Mutant{}, &o, run), "without the patch")
	require.False(t, o.Caught)
}
