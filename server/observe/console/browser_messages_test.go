//go:build integration

package console

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"narad/client"
)

// oneJob finds the failing job among 10,000, deletes it, and redrives some of 50 dead letters.
func (c consoleTest) oneJob() {
	c.fillMail()
	c.logIn("admin", c.nodes[1])
	c.shows("h1", "Cluster")
	c.open("topic=mail", "mail")
	c.shows("#open-foot", "20 messages so far")
	c.click("#open-more")
	c.shows("#open-foot", "40 messages so far")
	c.screenshot("open", false)

	c.click(`#open-tabs [data-state="retrying"]`)
	c.shows("#open-foot", "1 message,")
	c.click("#open summary")
	c.shows("#open dl", "Last errorrender: "+markup)
	require.Zero(c.t, c.count("#open-rows :is(img, script, b)"))
	c.bothWidths("failing-job")
	c.click(`#open-rows [data-act="delete"]`)
	c.screenshot("delete-job", false)
	c.confirm("Deleted 1 message.")
	c.shows("#open-foot", "0 messages,")
	require.Equal(c.t, 9999, c.countOpen("mail"))

	c.click(`#open-tabs [data-state=""]`)
	c.do(chromedp.SendKeys(chromedp.CSS("#open-text"), "mail-9876\r"))
	c.shows("#open-foot", "1 message,")
	c.shows("#open-rows", "user9876@")
	c.shows("#fates", "waitingmail-9876")
	c.shows("#fates", "Searched mail and mail-dead")
	c.bothWidths("fate")

	c.open("topic=mail-dead", "mail-dead")
	c.shows("#open-groups", "40smtp: timeout after 30s10smtp: timeout")
	c.shows("#open-foot", "20 messages so far")
	c.bothWidths("grouped-letters")
	c.click(`.job:nth-child(3) [data-act="redrive"]`)
	c.confirm("Redrove 1 message.")
	require.Equal(c.t, 49, c.countOpen("mail-dead"))

	c.shows("#open-groups", "39smtp")
	c.click("#open-groups button:nth-child(2)") // its text is a part of the other group's
	c.shows("#open-foot", "10 messages,")
	c.click(`#open-foot [data-act="redrive"]`)
	c.shows("dialog", "Redrive 10 messages")
	c.confirm("Redrove 10 messages.")
	require.Equal(c.t, 39, c.countOpen("mail-dead"))
	c.shows("#open-foot", "20 messages so far") // the filter has ended with its group
	c.open("topic=mail", "mail")
	c.tile("Waiting", "10,010")
	c.deleteBusyKey()
}

// deleteBusyKey deletes more than a page of one key, whose first job ends after they are counted.
func (c consoleTest) deleteBusyKey() {
	ctx := c.t.Context()
	_, err := c.api.CreateTopic(ctx, client.TopicSpec{Name: "accounts", Retry: client.Retry{Ordered: true}})
	require.NoError(c.t, err)
	for range 3 {
		batch := slices.Repeat([]client.Outgoing{{Key: []byte("k"), Payload: []byte("x")}}, 800)
		require.NoError(c.t, c.api.ProduceBatch(ctx, "accounts", batch))
	}
	poll := client.ConsumeOptions{Wait: 10 * time.Second}
	head, err := c.api.Consume(ctx, "accounts", poll)
	require.NoError(c.t, err)

	c.open("topic=accounts", "accounts")
	c.click(`#open-tabs [data-state="blocked"]`)
	c.click(`#open-foot [data-act="delete"]`)
	c.shows("dialog", "Delete 2,399 messages")
	require.NoError(c.t, c.api.Ack(ctx, "accounts", head.Handle))
	second, err := c.api.Consume(ctx, "accounts", poll)
	require.NoError(c.t, err)
	require.NoError(c.t, c.api.Fail(ctx, "accounts", second.Handle, client.RetryAfter(time.Hour)))

	go c.api.Consume(ctx, "accounts", poll) // a lease would make the deletion fail
	c.confirm("Deleted 2,399 messages.")
}

func (c consoleTest) fillMail() {
	ctx := c.t.Context()
	for _, spec := range []client.TopicSpec{
		{Name: "mail-dead", Partitions: 3},
		{Name: "mail", Partitions: 3, Retry: client.Retry{MaxDeliveries: 5, DeadLetterTopic: "mail-dead"}},
	} {
		_, err := c.api.CreateTopic(ctx, spec)
		require.NoError(c.t, err)
	}
	for first := 0; first < 10050; first += 50 {
		batch := make([]client.Outgoing, 50)
		for i := range batch {
			batch[i].ID, batch[i].Key = fmt.Sprint("mail-", first+i), fmt.Append(nil, "campaign-", first/50)
			batch[i].Payload = fmt.Appendf(nil, `{"to":"user%d@example.com","template":"welcome"}`, first+i)
		}
		require.NoError(c.t, c.api.ProduceBatch(ctx, "mail", batch))
	}
	for i := range 51 {
		m, err := c.api.Consume(ctx, "mail", client.ConsumeOptions{Wait: 10 * time.Second, Partition: new(2)})
		require.NoError(c.t, err)
		cause := jobError{"smtp: timeout after 30s", client.ErrReject}
		if i == 50 {
			cause = jobError{"render: " + markup, client.RetryAfter(time.Hour)}
		} else if i >= 40 {
			cause.text = "smtp: timeout"
		}
		require.NoError(c.t, c.api.Fail(ctx, "mail", m.Handle, cause))
	}
	arrived := func() bool { return c.countOpen("mail") == 10000 && c.countOpen("mail-dead") == 50 }
	require.Eventually(c.t, arrived, time.Minute, 50*time.Millisecond)
}

// jobError has only its own text.
type jobError struct {
	text string
	kind error
}

func (e jobError) Error() string { return e.text }
func (e jobError) Unwrap() error { return e.kind }

// countOpen returns the number of a topic's open messages, or -1 while a partition is missing.
func (c consoleTest) countOpen(topic string) (n int) {
	for _, err := range c.api.OpenMessages(c.t.Context(), topic, client.MessageFilter{All: true}) {
		if errors.Is(err, client.ErrUnavailable) {
			return -1
		}
		require.NoError(c.t, err)
		n++
	}
	return n
}

func (c consoleTest) confirm(result string) {
	c.click("dialog [type=submit]")
	c.shows("#toast", result)
}

// bothWidths takes screenshots for a desktop and for a phone.
func (c consoleTest) bothWidths(name string) {
	c.screenshot(name, true)
	c.do(chromedp.EmulateViewport(390, 844, chromedp.EmulateMobile))
	c.screenshot(name+"-phone", false)
	c.do(chromedp.EmulateViewport(1280, 900))
}
