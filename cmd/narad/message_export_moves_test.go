package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testsize"
)

// exportRig is a real server, and a client of it.
type exportRig struct {
	*processes
	api *client.Client
}

func newExportRig(t *testing.T, commands ...string) exportRig {
	c := newProcesses(t, 1)
	c.start(c.Nodes...)
	r := exportRig{c, c.at(c.Nodes[0])}
	r.run(commands...)
	return r
}

func (r exportRig) run(commands ...string) {
	r.t.Helper()
	for _, line := range commands {
		r.command(r.Nodes[0], line, exitOK, "")
	}
}

func (r exportRig) server() string { return "--server=" + r.Nodes[0].URL() }

// awaitOpen waits until a topic has that many open messages in its partitions.
func (r exportRig) awaitOpen(topic string, count int) {
	r.t.Helper()
	r.until(func() error {
		all := client.MessageFilter{All: true}
		page, err := r.api.ListMessages(r.t.Context(), topic, all, client.PageOptions{})
		return unless(err == nil && len(page.Messages) == count, page)
	})
}

// move has the only job die or be redriven, and waits until it is in the other topic alone.
func (r exportRig) move(verb, from, to string) {
	r.t.Helper()
	r.awaitOpen(from, 1)
	r.run(fmt.Sprintf("message %s %s --all --yes", verb, from))
	r.awaitOpen(to, 1)
	r.awaitOpen(from, 0)
}

func (r exportRig) export(args ...string) result {
	return narad("", slices.Concat([]string{"message", "export", r.server()}, args)...)
}

// exportedNumbers exports the topics to a directory, and returns the numbered jobs in its files.
func (r exportRig) exportedNumbers(topics ...string) (numbers []int) {
	r.t.Helper()
	dir := r.t.TempDir()
	result := r.export(append(topics, "-o", dir)...)
	require.Equal(r.t, exitOK, result.status, result.stderr)
	for _, topic := range topics {
		text, err := os.ReadFile(filepath.Join(dir, topic+".jsonl"))
		require.NoError(r.t, err)
		numbers = append(numbers, numbersOf(r.t, linesOf(r.t, string(text)))...)
	}
	return numbers
}

// A replica applies a dead letter a moment after its source has finished the job. No proxy can hold
// that moment open, so this test exports again and again while jobs die.
func TestExportHasTheDyingJobsOfAReplicatedTopic(t *testing.T) { // MSG-07
	testsize.Require(t, testsize.Long)
	const jobs = 1000
	c := newProcesses(t, 3)
	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])
	r := exportRig{c, c.at(c.Nodes[0])}
	r.run("topic add dead --tracked --replicas=3",
		"topic add orders --max-deliveries=1 --dead-letter=dead --replicas=3")
	c.until(func() error { return r.api.ProduceBatch(t.Context(), "orders", numberedJobs(0, jobs, jobs)) })

	ctx, stop := context.WithCancel(t.Context())
	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	var failed atomic.Int64
	working.Go(func() {
		o := client.WorkOptions{Workers: 5, MaxSlowdown: -1}
		_ = r.api.Work(ctx, "orders", o, func(context.Context, *client.Message) error {
			time.Sleep(20 * time.Millisecond)
			failed.Add(1)
			return errors.New("no stock")
		})
	})
	for failed.Load() < jobs {
		exported := r.exportedNumbers("orders", "dead")
		slices.Sort(exported)
		require.Equal(t, jobs, len(slices.Compact(exported)))
	}
}

func TestOrderedDelayChildIsExportedAndRestored(t *testing.T) { // MSG-07
	r := newExportRig(t, "topic add orders --ordered", "topic add reminders --ordered")
	require.NoError(t, r.api.ProduceBatch(t.Context(), "reminders", numberedJobs(0, 3, 1)))
	r.run("topic attach orders reminders --delay 1h")
	require.NoError(t, r.api.ProduceBatch(t.Context(), "orders", numberedJobs(3, 6, 1)))
	r.run("message rm orders --all --yes")

	export := r.export("reminders")
	require.Equal(t, exitOK, export.status, export.stderr)
	r.run("topic purge reminders --force", "topic purge orders --force --abandon")
	imported := narad(export.stdout, "message", "import", "reminders", r.server())
	require.Equal(t, exitOK, imported.status, imported.stderr)
	restored := exportedLines(t, r.server(), "reminders")
	require.Equal(t, []int{0, 1, 2, 3, 4, 5}, numbersOf(t, restored))
	require.NotZero(t, restored[3].DueMs)
}

func TestFilterAppliesToPendingJobs(t *testing.T) { // MSG-07
	for _, kind := range []string{"--tracked", "--ordered"} {
		r := newExportRig(t, "topic add orders "+kind,
			"topic add reminders --parent orders --delay 1h "+kind,
			"pub orders 1 --key=a --id=one", "pub orders 2 --key=b --id=two")
		for filter, want := range map[string][]int{
			"--key=a": {1}, "--id=two": {2}, "--state=delayed": {1, 2},
			"--state=ready": nil, "--source=mail": nil, "--error=timeout": nil,
		} {
			result := r.export("reminders", filter)
			require.Equal(t, exitOK, result.status, result.stderr)
			got := numbersOf(t, linesOf(t, result.stdout))
			require.ElementsMatch(t, want, got, "%s %s", kind, filter)
		}
		refused := r.export("reminders", "--partition=0")
		require.Contains(t, refused.stderr, "without --partition")
	}
}
