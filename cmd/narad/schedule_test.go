package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testsize"
)

// SCH-01: real nodes go on with a schedule that is added to topics with a backlog, although their
// leader is killed. It takes up to a minute.
func TestScheduleOutlivesItsLeader(t *testing.T) {
	testsize.Require(t, testsize.Long)
	t.Parallel()
	c := newProcesses(t, 3)
	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])
	nodes := c.leaderFirst()
	survivor := nodes[1]
	topics := map[string]string{"single": "", "ordered": " --ordered --replicas 3"}
	for name, flags := range topics {
		c.command(survivor, "topic add "+name+flags, exitOK, "")
		c.command(survivor, "pub "+name+" backlog --key k", exitOK, "")
		patch := client.TopicPatch{
			Schedule: new("* * * * *"), TimeZone: new("Asia/Kolkata"), SchedulePayload: new("tick"),
		}
		_, err := c.at(survivor).PatchTopic(t.Context(), name, patch)
		require.NoError(t, err)
	}
	require.NoError(t, nodes[0].Kill())
	killed := time.Now()

	for name := range topics {
		var run time.Time
		for deadline := killed.Add(5 * time.Minute); !run.After(killed); {
			require.True(t, time.Now().Before(deadline), "%s has had no run", name)
			m, err := c.at(survivor).Consume(t.Context(), name, client.ConsumeOptions{Wait: time.Second})
			if err != nil {
				continue
			}
			if string(m.Payload) == "tick" {
				run, err = time.Parse(time.RFC3339, m.Headers["scheduled-for"])
				require.NoError(t, err)
				require.False(t, time.Now().Before(run))
			}
			_ = c.at(survivor).Ack(t.Context(), name, m.Handle) // it returns if this fails
		}
		c.until(func() error {
			last := c.describe(survivor, name).LastRun
			return unless(!last.Before(run), last)
		})
		c.command(survivor, "topic info "+name, exitOK, "+05:30")
	}
}
