//go:build integration

package clienttest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
)

// celery is the application in testdata/jobs.py, with running workers.
type celery struct {
	*service
	workers []*testcluster.Process
}

// startCelery starts workers. flags override their defaults.
func startCelery(s *service, workers int, visibility time.Duration, flags ...string) *celery {
	s.copy("jobs.py")
	s.env = append(s.env, fmt.Sprint("VISIBILITY=", visibility.Seconds()), "C_FORCE_ROOT=1")
	c := &celery{service: s}
	for i := range workers {
		command := fmt.Sprint("-m celery -A jobs worker --concurrency 2 --loglevel warning --hostname w", i)
		command += " " + strings.Join(flags, " ")
		w, err := testcluster.Run(s.dir, s.env, append([]string{tool("python/bin/python")}, strings.Fields(command)...))
		require.NoError(s.t, err)
		c.workers = append(c.workers, w)
		s.t.Cleanup(func() {
			if s.t.Failed() {
				s.t.Logf("log of worker %d:\n%s", i, tail(w.Log()))
			}
			w.Kill()
		})
	}
	return c
}

func jobs(args ...any) []string {
	return append([]string{tool("python/bin/python"), "jobs.py"}, strings.Fields(fmt.Sprintln(args...))...)
}

// runs returns how often each task has run.
func (c *celery) runs() map[string]int {
	text, _ := os.ReadFile(filepath.Join(c.dir, "runs")) // the first task creates it
	runs := map[string]int{}
	for line := range strings.Lines(string(text)) {
		if name, whole := strings.CutSuffix(line, "\n"); whole {
			runs[name]++
		}
	}
	return runs
}

// await waits until n different tasks have run. No worker may exit meanwhile.
func (c *celery) await(n int) {
	c.t.Helper()
	last, progress := 0, time.Now()
	for {
		for i, w := range c.workers {
			require.False(c.t, w.Ended(), "worker %d has exited", i)
		}
		done := len(c.runs())
		if done >= n {
			return
		}
		if done > last {
			last, progress = done, time.Now()
		}
		require.Less(c.t, time.Since(progress), hangTimeout/2, "only %d of %d tasks have run", done, n)
		time.Sleep(50 * time.Millisecond)
	}
}

// finish waits until n tasks have run and the queue is empty, stops the workers, and returns runs.
func (c *celery) finish(n int) map[string]int {
	c.t.Helper()
	c.await(n)
	c.run(jobs("await-held", 0)...)
	c.await(n)
	for _, w := range c.workers {
		require.NoError(c.t, w.Stop())
	}
	return c.runs()
}

func once(prefix string, n int) map[string]int {
	runs := map[string]int{}
	for i := range n {
		runs[fmt.Sprint(prefix, i)] = 1
	}
	return runs
}

func TestCelery(t *testing.T) {
	needs(t)
	c := startCelery(secured(t, 1), 1, 30*time.Minute)
	c.run(jobs("send", "plain", 50, 0)...)
	c.run(jobs("send", "countdown", 1, 2)...)
	c.run(jobs("send-flaky")...)

	want := once("plain", 50)
	want["countdown0"] = 1
	want["flaky-attempt"], want["flaky"] = 3, 1
	require.Equal(t, want, c.finish(len(want)))
}

// LIM-01: with the guide's recipe, four processes never run more tasks than the queue's concurrency,
// also through a rolling restart.
func TestCeleryKeepsAConcurrency(t *testing.T) {
	needs(t)
	const concurrency, count = 2, 12
	s := secured(t, 3)
	s.env = append(s.env, "LIMITED=1")
	s.admin(fmt.Sprint("topic add celery --replicas 3 --visibility 30s --concurrency ", concurrency))
	c := startCelery(s, 2, 30*time.Second)
	c.run(jobs("send-slow", "slow", count)...)
	for i := range s.nodes {
		c.await((i + 1) * count / 4)
		c.restart(i, (*testcluster.Node).Stop)
	}
	require.Len(t, c.finish(count), count)

	spans, err := os.ReadFile(filepath.Join(c.dir, "spans"))
	require.NoError(t, err)
	running, most := 0, 0
	for _, sign := range spans {
		running += map[byte]int{'+': 1, '-': -1}[sign]
		most = max(most, running)
	}
	require.Equal(t, concurrency, most)
}

// With the guide's recipe, a worker repeats its deletes until an outage is over. If it gave them
// up, the finished tasks would hold every place for the visibility timeout.
func TestCeleryFreesItsPlacesAfterAnOutage(t *testing.T) {
	needsAll(t)
	const concurrency, outage = 2, 30 * time.Second
	s := secured(t, 1)
	s.announce(s.balance(), s.env[:2]...) // the node's own address changes with a restart
	s.env = append(s.env, "LIMITED=1")
	s.admin(fmt.Sprint("topic add celery --visibility 30m --concurrency ", concurrency))
	c := startCelery(s, 1, 30*time.Minute)
	c.run(jobs("send-gated", "gated", 3*concurrency)...)
	c.await(concurrency)

	c.restart(0, func(n *testcluster.Node) error {
		err := errors.Join(n.Stop(), os.WriteFile(filepath.Join(c.dir, "gate"), nil, 0o600))
		time.Sleep(outage) // the running tasks end meanwhile
		return err
	})
	require.Equal(t, once("gated", 3*concurrency), c.finish(3*concurrency))
}

// A receive returns a run of one group, which a worker with several processes would run at once.
// (SQS-41, SQS-42)
func TestCeleryFIFO(t *testing.T) {
	needs(t)
	s := secured(t, 1)
	s.env = append(s.env, "QUEUE=jobs.fifo")
	c := startCelery(s, 2, 30*time.Minute, "--concurrency 1")
	const groups, count = "abc", 20
	c.run(jobs("send-groups", groups, count)...)
	c.finish(len(groups) * count)

	text, err := os.ReadFile(filepath.Join(c.dir, "runs"))
	require.NoError(t, err)
	next := map[byte]int{}
	for name := range strings.FieldsSeq(string(text)) {
		require.Equal(t, fmt.Sprint(name[:1], next[name[0]]), name)
		next[name[0]]++
	}
}

// SQS-22
func TestCeleryLosesNoTaskInACluster(t *testing.T) {
	needsAll(t)
	// A task whose delivery is lost in a kill returns after the visibility timeout.
	c := startCelery(secured(t, 3), 2, 30*time.Second)
	kill, stop := (*testcluster.Node).Kill, (*testcluster.Node).Stop
	faults := []func(*testcluster.Node) error{kill, kill, kill, stop, stop, stop}

	// Each fault has its own share of the tasks, so that it strikes while they are sent and run.
	share := *tasks / len(faults)
	for i, fault := range faults {
		count := share
		if i == len(faults)-1 {
			count += *tasks % len(faults)
		}
		sent := make(chan error, 1)
		go func() {
			out, err := c.try(jobs("send", fmt.Sprint("share", i, "-"), count, 0)...)
			if err != nil {
				err = fmt.Errorf("%w\n%s", err, out)
			}
			sent <- err
		}()
		for c.runs()[fmt.Sprint("share", i, "-", share/10)] == 0 && len(sent) == 0 {
			time.Sleep(50 * time.Millisecond)
		}
		c.restart(i%len(c.nodes), fault)
		require.NoError(t, <-sent)
	}

	runs := c.finish(*tasks)
	require.Len(t, runs, *tasks)
	repeats := 0
	for _, n := range runs {
		repeats += n - 1
	}
	t.Logf("%d tasks, %d repeated runs", *tasks, repeats)
}

// SQS-22: a worker holds a countdown task as a lease, and would get it again if that were lost.
func TestCeleryCountdownsSurviveARollingRestart(t *testing.T) {
	needsAll(t)
	const count, countdown = 60, 60
	c := startCelery(secured(t, 3), 2, 30*time.Minute)
	c.run(jobs("send", "countdown", count, countdown)...)
	c.run(jobs("await-held", count)...)
	for i := range c.nodes {
		c.restart(i, (*testcluster.Node).Stop)
	}
	t.Logf("%d of %d tasks were held throughout", count-len(c.runs()), count)
	require.Equal(t, once("countdown", count), c.finish(count))
}
