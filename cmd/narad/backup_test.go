package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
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
	"narad/internal/testutil/testsize"
	"narad/server/backup"
	"narad/server/backup/messagefile"
)

// everyKindOfTopic is a topic file. The topics whose names begin with "busy" get the load.
const everyKindOfTopic = `topics:
  plain: {tracked: false, retention: forever, max-acked-ahead: 77}
  plain-child: {parent: plain, tracked: false}
  orders: {delete-acked: true, max-size: 1GiB, dedup-window: 1h}
  mail: {parent: orders, max-deliveries: 5, dead-letter: dead, partitions: 2}
  audit: {parent: orders}
  reminders: {parent: orders, delay: 2h}
  hooks: {backoff: [4d], expire: true, max-deliveries: 5, dead-letter: dead}
  dead: {replicas: 3}
  billing: {ordered: true, replicas: 3, backoff: [1h]}
  partner: {rate: 10/s, burst: 2s, concurrency: 4, key-rate: 1/s, weights: {gold: 5}}
  report: {schedule: "0 0 29 2 *", time-zone: Pacific/Chatham, schedule-payload: {for: sales}}
  busy: {}
  busy-child: {parent: busy, delay: 1s}
  busy-replicated: {replicas: 3}
`

// securedCluster is three nodes with security, and a client of its root user.
type securedCluster struct {
	*processes
	api *client.Client
}

const rootPassword = "password-of-the-root"

func startSecured(t *testing.T) securedCluster {
	c := newProcesses(t, 3, "NARAD_SECURITY_ENABLED=true", "NARAD_ADMIN_PASSWORD="+rootPassword)
	c.start(c.Nodes...)
	s := securedCluster{processes: c}
	s.api = s.as("admin", rootPassword)
	s.await("cluster status")
	return s
}

func (c securedCluster) as(user, password string) *client.Client {
	api, err := client.New(c.Nodes[0].URL(), client.Options{Username: user, Password: password})
	require.NoError(c.t, err)
	c.t.Cleanup(api.Close)
	return api
}

// asRoot runs a command line against a server.
func asRoot(server, stdin, line string) result {
	login := []string{"--server", server, "--user=admin", "--password=" + rootPassword}
	return narad(stdin, append(strings.Fields(line), login...)...)
}

// await repeats each command line until it succeeds.
func (c securedCluster) await(lines ...string) {
	c.t.Helper()
	for _, line := range lines {
		c.until(func() error {
			r := asRoot(c.Nodes[0].URL(), everyKindOfTopic, line)
			return unless(r.status == exitOK, r)
		})
	}
}

// take leases count messages of a topic, and passes each to settle.
func (c securedCluster) take(topic string, count int, settle func(client.Message) error) {
	c.t.Helper()
	for range count {
		var batch []client.Message
		c.until(func() (err error) {
			batch, err = c.api.ConsumeBatch(c.t.Context(), topic, client.ConsumeOptions{Max: 1})
			return cmp.Or(err, unless(len(batch) > 0, topic))
		})
		require.NoError(c.t, settle(batch[0]))
	}
}

func (c securedCluster) open(topic string) (messages []client.OpenMessage) {
	c.t.Helper()
	c.until(func() error {
		messages = nil
		for m, err := range c.api.OpenMessages(c.t.Context(), topic, client.MessageFilter{All: true}) {
			if err != nil {
				return err
			}
			messages = append(messages, m)
		}
		return nil
	})
	return messages
}

// fill gives the cluster users, every kind of topic, and jobs in every state.
func (c securedCluster) fill() {
	t, ctx := c.t, c.t.Context()
	c.await("apply -f -")
	grants := []client.Grant{{Action: "create", Patterns: []string{"ann-*"}}}
	_, err := c.api.CreateUser(ctx, "ann", "old", grants)
	require.NoError(t, err)
	require.NoError(t, c.api.RotatePassword(ctx, "ann", "new", ""))
	_, err = c.as("ann", "new").CreateTopic(ctx, client.TopicSpec{Name: "ann-own"})
	require.NoError(t, err)

	c.await("topic pause partner")
	require.NoError(t, c.api.Pause(ctx, "orders", "audit", "for the auditor"))
	for _, topic := range []string{"plain", "orders", "hooks", "billing", "partner"} {
		require.NoError(t, c.api.ProduceBatch(ctx, topic, numberedJobs(0, 10, 1)))
	}
	// The jobs are older than the schemas, which reject them.
	c.await(`topic edit plain --schema {"type":"object"}`,
		`topic edit plain --schema {"type":["object","array"]}`)

	ack := func(m client.Message) error { return c.api.Ack(ctx, m.Topic, m.Handle) }
	fail := func(m client.Message) error {
		return c.api.Call(ctx, http.MethodPost, "/v1/topics/"+m.Topic+"/ack", map[string][]string{
			"receipt_handle": {m.Handle}, "extend": {"0"}, "error": {"down"},
		}, nil, nil)
	}
	c.take("plain-child", 4, ack)
	c.take("orders", 3, ack)
	c.take("mail", 8, ack)
	c.take("hooks", 1, fail)
	c.take("billing", 1, fail)
	c.await("message dead-letter mail --all --yes")
	c.until(func() error { return unless(len(c.open("mail")) == 0, "mail has dying jobs") })
}

// load produces and finishes jobs until stop is called.
func (c securedCluster) load() (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	for _, topic := range []string{"busy", "busy-replicated"} {
		for batch := range slices.Chunk(numberedJobs(0, 2*client.MaxPage, 50), backup.BatchMessages) {
			require.NoError(c.t, c.api.ProduceBatch(ctx, topic, batch))
		}
		running.Go(func() {
			for pace := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-pace {
				_ = c.api.ProduceBatch(ctx, topic, numberedJobs(0, 3, 3)) // a node may be down
				batch, _ := c.api.ConsumeBatch(ctx, topic, client.ConsumeOptions{Max: 1})
				for _, m := range batch {
					_ = c.api.Ack(ctx, topic, m.Handle)
				}
			}
		})
	}
	stop = func() {
		cancel()
		running.Wait()
	}
	c.t.Cleanup(stop)
	return stop
}

const manifestName = "backup.json"

func exportPath(dir, topic string) string { return filepath.Join(dir, topic+".jsonl") }

// manifest has the fields of a backup's manifest that a restore brings back.
type manifest struct {
	InstantMs     int64 `json:"instant_ms"`
	Lacks         []string
	Users, Topics []map[string]any
}

func readManifest(t *testing.T, dir string) (m manifest) {
	text, err := os.ReadFile(filepath.Join(dir, manifestName))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &m))
	return m
}

// savedJobs returns the jobs of a topic in a backup, in an order that does not depend on offsets.
func savedJobs(t *testing.T, dir, topic string) []*messagefile.Line {
	text, err := os.ReadFile(exportPath(dir, topic))
	require.NoError(t, err)
	lines := linesOf(t, string(text))
	slices.SortStableFunc(lines, func(a, b *messagefile.Line) int { return cmp.Compare(a.ID, b.ID) })
	return lines
}

// requireSameBackups requires the same settings, users and open jobs.
func requireSameBackups(t *testing.T, first, second string) {
	var manifests []manifest
	for _, dir := range []string{first, second} {
		m := readManifest(t, dir)
		m.InstantMs = 0
		for _, topic := range m.Topics {
			delete(topic, "sha256")
		}
		manifests = append(manifests, m)
	}
	require.Equal(t, manifests[0], manifests[1])

	for _, topic := range manifests[0].Topics {
		name := topic["name"].(string)
		restored := savedJobs(t, second, name)
		for i, want := range savedJobs(t, first, name) {
			got, now := restored[i], time.Now()
			if wantDue := time.UnixMilli(want.DueMs); wantDue.After(now) {
				require.WithinRange(t, time.UnixMilli(got.DueMs), wantDue, wantDue.Add(waitTimeout))
			}
			got.DueMs, want.DueMs = 0, 0
			require.Equal(t, want.Outgoing(now), got.Outgoing(now), name)
			require.Equal(t, want.DeadLetter, got.DeadLetter, name)
		}
	}
}

func TestBackupThroughAKill(t *testing.T) { // MSG-09
	testsize.Require(t, testsize.Long)
	old := startSecured(t)
	old.fill()
	stop := old.load()

	victim, restarted := old.Nodes[1], make(chan error, 1)
	const killAt = 2 // of the requests that list the busy topic
	var lists atomic.Int64
	front := beforeEachRequest(t, old.Nodes[0].URL(), func(r *http.Request) {
		if r.URL.Path == "/v1/topics/busy/messages" && lists.Add(1) == killAt {
			killErr := victim.Kill()
			go func() { restarted <- cmp.Or(killErr, testcluster.StartAll(victim)) }()
		}
	})
	first, second := filepath.Join(t.TempDir(), "first"), filepath.Join(t.TempDir(), "second")
	r := asRoot(front, "", "backup "+first)
	require.Equal(t, exitOK, r.status, r.stderr)
	require.GreaterOrEqual(t, lists.Load(), int64(killAt), "no node was killed")
	require.NoError(t, <-restarted)
	stop()
	old.Close()

	for topic, open := range map[string]int{
		"plain": 10, "plain-child": 6, "orders": 7, "mail": 0, "dead": 2, "audit": 10, "reminders": 10,
		"hooks": 10, "billing": 10, "partner": 10,
	} {
		require.Len(t, savedJobs(t, first, topic), open, topic)
	}
	copies := savedJobs(t, first, "busy-child")
	sameID := func(a, b *messagefile.Line) bool { return a.ID == b.ID }
	require.Len(t, slices.CompactFunc(slices.Clone(copies), sameID), len(copies))
	for _, job := range savedJobs(t, first, "busy") {
		isCopy := func(l *messagefile.Line) bool { return sameID(l, job) }
		require.True(t, slices.ContainsFunc(copies, isCopy), "the child lacks job %s", job.ID)
	}

	fresh := startSecured(t)
	r = asRoot(fresh.Nodes[0].URL(), "", "restore "+first)
	require.Equal(t, exitOK, r.status, r.stderr)
	fresh.await("backup " + second)
	requireSameBackups(t, first, second)

	for _, password := range []string{"old", "new"} {
		_, err := fresh.as("ann", password).PauseTopic(t.Context(), "ann-own")
		require.NoError(t, err, "ann logs in, and owns her topic")
	}
	_, err := fresh.api.ConsumeBatch(t.Context(), "billing", client.ConsumeOptions{})
	require.ErrorIs(t, err, client.ErrEmpty, "the jobs wait behind the one in its backoff")
	fresh.await("redrive dead")
	require.Len(t, fresh.open("mail"), 2)
}

// smallBackup returns the backup of a server that has the jobs [0, jobs) in the topic "jobs".
func smallBackup(t *testing.T, jobs int) (dir string) {
	server, c := servedDirectly(t)
	require.Equal(t, exitOK, narad("", "topic", "add", "jobs", server).status)
	for batch := range slices.Chunk(numberedJobs(0, jobs, 1), backup.BatchMessages) {
		require.NoError(t, c.ProduceBatch(t.Context(), "jobs", batch))
	}
	dir = filepath.Join(t.TempDir(), "backups", "today")
	r := narad("", "backup", dir, server)
	require.Equal(t, exitOK, r.status, r.stderr)
	require.Empty(t, r.stderr)
	at := instantText(time.UnixMilli(readManifest(t, dir).InstantMs))
	require.Equal(t, fmt.Sprintf("saved 1 topics, 0 users and %d messages in %s, as of %s\n", jobs, dir, at),
		r.stdout)
	return dir
}

func TestBackupIsPrivateAndReplacesNone(t *testing.T) {
	dir := smallBackup(t, 1)
	for name, mode := range map[string]os.FileMode{"": 0o700, manifestName: 0o600, "jobs.jsonl": 0o600} {
		info, err := os.Stat(filepath.Join(dir, name))
		require.NoError(t, err)
		require.Equal(t, mode, info.Mode().Perm(), name)
	}
	require.Contains(t, narad("", "backup", dir, served(t)).stderr, "is not empty")
}

// The response to each run's second batch is lost, although that is stored.
func TestRestoreContinuesWithoutRepeats(t *testing.T) { // MSG-09
	const jobs = 4*backup.BatchMessages + 1
	dir, handler := smallBackup(t, jobs), newHandler(t)
	var answers atomic.Int64 // the batches that get their response
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/topics/jobs/messages/restore" && answers.Add(-1) < 0 {
			handler.ServeHTTP(httptest.NewRecorder(), r)
			http.Error(w, "the node has gone", http.StatusBadGateway)
			return
		}
		handler.ServeHTTP(w, r)
	}))
	defer web.Close()
	server := "--server=" + web.URL
	restoreOneBatch := func() result {
		t.Setenv("NARAD_CONFIG_DIR", t.TempDir()) // another machine
		answers.Store(1)
		return narad("", "restore", dir, "--wait=0s", server)
	}

	require.Contains(t, restoreOneBatch().stderr, "run it again to continue")
	require.Contains(t, narad("", "backup", t.TempDir(), server).stderr, "has not finished")
	require.Contains(t, narad("", "restore", smallBackup(t, 1), server).stderr,
		"the restore of another backup has not finished")
	require.Contains(t, restoreOneBatch().stderr, "run it again to continue")
	require.Equal(t, fmt.Sprintf("restored 1 topics, 0 users and %d messages\n", jobs),
		restoreOneBatch().stdout)

	numbers := numbersOf(t, exportedLines(t, server, "jobs"))
	require.Len(t, numbers, jobs)
	require.True(t, slices.IsSorted(numbers))
	require.Regexp(t, "the cluster is not empty: it has 1 topics.* has finished on it",
		restoreOneBatch().stderr)
	require.Contains(t, narad("", "restore", "--abandon", server).stderr, "nothing was deleted")

	require.Equal(t, exitOK, narad("", "topic", "rm", "jobs", "--force", server).status)
	require.Contains(t, restoreOneBatch().stderr, `or "narad restore --abandon"`)
	require.Equal(t, exitUsage, narad("", "restore", dir, "--abandon", server).status)
	require.Equal(t, result{stdout: "gave the restore up, and deleted its 1 topics and 0 users\n"},
		narad("", "restore", "--abandon", server))
}

// The jobs of a delay child wait in its parent, whose retention covers them. The child's may not.
func TestRestoreKeepsThePendingJobsOfAPlainDelayChild(t *testing.T) { // MSG-09
	var servers []string
	for range 2 {
		n, err := serveNode(t.TempDir())
		require.NoError(t, err)
		t.Cleanup(func() { n.stop() })
		servers = append(servers, "--server="+n.url)
	}
	dir, sent := t.TempDir(), time.Now()
	for _, line := range []string{
		"topic add orders --plain", "topic add later --plain --parent orders --delay 3h --retention 1h",
		"pub orders 1", "backup " + dir,
	} {
		r := narad("", append(strings.Fields(line), servers[0])...)
		require.Equal(t, exitOK, r.status, r.stderr)
	}

	r := narad("", "restore", dir, servers[1])
	require.Equal(t, exitOK, r.status, r.stderr)
	require.Contains(t, r.stderr, "later becomes a tracked topic")
	require.Contains(t, r.stderr, "later no longer expires messages")
	lines := exportedLines(t, servers[1], "later")
	require.Len(t, lines, 1)
	require.WithinRange(t, time.UnixMilli(lines[0].DueMs), sent.Add(3*time.Hour),
		time.Now().Add(3*time.Hour+time.Second))
}

// A producer cannot keep messages from the children or give them an origin, and is told so.
func TestImportByAProducer(t *testing.T) {
	p := startWith(t, t.TempDir(),
		[]string{"NARAD_SECURITY_ENABLED=true", "NARAD_ADMIN_PASSWORD=" + rootPassword}).serving()
	server := "http://" + p.addr
	for _, line := range []string{
		"topic add orders", "topic add later --parent orders --delay 1h",
		"user add ann --user-password-stdin --grant=produce:*",
	} {
		r := asRoot(server, "password-of-ann", line)
		require.Equal(t, exitOK, r.status, r.stderr)
	}
	asAnn := func(line string) string {
		const file = `{"topic":"orders","dead_letter":{"topic":"x","reason":"rejected"},"payload":1}`
		r := narad(file, append(strings.Fields(line), "-s", server, "--user=ann", "--password=password-of-ann")...)
		return r.stderr + r.stdout
	}
	require.Regexp(t, "nothing was imported: .*only an admin", asAnn("message import orders"))
	require.Contains(t, asAnn("message import later"), "only an admin")
	require.Regexp(t, "without their dead-letter details.*\nimported 1 ",
		asAnn("message import orders --copy-to-children"))
	require.Contains(t, asAnn("backup "+t.TempDir()), "lacks the admin grant")
}

func TestRestoreRefusesWhatIsNotWhole(t *testing.T) { // MSG-09
	good, other := smallBackup(t, 2), smallBackup(t, 2)
	otherJobs, err := os.ReadFile(exportPath(other, "jobs"))
	require.NoError(t, err)
	server, c := servedDirectly(t)
	for _, damage := range []struct{ file, from, to, want string }{
		{manifestName, "", "", "is no backup, or one that was interrupted"},
		{manifestName, `"topics"`, `"omissions": ["n2 is down"], "topics"`, "incomplete: n2 is down"},
		{manifestName, `"narad_backup": 2`, `"narad_backup": 3, "more": 1`, "it has version 3"},
		{manifestName, `"partitions"`, `"colour"`, `the setting "colour"`},
		{manifestName, `"name": "jobs"`, `"name": "../jobs"`, "../jobs"},
		{manifestName, `"name": "jobs"`, `"name": "jobs", "replicas": 3`, "a single node keeps one copy"},
		{manifestName, `"name": "jobs"`, `"name": "jobs", "owner": "ann"`, "lacks the owner"},
		{manifestName, `"name": "jobs"`, `"name": "jobs", "link": {"parent": "x"}`, "topic jobs: "},
		{manifestName, `"name": "jobs"`, `"name": "jobs", "schemas": [{"type": 7}]`, "topic jobs: "},
		{manifestName, `"partitions": 3`, `"partitions": 109`, "must be between"},
		{manifestName, `"partitions"`, `"time_zone": "Mars/Olympus", "partitions"`, "Mars/Olympus"},
		{manifestName, `"topics"`, `"users": [{"username": "ann"}], "topics"`, "a password hash"},
		{"jobs.jsonl", "", "", "the backup is incomplete"},
		{"jobs.jsonl", `"payload":"1"`, `"payload":"7"`, "a message has changed"},
		{"jobs.jsonl", "", string(otherJobs), "is not the file that this backup has written"},
	} {
		dir := t.TempDir()
		require.NoError(t, os.CopyFS(dir, os.DirFS(good)))
		path := filepath.Join(dir, damage.file)
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		require.NoError(t, os.Remove(path))
		if damage.to != "" {
			changed := strings.Replace(string(text), cmp.Or(damage.from, string(text)), damage.to, 1)
			require.NoError(t, os.WriteFile(path, []byte(changed), 0o600))
		}
		r := narad("", "restore", dir, server)
		require.Contains(t, r.stderr, "nothing was restored: ")
		require.Contains(t, r.stderr, damage.want)
	}
	topics, err := c.Topics(t.Context())
	require.NoError(t, err)
	require.Empty(t, topics)
}
