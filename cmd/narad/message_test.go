package main

import (
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/engine/ledger"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// Deleting a stuck key takes several requests. No job may start between two of them.
func TestDeletingAKeyRunsNoneOfIt(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	ctx := t.Context()
	node, c := realNode(t, t.TempDir())
	for topic, remove := range map[string]func(topic string){
		"command": func(topic string) {
			var stderr strings.Builder
			status := run([]string{"-s", node.URL(), "message", "rm", topic, "--key=k", "-y"}, nil, io.Discard, &stderr)
			require.Zero(t, status, stderr.String())
		},
		"client": func(topic string) {
			done, err := c.ActOnFilter(ctx, client.ActionDelete, topic, client.MessageFilter{All: true}, client.ActionOptions{})
			require.NoError(t, err)
			require.Equal(t, 4000, done)
		},
	} {
		_, err := c.CreateTopic(ctx, client.TopicSpec{Name: topic, Retry: client.Retry{Ordered: true}})
		require.NoError(t, err)
		for range 4 {
			batch := slices.Repeat([]client.Outgoing{{Key: []byte("k"), Payload: []byte("x")}}, 1000)
			require.NoError(t, c.ProduceBatch(ctx, topic, batch))
		}
		poll := client.ConsumeOptions{Wait: 10 * time.Second}
		first, err := c.Consume(ctx, topic, poll)
		require.NoError(t, err)
		require.NoError(t, c.Fail(ctx, topic, first.Handle, client.RetryAfter(time.Hour)))

		go c.Consume(ctx, topic, poll) // a lease would make the deletion fail
		remove(topic)
		logged := func() bool { return strings.Contains(node.Process().Log(), `"delete","topic":"`+topic+`","user"`) }
		require.Eventually(t, logged, testcluster.Timeout, 10*time.Millisecond)
	}
}

// The start of a key stays while its end is missing from the list or out of reach. (MSG-05)
func TestDeletingADeepKeyNeedsAPause(t *testing.T) {
	testsize.Require(t, testsize.Long)
	ctx := t.Context()
	_, c := realNode(t, t.TempDir())
	_, err := c.CreateTopic(ctx, client.TopicSpec{Name: "t", Retry: client.Retry{Ordered: true}})
	require.NoError(t, err)
	for range ledger.MaxOrdered/1000 + 4 {
		batch := slices.Repeat([]client.Outgoing{{Key: []byte("k"), Payload: []byte("x")}}, 1000)
		require.NoError(t, c.ProduceBatch(ctx, "t", batch))
	}
	all, o := client.MessageFilter{All: true}, client.ActionOptions{}
	s, err := c.Select(ctx, "t", all)
	require.NoError(t, err)
	head, err := c.OpenMessage(ctx, "t", s.Names[0])
	require.NoError(t, err)

	partial := client.Selection{Topic: "t", Names: s.Names[:1]}
	partial.Unavailable = []client.UnavailablePartition{{Partition: head.Message.Partition}}
	require.ErrorIs(t, c.Act(ctx, client.ActionDelete, partial, o)[0], client.ErrExists)

	results := c.Act(ctx, client.ActionDelete, s, o)
	require.ErrorIs(t, results[0], client.ErrExists)
	for i := 1; i < len(results); i++ {
		require.False(t, results[i-1] == nil && results[i] != nil, "a gap before message %d", i)
	}

	_, err = c.PauseTopic(ctx, "t")
	require.NoError(t, err)
	_, err = c.ActOnFilter(ctx, client.ActionDelete, "t", all, o)
	require.NoError(t, err)
	s, err = c.Select(ctx, "t", all)
	require.NoError(t, err)
	require.Empty(t, s.Names)
}

// realNode starts a server process in dir.
func realNode(t testing.TB, dir string) (*testcluster.Node, *client.Client) {
	binary, err := testcluster.Binary()
	require.NoError(t, err)
	cluster, err := testcluster.Launch(testcluster.Config{Binary: binary, Dir: dir, Nodes: 1})
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	c, err := client.New(cluster.Nodes[0].URL(), client.Options{})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return cluster.Nodes[0], c
}
