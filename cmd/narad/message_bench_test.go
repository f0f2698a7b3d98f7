package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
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

// measureCommand runs the real binary, which must say that it has handled that many messages.
func measureCommand(b *testing.B, messages int, args ...string) (took time.Duration, peakMB float64) {
	binary, err := testcluster.Binary()
	require.NoError(b, err)
	cmd := exec.Command(binary, args...)
	var output strings.Builder
	cmd.Stdout, cmd.Stderr = &output, &output
	began := time.Now()
	require.NoError(b, cmd.Start())
	ended := make(chan error)
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case err := <-ended:
			require.NoError(b, err, output.String())
			require.Contains(b, output.String(), fmt.Sprint(messages, " messages"))
			return time.Since(began), peakMB
		case <-time.After(20 * time.Millisecond):
			peakMB = max(peakMB, residentMB(cmd.Process.Pid))
		}
	}
}

// BenchmarkBackupAndRestore moves a million jobs of 1 KiB to a new node. They are idempotent, which
// costs a restore the most.
func BenchmarkBackupAndRestore(b *testing.B) {
	total := 1_000_000
	if testing.Short() {
		total = 20_000
	}
	spec := client.TopicSpec{Name: "jobs", Retry: client.Retry{Tracked: true}}
	old, c := realNode(b, b.TempDir())
	_, err := c.CreateTopic(b.Context(), spec)
	require.NoError(b, err)
	payload := fmt.Appendf(nil, `{"body":"%s"}`, strings.Repeat("x", 1013))
	batch := make([]client.Outgoing, 1000)
	for first := 0; first < total; first += len(batch) {
		for i := range batch {
			batch[i] = client.Outgoing{ID: fmt.Sprint("order-", first+i), Payload: payload}
		}
		require.NoError(b, c.ProduceBatch(b.Context(), "jobs", batch))
	}

	measure := func(command, server, dir string) {
		took, peakMB := measureCommand(b, total, command, dir, "-s", server)
		b.ReportMetric(took.Seconds(), command+"-s")
		b.ReportMetric(peakMB*1e6/(1<<20), command+"-MiB")
	}
	for b.Loop() {
		dir := b.TempDir()
		measure("backup", old.URL(), dir)
		restoring, _ := realNode(b, b.TempDir())
		measure("restore", restoring.URL(), dir)
	}
}

// BenchmarkExportAndImport moves a million messages of 1 KiB from one topic of a real node to
// another, with the real commands. It then exports beside workers that use all the CPU they get.
func BenchmarkExportAndImport(b *testing.B) {
	total := 1_000_000
	if testing.Short() {
		total = 5000
	}
	node, c := realNode(b, b.TempDir())
	for _, name := range []string{"old", "new", "jobs"} {
		_, err := c.CreateTopic(b.Context(), client.TopicSpec{Name: name, Retry: client.Retry{Tracked: true}})
		require.NoError(b, err)
	}
	payload := fmt.Appendf(nil, `{"body":"%s"}`, strings.Repeat("x", 1013))
	batch, began := slices.Repeat([]client.Outgoing{{Payload: payload}}, 1000), time.Now()
	for range total / len(batch) {
		require.NoError(b, c.ProduceBatch(b.Context(), "old", batch))
	}
	produced := float64(total) / time.Since(began).Seconds()

	file := filepath.Join(b.TempDir(), "old.jsonl")
	measure := func(command string, args ...string) {
		args = append([]string{"-s", node.URL(), "message", command}, args...)
		took, peak := measureCommand(b, total, args...)
		b.ReportMetric(float64(total)/took.Seconds(), command+"s/s")
		b.ReportMetric(peak, command+"-MB")
	}
	for b.Loop() {
		export := func() { measure("export", "old", "-o", file) }
		rateDuring, stop := startJobs(b, c)
		idle := func() { time.Sleep(time.Duration(total) * 5 * time.Microsecond) }
		first, exporting, last := rateDuring(idle), rateDuring(export), rateDuring(idle)
		stop()
		b.ReportMetric(2*exporting/(first+last), "rate-kept")

		export() // its metrics replace those from beside the workers
		measure("import", "new", "-f", file)
		b.ReportMetric(produced, "produces/s")
	}
}
