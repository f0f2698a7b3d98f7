package width

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"time"

	"narad/bench/load"
)

// via is an interface of the server.
type via string

const (
	viaHTTP    via = "HTTP"
	viaSQS     via = "SQS"
	viaGo      via = "Go"
	viaCLI     via = "CLI"
	viaConsole via = "console"
	viaMetrics via = "metrics"
	viaNone    via = "server" // it acts by itself
)

// object is the body of a JSON request.
type object = map[string]any

// http sends a request to the first node, and decodes a JSON response into a non-nil into.
func (r *run) http(method, path string, body, into any) []byte {
	header := http.Header{"Content-Type": {"application/json"}, "X-Narad-Client": {"narad-bench"}}
	return r.request(method, r.first().URL()+path, header, body, into)
}

// sqs calls an action in the JSON protocol, on the queue if one is named.
func (r *run) sqs(action, queue string, body object, into any) {
	url := r.sqsURL()
	if queue != "" {
		body["QueueUrl"] = url + "/000000000000/" + queue
	}
	header := http.Header{
		"Content-Type": {"application/x-amz-json-1.0"}, "X-Amz-Target": {"AmazonSQS." + action},
	}
	r.request(http.MethodPost, url, header, body, into)
}

// sqsBatch calls a batch action, all of whose entries must succeed.
func (r *run) sqsBatch(action, queue string, entries []object) {
	if len(entries) == 0 {
		return
	}
	for i, e := range entries {
		e["Id"] = fmt.Sprint(i)
	}
	var reply struct{ Successful []struct{} }
	r.sqs(action, queue, object{"Entries": entries}, &reply)
	r.expect("successes of "+action, len(reply.Successful), len(entries))
}

func (r *run) request(method, url string, header http.Header, body, into any) []byte {
	var encoded []byte
	var err error
	if body != nil {
		encoded, err = json.Marshal(body)
		r.check(err)
	}
	request, err := http.NewRequestWithContext(r.ctx, method, url, bytes.NewReader(encoded))
	if err != nil {
		r.fail(err)
		return nil
	}
	request.Header = header
	request.SetBasicAuth(admin, password) // without security, SQS takes any Authorization
	response, err := r.plain.Do(request)
	if err != nil {
		r.fail(err)
		return nil
	}
	defer response.Body.Close()
	reply, err := io.ReadAll(response.Body)
	r.check(err)
	if response.StatusCode >= 300 {
		r.fail(fmt.Errorf("%s %s: %s: %.300s", method, url, response.Status, reply))
	} else if into != nil && len(reply) > 0 {
		r.check(json.Unmarshal(reply, into))
	}
	return reply
}

// cli runs a command of the build under test, and returns its standard output.
func (r *run) cli(args ...string) string { return r.cliUntil(nil, args...) }

// cliUntil is like cli, but kills the command once stop is closed.
func (r *run) cliUntil(stop <-chan struct{}, args ...string) string {
	cmd := exec.CommandContext(r.ctx, r.first().Binary, args...)
	cmd.Env = []string{
		"NARAD_CONFIG_DIR=" + r.dir, "NARAD_ADDR=" + r.urls(), "NARAD_USER=" + admin, "NARAD_PASS=" + password,
	}
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Start(); err != nil {
		r.fail(err)
		return ""
	}
	ended := make(chan error)
	go func() { ended <- cmd.Wait() }()
	// The peak that wait(2) reports starts at this process's own, so it has to be polled.
	var peak int64
	killed := false
	for {
		select {
		case <-stop:
			stop, killed = nil, true
			r.check(cmd.Process.Kill())
		case <-time.After(20 * time.Millisecond):
			u, _ := load.UsageOf(cmd.Process.Pid) // it may just have exited
			peak = max(peak, u.Peak)
		case err := <-ended:
			if err != nil && !killed {
				r.fail(fmt.Errorf("narad %.100s: %w: %.300s", strings.Join(args, " "), err, &stderr))
			}
			r.commands.Lock()
			defer r.commands.Unlock()
			r.commands.cpu += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
			r.commands.peak = max(r.commands.peak, peak)
			return stdout.String()
		}
	}
}
