//go:build unix

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
)

// oneFailure are the flags of a topic in which any failure shows as a dead letter.
const oneFailure = "--max-deliveries 1 --dead-letter dead"

// workTest has a server with the topic jobs, and runs real workers in dir.
type workTest struct {
	t                   *testing.T
	binary, dir, server string
}

func newWorkTest(t *testing.T, topicFlags string, payloads ...string) *workTest {
	t.Parallel()
	w := &workTest{t: t, binary: buildBinary(t), dir: t.TempDir(), server: served(t)}
	w.cli("topic add jobs " + topicFlags)
	for _, payload := range payloads {
		w.cli("pub jobs --partition 0", payload)
	}
	return w
}

func (w *workTest) cli(line string, more ...string) string {
	w.t.Helper()
	r := narad("", append(strings.Fields(line+" "+w.server), more...)...)
	require.Equal(w.t, exitOK, r.status, r.stderr)
	return r.stdout
}

func (w *workTest) commandLine(flags string, command ...string) []string {
	return append(append([]string{w.binary, "work", "jobs", w.server}, strings.Fields(flags)...), command...)
}

func (w *workTest) run(command []string, adjust ...func(*exec.Cmd)) *testcluster.Process {
	p, err := testcluster.Run(w.dir, nil, command, adjust...)
	require.NoError(w.t, err)
	w.t.Cleanup(func() {
		p.Kill()
		if w.t.Failed() {
			w.t.Logf("log of %q:\n%s", command, p.Log())
		}
	})
	return p
}

// shell starts a worker whose handler is a script.
func (w *workTest) shell(flags, script string, adjust ...func(*exec.Cmd)) *testcluster.Process {
	return w.run(w.commandLine(flags, "--", "sh", "-c", script), adjust...)
}

// await waits until p has logged text so many times.
func (w *workTest) await(p *testcluster.Process, times int, text string) {
	w.t.Helper()
	require.NoError(w.t, p.Await(func() error { return unless(strings.Count(p.Log(), text) >= times, text) }))
}

func (w *workTest) exits(p *testcluster.Process, want int) {
	w.t.Helper()
	status, err := p.Wait()
	require.NoError(w.t, err)
	require.Equal(w.t, want, status, p.Log())
}

// requireReleased checks that the topic's job is still there, and has never failed.
func (w *workTest) requireReleased() {
	w.t.Helper()
	w.await(w.shell("", "exit 0"), 1, "delivery=1")
}

func TestWorkKeepsTheEndOfALongError(t *testing.T) {
	w := newWorkTest(t, oneFailure, strings.Repeat("while calling the mail service: ", 99)+"connection refused")
	w.shell("", "cat >&2; exit 1")
	require.Regexp(t, `error="exit status 1: .*connection refused"`, w.cli("sub dead --count 1"))
}

func TestWorkFailsAJobAtItsTimeout(t *testing.T) {
	w := newWorkTest(t, oneFailure, "a")
	w.shell("--timeout 100ms", "sleep 600")
	require.Contains(t, w.cli("sub dead --count 1"), `error="timed out after 100ms`)
}

func TestTopicHasItsOwnTimeoutAndTheLogNamesItsJob(t *testing.T) {
	w := newWorkTest(t, "")
	w.cli("topic add reports")
	w.cli("pub reports a --id order-41 --key ann")
	p := w.shell("reports,timeout=100ms --timeout 1h", "sleep 600")
	w.await(p, 1, "timed out after 100ms")
	require.Regexp(t, `"job failed" topic=reports .* key=ann id=order-41 `, p.Log())
}

func TestFailingJobDoesNotSpin(t *testing.T) {
	for name, test := range map[string]struct{ topic, status, line string }{
		"plain":                     {"--plain", "1", "job failed"},
		"no backoff":                {"", "1", "job failed"},
		"no dead-letter topic":      {"", "65", "rejected job kept"},
		"rejected in a plain topic": {"--plain", "65", "rejected job kept"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorkTest(t, test.topic, test.status, "0")
			began := time.Now()
			p := w.shell("--workers 1", "exit $(cat)")
			w.await(p, 1, "job done")
			w.await(p, 3, test.line)
			require.Greater(t, time.Since(began), 3*time.Second)
		})
	}
}

func TestWorkLogsJSONAndExitsWhenIdle(t *testing.T) {
	w := newWorkTest(t, "--tracked", "a")
	w.cli("sub jobs --peek --count 1") // waits until it can be delivered
	p := w.shell("--log-format json --idle-timeout 1s", "printf 'an open line' >&2")
	w.exits(p, exitOK)
	_, last, _ := strings.Cut(p.Log(), "an open line\n")
	var line map[string]any
	require.NoError(t, json.Unmarshal([]byte(last), &line), p.Log())
	require.Subset(t, line, map[string]any{"msg": "job done", "topic": "jobs", "delivery": 1.0})
}

func TestWorkFailsWithoutItsCommandOrTopic(t *testing.T) {
	w := newWorkTest(t, "")
	w.exits(w.run(w.commandLine("-- no-such-program")), exitFailed)
	p := w.shell("", "exit 0")
	w.cli("topic rm jobs --force")
	w.exits(p, exitFailed)
}

func TestBrokenDeploymentCostsNoJob(t *testing.T) {
	w := newWorkTest(t, oneFailure)
	script := filepath.Join(w.dir, "job.sh")
	require.NoError(t, os.WriteFile(script, nil, 0o600))
	p := w.run(w.commandLine("-- sh job.sh"))
	w.await(p, 1, "started")
	require.NoError(t, os.Remove(script))
	w.cli("pub jobs a")
	w.await(p, 1, "job.sh: no such file or directory; trying again in 400ms")
	require.NoError(t, p.Stop())
	w.requireReleased()
}

func TestSignalLetsAJobFinish(t *testing.T) {
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGQUIT} {
		t.Run(signal.String(), func(t *testing.T) {
			w := newWorkTest(t, oneFailure, "a")
			p := w.shell("--drain 1h", "echo running >&2; until [ -e proceed ]; do sleep 0.1; done")
			w.await(p, 1, "running")
			require.NoError(t, p.SignalGroup(signal))
			w.await(p, 1, "stopping")
			require.NoError(t, os.WriteFile(filepath.Join(w.dir, "proceed"), nil, 0o600))
			w.exits(p, exitOK)
			require.Contains(t, p.Log(), "job done")
		})
	}
}

func TestJobThatIsPutOffUsesNoDelivery(t *testing.T) {
	w := newWorkTest(t, oneFailure, "a")
	var requests atomic.Int32
	app := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) == 1 {
			rw.Header().Set("Retry-After", "1")
			rw.WriteHeader(http.StatusTooManyRequests)
		}
	}))
	defer app.Close()
	p := w.run(w.commandLine("--url " + app.URL))
	w.await(p, 1, "job done")
	require.Regexp(t, `job put off.* delivery=1 .*\n.*job done.* delivery=1 `, p.Log())
}

func TestWorkServesHealthAndMetrics(t *testing.T) {
	w := newWorkTest(t, oneFailure)
	p := w.shell("--metrics-addr 127.0.0.1:0", "$(cat)")
	w.await(p, 1, "started")
	addr := regexp.MustCompile(`addr=(\S+)`).FindStringSubmatch(p.Log())[1]
	awaitPage := func(path, pattern string) {
		t.Helper()
		require.NoError(t, p.Await(func() error {
			resp, err := http.Get("http://" + addr + path)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(resp.Body)
			page := fmt.Sprint(resp.StatusCode, " ", string(body))
			return unless(regexp.MustCompile(pattern).MatchString(page), page)
		}))
	}
	awaitPage("/readyz", "200 ok")
	w.exits(w.shell("--metrics-addr "+addr, "exit 0"), exitFailed)

	w.cli("pub jobs", "sleep 600")
	awaitPage("/metrics", `narad_worker_oldest_running_job_age_seconds{topic="jobs"} [1-9]`)
	for range 20 {
		w.cli("pub jobs false")
	}
	awaitPage("/readyz", "503 no job succeeds")
	awaitPage("/healthz", "200 ok")
	awaitPage("/metrics", `narad_worker_jobs_total{result="failed",topic="jobs"} 20`)
	w.await(p, 1, "the worker slows down")
	w.cli("pub jobs true")
	awaitPage("/readyz", "200 ok")
}

func TestStoppedJobIsReleased(t *testing.T) {
	for name, test := range map[string]struct{ flags, script string }{
		"after the drain":     {"--drain 0", `trap "" TERM; kill $PPID; sleep 600`},
		"signalled as a unit": {"--drain 1h", `kill $PPID $$`},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorkTest(t, oneFailure, "a")
			w.exits(w.shell(test.flags, test.script), exitOK)
			w.requireReleased()
		})
	}
}

func TestClosedOutputCostsNoJob(t *testing.T) {
	w := newWorkTest(t, oneFailure, "a")
	w.exits(w.shell("", "yes", func(c *exec.Cmd) { c.Stdout = closedPipe(t) }), exitFailed)
	w.requireReleased()
}

func TestWorkStopsAlthoughItsLogIsBlocked(t *testing.T) {
	w := newWorkTest(t, oneFailure, "a")
	unread, log, err := os.Pipe()
	require.NoError(t, err)
	defer unread.Close()
	defer log.Close()
	w.exits(w.shell("--drain 1s", "kill $PPID; yes >&2", func(c *exec.Cmd) { c.Stderr = log }), exitOK)
	w.requireReleased()
}

func TestCommandDiesWithItsWorker(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs Linux")
	}
	w := newWorkTest(t, "", "a")
	output, inherited, err := os.Pipe()
	require.NoError(t, err)
	defer output.Close()
	p := w.shell("", "sleep 600 & echo running >&2; wait", func(c *exec.Cmd) { c.Stdout = inherited })
	inherited.Close()
	w.await(p, 1, "running")
	require.NoError(t, p.Kill())
	require.NoError(t, output.SetReadDeadline(time.Now().Add(testcluster.Timeout)))
	_, err = io.ReadAll(output)
	require.NoError(t, err, "the command's child is still running")
}

func TestWorkAsPID1(t *testing.T) {
	unshare := []string{"unshare", "--map-root-user", "--pid", "--kill-child"}
	if err := exec.Command(unshare[0], append(unshare[1:], "true")...).Run(); err != nil {
		t.Skipf("needs PID namespaces: %v", err)
	}
	w := newWorkTest(t, "", "a")
	// A zombie can still be signalled.
	const script = `orphan=$(sleep 0.2 & echo $!); while kill -0 $orphan; do sleep 0.1; done; kill -QUIT 1`
	p := w.run(append(unshare, w.commandLine("-- sh -c", script)...))
	w.exits(p, exitOK)
	require.Contains(t, p.Log(), "job done")
}

func needsProgram(t testing.TB, name string) {
	if _, err := exec.LookPath(name); err != nil {
		t.Skipf("needs %s", name)
	}
}

// The pool ends its processes with SIGTERM, so they must not inherit a handler or a mask for it.
func TestHandlerCanUseAProcessPool(t *testing.T) {
	needsProgram(t, "python3")
	w := newWorkTest(t, oneFailure, "a", "b", "c")
	w.await(w.run(w.commandLine("-- python3 -c", `
import multiprocessing, time
for _ in range(10):
    with multiprocessing.get_context("fork").Pool(4) as pool:
        pool.apply_async(time.sleep, [600])
        pool.map(abs, range(100))
`)), 3, "job done")
}

func TestWorkSurvivesMessagesThatCrashItsHandler(t *testing.T) {
	needsProgram(t, "python3")
	digits := fmt.Sprintf(`{"n":-%s}`, strings.Repeat("9", 5000))
	w := newWorkTest(t, "", digits, strings.Repeat("[", 9000)+strings.Repeat("]", 9000))
	handler, err := filepath.Abs("../../docs/examples/workers/handle.py")
	require.NoError(t, err)
	p := w.run(w.commandLine("--workers 1 -- python3", handler))
	w.await(p, 2, "job failed")
	w.cli("pub jobs", `{"n":1}`)
	w.await(p, 1, "job done")
}

func TestWorkServesSeveralTopics(t *testing.T) { // CON-51
	w := newWorkTest(t, "--tracked", "a")
	w.cli("topic add urgent")
	w.cli("pub urgent b")
	w.cli("sub jobs --peek --count 1") // these wait until the jobs can be delivered
	w.cli("sub urgent --peek --count 1")
	p := w.shell("urgent=5 missing --concurrency 1 --idle-timeout 1s", `echo "$NARAD_JOB_TOPIC has $(cat)" >&2`)
	w.exits(p, exitOK)
	require.Regexp(t, `(?s)urgent has b.*"job done" topic=urgent.*jobs has a.*"job done" topic=jobs`, p.Log())
	require.Equal(t, 1, strings.Count(p.Log(), "topic missing: "), p.Log())

	for _, topics := range []string{"jobs", "urgent=0", "urgent=high", "urgent,mail", "=2"} {
		w.exits(w.shell(topics, "exit 0"), exitUsage)
	}
}
