package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/cluster/health"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// verdicts reads the verdicts of a cluster at one of its nodes.
type verdicts struct {
	*processes
	node *testcluster.Node
	api  *client.Client
}

// await waits until a topic has exactly these problems, wherever its verdict is shown.
func (v verdicts) await(topic string, kinds ...string) {
	v.t.Helper()
	v.until(func() error { return v.compare(topic, kinds) })
}

func (v verdicts) compare(topic string, want []string) error {
	described, err := v.api.Topic(v.t.Context(), topic)
	if err != nil {
		return err
	}
	found := map[string][]string{"API": nil, "console": nil, "metrics": nil}
	for _, p := range described.Problems {
		found["API"] = append(found["API"], p.Kind)
	}

	var console struct {
		Topic struct{ Notes health.Verdict }
	}
	page, err := v.node.Get("/status/data?topic=" + topic)
	if err = errors.Join(err, json.Unmarshal([]byte(page), &console)); err != nil {
		return err
	}
	for _, p := range console.Topic.Notes {
		found["console"] = append(found["console"], string(p.Kind))
	}

	metrics, err := v.node.Get("/metrics")
	series := regexp.MustCompile(`narad_topic_problem\{.*problem="(\w+)",topic="` + topic + `"\} 1`)
	for _, m := range series.FindAllStringSubmatch(metrics, -1) {
		found["metrics"] = append(found["metrics"], m[1])
	}
	for _, kinds := range found {
		if !slices.Equal(slices.Sorted(slices.Values(kinds)), slices.Sorted(slices.Values(want))) {
			return fmt.Errorf("%s should have %v, but has %v", topic, want, found)
		}
	}

	for _, line := range []string{"server report", "topic ls", "topic info " + topic} {
		out := narad("", append(strings.Fields(line), "--server", v.node.URL())...).stdout
		err = errors.Join(err, unless(strings.Contains(out, noteOn(described)), out))
	}
	return err
}

// fill creates a topic, and produces jobs of a given size to each of its three partitions.
func (v verdicts) fill(topic, flags string, jobs, bytes int) {
	v.command(v.node, "topic add "+topic+" --partitions 3 "+flags, exitOK, "")
	batch := make([]client.Outgoing, 3*jobs)
	for i := range batch {
		batch[i] = client.Outgoing{Partition: new(i % 3), Payload: fmt.Appendf(nil, "%-*s", bytes, topic+" job")}
	}
	v.until(func() error { return v.api.ProduceBatch(v.t.Context(), topic, batch) })
}

func (v verdicts) take(topic string) (m *client.Message) {
	v.until(func() (err error) {
		m, err = v.api.Consume(v.t.Context(), topic, client.ConsumeOptions{Wait: time.Second})
		return err
	})
	return m
}

func TestOneVerdict(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c, ctx := newProcesses(t, 3), t.Context()
	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])
	v := verdicts{c, c.Nodes[0], c.at(c.Nodes[0])}

	var workers sync.WaitGroup
	working, stop := context.WithCancel(ctx)
	defer workers.Wait()
	defer stop()
	everySecond := func(do func()) {
		workers.Go(func() {
			for ; working.Err() == nil; time.Sleep(time.Second) {
				do()
			}
		})
	}

	// It comes first, so that every node has measured it by the time that one is killed.
	v.fill("full", "--max-size 1MiB", 1, 400<<10)
	v.command(v.node, "topic pause full", exitOK, "")

	// This worker neither polls nor holds a lease between two jobs.
	v.fill("throttled", "", 300, 0)
	everySecond(func() {
		if m, err := v.api.Consume(working, "throttled", client.ConsumeOptions{}); err == nil {
			_ = v.api.ReleaseAfter(working, "throttled", m.Handle, time.Hour)
		}
	})

	v.fill("hung", "--concurrency 1 --visibility 10s", 2, 0)
	hung := v.take("hung")
	everySecond(func() { _ = v.api.Extend(working, "hung", hung.Handle) })

	v.fill("stopped", "", 2, 0)
	require.NoError(t, v.api.Ack(ctx, "stopped", v.take("stopped").Handle))

	v.fill("failing", "--backoff 1h", 10, 0)
	for range 12 {
		require.NoError(t, v.api.Nack(ctx, "failing", v.take("failing").Handle))
	}

	v.await("hung", "held")
	v.await("stopped", "no_consumers")
	v.await("failing", "failing", "no_consumers")
	for range 5 { // its jobs are older than those of the others
		require.NoError(t, v.compare("throttled", nil))
	}
	overview, err := v.node.Get("/status/data")
	require.NoError(t, err)
	require.Contains(t, overview, "failing: jobs are failing; no consumers.")

	for m, err := range v.api.OpenMessages(ctx, "failing", client.MessageFilter{All: true}) {
		require.NoError(t, err)
		require.NoError(t, v.api.DeleteMessages(ctx, "failing", []string{m.Name}, client.ActionOptions{})[0])
		break
	}
	// The time that this takes lets the nodes sample the deletion.
	v.fill("damaged", "", 1, 0)
	v.await("damaged", "no_consumers")
	require.NoError(t, v.compare("failing", []string{"failing", "no_consumers"}))

	logs := filepath.Join(c.Nodes[1].Dir, testcluster.DataDir, "topics/damaged/p*/*.log")
	require.True(t, flipIn(t, logs, "damaged job"))
	v.command(v.node, "cluster scrub", exitFailed, "has lost offsets")
	v.await("damaged", "damaged", "no_consumers")

	v.await("full", "full", "paused")
	require.NoError(t, c.Nodes[2].Kill())
	v.await("full", "unavailable", "full", "paused")
	require.ErrorIs(t, v.api.Produce(ctx, client.Outgoing{Topic: "full", Payload: []byte("x")}), client.ErrTopicFull)
}
