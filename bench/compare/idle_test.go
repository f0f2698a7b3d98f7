//go:build linux

package compare

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/bench/load"
	"narad/client"
	"narad/internal/testutil/testcluster"
)

func TestMain(m *testing.M) { testcluster.Main(m) }

// BenchmarkIdleWorkers measures what idle workers of 100 topics cost three nodes and their own
// process: one worker for all topics, and one for each. It reports milliseconds of CPU per second.
func BenchmarkIdleWorkers(b *testing.B) {
	topics, warmUp, window := manyTopics, 5*time.Second, 6*time.Second
	if testing.Short() {
		topics, warmUp, window = 3, 0, 100*time.Millisecond
	}
	binary, err := testcluster.Binary()
	require.NoError(b, err)
	cluster, err := testcluster.Launch(testcluster.Config{Binary: binary, Dir: b.TempDir(), Nodes: 3})
	require.NoError(b, err)
	defer cluster.Close()
	var urls []string
	var pids []int
	for _, n := range cluster.Nodes {
		urls, pids = append(urls, n.URL()), append(pids, n.Process().Pid())
	}
	c, err := client.New(strings.Join(urls, ","), client.Options{})
	require.NoError(b, err)
	defer c.Close()
	var all []client.WeightedTopic
	var each [][]client.WeightedTopic
	for i := range topics {
		t := client.WeightedTopic{Name: fmt.Sprint("queue", i)}
		_, err := c.CreateTopic(b.Context(), client.TopicSpec{Name: t.Name})
		require.NoError(b, err)
		all, each = append(all, t), append(each, []client.WeightedTopic{t})
	}

	measure := func(name string, workers ...[]client.WeightedTopic) {
		b.Run(name, func(b *testing.B) {
			ctx, stop := context.WithCancel(b.Context())
			var running sync.WaitGroup
			defer running.Wait()
			defer stop()
			for _, topics := range workers {
				running.Go(func() { assert.NoError(b, c.WorkTopics(ctx, topics, client.WorkOptions{}, nil)) })
			}
			time.Sleep(warmUp)
			servers, own := load.TreeCPU(pids...), load.OwnCPU()
			for b.Loop() {
				time.Sleep(window)
			}
			perSecond := func(d time.Duration) float64 { return 1000 * d.Seconds() / b.Elapsed().Seconds() }
			b.ReportMetric(perSecond(load.TreeCPU(pids...)-servers), "server-ms/s")
			b.ReportMetric(perSecond(load.OwnCPU()-own), "worker-ms/s")
		})
	}
	measure("no worker")
	measure("one worker", all)
	measure("a worker each", each...)
}
