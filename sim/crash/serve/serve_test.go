package main

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
	"narad/sim/crash"
)

func TestMain(m *testing.M) { testcluster.Main(m) }

// A small sample of "make crash", which lets mutants name it.
func TestServerSurvivesPowerLoss(t *testing.T) {
	testsize.Require(t, testsize.Long) // it builds the server
	bin := t.TempDir()
	out, err := exec.Command("go", "build", "-o", bin, ".").CombinedOutput()
	require.NoError(t, err, "%s", out)
	narad, err := testcluster.Binary()
	require.NoError(t, err)
	require.NoError(t, os.Symlink(narad, filepath.Join(bin, "narad")))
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

func TestVerifyReportsALostTopic(t *testing.T) {
	empty := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte("null"))
	}))
	defer empty.Close()
	c, err := client.New(empty.URL, client.Options{Attempts: 1})
	require.NoError(t, err)

	f := facts{created: {"topic/t"}}
	require.EqualError(t, f.verify(t.Context(), c), "topic/t was created, but does not exist")
	f[deleting] = []string{"topic/t"}
	require.NoError(t, f.verify(t.Context(), c))
}
