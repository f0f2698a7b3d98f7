package main

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testsize"
)

// The report tracks messages as they are queued, leased and settled, and shows waiting consumers.
func TestBacklog(t *testing.T) {
	s := served(t)
	require.Equal(t, 0, narad("", s, "topic", "add", "orders", "--max-acked-ahead=1", "--visibility=1h").status)
	require.Equal(t, 0, narad("", s, "pub", "orders", "x", "--count=4", "--partition=0").status)
	line := func() (r topicReport) {
		var lines []topicReport
		require.NoError(t, json.Unmarshal([]byte(narad("", s, "server", "report", "--json").stdout), &lines))
		require.Len(t, lines, 1)
		return lines[0]
	}
	require.Eventually(t, func() bool { return line().Waiting == 4 }, waitTimeout, pollEvery)
	require.Eventually(t, func() bool { return line().OldestMs > 0 }, waitTimeout, pollEvery)

	c, err := client.New(s[len("--server="):], client.Options{})
	require.NoError(t, err)
	first, err := c.Consume(t.Context(), "orders", client.ConsumeOptions{Partition: new(int)})
	require.NoError(t, err)
	require.Equal(t, []int64{3, 1}, []int64{line().Waiting, line().Leased})
	require.Equal(t, 0, narad("", s, "sub", "orders", "--count=1").status)
	require.Equal(t, "partition 0 is at its acked-ahead limit (1), waiting for the ack of message 0", line().Note, "acked-ahead is at its limit")
	info := narad("", s, "topic", "info", "orders").stdout
	require.Contains(t, info, "waiting          2 messages\nleased           1 message\n")
	require.Contains(t, info, "blocked: at its acked-ahead limit (1), waiting for the ack of message 0\n")
	require.Regexp(t, `remedy +if some jobs take long, run "narad topic edit orders --tracked"`, info)

	require.NoError(t, c.Ack(t.Context(), "orders", first.Handle))
	require.Equal(t, 0, narad("", s, "sub", "orders", "--count=2").status)
	require.Equal(t, backlog{}, line().backlog)
	go c.Consume(t.Context(), "orders", client.ConsumeOptions{Wait: time.Minute})
	require.Eventually(t, func() bool { return line().Consumers == 1 }, waitTimeout, pollEvery)
}

// A delayed message pins the frontier of a tracked partition, but is no backlog.
func TestTrackedBacklog(t *testing.T) {
	s := served(t)
	require.Equal(t, 0, narad("", s, "topic", "add", "jobs", "--tracked").status)
	require.Equal(t, 0, narad("", s, "pub", "jobs", "x", "--partition=0", "--delay=1h").status)
	require.Equal(t, 0, narad("", s, "pub", "jobs", "x", "--partition=0", "--count=3").status)
	require.Equal(t, 0, narad("", s, "sub", "jobs", "--count=3").status)
	c, err := client.New(s[len("--server="):], client.Options{})
	require.NoError(t, err)
	awaitDelayed(t, c, 1)
	topic, err := c.Topic(t.Context(), "jobs")
	require.NoError(t, err)
	require.Equal(t, client.Backlog{Delayed: 1}, *topic.PartitionStats[0].Backlog)
	info := narad("", s, "topic", "info", "jobs").stdout
	require.Regexp(t, `\ndelayed +1 message\ndying +0 messages\noldest +-\n`, info)
	require.Regexp(t, `DELAYED +DYING +OLDEST.*\n0 +0 +0 +0 +1 +0 +- `, info)
	require.Regexp(t, `DELAYED +DYING +OLDEST.*\njobs +0 +0 +0 +1 +0 +- `, narad("", s, "server", "report").stdout)
}

func TestReportCountsRetriesApart(t *testing.T) {
	s := served(t)
	require.Equal(t, 0, narad("", s, "topic", "add", "jobs", "--backoff=1h").status)
	require.Equal(t, 0, narad("", s, "pub", "jobs", "x").status)
	c, err := client.New(s[len("--server="):], client.Options{})
	require.NoError(t, err)
	m, err := c.Consume(t.Context(), "jobs", client.ConsumeOptions{Wait: 10 * time.Second})
	require.NoError(t, err)
	require.NoError(t, c.Nack(t.Context(), "jobs", m.Handle))
	require.Regexp(t, `RETRYING +DELAYED.*\njobs +0 +0 +1 +0 +0 `, narad("", s, "server", "report").stdout)
}

// Every node reports the counts of partitions that other nodes own.
func TestDelayedCountsAcrossNodes(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newProcesses(t, 3)
	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])
	c.command(c.Nodes[0], "topic add jobs --partitions=3 --tracked", exitOK, "")
	for partition := range 3 {
		m := client.Outgoing{Topic: "jobs", Partition: &partition, Payload: []byte("x"), Delay: time.Hour}
		c.until(func() error { return c.at(c.Nodes[0]).Produce(t.Context(), m) })
	}
	for _, n := range c.Nodes {
		awaitDelayed(t, c.at(n), 3)
	}
}

func TestAgeText(t *testing.T) {
	for d, want := range map[time.Duration]string{
		time.Millisecond: "1s", 90 * time.Second: "90s", 5 * time.Minute: "5m", 3 * time.Hour: "3h", 100 * time.Hour: "4d",
	} {
		require.Equal(t, want, ageText(d))
	}
}

func TestStateWords(t *testing.T) {
	full := &client.Backlog{Waiting: 5, Leased: 2}
	for want, p := range map[string]client.PartitionStats{
		"ok":                                  {Status: "ok"},
		"blocked: at its in-flight limit (2)": {Status: "ok", Backlog: full},
		"unavailable (3 spilled)":             {Status: "ok", Spilled: 3},
		"unavailable: its owner is silent":    {Status: "owner_unavailable", Liveness: "unreachable"},
	} {
		require.Equal(t, want, partitionState(client.Topic{MaxInFlight: 2}, p))
	}
	r := newRecorder(t, always(200, `{"members":[
		{"id":"a","status":"alive","heartbeat_age_seconds":3},
		{"id":"b","status":"alive","heartbeat_age_seconds":12,"status_error":"refused"},
		{"id":"c","status":"dead","heartbeat_age_seconds":300,"draining":true}]}`))
	out := narad("", "-s", r.url, "cluster", "members").stdout
	require.Contains(t, r.last(), "detail=true")
	require.Regexp(t, `(?s)alive  .*silent, no heartbeat for 12s .*dead, no heartbeat for 5m, draining `, out)
}
