package main

import (
	"errors"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testsize"
	"narad/sim/crash"
)

// A small sample of "make crash", which lets mutants name it.
func TestServerSurvivesPowerLoss(t *testing.T) {
	testsize.Require(t, testsize.Long) // it builds the server
	bin := t.TempDir()
	out, err := exec.Command("go", "build", "-o", bin, ".", "narad/cmd/narad").CombinedOutput()
	require.NoError(t, err, "%s", out)
	r, err := crash.Run(t.Context(), crash.Config{
		Origin: bin, Workload: "./serve load ./narad", Check: "./serve verify ./narad",
		MaxStates: testsize.Pick(0, 0, 30, 5000), MaxFailures: 1,
		Budget: time.Hour, CheckTimeout: 2 * timeout, WorkloadTimeout: 5 * timeout,
	})
	if errors.Is(err, crash.ErrNoFUSE) {
		t.Skip("this machine mounts no FUSE file system:", err)
	}
	require.NoError(t, err)
	for i, f := range r.Failures {
		t.Error(f.Summary)
		f.Write(os.Stdout, i+1)
	}
}
