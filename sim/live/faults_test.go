//go:build unix

package live

import (
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/sim/history"
)

// The tests of cmd/narad-sim run Record against real nodes.

func TestParseFault(t *testing.T) {
	for text, want := range map[string]Fault{
		"crash=A=b kill 1":  {[]history.FaultKind{history.Crash}, nil, "A=b kill 1"},
		"stop,corrupt=flip": {[]history.FaultKind{history.Stop, history.Corrupt}, nil, "flip"},
		"none=rm -r data":   {nil, nil, "rm -r data"},
	} {
		got, err := ParseFault(text)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	for _, text := range []string{
		"", "crash", "crash= ", "=true", "crash,none=true", "fire=true", "cut:all=true", "stop:2=true",
	} {
		_, err := ParseFault(text)
		require.Error(t, err, text)
	}
}

func TestFaultOnAllNodesIsRecordedForEach(t *testing.T) {
	f, err := ParseFault("stop:all,corrupt=true")
	require.NoError(t, err)
	stop := history.Fault{Kind: history.Stop, Start: 1, End: 2}
	corrupt := history.Fault{Kind: history.Corrupt, Start: 1, End: 2}
	require.Equal(t, []history.Fault{stop, stop, stop, corrupt}, f.records(3, 1, 2))
}

func TestFailedCommandShowsItsOutput(t *testing.T) {
	err := runCommand("echo no such pod >&2; exit 3", time.Hour)
	require.EqualError(t, err, "failed: exit status 3\nno such pod")
}

func TestHangingCommandIsKilled(t *testing.T) {
	err := runCommand("sleep 3600 | cat", time.Millisecond)
	require.EqualError(t, err, "did not finish within 1ms, and was killed")
}

// A command that restarts a server leaves it running, with the command's output still open.
func TestCommandMayLeaveAProcessBehind(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	require.NoError(t, runCommand("cat "+pipe+" &", time.Hour))
	require.NoError(t, runCommand("echo >"+pipe, time.Minute), "the process must still be reading")
}
