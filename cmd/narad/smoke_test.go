package main

import (
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
)

// The real binary keeps a message through a kill, and stops cleanly. No other short test builds it.
func TestSmoke(t *testing.T) {
	binary, err := testcluster.Binary()
	require.NoError(t, err)
	ctx, dir, env := t.Context(), t.TempDir(), []string{"NARAD_SECURITY_ENABLED=false"}

	p := startBinary(t, binary, dir, env).serving()
	c := p.client()
	_, err = c.CreateTopic(ctx, client.TopicSpec{Name: "jobs"})
	require.NoError(t, err)
	require.NoError(t, c.Produce(ctx, client.Outgoing{Topic: "jobs", Payload: []byte("hello")}))
	p.kill()

	p = startBinary(t, binary, dir, env).serving()
	c = p.client()
	m, err := c.Consume(ctx, "jobs", client.ConsumeOptions{Wait: 10 * time.Second})
	require.NoError(t, err)
	require.Equal(t, "hello", string(m.Payload))
	require.NoError(t, c.Ack(ctx, "jobs", m.Handle))
	p.signal(syscall.SIGTERM)
	require.Zero(t, p.exit(), p.log())
}
