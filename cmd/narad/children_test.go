package main

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/cluster/node"
	"narad/internal/broker"
	"narad/internal/testcluster"
	"narad/server"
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

func TestChildrenInClientListAndInspect(t *testing.T) {
	dir, ctx := t.TempDir(), t.Context()
	n, err := node.Open(dir, node.Options{})
	require.NoError(t, err)
	web := httptest.NewServer(server.New(broker.New(n, broker.Options{Children: n.Fanout}), server.Options{}))
	defer web.Close()
	command := func(line string) string {
		got := narad("", append([]string{"-s", web.URL}, strings.Fields(line)...)...)
		require.Zero(t, got.status, got.stderr)
		return got.stdout
	}
	api, err := client.New(web.URL, client.Options{})
	require.NoError(t, err)
	command("topic add orders")
	command("topic add later")
	command("topic add audit --parent orders")
	parent, err := api.Attach(ctx, "orders", "later", time.Hour)
	require.NoError(t, err)
	require.Equal(t, []string{"audit", "later"}, parent.Children)
	require.Regexp(t, `children +audit, later`, command("topic info orders"))
	require.Regexp(t, `parent +orders\ndelay +1h`, command("topic info later"))
	require.NoError(t, api.Pause(ctx, "orders", "audit", "repair"))
	command("pub orders 1 --partition 0")
	list := regexp.MustCompile(`audit +\S+ +1 +0 +paused\nlater +1h\S* +1 +0 +running`)
	require.Eventually(t, func() bool { return list.MatchString(command("topic children orders")) },
		time.Minute, 10*time.Millisecond)
	require.NoError(t, api.Detach(ctx, "orders", "later"))
	require.NoError(t, api.Resume(ctx, "orders", "audit"))
	command("topic wait orders audit --lag-zero --interval 10ms")
	require.NoError(t, n.Close())

	file := filepath.Join(dir, "topics/orders/p00000/fanout.cursors")
	require.Contains(t, narad("", "inspect", file).stdout, `1 child; "audit" continues at offset 1`)
	require.Zero(t, narad("", "inspect", dir).status)
	require.NoError(t, os.Truncate(file, 20))
	require.NotZero(t, narad("", "inspect", dir).status)
}
