package main

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/cmd/internal/login"
)

func TestFlagWithOneValueIsRefusedTwice(t *testing.T) {
	r := newRecorder(t, always(200, `{}`))
	for line, flag := range map[string]string{
		"message rm jobs --id a --id b --yes":           "id",
		"topic edit jobs --weights a=2 --weights=b=3":   "weights",
		"topic edit jobs --expire --expire=false":       "expire",
		"-u ann topic ls --user bob":                    "user",
		"topic add jobs --retention 1h --retention 1h":  "retention",
		"work jobs --workers 1 --workers 2 -- true -x1": "workers",
	} {
		got := narad("", append([]string{"-s", r.url}, strings.Fields(line)...)...)
		require.Equal(t, exitUsage, got.status, line)
		require.Contains(t, got.stderr, "--"+flag+" is given twice", line)
	}
	for _, line := range []string{
		"user grant ann --replace --replace --grant produce:a --grant consume:b",
		"work jobs --workers 0 -- true --workers 1", // the second is the job's
	} {
		got := narad("", append([]string{"-s", r.url}, strings.Fields(line)...)...)
		require.NotContains(t, got.stderr, "twice", line)
	}
}

func TestContextsAddedAtOnceAreAllSaved(t *testing.T) {
	t.Setenv(login.EnvConfigDir, t.TempDir())
	const count = 16
	var adding sync.WaitGroup
	for i := range count {
		adding.Go(func() {
			assert.Zero(t, narad("", "ctx", "add", fmt.Sprint("server-", i), "-s", "http://127.0.0.1:1").status)
		})
	}
	adding.Wait()
	require.Equal(t, count, strings.Count(narad("", "ctx", "ls").stdout, "server-"))
}
