//go:build unix

package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// newClusterWorkTest is newWorkTest on three real nodes.
func newClusterWorkTest(t *testing.T, topicFlags string) (*workTest, *processes) {
	testsize.Require(t, testsize.Long)
	t.Parallel()
	c := newProcesses(t, 3)
	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])
	server := fmt.Sprintf("--server=%s,%s,%s", c.Nodes[0].URL(), c.Nodes[1].URL(), c.Nodes[2].URL())
	w := &workTest{t: t, binary: buildBinary(t), dir: t.TempDir(), server: server}
	w.cli("topic add jobs " + topicFlags)
	return w, c
}

// The acks for a dead owner cannot be delivered while the leases last.
func TestDeadNodeDoesNotStallWork(t *testing.T) {
	w, c := newClusterWorkTest(t, "--tracked --visibility 10m")
	pub := func(owner *testcluster.Node, count int) {
		w.cli(fmt.Sprintf("pub jobs a --count %d --partition %d", count, c.partitionOf(owner, "jobs")))
	}
	pub(c.Nodes[0], 20)
	p := w.shell("--workers 4", "echo running >&2; until [ -e proceed ]; do sleep 0.1; done")
	w.await(p, 4, "running")
	require.NoError(t, c.Nodes[0].Kill())
	require.NoError(t, os.WriteFile(filepath.Join(w.dir, "proceed"), nil, 0o600))
	pub(c.Nodes[1], 30)
	w.await(p, 4+30, "job done")

	w.await(w.shell("--idle-timeout 1s", "exit 0"), 1, "part of the topic is unavailable")
}

// Both handlers take "NUMBER SECONDS", and append the start and the end of a job to the file events.
const (
	recordingScript = `read n seconds
echo start $NARAD_JOB_KEY $n >>events; sleep $seconds; echo end $NARAD_JOB_KEY $n >>events`
	recordingApp = `
import flask, time
app = flask.Flask(__name__)

@app.post("/")
def handle():
    key, (n, seconds) = flask.request.headers["X-Narad-Key"], flask.request.data.decode().split()
    with open("events", "ab", buffering=0) as events:
        events.write(f"start {key} {n}\n".encode())
        time.sleep(float(seconds))
        events.write(f"end {key} {n}\n".encode())
    return ""
`
)

// An application starts, and returns a function that stops it gracefully.
type application func() (stop func() error)

func commandApplication(w *workTest) application {
	return func() func() error { return w.shell("--drain 1m", recordingScript).Stop }
}

func flaskApplication(w *workTest) application {
	needsProgram(w.t, "gunicorn")
	needsProgram(w.t, "flask")
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(w.t, err)
	addr := ln.Addr().String()
	ln.Close()
	require.NoError(w.t, os.WriteFile(filepath.Join(w.dir, "app.py"), []byte(recordingApp), 0o600))
	w.run(w.commandLine("--url http://" + addr))
	return func() func() error {
		p := w.run([]string{"gunicorn", "--threads", "16", "--bind", addr, "app:app"})
		w.t.Cleanup(func() { p.SignalGroup(syscall.SIGKILL) })
		return p.Stop
	}
}

// orderedJobs sends numbered jobs for a few keys, and checks the events of the handlers.
type orderedJobs struct {
	*workTest
	cluster *processes
	api     *client.Client
	keys    []string
	sent    int // for each key
}

// sendRound gives each key ten jobs, and returns once the one that outlasts its lease has started.
func (j *orderedJobs) sendRound() {
	first := j.sent + 1
	for range 10 {
		j.sent++
		for _, key := range j.keys {
			seconds := 0.3
			if key == j.keys[0] && j.sent == first {
				seconds = 7
			}
			m := client.Outgoing{Topic: "jobs", Key: []byte(key), ID: fmt.Sprint(key, j.sent)}
			m.Payload = fmt.Appendln(nil, j.sent, seconds)
			j.cluster.until(func() error { return j.api.Produce(j.t.Context(), m) })
		}
	}
	j.awaitEvent("start", j.keys[0], first)
}

func (j *orderedJobs) events() string {
	text, _ := os.ReadFile(filepath.Join(j.dir, "events")) // the first job creates it
	return string(text)
}

func (j *orderedJobs) awaitEvent(words ...any) {
	j.cluster.until(func() error { return unless(strings.Contains(j.events(), fmt.Sprintln(words...)), words) })
}

// verify checks that every job has ended, and that none started before the one ahead had.
func (j *orderedJobs) verify() {
	for _, key := range j.keys {
		j.awaitEvent("end", key, j.sent)
	}
	ended := map[string]int{}
	for line := range strings.Lines(j.events()) {
		var event, key string
		var n int
		_, err := fmt.Sscan(line, &event, &key, &n)
		require.NoError(j.t, err)
		require.LessOrEqual(j.t, n, ended[key]+1, line)
		if event == "end" {
			ended[key] = max(ended[key], n)
		}
	}
	j.t.Logf("%d starts of %d jobs", strings.Count(j.events(), "start"), j.sent*len(j.keys))
}

func TestWorkThroughRestartsAndADeadNode(t *testing.T) {
	for name, prepare := range map[string]func(*workTest) application{
		"command": commandApplication, "url": flaskApplication,
	} {
		t.Run(name, func(t *testing.T) {
			w, c := newClusterWorkTest(t, "--ordered --replicas 3 --visibility 6s --max-deliveries 3 --dead-letter dead")
			jobs := &orderedJobs{workTest: w, cluster: c, api: c.atAll(), keys: strings.Split("abcdef", "")}
			start := prepare(w)
			stop := start()

			jobs.sendRound()
			for _, n := range c.Nodes {
				require.NoError(t, n.Stop())
				c.start(n)
				c.healthy(n)
			}
			jobs.sendRound()
			require.NoError(t, stop())
			start()
			jobs.sendRound()
			require.NoError(t, c.Nodes[0].Kill())

			jobs.verify()
			for m, err := range jobs.api.OpenMessages(t.Context(), "dead", client.MessageFilter{All: true}) {
				t.Fatalf("dead letter %+v, error %v", m, err)
			}
		})
	}
}
