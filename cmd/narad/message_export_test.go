package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/record"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
	"narad/server/backup"
	"narad/server/backup/messagefile"
)

// servedThrough starts a server in this process, whose requests pass through intercept first. That
// returns true if it has responded. The client bypasses it.
func servedThrough(t *testing.T, intercept func(http.ResponseWriter, *http.Request) bool) (flag string, _ *client.Client) {
	handler := newHandler(t)
	direct := httptest.NewServer(handler)
	t.Cleanup(direct.Close)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !intercept(w, r) {
			handler.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(front.Close)
	c, err := client.New(direct.URL, client.Options{})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return "--server=" + front.URL, c
}

func servedDirectly(t *testing.T) (flag string, _ *client.Client) {
	return servedThrough(t, func(http.ResponseWriter, *http.Request) bool { return false })
}

// linesOf returns the messages of an export, which must be whole.
func linesOf(t *testing.T, file string) (lines []*messagefile.Line) {
	for r := messagefile.NewReader(strings.NewReader(file)); ; {
		line, err := r.Next()
		if err == io.EOF {
			return lines
		}
		require.NoError(t, err)
		lines = append(lines, line)
	}
}

func exportedLines(t *testing.T, server, topic string) []*messagefile.Line {
	r := narad("", "message", "export", topic, server)
	require.Equal(t, exitOK, r.status, r.stderr)
	return linesOf(t, r.stdout)
}

// numberedJobs returns the jobs [from, to), which take turns among the keys.
func numberedJobs(from, to, keys int) (jobs []client.Outgoing) {
	for i := from; i < to; i++ {
		jobs = append(jobs, client.Outgoing{Key: fmt.Appendf(nil, "k%d", i%keys), Payload: fmt.Append(nil, i)})
	}
	return jobs
}

func numbersOf(t *testing.T, lines []*messagefile.Line) (numbers []int) {
	for _, line := range lines {
		n, err := strconv.Atoi(string(line.Payload))
		require.NoError(t, err)
		numbers = append(numbers, n)
	}
	return numbers
}

func TestPipeKeepsBinaryDataAndAttributes(t *testing.T) { // MSG-08
	server, c := servedDirectly(t)
	for _, name := range []string{"old", "new"} {
		require.Equal(t, exitOK, narad("", "topic", "add", name, "--tracked", server).status)
	}
	want := fullMessage
	want.Key, want.NoDedup = []byte{0xfe}, true
	require.NoError(t, c.ProduceBatch(t.Context(), "old", []client.Outgoing{want, want}))

	r := narad(narad("", "message", "export", "old", server).stdout, "message", "import", "new", server)
	require.Equal(t, "imported 2 messages to new\n", r.stdout, r.stderr)
	for range 2 { // they have the same ID
		m, err := c.Consume(t.Context(), "new", client.ConsumeOptions{Wait: testcluster.Timeout})
		require.NoError(t, err)
		require.Equal(t, want, client.Outgoing{
			Key: m.Key, Payload: m.Payload, ID: m.ID, NoDedup: true, Headers: m.Headers, Attributes: m.Attributes,
		})
	}
}

// Between two pages, a worker finishes the jobs of the first and some of the second.
func TestExportSkipsNoJobOfAKey(t *testing.T) { // MSG-07
	const total, finished = client.MaxPage + 10, client.MaxPage + 5
	var c *client.Client
	var once sync.Once
	server, c := servedThrough(t, func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Get("page_token") == "" {
			return false
		}
		once.Do(func() {
			// Deleting a key's first jobs leaves what a worker would, and takes no sync for each.
			s, err := c.Select(t.Context(), "jobs", client.MessageFilter{All: true})
			require.NoError(t, err)
			s.Names = s.Names[:finished]
			for _, err := range c.Act(t.Context(), client.ActionDelete, s, client.ActionOptions{}) {
				require.NoError(t, err)
			}
		})
		return false
	})
	require.Equal(t, exitOK, narad("", "topic", "add", "jobs", "--ordered", server).status)
	for batch := range slices.Chunk(numberedJobs(0, total, 1), 1000) {
		require.NoError(t, c.ProduceBatch(t.Context(), "jobs", batch))
	}
	require.Equal(t, []int{1005, 1006, 1007, 1008, 1009}, numbersOf(t, exportedLines(t, server, "jobs")))
}

func TestImportContinuesAfterEachBatch(t *testing.T) { // MSG-08
	var accepts atomic.Int64 // the batches that are let through
	server, _ := servedThrough(t, func(w http.ResponseWriter, r *http.Request) bool {
		refuses := strings.HasSuffix(r.URL.Path, "/produce/batch") && accepts.Add(-1) < 0
		if refuses {
			w.Header().Set("X-Narad-Error-Code", "forbidden")
			http.Error(w, `{"error":"not now"}`, http.StatusForbidden)
		}
		return refuses
	})
	require.Equal(t, exitOK, narad("", "topic", "add", "jobs", server).status)
	var file strings.Builder
	var want []int
	for i := range 2*backup.BatchMessages + 1 {
		fmt.Fprintf(&file, "{\"key\":\"k\",\"payload\":%d}\n", i)
		want = append(want, i)
	}
	importOneBatch := func() result {
		accepts.Store(1)
		return narad(file.String(), "message", "import", "jobs", server)
	}

	require.Contains(t, importOneBatch().stderr, "stopped after 1000 of 2001 messages; run the command again")
	require.Contains(t, importOneBatch().stderr, "stopped after 2000 of 2001 messages")
	require.Equal(t, "imported 1 messages to jobs\n", importOneBatch().stdout)
	require.Equal(t, want, numbersOf(t, exportedLines(t, server, "jobs")))
	require.Contains(t, importOneBatch().stderr, "stopped after 1000 of", "a finished import is forgotten")
}

func TestImportSetsRejectedLinesAside(t *testing.T) { // MSG-08
	server, _ := servedDirectly(t)
	require.Equal(t, exitOK, narad("", "topic", "add", "jobs", "--ordered", `--schema={"maximum":5}`, server).status)
	const file = `{"key":"a","payload":1}
{"key":"a","payload":9}
{"key":"b","payload":2}
{"key":"a","payload":3}
{"payload":4}
`
	require.Contains(t, narad(file, "message", "import", "jobs", server).stderr, "with --rejected FILE")

	rejected := filepath.Join(t.TempDir(), "rejected.jsonl")
	r := narad(file, "message", "import", "jobs", "--rejected", rejected, server)
	require.Equal(t, "imported 2 messages to jobs\n", r.stdout, r.stderr)
	require.ElementsMatch(t, []int{1, 2}, numbersOf(t, exportedLines(t, server, "jobs")))
	text, err := os.ReadFile(rejected)
	require.NoError(t, err)
	require.Equal(t, []int{9, 3, 4}, numbersOf(t, linesOf(t, string(text))), "3 must not overtake 9")
}

// A batch that may be stored in part is not sent again while a partition is unavailable.
func TestImportAndSalvageAwaitAllPartitions(t *testing.T) { // MSG-08
	testsize.RequireUnlessRace(t, testsize.Medium)
	v := volume{t, t.TempDir()}
	v.write(jobsLog, record.AppendFrame(nil, 0, record.AppendRecord(nil, []byte("k"), 1, []byte("1"))))
	for _, command := range [][]string{
		{"message", "import", "jobs", "--wait=10s"},
		{"salvage", v.path(""), "--to=jobs"},
	} {
		var batches, outagePolls atomic.Int64
		server, c := servedThrough(t, func(w http.ResponseWriter, r *http.Request) bool {
			switch {
			case strings.HasSuffix(r.URL.Path, "/produce/batch") && outagePolls.Load() < 2:
				batches.Add(1)
				http.Error(w, `{"error":"part of the batch may be stored"}`, http.StatusBadGateway)
			case r.Method == http.MethodGet && batches.Load() > 0 && outagePolls.Add(1) <= 2:
				fmt.Fprint(w, `{"name":"jobs","partitions":1,"partition_stats":[{"status":"owner_unavailable"}]}`)
			default:
				return false
			}
			return true
		})
		require.Equal(t, exitOK, narad("", "topic", "add", "jobs", "--ordered", server).status)
		r := narad(`{"key":"k","payload":1}`+"\n", append(command, server)...)
		require.EqualValues(t, 1, batches.Load(), command)
		require.Equal(t, exitOK, r.status, r.stderr)
		awaitStored(t, c, "jobs", 1)
	}
}

func TestDelayChildIsExportedWithItsPendingJobs(t *testing.T) { // MSG-07
	c := newProcesses(t, 1)
	c.start(c.Nodes...)
	n := c.Nodes[0]
	server := "--server=" + n.URL()
	c.command(n, "topic add orders --tracked --delete-acked", exitOK, "")
	c.command(n, "topic add reminders --parent orders --delay 1h", exitOK, "")
	sent := time.Now()
	require.NoError(t, c.at(n).ProduceBatch(t.Context(), "orders", numberedJobs(0, 5, 5)))
	c.command(n, "pub orders 5 --delay 10h", exitOK, "")
	c.command(n, "message rm orders --all --yes", exitOK, "")

	file := narad("", "message", "export", "reminders", server).stdout
	c.command(n, "topic purge reminders --force", exitOK, "")
	c.command(n, "topic purge orders --force --abandon", exitOK, "")
	require.Equal(t, exitOK, narad(file, "message", "import", "reminders", server).status)

	lines := exportedLines(t, server, "reminders")
	require.ElementsMatch(t, []int{0, 1, 2, 3, 4, 5}, numbersOf(t, lines))
	for _, line := range lines {
		delay := time.Hour
		if line.Payload == "5" {
			delay += 10 * time.Hour
		}
		require.WithinRange(t, time.UnixMilli(line.DueMs), sent.Add(delay), time.Now().Add(delay+time.Second))
	}
}

// beforeSecondPage returns the URL of a proxy that calls do when a list asks for its second page.
func beforeSecondPage(t *testing.T, server string, do func()) string {
	var once sync.Once
	return beforeEachRequest(t, server, func(r *http.Request) {
		if r.URL.Query().Get("page_token") != "" {
			once.Do(do)
		}
	})
}

// beforeEachRequest returns the URL of a proxy that calls do before it passes a request on.
func beforeEachRequest(t *testing.T, server string, do func(*http.Request)) string {
	target, err := url.Parse(server)
	require.NoError(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		do(r)
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	return front.URL
}

// While jobs come and go, a node is killed in the middle of each export. With three copies it stays
// down, and with one it restarts.
func TestExportThroughAKill(t *testing.T) { // MSG-07, MSG-08
	testsize.Require(t, testsize.Long)
	const jobs, keys = 12_000, 60
	c, empty := newProcesses(t, 3), served(t)
	c.start(c.Nodes...)
	front, victim := c.Nodes[0], c.Nodes[1]
	api, err := client.New(front.URL(), client.Options{})
	require.NoError(t, err)
	defer api.Close()

	for i, kind := range []string{"--plain", "--tracked", "--ordered", "--durable-leases --replicas=3", "--ordered --replicas=3"} {
		topic, replicated := fmt.Sprint("jobs", i), strings.Contains(kind, "replicas")
		c.healthy(front)
		c.command(front, "topic add "+topic+" "+kind, exitOK, "")
		for batch := range slices.Chunk(numberedJobs(0, jobs, keys), 1000) {
			c.until(func() error { return api.ProduceBatch(t.Context(), topic, batch) })
		}
		stopWorker := startSlowWorker(api, topic)

		var killed atomic.Bool
		kill := func() {
			killed.Store(victim.Kill() == nil)
			if !replicated {
				time.AfterFunc(0, func() { _ = testcluster.StartAll(victim) }) // c.healthy checks it
			}
		}
		export := narad("", "message", "export", topic, "-s", beforeSecondPage(t, front.URL(), kill))
		started := stopWorker()
		require.Equal(t, exitOK, export.status, export.stderr)
		require.True(t, killed.Load())
		if replicated {
			c.start(victim)
		}

		settings := strings.Fields(strings.TrimSuffix(kind, "--replicas=3"))
		require.Equal(t, exitOK, narad("", append([]string{"topic", "add", topic, empty}, settings...)...).status)
		require.Equal(t, exitOK, narad(export.stdout, "message", "import", topic, empty).status)
		restored := map[int]bool{}
		for _, n := range numbersOf(t, exportedLines(t, empty, topic)) {
			restored[n] = true
		}
		for n := range jobs {
			require.True(t, restored[n] || started[n], "%s: job %d is missing", kind, n)
			skips := n >= keys && restored[n-keys] && !restored[n]
			require.False(t, skips && strings.Contains(kind, "ordered"), "job %d is skipped", n)
		}
		require.NotEmpty(t, started)
		require.Greater(t, len(restored), jobs/2)
	}
}

// startSlowWorker returns once a worker has begun a numbered job. stop returns all that it has begun.
func startSlowWorker(c *client.Client, topic string) (stop func() map[int]bool) {
	ctx, cancel := context.WithCancel(context.Background())
	started, working, ended := map[int]bool{}, make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		_ = c.Work(ctx, topic, client.WorkOptions{Workers: 1}, func(_ context.Context, m *client.Message) error {
			n, err := strconv.Atoi(string(m.Payload))
			if len(started) == 0 {
				close(working)
			}
			started[n] = true
			time.Sleep(10 * time.Millisecond)
			return err
		})
	}()
	<-working
	return func() map[int]bool {
		cancel()
		<-ended
		return started
	}
}
