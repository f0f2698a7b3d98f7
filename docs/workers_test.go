//go:build unix

package docs

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/internal/testsize"
)

// TestPages runs the workers against a real server. This test gives them the responses that a
// healthy one does not.
func TestWorkersHandleErrors(t *testing.T) {
	testsize.Require(t, testsize.Long) // they pause for a second before each retry
	const consume, ack = "GET /v1/topics/jobs/consume?wait=10s", "POST /v1/topics/jobs/ack?receipt_handle=0:0:1"
	type exchange struct {
		request string
		status  int // 0 drops the connection
		body    string
	}
	for interpreter, file := range map[string]string{"python3": "worker.py", "node": "worker.mjs"} {
		t.Run(file, func(t *testing.T) {
			needs(t, interpreter)
			t.Parallel()
			script := make(chan exchange, 10)
			script <- exchange{consume, 0, ""}
			script <- exchange{consume, 429, `{"error":"slow down"}`}
			script <- exchange{consume, 204, ""}
			script <- exchange{consume, 200, `{"payload":{"n":7},"receipt_handle":"0:0:1"}`}
			script <- exchange{ack, 421, `{"error":"moved"}`} // Node's fetch resends this itself
			script <- exchange{ack, 503, `{"error":"busy"}`}
			script <- exchange{ack, 410, `{"error":"the lease is gone"}`}
			script <- exchange{consume, 200, `{"payload":"not a job","receipt_handle":"0:0:1"}`}
			script <- exchange{ack + "&extend=0", 204, ""}
			script <- exchange{consume, 403, `{"error":"no grant"}`}
			close(script)
			ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
			defer cancel()
			web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				next := <-script
				user, password, _ := r.BasicAuth()
				assert.Equal(t, "ada:pässword", user+":"+password)
				assert.Equal(t, file, r.Header.Get("X-Narad-Client"))
				if !assert.Equal(t, next.request, r.Method+" "+r.RequestURI) {
					cancel()
				}
				if next.status == 0 {
					panic(http.ErrAbortHandler)
				}
				w.WriteHeader(next.status)
				io.WriteString(w, next.body)
			}))
			defer web.Close()

			worker := exec.CommandContext(ctx, interpreter, "examples/workers/"+file, "jobs")
			worker.Env = append(cleanEnv(), "NARAD_ADDR="+web.URL, "NARAD_USER=ada", "NARAD_PASS=pässword")
			out, err := worker.CombinedOutput()
			require.EqualError(t, err, "exit status 1", "%s", out)
			require.Regexp(t, `retrying: .*\nretrying: 429 .*\njob 7 done\n(retrying: 421 .*\n)?retrying: 503 .*\nthe lease is gone.*\njob failed: .*\n403 .*no grant`, string(out))
		})
	}
}
