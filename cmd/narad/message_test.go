package main

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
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
			var names []string
			for m, err := range c.OpenMessages(ctx, topic, client.MessageFilter{}) {
				require.NoError(t, err)
				names = append(names, m.Name)
			}
			require.NoError(t, errors.Join(c.DeleteMessages(ctx, topic, names, client.ActionOptions{})...))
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
