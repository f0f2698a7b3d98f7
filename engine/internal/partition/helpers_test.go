package partition_test

import (
	"bytes"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	. "narad/engine"
	"narad/engine/internal/partition"
	"narad/env"
)

// These tests drive a whole engine, and look into its partitions through export_test.go.

//go:generate sh copylab.sh

type core = Internals

func sharedOf(e *core) *partition.Shared { return Private.Shared(e) }
func envOf(e *core) *env.Env             { return sharedOf(e).Env() }
func hostOf(e *core) partition.Host      { return sharedOf(e).Host() }

func TestLabIsCurrent(t *testing.T) {
	for _, name := range []string{"lab_test.go", "cluster_lab_test.go"} {
		original, err := os.ReadFile("../../" + name)
		require.NoError(t, err)
		copied, err := os.ReadFile(name)
		require.NoError(t, err)
		code := bytes.TrimPrefix(original, []byte("package engine\n"))
		require.True(t, bytes.HasSuffix(copied, code), `%s is stale; run "go generate ./engine/..."`, name)
	}
}
