//go:build unix

package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
)

// httpsNode is a server process with security on. Its certificate is behind a symbolic link, as in
// a Kubernetes Secret.
type httpsNode struct {
	*testcluster.Process
	t                 *testing.T
	ca                *testcluster.Authority
	binary, dir, live string // live is the link
	addr, url, caFile string
	web               *http.Client // opens a connection for each request
	api               *client.Client
}

func newHTTPSNode(t *testing.T) *httpsNode {
	binary := buildBinary(t)
	t.Parallel()
	n := &httpsNode{t: t, ca: testcluster.NewAuthority(), binary: binary, dir: t.TempDir()}
	n.live, n.caFile = filepath.Join(n.dir, "live"), filepath.Join(n.dir, "live", "ca.crt")
	n.web = &http.Client{Timeout: testcluster.Timeout, Transport: &http.Transport{
		TLSClientConfig: n.ca.ClientConfig(), DisableKeepAlives: true,
	}}
	return n
}

// start starts the server with a certificate.
func (n *httpsNode) start(pair testcluster.KeyPair) (err error) {
	n.swap(pair)
	env := append(testcluster.HTTPSEnv(n.live), "NARAD_ADMIN_PASSWORD=secret")
	p, err := testcluster.Start(n.binary, n.dir, env)
	require.NoError(n.t, err)
	n.t.Cleanup(func() { p.Kill() })
	n.Process = p
	if n.addr, err = p.Serving(); err != nil {
		return err
	}
	n.url = "https://" + n.addr
	n.api, err = client.New(n.url, client.Options{
		Username: "admin", Password: "secret", CAFile: n.caFile, Attempts: 1, Timeout: testcluster.Timeout,
	})
	require.NoError(n.t, err)
	n.t.Cleanup(n.api.Close)
	return nil
}

// swap replaces all files at once.
func (n *httpsNode) swap(pair testcluster.KeyPair) {
	version, err := os.MkdirTemp(n.dir, "version")
	require.NoError(n.t, err)
	require.NoError(n.t, n.ca.Write(version, pair))
	require.NoError(n.t, os.Symlink(version, n.live+".new"))
	require.NoError(n.t, os.Rename(n.live+".new", n.live))
}

// do sends a request as the console does, and returns the body of a successful response.
func (n *httpsNode) do(method, path, origin string) (string, error) {
	r, err := http.NewRequest(method, n.url+path, strings.NewReader("{}"))
	if err != nil {
		return "", err
	}
	r.SetBasicAuth("admin", "secret")
	r.Header.Set("X-Narad-Client", "console")
	r.Header.Set("Origin", origin)
	resp, err := n.web.Do(r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= 300 {
		return "", fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, body)
	}
	return string(body), err
}

// serves waits until new connections get the certificate with the given expiry, and the metrics say
// whether reloads fail.
func (n *httpsNode) serves(notAfter time.Time, failing int) {
	n.t.Helper()
	require.NoError(n.t, n.Await(func() error {
		time.Sleep(100 * time.Millisecond)
		c, err := tls.Dial("tcp", n.addr, n.ca.ClientConfig())
		require.NoError(n.t, err)
		defer c.Close()
		if got := c.ConnectionState().PeerCertificates[0].NotAfter; !got.Equal(notAfter) {
			return fmt.Errorf("the certificate expires at %v, not %v", got, notAfter)
		}
		text, err := n.do("GET", "/metrics", n.url)
		require.NoError(n.t, err)
		for _, want := range []string{
			fmt.Sprintf(`narad_tls_cert_reload_failing{listener="http"} %d`, failing),
			fmt.Sprintf(`narad_http_tls_cert_not_after_seconds{kind="leaf"} %g`, float64(notAfter.Unix())),
		} {
			if !strings.Contains(text, want) {
				return fmt.Errorf("the metrics lack %s", want)
			}
		}
		return nil
	}))
}

// repeat calls step until stop is called. progress waits for two more steps.
func repeat(t *testing.T, step func(i int64) error) (progress, stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var steps atomic.Int64
	var running sync.WaitGroup
	running.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
			if err := step(steps.Load()); err != nil && t.Context().Err() == nil {
				t.Error(err)
				return
			}
			steps.Add(1)
		}
	})
	t.Cleanup(running.Wait)
	progress = func() {
		goal := steps.Load() + 2
		require.Eventually(t, func() bool { return t.Failed() || steps.Load() >= goal },
			testcluster.Timeout, 10*time.Millisecond)
	}
	return progress, func() { cancel(); running.Wait() }
}

func (n *httpsNode) curl(int64) error {
	out, err := exec.Command("curl", "-q", "-fsS", "--noproxy", "*", "--cacert", n.caFile, "-u", "admin:secret",
		"-H", "Content-Type: application/json", "-d", "{}", n.url+"/v1/topics/load/produce").CombinedOutput()
	if err != nil {
		return fmt.Errorf("curl: %w: %s", err, out)
	}
	return nil
}

func (n *httpsNode) console(int64) (err error) {
	for _, path := range []string{"/status", "/status/app.js", "/status/data"} {
		_, failed := n.do("GET", path, n.url)
		err = errors.Join(err, failed)
	}
	_, failed := n.do("POST", "/v1/topics/load/produce", n.url)
	return errors.Join(err, failed)
}

// worker starts narad work. A step has it do one job.
func (n *httpsNode) worker() (step func(int64) error) {
	cmd := exec.CommandContext(n.t.Context(), buildBinary(n.t),
		"work", "jobs", "--", "sh", "../../docs/examples/workers/handle.sh")
	cmd.Env = append(os.Environ(), "no_proxy=*",
		"NARAD_ADDR="+n.url, "NARAD_USER=admin", "NARAD_PASS=secret", "NARAD_CACERT="+n.caFile)
	out, err := cmd.StdoutPipe()
	require.NoError(n.t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(n.t, cmd.Start())
	n.t.Cleanup(func() { cmd.Wait() })
	lines := bufio.NewScanner(out)
	return func(i int64) error {
		job := client.Outgoing{Topic: "jobs", Payload: fmt.Append(nil, i)}
		if err := n.api.Produce(n.t.Context(), job); err != nil {
			return err
		}
		for lines.Scan() {
			switch line := lines.Text(); {
			case strings.HasPrefix(line, fmt.Sprintf("job %d done", i)):
				return nil
			// A worker's own timeouts can pass on a busy machine. No other failure is expected.
			case strings.Contains(line, "level=WARN") && !strings.Contains(line, "deadline exceeded"):
				return errors.New(line)
			}
		}
		return errors.New("the worker has exited")
	}
}

// Each kind of client keeps working through two renewals and a bad file, under load. (TLS-02, TLS-03)
func TestRenewalUnderLoad(t *testing.T) {
	t.Parallel()
	type step = func(int64) error
	for program, begin := range map[string]func(*httpsNode) step{
		"console": func(n *httpsNode) step { return n.console },
		"curl":    func(n *httpsNode) step { return n.curl },
		"sh":      (*httpsNode).worker,
	} {
		t.Run(program, func(t *testing.T) {
			if _, err := exec.LookPath(program); err != nil && program != "console" {
				t.Skipf("needs %s", program)
			}
			n := newHTTPSNode(t)
			day := func(i int) time.Time { return time.Unix(time.Now().Unix(), 0).AddDate(0, 0, i) }
			first, second, third := day(1), day(2), day(3)
			require.NoError(t, n.start(n.ca.Issue(first)))
			for _, name := range []string{"load", "jobs"} {
				_, err := n.api.CreateTopic(t.Context(), client.TopicSpec{Name: name})
				require.NoError(t, err)
			}
			_, stopLoad := repeat(t, func(int64) error {
				return n.api.Produce(t.Context(), client.Outgoing{Topic: "load", Payload: make([]byte, 20<<10)})
			})
			progress, stop := repeat(t, begin(n))
			progress()

			n.swap(n.ca.Issue(second))
			n.serves(second, 0)
			progress()

			next := n.ca.Issue(third)
			require.NoError(t, os.WriteFile(filepath.Join(n.live, "tls.crt"), []byte(next.Cert), 0o600))
			n.serves(second, 1)
			progress()
			require.NoError(t, os.WriteFile(filepath.Join(n.live, "tls.key"), []byte(next.Key), 0o600))
			n.serves(third, 0)
			progress()

			stop()
			stopLoad()
			require.NoError(t, n.Stop())
			require.Contains(t, n.Log(), "certificate not reloaded; the previous one stays in use")
		})
	}
}

// TLS-03
func TestBadCertificateAtStart(t *testing.T) {
	n := newHTTPSNode(t)
	good, expired := n.ca.Issue(time.Now().Add(time.Hour)), n.ca.Issue(time.Now().Add(-time.Hour))
	for want, pair := range map[string]testcluster.KeyPair{
		"tls.crt expired at":         expired,
		"private key does not match": {Cert: good.Cert, Key: expired.Key},
		"failed to find any PEM":     {Cert: "nonsense", Key: good.Key},
	} {
		require.ErrorContains(t, n.start(pair), want)
		require.NoDirExists(t, filepath.Join(n.dir, testcluster.DataDir))

		check := exec.Command(n.binary, "serve", "--check-config")
		check.Env = testcluster.HTTPSEnv(filepath.Join(n.dir, "live"))
		out, err := check.CombinedOutput()
		require.Error(t, err)
		require.Contains(t, string(out), want)
	}
}

// TLS-01, TLS-06
func TestCommandsOverHTTPS(t *testing.T) {
	n := newHTTPSNode(t)
	require.NoError(t, n.start(n.ca.Issue(time.Now().Add(time.Hour))))
	narad := func(dir, env string, args ...string) (string, error) {
		cmd := exec.Command(n.binary, args...)
		cmd.Dir, cmd.Env = dir, append(strings.Fields(env), "NARAD_CONFIG_DIR="+n.dir+"/config")
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	const login = "NARAD_USER=admin NARAD_PASS=secret "
	for _, c := range []struct{ dir, env, args, failure string }{
		{n.dir, login, "-s " + n.url + " topic ls", "certificate"},
		{n.dir, login, "-s http://" + n.addr + " topic ls", "use an https:// URL"},
		{n.dir, login, "-s " + n.url + " --cacert missing topic ls", "cannot read the CA file"},
		{n.dir, login, "-s " + n.addr + " --cacert live/ca.crt topic add orders", ""},
		{n.dir, login + "NARAD_CACERT=live/ca.crt", "-s " + n.url + " pub orders hello", ""},
		{n.dir, login, "ctx add prod -s " + n.url + " --cacert live/ca.crt", ""},
		{"/", "", "cluster status", ""},
		{"/", "", "user ls", ""},
		{"/", "", "--ctx prod -s " + n.addr + " user ls", ""},
		{"/", "", "--cacert= user ls", "certificate"},
		{"/", "", "--ctx prod -s http://" + n.addr + " -u admin -p secret user ls", "is not encrypted"},
		{n.dir, login + "NARAD_CACERT=live/ca.crt", "-s http://" + n.addr + " user ls", "is not encrypted"},
	} {
		out, err := narad(c.dir, c.env, strings.Fields(c.args)...)
		require.Equal(t, c.failure != "", err != nil, "%s: %s", c.args, out)
		require.Contains(t, out, c.failure)
	}

	_, err := n.do("POST", "/v1/topics/orders/produce", "https://elsewhere.example")
	require.ErrorContains(t, err, "cross-site")
}

// TLS-06
func TestWorkRefusesPlainHTTPWithAnAuthority(t *testing.T) {
	caFile := filepath.Join(t.TempDir(), "ca.crt")
	require.NoError(t, os.WriteFile(caFile, []byte(testcluster.NewAuthority().PEM), 0o600))
	server := newRecorder(t, always(400, "the worker has sent a request"))
	r := narad("", "work", "jobs", "--server", server.url, "--cacert", caFile, "--url", server.url)
	require.Equal(t, exitUsage, r.status)
	require.Contains(t, r.stderr, "use an https:// URL")
}
