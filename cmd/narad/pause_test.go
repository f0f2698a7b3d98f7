package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/client"
)

func TestPauseCommand(t *testing.T) {
	s := served(t)
	require.Equal(t, 0, narad("", s, "topic", "add", "orders", "--expire").status)
	r := narad("", s, "topic", "pause", "orders")
	require.Equal(t, "paused topic orders\n", r.stdout)
	require.Contains(t, r.stderr, "retention still removes")
	require.Equal(t, 0, narad("", s, "pub", "orders", "a").status)
	require.Regexp(t, `note +paused\n`, narad("", s, "topic", "info", "orders").stdout)
	require.Regexp(t, `NOTE\norders .* paused\n`, narad("", s, "topic", "ls").stdout)
	require.Equal(t, "resumed topic orders\n", narad("", s, "topic", "resume", "orders").stdout)
	require.Equal(t, "a\n", narad("", s, "sub", "orders", "--raw", "--count=1").stdout)

	// A flag for children shows that the child's name was forgotten.
	require.Equal(t, exitUsage, narad("", s, "topic", "pause", "orders", "--reason=x").status)
	require.Equal(t, exitUsage, narad("", s, "topic", "resume", "orders", "--accept-target").status)
}

// PAU-02
func TestPauseFailsIfUnconfirmed(t *testing.T) {
	server := newRecorder(t, always(503, `{"error":"n2 did not confirm","unconfirmed_nodes":["n2"]}`))
	r := narad("", "-s", server.url, "topic", "pause", "t")
	require.Equal(t, exitFailed, r.status)
	require.Contains(t, r.stderr, "n2 did not confirm")

	c, err := client.New(server.url, client.Options{})
	require.NoError(t, err)
	_, err = c.PauseTopic(t.Context(), "t")
	var e *client.Error
	require.ErrorAs(t, err, &e)
	require.Equal(t, []string{"n2"}, e.Unconfirmed())
}
