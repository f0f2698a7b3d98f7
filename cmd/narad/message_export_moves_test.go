package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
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

// exportRig is a server whose jobs move in the middle of an export.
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

// awaitRemoval waits until a topic stores no message at all.
func (r exportRig) awaitRemoval(topic string) {
	r.t.Helper()
	r.until(func() error {
		t, err := r.api.Topic(r.t.Context(), topic)
		return unless(err == nil && reportOf(t).Messages == 0, t)
	})
}

// beforeList is what happens before the export asks for a list of a topic.
type beforeList struct {
	topic string
	do    func()
}

// export runs "message export", and takes each of the steps in turn when its list is asked for.
func (r exportRig) export(steps []beforeList, args ...string) result {
	r.t.Helper()
	left := make(chan beforeList, len(steps))
	for _, step := range steps {
		left <- step
	}
	proxy := beforeEachRequest(r.t, r.Nodes[0].URL(), func(req *http.Request) {
		if next := len(steps) - len(left); next < len(steps) {
			isList := req.URL.Path == "/v1/topics/"+steps[next].topic+"/messages"
			if isList && req.URL.Query().Has("complete") {
				(<-left).do()
			}
		}
	})
	result := narad("", slices.Concat([]string{"message", "export", "-s", proxy}, args)...)
	require.Empty(r.t, left, "the export has ended before the last step: %s", result.stderr)
	return result
}

// requireJobIsExported exports the topics, and looks for the job 7.
func (r exportRig) requireJobIsExported(steps []beforeList, topics ...string) {
	r.t.Helper()
	require.Contains(r.t, r.exportedNumbers(steps, topics...), 7)
}

// exportedNumbers exports the topics to a directory, and returns the numbered jobs in its files.
func (r exportRig) exportedNumbers(steps []beforeList, topics ...string) (numbers []int) {
	r.t.Helper()
	dir := r.t.TempDir()
	result := r.export(steps, append(topics, "-o", dir)...)
	require.Equal(r.t, exitOK, result.status, result.stderr)
	for _, topic := range topics {
		text, err := os.ReadFile(filepath.Join(dir, topic+".jsonl"))
		require.NoError(r.t, err)
		numbers = append(numbers, numbersOf(r.t, linesOf(r.t, string(text)))...)
	}
	return numbers
}

func TestExportHasAJobThatMoves(t *testing.T) { // MSG-07
	for _, kind := range []string{"--tracked", "--ordered"} {
		// The job is a dead letter when each export begins.
		start := func(t *testing.T) (_ exportRig, die, redrive func()) {
			r := newExportRig(t, "topic add orders --max-deliveries=1 --dead-letter=dead "+kind,
				"pub orders 7 --key=k")
			die = func() { r.move("dead-letter", "orders", "dead") }
			die()
			return r, die, func() { r.move("redrive", "dead", "orders") }
		}
		t.Run(kind+" redriven after its source is listed", func(t *testing.T) {
			r, _, redrive := start(t)
			steps := []beforeList{{"orders", func() {}}, {"dead", redrive}}
			r.requireJobIsExported(steps, "orders", "dead")
		})
		t.Run(kind+" redriven before the dead letters are listed", func(t *testing.T) {
			r, _, redrive := start(t)
			r.requireJobIsExported([]beforeList{{"dead", redrive}}, "dead", "orders")
		})
		t.Run(kind+" leaves each topic before it is listed", func(t *testing.T) {
			r, die, redrive := start(t)
			steps := []beforeList{{"dead", redrive}, {"orders", die}, {"dead", redrive}}
			r.requireJobIsExported(steps, "orders", "dead")
		})
	}
}

// The topic in the middle of a chain is both a source and a dead-letter topic, which two share.
func TestExportHasAJobThatMovesAlongAChain(t *testing.T) { // MSG-07
	r := newExportRig(t, "topic add retry --max-deliveries=1 --dead-letter=dead",
		"topic add orders --max-deliveries=1 --dead-letter=retry",
		"topic add mail --max-deliveries=1 --dead-letter=retry", "pub retry 7")
	die := func() { r.move("dead-letter", "retry", "dead") }
	redrive := func() { r.move("redrive", "dead", "retry") }
	steps := []beforeList{{"retry", die}, {"dead", redrive}, {"retry", die}, {"dead", redrive}}
	r.requireJobIsExported(steps, "mail", "retry", "orders", "dead")
}

func TestExportHasAJobThatLeavesAFormerDeadLetterTopic(t *testing.T) { // MSG-07
	r := newExportRig(t, "topic add orders --max-deliveries=1 --dead-letter=dead", "pub orders 7")
	r.move("dead-letter", "orders", "dead")
	r.run("topic edit orders --max-deliveries=0 --dead-letter=")
	redrive := func() { r.move("redrive", "dead", "orders") }
	r.requireJobIsExported([]beforeList{{"dead", redrive}}, "orders", "dead")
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
		exported := r.exportedNumbers(nil, "orders", "dead")
		slices.Sort(exported)
		require.Equal(t, jobs, len(slices.Compact(exported)))
	}
}

func TestExportFailsIfAMovedJobIsGone(t *testing.T) { // MSG-07
	for cause, remove := range map[string]func(exportRig){
		"--delete-acked may have removed": func(r exportRig) {
			r.run("topic edit dead --delete-acked")
			r.awaitRemoval("dead")
		},
		"was purged": func(r exportRig) { r.run("topic purge dead --force") },
	} {
		t.Run(cause, func(t *testing.T) {
			r := newExportRig(t, "topic add orders --max-deliveries=1 --dead-letter=dead",
				"pub orders 7")
			dir := t.TempDir()
			result := r.export([]beforeList{
				{"orders", func() { r.move("dead-letter", "orders", "dead") }},
				{"dead", func() { r.move("redrive", "dead", "orders"); remove(r) }},
			}, "orders", "dead", "-o", dir)
			require.Equal(t, exitFailed, result.status)
			require.Contains(t, result.stderr, cause)
			require.NoFileExists(t, filepath.Join(dir, "orders.jsonl"))
		})
	}
}

func TestOrderedDelayChildIsExportedAndRestored(t *testing.T) { // MSG-07
	r := newExportRig(t, "topic add orders --ordered", "topic add reminders --ordered")
	require.NoError(t, r.api.ProduceBatch(t.Context(), "reminders", numberedJobs(0, 3, 1)))
	r.run("topic attach orders reminders --delay 1h")
	require.NoError(t, r.api.ProduceBatch(t.Context(), "orders", numberedJobs(3, 6, 1)))
	r.run("message rm orders --all --yes")

	export := r.export(nil, "reminders")
	require.Equal(t, exitOK, export.status, export.stderr)
	r.run("topic purge reminders --force", "topic purge orders --force --abandon")
	imported := narad(export.stdout, "message", "import", "reminders", r.server())
	require.Equal(t, exitOK, imported.status, imported.stderr)
	restored := exportedLines(t, r.server(), "reminders")
	require.Equal(t, []int{0, 1, 2, 3, 4, 5}, numbersOf(t, restored))
	require.NotZero(t, restored[3].DueMs)
}

// The job arrives after the child was listed. It is then copied, and removed from the parent.
func TestExportOfOrderedDelayChildFailsIfAJobIsGone(t *testing.T) { // MSG-07
	r := newExportRig(t, "topic add orders --delete-acked",
		"topic add reminders --ordered --parent orders --delay 1s")
	result := r.export([]beforeList{{"orders", func() {
		r.run("pub orders 7 --key=k", "sub orders --count=1")
		r.awaitRemoval("orders")
	}}}, "reminders")
	require.Equal(t, exitFailed, result.status)
	require.Contains(t, result.stderr, "orders: jobs have moved during the export")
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
			result := r.export(nil, "reminders", filter)
			require.Equal(t, exitOK, result.status, result.stderr)
			got := numbersOf(t, linesOf(t, result.stdout))
			require.ElementsMatch(t, want, got, "%s %s", kind, filter)
		}
		refused := r.export(nil, "reminders", "--partition=0")
		require.Contains(t, refused.stderr, "without --partition")
	}
}
