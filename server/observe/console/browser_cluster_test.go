//go:build integration

package console

import (
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

func TestMain(m *testing.M) { testcluster.Main(m) }

const password = "the-password-of-a-test"

// consoleTest is a browser and three real nodes with security on.
type consoleTest struct {
	page
	nodes []*testcluster.Node
	api   *client.Client
}

// TestClusterInABrowser is run by make browser-test.
func TestClusterInABrowser(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	ctx := browser(t)
	binary, err := testcluster.Binary()
	require.NoError(t, err)
	cluster, err := testcluster.Launch(testcluster.Config{Binary: binary, Dir: t.TempDir(), Nodes: 3, Env: []string{
		"NARAD_SECURITY_ENABLED=true", "NARAD_ADMIN_PASSWORD=" + password,
	}})
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	api, err := client.New(cluster.Nodes[0].URL(), client.Options{Username: "admin", Password: password, Attempts: 20})
	require.NoError(t, err)
	t.Cleanup(api.Close)
	c := consoleTest{page{t, ctx}, cluster.Nodes, api}
	for _, spec := range []client.TopicSpec{
		{Name: "orders", Partitions: 3}, {Name: "jobs-dead", Partitions: 3},
		{Name: "jobs", Partitions: 3, Retry: client.Retry{MaxDeliveries: 1, DeadLetterTopic: "jobs-dead"}},
	} {
		_, err := api.CreateTopic(t.Context(), spec)
		require.NoError(t, err)
	}
	batch := make([]client.Outgoing, 210)
	for i := range batch {
		batch[i] = client.Outgoing{Partition: new(i % 3), Payload: []byte(`{"order":1}`)}
	}
	require.NoError(t, api.ProduceBatch(t.Context(), "orders", batch))

	c.totals()
	c.deadLetters()
	c.sendAndPurge()
	c.withOneGrant()
	c.killedNode()
	c.oneJob()
}

func (c consoleTest) logIn(user string, at *testcluster.Node) {
	c.do(chromedp.Navigate("http://" + user + ":" + password + "@" + at.API + "/"))
}

func (c consoleTest) totals() {
	c.logIn("admin", c.nodes[0])
	c.tile("Waiting", "210")
	c.tile("Nodes", "3 of 3")
	c.screenshot("cluster", false)
	c.click(`#nodes a[title="n2"]`)
	c.shows("h1", "n2")
	c.tile("Waiting", "70")
	c.shows("#details", "WAL sync time")
	c.screenshot("node", true)
}

func (c consoleTest) deadLetters() {
	const exact = `{"id":12345678901234567890,"payload":"<script>document.title='broken'</script>"}`
	ctx := c.t.Context()
	for _, payload := range []string{markup + "\u202e\x1b\U000e0041", exact, "\x00\xff<b>", strings.Repeat("W", 1<<20)} {
		m := client.Outgoing{Topic: "jobs", Key: []byte(markup), Headers: map[string]string{"trace": markup}, Payload: []byte(payload)}
		require.NoError(c.t, c.api.Produce(ctx, m))
		got, err := c.api.Consume(ctx, "jobs", client.ConsumeOptions{Wait: 10 * time.Second})
		require.NoError(c.t, err)
		require.NoError(c.t, c.api.Reject(ctx, "jobs", got.Handle))
	}
	c.open("", "Cluster")
	c.tile("Dead letters", "4")
	c.click(`#problems a[aria-label="Open jobs-dead"]`)
	c.shows("#open-foot", "4 messages")
	evaluate[bool](c.page, `document.querySelectorAll("details").forEach((d) => d.open = true), true`)
	for _, text := range []string{
		"Key" + markup, "Header trace" + markup, "(text)" + markup + `\u202e\u001b\udb40\udc41`, exact, `"id": 12345678901234567890,`,
		"00 ff 3c 62 3e", "only the beginning", "Failed injobs", "rejected",
	} {
		c.shows("#open-rows", text)
	}
	require.Zero(c.t, c.count("#open-rows :is(img, script, b)"))
	require.Equal(c.t, "jobs-dead · Narad", evaluate[string](c.page, "document.title"))
	c.bothWidths("dead-letters")

	c.click("#redrive")
	c.click("dialog [type=submit]")
	c.shows("#toast", "Redrove 4 messages.") // so the list has leased nothing
	c.tile("Waiting", "0")
}

func (c consoleTest) sendAndPurge() {
	c.open("topic=jobs", "jobs")
	c.tile("Waiting", "4")
	c.click("#send")
	c.click("dialog [type=submit]")
	c.tile("Waiting", "5")
	c.click("#peek-go")
	c.shows("#peeked", `{"test": true}`)

	c.click("#delivery")
	c.click("dialog [type=submit]")
	c.shows("#delivery", "Resume")
	_, err := c.api.Consume(c.t.Context(), "jobs", client.ConsumeOptions{})
	require.ErrorIs(c.t, err, client.ErrEmpty)
	c.click("#delivery")
	c.click("dialog [type=submit]")
	c.shows("#toast", "Resumed jobs.")

	c.click("#purge")
	c.do(chromedp.SendKeys(chromedp.CSS("dialog input"), "job"))
	require.Equal(c.t, 1, c.count("dialog [type=submit]:disabled"))
	c.screenshot("purge", false)
	c.do(chromedp.SendKeys(chromedp.CSS("dialog input"), "s\r"))
	c.shows("#toast", "Purged jobs.")
	c.tile("Waiting", "0")
}

func (c consoleTest) withOneGrant() {
	ctx := c.t.Context()
	_, err := c.api.CreateUser(ctx, "ann", password, []client.Grant{{Action: "produce", Patterns: []string{"jobs"}}})
	require.NoError(c.t, err)
	c.logIn("ann", c.nodes[1])
	c.shows("h1", "Your topics")
	c.tile("Partitions", "3")
	require.NotRegexp(c.t, "orders|Nodes", c.text("main"))
	c.open("topic=jobs", "jobs")
	require.NotContains(c.t, c.text("main"), "jobs-dead")
	require.Equal(c.t, []int{2, 1}, []int{c.count("#purge:disabled, #peek-go:disabled"), c.count("#send:enabled")})

	// The server has the last word.
	c.click("#send")
	_, err = c.api.SetGrants(ctx, "ann", []client.Grant{{Action: "consume", Patterns: []string{"jobs"}}})
	require.NoError(c.t, err)
	c.until(`document.querySelector("#send").disabled`)
	c.click("dialog [type=submit]")
	c.shows("dialog", "lacks the produce grant")
}

func (c consoleTest) killedNode() {
	c.logIn("admin", c.nodes[0])
	c.tile("Waiting", "210")
	require.NoError(c.t, c.nodes[2].Kill())
	c.shows("#problems", "n3 is not responding")
	c.tile("Waiting", "140")
	c.tile("Nodes", "2 of 3")
	require.Regexp(c.t, "^n3(leader)?(silent|dead)", c.text("#nodes tbody tr"))
	require.Contains(c.t, c.text("#rows tbody tr"), "1 of 3 partitions unavailable")
	c.screenshot("killed", false)

	c.open("topic=orders", "orders")
	require.Regexp(c.t, `unavailable: its owner is (silent|dead)as of .* agon370`, c.text("#parts tbody tr"))
	require.Equal(c.t, "grayscale(1)", c.filter("#parts tbody .figure"))
	c.click("#peek-go")
	c.shows("#peeked", "20 messages")
	require.Contains(c.t, c.text("#peeked"), "is unavailable.")
	c.click(`#open-tabs [data-state="leased"]`)
	c.shows("#open-foot", "could not be asked")
	c.screenshot("killed-topic", true)

	require.NoError(c.t, testcluster.StartAll(c.nodes[2]))
	c.tile("Waiting", "210")
}
