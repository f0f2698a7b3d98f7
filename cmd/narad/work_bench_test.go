//go:build unix

package main

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
)

// BenchmarkWork reports the rate of narad work as a share of a baseline's: xargs -P for a command,
// and a Go handler for a URL. All run eight jobs at once. A topic with a backoff gets no prefetch.
func BenchmarkWork(b *testing.B) {
	w := workBench{jobs: 2000}
	if testing.Short() {
		w.jobs = 20
	}
	w.node, w.api = realNode(b, b.TempDir())
	const jobTime = 20 * time.Millisecond
	app := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(jobTime) }))
	defer app.Close()

	for kind, retry := range map[string]client.Retry{"plain": {}, "backoff": {BackoffMs: []int64{1000}}} {
		w.retry = retry
		for _, command := range [][]string{{"true"}, {"sh", "-c", "cat | cksum"}, {"perl", "-MPOSIX", "-e", "1"}} {
			b.Run(kind+"/"+command[0], func(b *testing.B) {
				needsProgram(b, command[0])
				w.compare(b, func() time.Duration { return w.xargs(b, command) }, append([]string{"--"}, command...))
			})
		}
		b.Run(kind+"/url", func(b *testing.B) {
			w.compare(b, func() time.Duration { return w.goHandler(b, jobTime) }, []string{"--url", app.URL})
		})
	}
}

type workBench struct {
	node         *testcluster.Node
	api          *client.Client
	retry        client.Retry
	jobs, topics int
}

func (w *workBench) compare(b *testing.B, baseline func() time.Duration, args []string) {
	var theirs, ours time.Duration
	for b.Loop() {
		theirs += baseline()
		ours += w.naradWork(b, args)
	}
	b.ReportMetric(float64(b.N*w.jobs)/ours.Seconds(), "jobs/s")
	b.ReportMetric(theirs.Seconds()/ours.Seconds(), "of-baseline")
}

// newBacklog returns a new topic that has w.jobs messages.
func (w *workBench) newBacklog(b *testing.B) string {
	w.topics++
	topic := fmt.Sprint("jobs", w.topics)
	_, err := w.api.CreateTopic(b.Context(), client.TopicSpec{Name: topic, Retry: w.retry})
	require.NoError(b, err)
	for batch := range slices.Chunk(slices.Repeat([]client.Outgoing{{Payload: []byte("{}")}}, w.jobs), 100) {
		require.NoError(b, w.api.ProduceBatch(b.Context(), topic, batch))
	}
	return topic
}

func (w *workBench) naradWork(b *testing.B, args []string) time.Duration {
	cmd := exec.Command(w.node.Binary, append([]string{"work", w.newBacklog(b), "-s", w.node.URL()}, args...)...)
	log, err := cmd.StderrPipe()
	require.NoError(b, err)
	began := time.Now()
	require.NoError(b, cmd.Start())
	defer cmd.Wait()
	defer cmd.Process.Kill()
	for lines, done := bufio.NewScanner(log), 0; done < w.jobs; done += strings.Count(lines.Text(), "job done") {
		require.True(b, lines.Scan(), "the worker has exited")
	}
	return time.Since(began)
}

func (w *workBench) xargs(b *testing.B, command []string) time.Duration {
	cmd := exec.Command("xargs", append([]string{"-P", "8", "-n", "1"}, command...)...)
	cmd.Stdin = strings.NewReader(strings.Repeat("job\n", w.jobs))
	began := time.Now()
	require.NoError(b, cmd.Run())
	return time.Since(began)
}

func (w *workBench) goHandler(b *testing.B, jobTime time.Duration) (took time.Duration) {
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	topic := w.newBacklog(b)
	began := time.Now()
	var done atomic.Int64
	require.NoError(b, w.api.Work(ctx, topic, client.WorkOptions{}, func(context.Context, *client.Message) error {
		time.Sleep(jobTime)
		if done.Add(1) == int64(w.jobs) {
			took = time.Since(began)
			stop()
		}
		return nil
	}))
	return took
}
