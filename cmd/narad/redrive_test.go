package main

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
)

func TestRetryCommands(t *testing.T) {
	s := served(t)
	ok := func(args ...string) string {
		t.Helper()
		r := narad("", append([]string{s}, args...)...)
		require.Equal(t, 0, r.status, r.stderr)
		return r.stdout
	}
	c, err := client.New(strings.TrimPrefix(s, "--server="), client.Options{})
	require.NoError(t, err)
	awaitDead := func(n int64) {
		t.Helper()
		require.Eventually(t, func() bool {
			dead, err := c.Topic(t.Context(), "jobs-dead")
			return err == nil && backlogOf(dead).Waiting == n
		}, time.Minute, 5*time.Millisecond)
	}
	ok("topic", "add", "jobs", "--max-deliveries=1", "--dead-letter=jobs-dead")
	for _, bad := range [][]string{{"--header=a"}, {"--header=a=1", "--header=A=2"}, {"--id="}, {"--id=a", "--count=2"}, {"--delay=-1s"}} {
		require.Equal(t, exitUsage, narad("", append([]string{s, "pub", "jobs", "x"}, bad...)...).status, bad)
	}
	ok("pub", "jobs", "later", "--delay=1h")
	ok("pub", "jobs", `{"n":1}`, "--delay=1ms", "--header=Trace=a=b c", "--id=order-17")
	m, err := c.Consume(t.Context(), "jobs", client.ConsumeOptions{Wait: 10 * time.Second})
	require.NoError(t, err)
	require.NoError(t, c.Fail(t.Context(), "jobs", m.Handle, errors.New("no stock")))
	awaitDead(1)
	require.Contains(t, ok("sub", "jobs-dead", "--peek", "--count=1"), ` dead=jobs:max_deliveries:1 error="no stock" `)

	// Messages that have no source are counted once, whichever partition they are in.
	ok("pub", "jobs-dead", "stray", "--count=1200", "--partition=0")
	awaitDead(1201)
	r := narad("", s, "redrive", "jobs-dead")
	require.Equal(t, []any{exitFailed, "moved 1, refused 1200\n"}, []any{r.status, r.stdout}, r.stderr)
	require.Regexp(t, `\] id=order-17 delivery=1 header.trace="a=b c" \S+ {"n":1}\n$`, ok("sub", "jobs", "--count=1", "--no-ack", "--visibility=1h"))
	require.Equal(t, "moved 7, refused 0\n", ok("redrive", "jobs-dead", "--to=jobs", "--max=7"))
	require.Equal(t, "moved 1193, refused 0\n", ok("redrive", "jobs-dead", "--to=jobs"))
	require.Equal(t, "moved 0, refused 0\n", ok("redrive", "jobs-dead"))
}
