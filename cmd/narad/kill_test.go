package main

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testsize"
	"narad/sim/torture"
)

const (
	killTopic = "orders"
	// killUndone is the maximum age of an ack that a kill may undo: the 100 ms interval, plus 2 s
	// for a busy machine.
	killUndone = 2100 * time.Millisecond
)

// TestKill repeatedly SIGKILLs a real server under load, sometimes during recovery. It then drains
// the queue and checks the clients' history. NARAD_KILLS sets the number of kills (default 2, or 5
// in long runs). See also narad-sim torture.
//
// FAIL-10, FAIL-12, DEL-01, DEL-06, DEL-07, DEL-17, REC-05, REC-07, API-04; see package
// torture for the invariants.
func TestKill(t *testing.T) {
	kills := testsize.Pick(2, 2, 5)
	if text := os.Getenv("NARAD_KILLS"); text != "" {
		var err error
		kills, err = strconv.Atoi(text)
		require.NoError(t, err)
	}
	path := buildBinary(t)
	v, err := torture.Run(t.Context(), torture.Config{
		Binary: path, Dir: t.TempDir(), Seed: testsize.Seed(), Kills: kills, Stops: true, Topics: 2, Tracked: 1, Partitions: 3, Producers: 3, Consumers: 5, Window: killUndone,
	})
	require.NoError(t, err)
	t.Log("\n" + v.Text())
	require.True(t, v.Passed())
	require.Greater(t, v.Accepted, 20*kills, "too little load for a meaningful test")
}

// A crash loses only leases. After the restart, leased messages are redelivered without waiting for
// their visibility timeout, messages acked well before the crash are not redelivered, and old
// receipt handles are invalid. The data directory lock dies with the process. (FAIL-10, FAIL-12,
// FAIL-37, DEL-06, REC-04)
func TestKillRedeliversLeased(t *testing.T) {
	dir := t.TempDir()
	p := start(t, dir).serving()
	c := p.client()
	_, err := c.CreateTopic(t.Context(), client.TopicSpec{Name: killTopic, VisibilityMs: time.Hour.Milliseconds()})
	require.NoError(t, err)
	const messages, acked, leased = 10, 3, 4
	for n := range messages {
		require.NoError(t, c.Produce(t.Context(), client.Outgoing{Topic: killTopic, Partition: new(0), Payload: fmt.Appendf(nil, "message %d", n)}))
	}
	var handles []string
	for n := range acked + leased {
		m, err := c.Consume(t.Context(), killTopic, client.ConsumeOptions{Wait: 10 * time.Second})
		require.NoError(t, err)
		require.Equal(t, fmt.Sprintf("message %d", n), string(m.Payload))
		handles = append(handles, m.Handle)
	}
	for _, h := range handles[:acked] {
		require.NoError(t, c.Ack(t.Context(), killTopic, h))
	}
	time.Sleep(killUndone)
	p.kill()

	p = start(t, dir).serving()
	c = p.client()
	for _, h := range handles {
		require.ErrorIs(t, c.Ack(t.Context(), killTopic, h), client.ErrLeaseLost)
	}
	for n := acked; n < messages; n++ {
		m, err := c.Consume(t.Context(), killTopic, client.ConsumeOptions{Wait: 10 * time.Second})
		require.NoError(t, err)
		require.True(t, bytes.HasSuffix(m.Payload, fmt.Appendf(nil, " %d", n)), "%s instead of message %d", m.Payload, n)
		require.NoError(t, c.Ack(t.Context(), killTopic, m.Handle))
	}
	_, err = c.Consume(t.Context(), killTopic, client.ConsumeOptions{})
	require.ErrorIs(t, err, client.ErrEmpty)
	require.Empty(t, p.errorLines())
}
