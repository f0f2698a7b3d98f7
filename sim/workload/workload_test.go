package workload

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A run's recorded choices reproduce it.
func TestReplayFromChoices(t *testing.T) {
	o := eventful()
	first := mustRun(t, o)
	require.NotEmpty(t, first.Choices)
	o.Choices = first.Choices
	again := mustRun(t, o)
	require.Equal(t, first.Hash, again.Hash)
	require.Equal(t, first.Acked, again.Acked)
}

// The event log is readable and does not affect the run.
func TestEventLog(t *testing.T) {
	const text = "topic t\nproduce t a b\nconsume t 2\nack b\nsleep 2s\ncrash\nrestart"
	var log strings.Builder
	loud := playing(t, text, 1)
	loud.Log = &log
	require.Equal(t, mustRun(t, playing(t, text, 1)).Hash, mustRun(t, loud).Hash)
	for _, want := range []string{
		"boot", "process crash", "wal.BatchSynced", "event.Leased", "committer.WindowWritten",
	} {
		require.Contains(t, log.String(), want)
	}
}
