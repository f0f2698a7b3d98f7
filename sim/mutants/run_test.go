package mutants

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

// A usage error and a panic both exit with status 2 and no report, but only the panic is a catch.
func TestUsageErrorIsNoCatch(t *testing.T) {
	const variable = "NARAD_FAKE_SIMULATOR"
	switch os.Getenv(variable) {
	case "usage":
		fmt.Fprintln(os.Stderr, "unknown profile")
		os.Exit(2)
	case "panic":
		panic("broken invariant")
	}
	simulate := func(behavior string) (o Outcome, err error) {
		sim := exec.Command(os.Args[0], "-test.run=^TestUsageErrorIsNoCatch$")
		sim.Env = append(os.Environ(), variable+"="+behavior)
		err = o.simulate(Mutant{}, sim)
		return o, err
	}

	o, err := simulate("usage")
	require.ErrorContains(t, err, "unknown profile")
	require.False(t, o.Caught)

	o, err = simulate("panic")
	require.NoError(t, err)
	require.True(t, o.Caught)
}
