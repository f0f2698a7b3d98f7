//go:build integration

package console

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testsize"
)

// What the page says must stay true while the topics change under it.
func TestChangesInABrowser(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	c := newListTest(t)
	c.createWithDeadLetters("mail")
	c.logIn("admin", c.nodes[0])
	c.shows("#rows", "mail")

	c.healthWaitsForFigures()
	c.searchFollowsItsJob()
	c.redriveMovesWhatItNames()
	c.refusedRedriveKeepsTheAge()
	c.secondEnterDeletesNothing()
	c.replacedTopicLosesItsRows()
	c.deadLettersHideNoBacklog()
}

func (c consoleTest) createWithDeadLetters(topic string) {
	for _, spec := range []client.TopicSpec{
		{Name: topic + "-dead", Retry: client.Retry{Tracked: true}},
		{Name: topic, Retry: client.Retry{MaxDeliveries: 1, DeadLetterTopic: topic + "-dead"}},
	} {
		_, err := c.api.CreateTopic(c.t.Context(), spec)
		require.NoError(c.t, err)
	}
}

func (c consoleTest) produce(topic, id string) {
	require.NoError(c.t, c.api.Produce(c.t.Context(), client.Outgoing{Topic: topic, ID: id, Payload: []byte(id)}))
}

// rejectNext makes a dead letter of a topic's next job, and waits for it.
func (c consoleTest) rejectNext(topic, cause string) {
	before := c.countOpen(topic + "-dead")
	m, err := c.api.Consume(c.t.Context(), topic, client.ConsumeOptions{Wait: 10 * time.Second})
	require.NoError(c.t, err)
	require.NoError(c.t, c.api.Fail(c.t.Context(), topic, m.Handle, jobError{cause, client.ErrReject}))
	arrived := func() bool { return c.countOpen(topic+"-dead") == before+1 }
	require.Eventually(c.t, arrived, time.Minute, 20*time.Millisecond)
}

// A node that has just started reports its partitions before it knows their messages.
func (c consoleTest) healthWaitsForFigures() {
	evaluate[bool](c.page, `window.realFetch = fetch, window.fetch = async (url, ...rest) => {
		if (!url.pathname.endsWith("/data")) return realFetch(url, ...rest);
		const s = await (await realFetch(url, ...rest)).json();
		for (const x of [s.totals, s.topic ?? {}]) x.unknown = 1;
		return Response.json(s);
	}, true`)
	c.shows("#heading", "not loaded yet")
	c.tile("Dead letters", "–")
	c.open("topic=mail-dead", "mail-dead")
	require.Contains(c.t, c.text("#heading"), "not loaded yet")
	evaluate[bool](c.page, "window.fetch = realFetch, true")
	c.shows("#heading", "healthy")
}

func (c consoleTest) searchFollowsItsJob() {
	c.produce("mail", "order 41&more")
	c.open("topic=mail", "mail")
	c.do(chromedp.SendKeys(chromedp.CSS("#open-text"), "order 41&more\r"))
	c.shows("#fates", "waitingorder 41&more")
	c.shows("#open-foot", "1 message,")

	c.rejectNext("mail", "bounced")
	c.shows("#fates", "deadorder 41&more")
	c.shows("#open-foot", "0 messages,")
	c.bothWidths("dead-job")

	c.do(chromedp.Reload())
	c.shows("#fates", "deadorder 41&more")
	require.Equal(c.t, "order 41&more", evaluate[string](c.page, `document.querySelector("#open-text").value`))

	c.click("#fates a")
	c.shows("h1", "mail-dead")
	c.shows("#open-foot", "Only those with the ID “order 41&more”.")
	c.shows("#open-rows", "bounced")
}

func (c consoleTest) redriveMovesWhatItNames() {
	for i := range 2 {
		c.produce("mail", fmt.Sprint("early-", i))
		c.rejectNext("mail", "timeout")
	}
	c.open("topic=mail-dead&error=timeout", "mail-dead")
	c.shows("#open-foot", "2 messages,")
	c.click("#redrive")
	c.shows("dialog", "Redrive 2 messages")
	c.produce("mail", "late")
	c.rejectNext("mail", "timeout")
	c.confirm("Redrove 2 messages.")
	require.Equal(c.t, 2, c.countOpen("mail-dead"))
}

func (c consoleTest) refusedRedriveKeepsTheAge() {
	c.createWithDeadLetters("sms")
	c.produce("sms-dead", "no dead letter")
	oldestMs := func() (ms int64) {
		topic, err := c.api.Topic(c.t.Context(), "sms-dead")
		require.NoError(c.t, err)
		for _, p := range topic.PartitionStats {
			ms = max(ms, p.OldestAgeMs)
		}
		return ms
	}
	require.Eventually(c.t, func() bool { return oldestMs() > 3000 }, time.Minute, 50*time.Millisecond)
	c.open("topic=sms-dead", "sms-dead")
	c.click("#redrive")
	c.shows("dialog", "Redrive message")
	before := oldestMs()
	c.click("dialog [type=submit]")
	c.shows("dialog", "1 failed")
	require.GreaterOrEqual(c.t, oldestMs(), before)
	c.do(chromedp.KeyEvent("\x1b"))
	c.until(`!document.querySelector("dialog")`)
}

func (c consoleTest) secondEnterDeletesNothing() {
	c.shows("#open-foot", "1 message,")
	c.do(chromedp.Focus(chromedp.CSS(`#open-rows [data-act="delete"]`)), chromedp.KeyEvent("\r"))
	c.shows("dialog", "Delete message")
	c.do(chromedp.KeyEvent("\r"))
	c.until(`!document.querySelector("dialog")`)
	require.Equal(c.t, 1, c.countOpen("sms-dead"))
}

func (c consoleTest) replacedTopicLosesItsRows() {
	replace := func(id string) {
		_, err := c.api.CreateTopic(c.t.Context(), client.TopicSpec{Name: "replies", Retry: client.Retry{Tracked: true}})
		require.NoError(c.t, err)
		c.produce("replies", id)
	}
	replace("old reply")
	c.open("topic=replies", "replies")
	c.shows("#open-rows", "old reply")
	c.click("#peek-go")
	c.shows("#peeked", "old reply")

	c.click("#pause") // so that the page never sees the topic missing
	c.shows("#live", "frozen")
	require.NoError(c.t, c.api.DeleteTopic(c.t.Context(), "replies"))
	replace("new reply")
	c.click("#pause")
	c.shows("#open-rows", "new reply")
	require.NotContains(c.t, c.text("main"), "old reply")
}

func (c consoleTest) deadLettersHideNoBacklog() {
	letters := slices.Repeat([]client.Outgoing{{Payload: []byte("x")}}, 100)
	c.createWithDeadLetters("push")
	for _, topic := range []string{"mail-dead", "sms-dead", "push-dead"} {
		require.NoError(c.t, c.api.ProduceBatch(c.t.Context(), topic, letters))
	}
	c.open("", "Overview")
	c.shows("#problems", "replies: no consumers")
	c.shows("#problems", "mail: no consumers")
	c.shows("#heading", "5 topics with warnings")
	require.Equal(c.t, "mail", c.text("#rows tbody a"))
	c.screenshot("warnings", false)
}
