package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
)

// BenchmarkListMillion lists a million delayed messages of a real node, first alone and then beside
// workers that use all the CPU that they can get. The delays are random, so the runs overlap.
func BenchmarkListMillion(b *testing.B) {
	total := 1_000_000
	if testing.Short() {
		total = 30_000
	}
	dir := b.TempDir()
	node, c := realNode(b, dir)
	fillDelayed(b, c, total)
	b.Logf("%d of %d messages are in runs", entriesInRuns(dir), total)

	pid := node.Process().Pid()
	for b.Loop() {
		before, peak, began := residentMB(pid), 0.0, time.Now()
		_, err := c.ListMessages(b.Context(), "jobs", client.MessageFilter{All: true}, client.PageOptions{})
		require.NoError(b, err)
		b.ReportMetric(time.Since(began).Seconds()*1000, "first-page-ms")
		listAll := func() {
			n := 0
			for m, err := range c.OpenMessages(b.Context(), "jobs", client.MessageFilter{All: true}) {
				if err != nil {
					b.Fatal(err)
				}
				if m.State == client.StateDelayed {
					n++
				}
				if n%client.MaxPage == 1 {
					peak = max(peak, residentMB(pid))
				}
			}
			require.Equal(b, total, n)
		}
		listAll()
		alone := time.Since(began)
		b.ReportMetric(alone.Seconds(), "list-s")
		b.ReportMetric(peak-before, "added-MB")

		rateDuring, stop := startJobs(b, c)
		idle := func() { time.Sleep(alone / 2) }
		idle() // a warm-up
		first, listing, last := rateDuring(idle), rateDuring(listAll), rateDuring(idle)
		stop()
		b.ReportMetric((first+last)/2, "jobs/s")
		b.ReportMetric(2*listing/(first+last), "rate-kept")
	}
}

func fillDelayed(b *testing.B, c *client.Client, total int) {
	_, err := c.CreateTopic(b.Context(), client.TopicSpec{Name: "jobs", Retry: client.Retry{Tracked: true}})
	require.NoError(b, err)
	batch := make([]client.Outgoing, 1000)
	for range total / len(batch) {
		for i := range batch {
			batch[i] = client.Outgoing{Payload: fmt.Appendf(nil, "%200d", i), Delay: time.Hour + rand.N(day)}
		}
		require.NoError(b, c.ProduceBatch(b.Context(), "jobs", batch))
	}
	require.Eventually(b, func() bool {
		_, _ = c.Consume(b.Context(), "jobs", client.ConsumeOptions{}) // opens the ledgers
		t, err := c.Topic(b.Context(), "jobs")
		return err == nil && backlogOf(t).Delayed == int64(total)
	}, 5*time.Minute, 100*time.Millisecond)
}

// startJobs produces jobs as fast as a worker finishes them. rateDuring returns how many that is
// per second while its argument runs.
func startJobs(b *testing.B, c *client.Client) (rateDuring func(func()) float64, stop func()) {
	ctx, cancel := context.WithCancel(b.Context())
	var running sync.WaitGroup
	var done atomic.Int64
	open := make(chan struct{}, 256)
	for range 64 {
		running.Go(func() {
			for {
				select {
				case open <- struct{}{}:
					_ = c.Produce(ctx, client.Outgoing{Topic: "jobs", Payload: []byte("job")}) // shows in the rate
				case <-ctx.Done():
					return
				}
			}
		})
	}
	running.Go(func() {
		_ = c.Work(ctx, "jobs", client.WorkOptions{Workers: 64}, func(context.Context, *client.Message) error {
			select {
			case <-open:
				done.Add(1)
			default: // it is left from an earlier round
			}
			return nil
		})
	})
	rateDuring = func(do func()) float64 {
		before, began := done.Load(), time.Now()
		do()
		return float64(done.Load()-before) / time.Since(began).Seconds()
	}
	return rateDuring, func() { cancel(); running.Wait() }
}

func entriesInRuns(dir string) (n int64) {
	_ = filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err == nil && strings.HasSuffix(path, ".run") {
			n += info.Size() / 32
		}
		return nil
	})
	return n
}

// residentMB returns the memory of a process, or 0 on a system without /proc.
func residentMB(pid int) float64 {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	var size, pages int
	fmt.Sscan(string(text), &size, &pages)
	return float64(pages*os.Getpagesize()) / 1e6
}
