package main

import (
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDevNodesStartedTogetherShareOneSecret(t *testing.T) {
	for range 5 {
		r := devRun{dir: filepath.Join(t.TempDir(), "cluster")}
		var secrets [devMaxNodes]string
		var errs [devMaxNodes]error
		var wg sync.WaitGroup
		for i := range secrets {
			wg.Go(func() { secrets[i], errs[i] = r.secret() })
		}
		wg.Wait()
		for i := range secrets {
			require.NoError(t, errs[i])
			require.NotEmpty(t, secrets[i])
			require.Equal(t, secrets[0], secrets[i])
		}
		files, err := os.ReadDir(r.dir)
		require.NoError(t, err)
		require.Len(t, files, 1, "a temporary file was left behind")
	}
}
