package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const onlyHeads = "TOPIC  PARTS  RETENTION  VISIBILITY\n"

// bench creates a topic, with the given name or a random one, and deletes it afterwards.
func TestBench(t *testing.T) {
	s := served(t)
	for _, args := range []string{"--batch=1", "--batch=30", "mine --partitions=4"} {
		r := narad("", append([]string{s, "bench", "--count=200", "--size=64", "--workers=4", "--consume"}, strings.Fields(args)...)...)
		require.Equal(t, 0, r.status, r.stderr)
		require.Regexp(t, `^produce: 200 messages of 64 bytes in \S+: \d+ msg/s, \S+ MiB/s; request p50 \S+, p95 \S+, p99 \S+, max \S+\n`+
			`consume and ack: 200 messages of 64 bytes in `, r.stdout)
		require.Equal(t, onlyHeads, narad("", s, "topic", "ls").stdout)
	}
	require.Equal(t, 1, narad("", s, "bench", "not/a name", "--count=5").status)
}

// bench rejects an existing topic.
func TestBenchRejectsExistingTopic(t *testing.T) {
	s := served(t)
	require.Equal(t, 0, narad("", s, "topic", "add", "orders").status)
	require.Equal(t, 0, narad("", s, "pub", "orders", "precious").status)
	r := narad("", s, "bench", "orders", "--count=5", "--consume")
	require.Equal(t, 1, r.status)
	require.Contains(t, r.stderr, "topic orders already exists and may be in use")
	require.Equal(t, "precious\n", narad("", s, "sub", "orders", "--count=1", "--raw").stdout)
}

// bench exits on an interrupt or a closed output pipe, and deletes its topic either way.
func TestBenchCleansUpWhenInterrupted(t *testing.T) {
	s := served(t)
	path := buildBinary(t)

	cmd := exec.Command(path, s, "bench", "--count=1000000000")
	require.NoError(t, cmd.Start())
	require.Eventually(t, func() bool { return narad("", s, "topic", "ls").stdout != onlyHeads }, waitTimeout, pollEvery)
	require.NoError(t, cmd.Process.Signal(os.Interrupt))
	require.Error(t, cmd.Wait())
	require.Equal(t, exitFailed, cmd.ProcessState.ExitCode())
	require.Equal(t, onlyHeads, narad("", s, "topic", "ls").stdout)

	cmd = exec.Command(path, s, "bench", "--count=20", "--consume")
	cmd.Stdout = closedPipe(t)
	require.Error(t, cmd.Run())
	require.Equal(t, exitPipe, cmd.ProcessState.ExitCode())
	require.Equal(t, onlyHeads, narad("", s, "topic", "ls").stdout)
}
