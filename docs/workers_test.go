//go:build unix

package docs

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/frames"
	"narad/internal/testutil/testsize"
)

// TestPages runs the workers against a real server. The tests in this file play the server, to give
// the responses that a healthy one does not, and to stop a worker at a chosen step.

const (
	describe = "GET /v1/topics/jobs?partition=0"
	consume  = "GET /v1/topics/jobs/consume?wait=2s&fair=true"
	ack      = "POST /v1/topics/jobs/ack?receipt_handle=0%3A0%3A1"
	extend   = ack + "&extend=true"
	release  = ack + "&extend=release"

	// A lease of an hour is never renewed during a test.
	plainTopic     = `{"visibility_timeout_ms":3600000}`
	trackedTopic   = `{"visibility_timeout_ms":3600000,"tracked":true}`
	consumeTracked = consume + "&visibility=3600000ms"
	shortLeases    = `{"visibility_timeout_ms":1500}`

	endlessJob = `{"n":1,"seconds":3600}`
)

func delivery(payload string) string {
	fields := func(b []byte) []byte { return append(b, `{"receipt_handle":"0:0:1"}`...) }
	return string(frames.Append(nil, fields, []byte(payload)))
}

// request is a worker's request, which waits until the test responds to it.
type request struct {
	node      int
	line      string
	responses chan<- response
}

type response struct {
	status int // 0 drops the connection
	body   string
}

func (r request) respond(status int, body string) { r.responses <- response{status, body} }

// worker is a running example worker, and the two nodes that it knows.
type worker struct {
	t        *testing.T
	cmd      *exec.Cmd
	output   bytes.Buffer
	requests chan request
	exited   chan struct{}
}

// eachWorker runs a test on both workers, with additional environment variables.
func eachWorker(t *testing.T, test func(*testing.T, *worker), env ...string) {
	t.Parallel()
	for interpreter, file := range map[string]string{"python3": "worker.py", "node": "worker.mjs"} {
		t.Run(file, func(t *testing.T) {
			needs(t, interpreter)
			t.Parallel()
			test(t, startWorker(t, interpreter, file, env))
		})
	}
}

func startWorker(t *testing.T, interpreter, file string, env []string) *worker {
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	w := &worker{t: t, requests: make(chan request), exited: make(chan struct{})}
	w.cmd = exec.CommandContext(ctx, interpreter, "examples/workers/"+file, "jobs")
	addresses := fmt.Sprintf("NARAD_ADDR=%s, %s/", w.serve(0, file), w.serve(1, file))
	w.cmd.Env = append(cleanEnv(), addresses, "NARAD_USER=ada", "NARAD_PASS=pässword")
	w.cmd.Env = append(w.cmd.Env, env...)
	w.cmd.Stdout, w.cmd.Stderr = &w.output, &w.output
	t.Cleanup(cancel)
	require.NoError(t, w.cmd.Start())
	go func() {
		w.cmd.Wait() // the tests read the exit code
		close(w.exited)
	}()
	t.Cleanup(func() { <-w.exited })
	return w
}

// serve starts a node that passes its requests to the test, and returns its URL.
func (w *worker) serve(node int, clientName string) string {
	web := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		if user+":"+password != "ada:pässword" || r.Header.Get("X-Narad-Client") != clientName {
			w.t.Errorf("wrong headers: %v", r.Header)
		}
		responses := make(chan response, 1)
		select {
		case w.requests <- request{node, r.Method + " " + r.RequestURI, responses}:
		case <-r.Context().Done():
		}
		select {
		case next := <-responses:
			if next.status == 0 {
				panic(http.ErrAbortHandler)
			}
			out.Header().Set("Location", "/login") // only a redirect gives it a meaning
			if strings.HasPrefix(next.body, `{"error":`) {
				out.Header().Set("X-Narad-Error-Code", "some_code")
			}
			out.WriteHeader(next.status)
			io.WriteString(out, next.body)
		case <-r.Context().Done():
		}
	}))
	w.t.Cleanup(web.Close)
	return web.URL
}

// next returns the worker's next request.
func (w *worker) next() request {
	w.t.Helper()
	select {
	case r := <-w.requests:
		return r
	case <-w.exited:
		w.t.Fatalf("the worker exited:\n%s", &w.output)
		return request{}
	}
}

// expect returns the worker's next request, which must be the given one.
func (w *worker) expect(line string) request {
	w.t.Helper()
	r := w.next()
	require.Equal(w.t, line, r.line)
	return r
}

// wait returns the worker's output once it has exited with the given code.
func (w *worker) wait(code int) string {
	w.t.Helper()
	<-w.exited
	require.Equal(w.t, code, w.cmd.ProcessState.ExitCode(), "%s", &w.output)
	return w.output.String()
}

func (w *worker) signal(s syscall.Signal) { require.NoError(w.t, w.cmd.Process.Signal(s)) }

func TestWorkersHandleErrors(t *testing.T) {
	testsize.Require(t, testsize.Long) // they pause for a second after each round of retries
	eachWorker(t, func(t *testing.T, w *worker) {
		w.expect(describe).respond(0, "")
		w.expect(describe).respond(503, `{"error":"starting"}`)
		w.expect(describe).respond(200, plainTopic)
		w.expect(consume).respond(429, `{"error":"slow down"}`)
		w.expect(consume).respond(204, "")
		w.expect(consume).respond(200, delivery(`{"n":7}`))
		w.expect(ack).respond(421, `{"error":"moved"}`) // Node's fetch resends this itself
		w.expect(ack).respond(502, "\xff")
		w.expect(ack).respond(410, `{"error":"the lease is gone"}`)
		w.expect(consume).respond(403, `{"error":"no grant"}`)
		require.Regexp(t, `retrying: .*\nretrying: 503 .*\nretrying: 429 .*\njob 7 done\n`+
			`(retrying: 421 .*\n)?retrying: 502 .*\nthe lease is gone.*\n403 .*no grant`, w.wait(1))
	})
}

// A page is neither a success nor a refusal, and a redirect must not be sent the password.
func TestWorkersOutlastAProxysPages(t *testing.T) {
	const page = "<html>Back soon</html>"
	for name, foreign := range map[string]response{
		"page": {200, page}, "other JSON": {200, "{}"}, "redirect": {302, ""},
		"not found": {404, page}, "gone": {410, page},
	} {
		t.Run(name, func(t *testing.T) {
			eachWorker(t, func(t *testing.T, w *worker) {
				w.expect(describe).respond(foreign.status, foreign.body)
				w.expect(describe).respond(200, plainTopic)
				w.expect(consume).respond(foreign.status, foreign.body)
				w.expect(consume).respond(200, delivery(`{"n":7}`))
				w.expect(ack).respond(foreign.status, foreign.body)
				w.expect(ack).respond(204, "")
				w.expect(consume)
			})
		})
	}
}

func TestWorkersSurviveAnyMessage(t *testing.T) {
	eachWorker(t, func(t *testing.T, w *worker) {
		w.expect(describe).respond(200, trackedTopic)
		w.expect(consumeTracked).respond(200, delivery(`{"n":-1}`))
		w.expect(ack+"&extend=0&error=bad+job").respond(204, "")
		for _, payload := range []string{
			`null`,
			`"not a job"`,
			`{"n":-` + strings.Repeat("9", 5000) + `}`,
			strings.Repeat("[", 9000) + strings.Repeat("]", 9000),
			`{"n":-1,"receipt_handle":"6:6:6"}`,
		} {
			w.expect(consumeTracked).respond(200, delivery(payload))
			nack := w.next()
			require.Regexp(t, `^\Q`+ack+`\E&extend=0&error=.`, nack.line)
			nack.respond(204, "")
		}
		w.expect(consumeTracked).respond(200, delivery(`{"n":1}`))
		w.expect(ack)
	})
}

func TestWorkersDoNotNackInAPlainTopic(t *testing.T) {
	eachWorker(t, func(t *testing.T, w *worker) {
		w.expect(describe).respond(200, plainTopic)
		w.expect(consume).respond(200, delivery(`{"n":-1}`))
		w.expect(consume)
	})
}

func TestWorkersRenewAroundAFrozenNode(t *testing.T) {
	testsize.Require(t, testsize.Long) // it waits for renewals and timeouts
	eachWorker(t, func(t *testing.T, w *worker) {
		w.expect(describe).respond(200, shortLeases)
		w.expect(consume).respond(200, delivery(endlessJob))
		for renewed := 0; renewed < 2; {
			if r := w.expect(extend); r.node == 1 {
				r.respond(204, "")
				renewed++
			}
		}
	})
}

func TestWorkersConsumeAroundAFrozenNode(t *testing.T) {
	testsize.Require(t, testsize.Long) // it waits for a consume to time out
	eachWorker(t, func(t *testing.T, w *worker) {
		w.expect(describe).respond(200, plainTopic)
		frozen := w.expect(consume).node
		require.NotEqual(t, frozen, w.expect(consume).node)
	})
}

// A signal and a response reach the worker in either order, so it may start the job. Both ways end
// in a release.
func TestWorkersReleaseWhatTheyDoNotFinish(t *testing.T) {
	testsize.Require(t, testsize.Long) // it waits for the drain
	eachWorker(t, func(t *testing.T, w *worker) {
		w.expect(describe).respond(200, trackedTopic)
		poll := w.expect(consumeTracked)
		w.signal(syscall.SIGINT)
		poll.respond(200, delivery(endlessJob))
		w.expect(release).respond(204, "")
		w.wait(0)
	})
}

func TestWorkersReleaseAfterTheDrain(t *testing.T) {
	eachWorker(t, func(t *testing.T, w *worker) {
		w.expect(describe).respond(200, shortLeases)
		w.expect(consume).respond(200, delivery(endlessJob))
		r := w.expect(extend) // so the job has started
		w.signal(syscall.SIGTERM)
		for r.line == extend {
			r.respond(204, "")
			r = w.next()
		}
		require.Equal(t, release, r.line)
		r.respond(204, "")
		w.wait(0)
	}, "DRAIN_SECONDS=0")
}

func TestWorkersFinishTheirJobBeforeTheyStop(t *testing.T) {
	testsize.Require(t, testsize.Long) // it waits for the job
	eachWorker(t, func(t *testing.T, w *worker) {
		w.expect(describe).respond(200, shortLeases)
		w.expect(consume).respond(200, delivery(`{"n":1,"seconds":3}`))
		r := w.next() // a renewal, so the job has started
		w.signal(syscall.SIGTERM)
		for r.line == extend {
			r.respond(204, "")
			r = w.next()
		}
		require.Equal(t, ack, r.line)
		r.respond(204, "")
		require.Contains(t, w.wait(0), "job 1 done")
	}, "DRAIN_SECONDS=3600")
}

// A job that ends just before the drain does must not be left to expire as a failure.
func TestWorkersFinishTheirAckAfterTheDrain(t *testing.T) {
	eachWorker(t, func(t *testing.T, w *worker) {
		w.expect(describe).respond(200, trackedTopic)
		w.expect(consumeTracked).respond(200, delivery(`{"n":1}`))
		first := w.expect(ack)
		w.signal(syscall.SIGTERM)
		first.respond(503, `{"error":"stopping"}`)
		w.expect(ack).respond(204, "")
		w.wait(0)
	}, "DRAIN_SECONDS=0")
}
