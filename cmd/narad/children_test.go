package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
)

// FAIL-36, FAN-03: the steps of "When a volume of the parent is lost" in docs/guides/children.md, with
// three real processes.
func TestConsumersMoveToTheReplica(t *testing.T) {
	binary := buildBinary(t)
	c, err := testcluster.Launch(testcluster.Config{Binary: binary, Dir: t.TempDir(), Nodes: 3})
	require.NoError(t, err)
	defer c.Close()
	server, lost := c.Nodes[0].URL(), c.Nodes[2]
	// A loaded machine can cause an election at any time. done is the error from a redundant retry.
	command := func(line, done string) string {
		for until := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
			got := narad("", append([]string{"-s", server}, strings.Fields(line)...)...)
			if got.status == 0 || done != "" && strings.Contains(got.stderr, done) {
				return got.stdout
			}
			require.True(t, time.Now().Before(until), "%s: %s", line, got.stderr)
		}
	}
	missing := map[string]bool{}
	publish := func() {
		for range 12 {
			payload := fmt.Sprint(len(missing))
			missing[payload] = true
			command("pub orders "+payload, "")
		}
	}
	const catchUp = "topic wait orders orders-copy --lag-zero --interval 50ms --timeout 1m"
	command("topic add orders", "exists")
	command("topic add orders-copy --parent orders", "exists")
	publish()
	command(catchUp, "")

	require.NoError(t, lost.Kill())
	require.NoError(t, lost.Wipe())
	require.Contains(t, command("topic children orders", ""), "or more")
	require.NoError(t, testcluster.StartAll(lost))
	publish()
	command(catchUp, "")

	// The lost volume also held a replica partition, but the parent still has those messages.
	api, err := client.New(server, client.Options{})
	require.NoError(t, err)
	for until := time.Now().Add(time.Minute); len(missing) > 0; {
		require.True(t, time.Now().Before(until), "missing: %v", missing)
		for _, topic := range []string{"orders-copy", "orders"} {
			var m struct{ Payload json.RawMessage }
			_ = api.Call(t.Context(), "GET", "/v1/topics/"+topic+"/consume", nil, nil, &m)
			delete(missing, string(m.Payload))
		}
	}
	command("topic detach orders orders-copy", "no such child")
}

func TestClientManagesChildren(t *testing.T) {
	ctx := t.Context()
	s, err := serveNode(t.TempDir())
	require.NoError(t, err)
	defer s.stop()
	for _, name := range []string{"orders", "later"} {
		_, err := s.api.CreateTopic(ctx, client.TopicSpec{Name: name})
		require.NoError(t, err)
	}
	children := func() string { return narad("", "-s", s.url, "topic", "children", "orders").stdout }

	parent, err := s.api.Attach(ctx, "orders", "later", time.Hour)
	require.NoError(t, err)
	require.Equal(t, []string{"later"}, parent.Children)
	require.NoError(t, s.api.Pause(ctx, "orders", "later", "repair"))
	require.Regexp(t, `later +1h.* paused`, children())
	require.NoError(t, s.api.Resume(ctx, "orders", "later"))
	require.Regexp(t, `later +1h.* running`, children())
	require.NoError(t, s.api.ForceDetach(ctx, "orders", "later"))
	require.NotContains(t, children(), "later")
}
