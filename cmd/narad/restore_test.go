package main

import (
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
)

// restoredFrom backs a server up, and restores it onto a new one.
func restoredFrom(old exportRig) exportRig {
	dir := old.t.TempDir()
	old.run("backup " + dir)
	fresh := newExportRig(old.t)
	fresh.run("restore " + dir)
	return fresh
}

func TestRestoredJobIsItsProducers(t *testing.T) { // MSG-09
	start := func() string {
		env := []string{"NARAD_SECURITY_ENABLED=true", "NARAD_ADMIN_PASSWORD=" + rootPassword}
		return "http://" + startWith(t, t.TempDir(), env).serving().addr
	}
	old, fresh, dir := start(), start(), t.TempDir()
	root := func(server, line string) result {
		r := asRoot(server, "password", line)
		require.Equal(t, exitOK, r.status, r.stderr)
		return r
	}
	as := func(user, server, line string) result {
		login := []string{"-s", server, "--user=" + user, "--password=password"}
		return narad("", append(strings.Fields(line), login...)...)
	}
	root(old, "topic add mail")
	root(old, "user add ann --user-password-stdin --grant=produce:* --grant=consume:*")
	root(old, "user add bob --user-password-stdin --grant=produce:*")
	require.Equal(t, exitOK, as("ann", old, "pub mail 1 --id=welcome").status)
	root(old, "backup "+dir)
	root(fresh, "restore "+dir)

	ann, err := client.New(fresh, client.Options{Username: "ann", Password: "password"})
	require.NoError(t, err)
	defer ann.Close()
	var page map[string][]map[string]any
	query := map[string][]string{"complete": {"true"}, "payload": {"whole"}}
	_ = ann.Call(t.Context(), http.MethodGet, "/v1/topics/mail/messages", query, nil, &page)
	require.NotContains(t, page["messages"][0], "dedup", "it would confirm a guess at the producer")

	const cancel = "message cancel mail --id=welcome"
	require.Contains(t, as("bob", fresh, cancel).stderr, "no job that you have produced")
	require.Equal(t, result{stdout: "cancelled welcome\n"}, as("ann", fresh, cancel))
	require.Empty(t, linesOf(t, root(fresh, "message export mail").stdout))
}

func TestRetryAfterARestoreIsADuplicate(t *testing.T) { // MSG-09
	old := newExportRig(t, "topic add orders --dedup-window=1h", "topic add mail --parent orders")
	jobs := []string{
		"pub orders 1 --id=a", "pub orders 2 --id=b --key=k", "pub orders 3 --id=c --partition=2",
	}
	old.run(jobs...)
	fresh := restoredFrom(old)
	fresh.run(jobs...)
	for _, topic := range []string{"orders", "mail"} {
		got := numbersOf(t, exportedLines(t, fresh.server(), topic))
		require.ElementsMatch(t, []int{1, 2, 3}, got, topic)
	}
}

// The first two are different jobs only because deduplication did not reach back far enough.
func TestRestoreKeepsJobsThatShareAnID(t *testing.T) { // MSG-09
	old := newExportRig(t, "topic add jobs --partitions=1 --dedup-records=1 --dedup-window=1h",
		"pub jobs 1 --id=a", "pub jobs 2 --id=b", "pub jobs 3 --id=a")
	old.awaitOpen("jobs", 3)
	old.run("topic edit jobs --dedup-records=100")
	fresh := restoredFrom(old)
	fresh.run("pub jobs 4 --id=a")
	require.Equal(t, []int{1, 2, 3}, numbersOf(t, exportedLines(t, fresh.server(), "jobs")))
	fresh.run("message cancel jobs --id=a")
	require.Equal(t, []int{2}, numbersOf(t, exportedLines(t, fresh.server(), "jobs")))
}

// A restore does not begin a job's deduplication window again, nor make it older than its topic.
func TestRestoredJobKeepsItsTime(t *testing.T) { // MSG-09
	old := newExportRig(t, "topic add jobs --max-deliveries=1 --dead-letter=dead",
		"pub jobs 7 --id=a", `topic edit jobs --schema {"type":"object"}`)
	sentMs := exportedLines(t, old.server(), "jobs")[0].SentMs
	// A topic's creation is kept in whole seconds.
	old.until(func() error { return unless(time.Now().Unix() > sentMs/1000, "the same second") })
	fresh := restoredFrom(old)
	require.Equal(t, sentMs, exportedLines(t, fresh.server(), "jobs")[0].SentMs)
	fresh.move("dead-letter", "jobs", "dead")
	fresh.move("redrive", "dead", "jobs")
}

// An order is accepted before each list of the backup.
func TestBackupCutsAllChildrenAtOnePoint(t *testing.T) { // MSG-09
	for kind, nodes := range map[string]int{
		"--plain": 1, "--ordered": 1, "--tracked": 3, "--replicas=3": 3,
	} {
		t.Run(kind, func(t *testing.T) {
			c := newProcesses(t, nodes)
			c.start(c.Nodes...)
			c.healthy(c.Nodes[0])
			r := exportRig{c, c.at(c.Nodes[0])}
			r.run("topic add orders "+kind, "topic add mail --parent orders "+kind,
				"topic add billing --parent orders --ordered",
				"topic add reminders --parent orders --delay 1h "+kind, "pub orders 0 --key=k")
			var orders atomic.Int64
			front := beforeEachRequest(t, r.Nodes[0].URL(), func(req *http.Request) {
				if strings.HasSuffix(req.URL.Path, "/messages") {
					n := int(orders.Add(1))
					_ = r.api.ProduceBatch(req.Context(), "orders", numberedJobs(n, n+1, 5))
				}
			})
			dir := t.TempDir()
			backup := narad("", "backup", dir, "-s", front)
			require.Equal(t, exitOK, backup.status, backup.stderr)

			want := numbersOf(t, savedJobs(t, dir, "orders"))
			require.Contains(t, want, 0)
			for _, child := range []string{"mail", "billing", "reminders"} {
				require.ElementsMatch(t, want, numbersOf(t, savedJobs(t, dir, child)), child)
			}
		})
	}
}

func TestProducesAreRefusedUntilTheRestoreEnds(t *testing.T) { // MSG-09
	dir := smallBackup(t, 2)
	var interrupt sync.Once
	server, _ := servedThrough(t, func(w http.ResponseWriter, r *http.Request) (failed bool) {
		if r.URL.Path == "/v1/topics/jobs/messages/restore" {
			interrupt.Do(func() { failed = true; http.Error(w, "gone", http.StatusBadGateway) })
		}
		return failed
	})
	require.Contains(t, narad("", "restore", dir, "--wait=0s", server).stderr, "run it again")

	c, err := client.New(strings.TrimPrefix(server, "--server="), client.Options{Attempts: 1})
	require.NoError(t, err)
	defer c.Close()
	late := numberedJobs(2, 3, 1)
	err = c.ProduceBatch(t.Context(), "jobs", late)
	require.ErrorIs(t, err, client.ErrUnavailable)
	require.ErrorContains(t, err, `run "narad restore" again`)
	require.ErrorContains(t, err, `"narad restore --abandon"`)
	_, err = c.Consume(t.Context(), "jobs", client.ConsumeOptions{})
	require.ErrorIs(t, err, client.ErrUnavailable)
	require.Regexp(t, `run "narad restore" again, .* "narad restore --abandon"`,
		narad("", "cluster", "status", server).stdout)

	require.Equal(t, exitOK, narad("", "restore", dir, server).status)
	require.Contains(t, narad("", "cluster", "status", server).stdout, "The cluster is healthy.")
	require.NoError(t, c.ProduceBatch(t.Context(), "jobs", late))
	require.Equal(t, []int{0, 1, 2}, numbersOf(t, exportedLines(t, server, "jobs")))
}

func TestFindSaysThatATopicWasRestored(t *testing.T) { // MSG-09
	old := newExportRig(t, "topic add mail --max-deliveries=1 --dead-letter=dead",
		"topic add retry", "topic add plain --plain")
	dir := t.TempDir()
	old.run("backup " + dir)
	fresh := newExportRig(t, "restore "+dir, "topic edit mail --dead-letter=retry")

	began := time.UnixMilli(readManifest(t, dir).InstantMs).UTC().Format(time.RFC3339)
	for _, topic := range []string{"mail", "retry", "plain"} {
		r := narad("", "message", "find", topic, "--key=k", fresh.server())
		require.Contains(t, r.stdout, "restored from a backup of "+began, topic)
	}
}
