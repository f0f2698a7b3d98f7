package main

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// This follows docs/operations/size-limit.md.
func TestSizeLimitGuide(t *testing.T) { // LIM-09, LIM-10
	testsize.Require(t, testsize.Medium) // it waits for acked messages to be deleted
	server, c := servedDirectly(t)
	require.Equal(t, exitOK, narad("", "topic", "add", "jobs", server).status)
	for _, size := range []string{"20", "0", "-1GiB", "1,5GiB", "20 jobs", "99999999EiB"} {
		r := narad("", "topic", "edit", "jobs", "--max-size="+size, server)
		require.Contains(t, r.stderr, "--max-size must be at least 1MiB", size)
	}
	_, err := c.PatchTopic(t.Context(), "jobs", client.TopicPatch{MaxSizeBytes: new(int64(20))})
	require.ErrorIs(t, err, client.ErrBadRequest)
	r := narad("", "topic", "edit", "jobs", "--max-size", "1MiB", server)
	require.Contains(t, r.stderr, "acked messages count toward the size limit of jobs, and are kept for 7d")

	job := client.Outgoing{Topic: "jobs", Payload: bytes.Repeat([]byte("x"), 600<<10)}
	require.NoError(t, c.Produce(t.Context(), job))
	require.NoError(t, c.Produce(t.Context(), job))
	err = c.Produce(t.Context(), job)
	require.ErrorIs(t, err, client.ErrTopicFull)
	refusal, _ := errors.AsType[*client.Error](err)
	require.Equal(t, []any{429, time.Second, true}, []any{refusal.Status, refusal.RetryAfter, refusal.NotDone()})
	require.Contains(t, refusal.Text, `"narad topic edit jobs --delete-acked"`)
	info := narad("", "topic", "info", "jobs", server).stdout
	require.Contains(t, info, "1MiB, of which 1.2 MiB is used")
	require.Contains(t, info, "full, so produces are refused")

	require.Empty(t, narad("", "topic", "edit", "jobs", "--delete-acked", server).stderr)
	for range 2 {
		m, err := c.Consume(t.Context(), "jobs", client.ConsumeOptions{Wait: testcluster.Timeout})
		require.NoError(t, err)
		require.NoError(t, c.Ack(t.Context(), "jobs", m.Handle))
	}
	// An import waits for room.
	r = narad(`{"payload":"later"}`+"\n", "message", "import", "jobs", server)
	require.Equal(t, "imported 1 messages to jobs\n", r.stdout, r.stderr)

	require.Equal(t, exitOK, narad("", "topic", "edit", "jobs", "--max-size", "none", server).status)
	require.NotContains(t, narad("", "topic", "info", "jobs", server).stdout, "max size")
}
