package main

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// cli runs a command against the server in a new process with a clean environment.
func (p *process) cli(stdin string, args ...string) result {
	p.t.Helper()
	path := buildBinary(p.t)
	cmd := exec.Command(path, append([]string{"--server=http://" + p.addr}, args...)...)
	cmd.Env = []string{"NARAD_CONFIG_DIR=" + p.t.TempDir()}
	cmd.Stdin = strings.NewReader(stdin)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		require.IsType(p.t, &exec.ExitError{}, err)
	}
	return result{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
}

// By default a server requires credentials. The root password is stored only in an owner-readable
// file, and users are limited to their grants. All of this survives a restart.
func TestSecurityIsTheDefault(t *testing.T) {
	dir := t.TempDir()
	p := startWith(t, dir, nil).serving()
	resp, err := http.Get("http://" + p.addr + "/v1/topics")
	require.NoError(t, err)
	resp.Body.Close()
	require.Equal(t, 401, resp.StatusCode)
	require.Equal(t, `Basic realm="narad"`, resp.Header.Get("WWW-Authenticate"))
	for _, path := range []string{"/healthz", "/readyz"} {
		resp, err := http.Get("http://" + p.addr + path)
		require.NoError(t, err)
		resp.Body.Close()
		require.Equal(t, 200, resp.StatusCode, path)
	}

	file := filepath.Join(dir, "data", "admin-password")
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	password := strings.TrimSpace(string(text))
	require.GreaterOrEqual(t, len(password), 24)
	require.Contains(t, p.log(), `"file":"data/admin-password"`)

	root := []string{"-u", "admin", "--password-stdin"}
	as := func(p *process, stdin string, args ...string) result { return p.cli(stdin, args...) }
	require.Equal(t, 1, as(p, "wrong\n", append(root, "topic", "ls")...).status)
	require.Equal(t, 0, as(p, password, append(root, "topic", "add", "orders")...).status)
	r := as(p, password+"\nfirst-s3cret\n", append(root, "user", "add", "worker", "--grant=produce:ord*", "--user-password-stdin")...)
	require.Equal(t, result{0, "created user worker\n", ""}, r)
	worker := []string{"-u", "worker", "--password-stdin"}
	require.Equal(t, 0, as(p, "first-s3cret\n", append(worker, "pub", "orders", "hello")...).status)
	r = as(p, "first-s3cret\n", append(worker, "sub", "orders", "--count=1")...)
	require.Equal(t, 1, r.status)
	require.Contains(t, r.stderr, "403")
	require.Equal(t, 1, as(p, "first-s3cret\n", append(worker, "user", "ls")...).status)
	require.Equal(t, 0, as(p, "first-s3cret\nsecond-s3cret\n", append(worker, "user", "passwd", "--new-password-stdin")...).status)
	p.signal(syscall.SIGTERM)
	require.Equal(t, exitOK, p.exit(), p.log())

	q := startWith(t, dir, []string{"NARAD_ADMIN_PASSWORD=another"}).serving()
	require.Equal(t, 1, as(q, "another\n", append(root, "topic", "ls")...).status, "the password is set once")
	require.Equal(t, "hello\n", as(q, password, append(root, "sub", "orders", "--count=1", "--raw")...).stdout)
	require.Equal(t, 1, as(q, "first-s3cret\n", append(worker, "pub", "orders", "x")...).status)
	require.Equal(t, 0, as(q, "second-s3cret\n", append(worker, "pub", "orders", "x")...).status)
	for _, secret := range []string{password, "first-s3cret", "second-s3cret", "another"} {
		require.NotContains(t, p.log()+q.log(), secret)
	}
	left, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, text, left, "the file is never overwritten")
}

// The operator can set the root password.
func TestAdminPassword(t *testing.T) {
	dir := t.TempDir()
	p := startWith(t, dir, []string{"NARAD_ADMIN_PASSWORD=of the environment"}).serving()
	require.NoFileExists(t, filepath.Join(dir, "data", "admin-password"))
	require.Equal(t, 0, p.cli("of the environment", "-u", "admin", "--password-stdin", "user", "ls").status)
	require.NotContains(t, p.log(), "of the environment")
}

// Metrics, health checks and the profiler can have separate addresses.
func TestAuxiliaryListeners(t *testing.T) {
	dir := t.TempDir()
	p := startWith(t, dir, []string{"NARAD_HTTP_METRICS_ADDR=127.0.0.1:0", "NARAD_HTTP_PPROF_ADDR=127.0.0.1:0", "NARAD_ADMIN_PASSWORD=x"}, "--log-level=info").serving()
	get := func(addr, path string) (int, string) {
		t.Helper()
		resp, err := http.Get("http://" + addr + path)
		require.NoError(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		return resp.StatusCode, string(body)
	}
	metrics, profiler := p.listener("metrics"), p.listener("pprof")
	status, text := get(metrics, "/metrics")
	require.Equal(t, 200, status)
	require.Contains(t, text, "narad_raft_has_leader 1")
	for _, path := range []string{"/healthz", "/readyz"} {
		status, _ = get(metrics, path)
		require.Equal(t, 200, status)
	}
	status, _ = get(metrics, "/v1/topics")
	require.Equal(t, 404, status)
	status, text = get(profiler, "/debug/pprof/goroutine?debug=1")
	require.Equal(t, 200, status)
	require.Contains(t, text, "goroutine profile")
	status, _ = get(p.addr, "/metrics")
	require.Contains(t, []int{401, 404}, status)
	status, _ = get(p.addr, "/debug/pprof/")
	require.Contains(t, []int{401, 404}, status)
}

// Only the server's user can access its files, even if a library requests wider permissions.
func TestFilesArePrivate(t *testing.T) {
	dir := t.TempDir()
	p := start(t, dir).serving()
	require.NoError(t, p.client().Produce(t.Context(), message(t, p)))
	p.signal(syscall.SIGTERM)
	require.Zero(t, p.exit(), p.log())
	require.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		require.NoError(t, err)
		info, err := d.Info()
		require.NoError(t, err)
		require.True(t, path == dir || info.Mode().Perm()&0o077 == 0, "%s is %s", path, info.Mode())
		return nil
	}))
}

// A single node without a cluster secret creates its own with the first access key.
func TestUserKeyCommands(t *testing.T) {
	dir := t.TempDir()
	p := startWith(t, dir, []string{"NARAD_ADMIN_PASSWORD=pw"}).serving()
	key := func(args ...string) result {
		return p.cli("pw", append([]string{"-u", "admin", "--password-stdin", "user", "key"}, args...)...)
	}
	file := filepath.Join(dir, "data", "access-key-secret")
	require.NoFileExists(t, file)

	var id, secret string
	_, err := fmt.Sscanf(key("add", "admin").stdout, "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", &id, &secret)
	require.NoError(t, err)
	require.FileExists(t, file)
	require.Contains(t, key("ls", "admin").stdout, id)
	require.Equal(t, result{0, "deleted access key " + id + "\n", ""}, key("rm", "-f", "admin", id))
	require.Contains(t, key("rm", "-f", "admin", id).stderr, "access key not found")
	require.Equal(t, "[]\n", key("ls", "admin", "--json").stdout)
	require.NotContains(t, p.log(), secret)
}

// The steps of "Rotate a password" in docs/operations/security.md, with a restart between them.
func TestRotatingAPasswordKeepsTopicsAndIDs(t *testing.T) {
	dir := t.TempDir()
	p := startWith(t, dir, nil).serving()
	text, err := os.ReadFile(filepath.Join(dir, "data", "admin-password"))
	require.NoError(t, err)
	admin := strings.TrimSpace(string(text)) + "\n"
	run := func(status int, user, stdin, command string) string {
		t.Helper()
		r := p.cli(stdin, append([]string{"-u", user, "--password-stdin"}, strings.Fields(command)...)...)
		require.Equal(t, status, r.status, r.stderr)
		return r.stdout
	}
	run(0, "admin", admin+"old", "user add billing --grant=create:t --grant=produce:t --user-password-stdin")
	run(0, "billing", "old", "topic add t --ordered")

	run(0, "admin", admin+"new", "user passwd billing --keep-old --new-password-stdin")
	p.signal(syscall.SIGTERM)
	require.Equal(t, exitOK, p.exit(), p.log())
	p = startWith(t, dir, nil).serving()
	run(0, "billing", "old", "pub t first --key k --id 1")
	run(0, "billing", "new", "pub t first --key k --id 1")

	run(0, "admin", admin, "user passwd billing --drop-old")
	run(1, "billing", "old", "topic ls")
	run(0, "billing", "new", "pub t second --key k --id 2")
	require.Contains(t, run(0, "admin", admin, "sub t --count=2"), "second")
	run(0, "billing", "new", "topic rm t --force")
}
