package main

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
)

// Corrupt or roll back one file of a stopped server. The server must start exactly when inspect
// predicts that it will, with no message lost and no acked message redelivered.
func TestDamageAtRest(t *testing.T) {
	older, stopped := t.TempDir(), t.TempDir()
	p := start(t, stopped).serving()
	produceThree(t, p, "orders")
	p.signal(syscall.SIGTERM)
	require.Equal(t, exitOK, p.exit())
	require.NoError(t, os.CopyFS(older, os.DirFS(stopped)))
	p = start(t, stopped).serving()
	produceThree(t, p, "parcels")
	p.signal(syscall.SIGTERM)
	require.Equal(t, exitOK, p.exit())

	flip := func(t *testing.T, path string) {
		b, err := os.ReadFile(path)
		require.NoError(t, err)
		b[len(b)/2] ^= 4
		require.NoError(t, os.WriteFile(path, b, 0o600))
	}
	remove := func(t *testing.T, path string) { require.NoError(t, os.RemoveAll(path)) }
	restore := func(t *testing.T, path string) {
		remove(t, path)
		from := filepath.Join(older, path[strings.Index(path, "/data/"):])
		if info, err := os.Stat(from); err == nil && info.IsDir() {
			require.NoError(t, os.CopyFS(path, os.DirFS(from)))
			return
		}
		b, err := os.ReadFile(from)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(path, b, 0o600))
	}
	for _, c := range []struct {
		name, file string
		corrupt    func(t *testing.T, path string)
		refused    bool
	}{
		{"checkpoint flipped", "ingress/produce/checkpoint", flip, false},
		{"checkpoint older", "ingress/produce/checkpoint", restore, false},
		{"names flipped", "ingress/produce/names", flip, false},
		{"WAL removed", "ingress/produce/00000000000000000001.wal", remove, false},
		{"replica removed", "raft/fsm.db", remove, false},
		{"replica older", "raft/fsm.db", restore, false},
		{"raft log removed", "raft/raft.db", remove, true},
		{"metastore older", "raft", restore, true},
		{"clean mark older", "clean", restore, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			home := t.TempDir()
			require.NoError(t, os.CopyFS(home, os.DirFS(stopped)))
			data := filepath.Join(home, "data")
			c.corrupt(t, filepath.Join(data, c.file))
			r := narad("", "inspect", "--verify", data)
			require.Equal(t, c.refused, strings.Contains(r.stdout, "refuses to start"), r.stdout)
			p := start(t, home)
			if c.refused {
				require.Equal(t, exitFailed, p.exit())
				return
			}
			require.NotContains(t, r.stdout, "no topic with this name")
			p.serving()
			for _, topic := range []string{"orders", "parcels"} {
				for range 2 { // the third was acked
					m, err := p.client().Consume(t.Context(), topic, client.ConsumeOptions{Wait: 10 * time.Second})
					require.NoError(t, err)
					require.NotEqual(t, "acked", string(m.Payload))
				}
				_, err := p.client().Consume(t.Context(), topic, client.ConsumeOptions{Wait: 100 * time.Millisecond})
				require.ErrorIs(t, err, client.ErrEmpty)
			}
		})
	}
}

// produceThree creates a topic with three messages and acks the first.
func produceThree(t *testing.T, p *process, topic string) {
	c := p.client()
	_, err := c.CreateTopic(t.Context(), client.TopicSpec{Name: topic})
	require.NoError(t, err)
	require.NoError(t, c.Produce(t.Context(), client.Outgoing{Topic: topic, Payload: []byte("acked")}))
	m, err := c.Consume(t.Context(), topic, client.ConsumeOptions{Wait: 10 * time.Second})
	require.NoError(t, err)
	require.NoError(t, c.Ack(t.Context(), topic, m.Handle))
	for range 2 {
		require.NoError(t, c.Produce(t.Context(), client.Outgoing{Topic: topic, Payload: []byte("waits")}))
	}
	var handles []string
	for range 2 { // once these are delivered, the WAL is no longer needed
		m, err := c.Consume(t.Context(), topic, client.ConsumeOptions{Wait: 10 * time.Second})
		require.NoError(t, err)
		handles = append(handles, m.Handle)
	}
	for _, h := range handles {
		require.NoError(t, c.Nack(t.Context(), topic, h))
	}
}
