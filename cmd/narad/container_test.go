//go:build unix

package main

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cmd/internal/login"
	"narad/internal/testutil/testcluster"
)

// These tests cover what the image relies on. "make container-test" runs the image itself.

func fileWith(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func TestPasswordFile(t *testing.T) {
	file := fileWith(t, "a password in a file\r\n")
	p := startWith(t, t.TempDir(), []string{"NARAD_ADMIN_PASSWORD_FILE=" + file}).serving()
	require.Zero(t, narad("", "-s", p.addr, "-u", "admin", "-p", "a password in a file", "topic", "ls").status)
	t.Setenv(login.EnvPasswordFile, file)
	require.Zero(t, narad("", "-s", p.addr, "-u", "admin", "topic", "ls").status)
	t.Setenv(login.EnvPasswordFile, fileWith(t, "\n"))
	require.Contains(t, narad("", "-s", p.addr, "-u", "admin", "topic", "ls").stderr, "is empty")
}

func TestUnusableSecretFile(t *testing.T) {
	for want, c := range map[string]struct{ file, value string }{
		"is empty":     {file: fileWith(t, "\n")},
		"no such file": {file: filepath.Join(t.TempDir(), "missing")},
		"only one":     {file: fileWith(t, "hush"), value: "hush"},
	} {
		t.Setenv("NARAD_CLUSTER_SECRET_FILE", c.file)
		t.Setenv("NARAD_CLUSTER_SECRET", c.value)
		got := narad("", "serve", "--check-config")
		require.Equal(t, exitUsage, got.status)
		require.Contains(t, got.stderr, want)
		require.NotContains(t, got.stderr, "hush")
	}
}

func TestDevelopmentSwitch(t *testing.T) {
	for value, want := range map[string]string{
		"":      `security.enabled +true`,
		"false": `security.enabled +true`,
		"true":  `(?s)http.addr +127.0.0.1:7942.*sqs.addr +127.0.0.1:9324.*security.enabled +false`,
		"no":    `must be true or false`,
	} {
		t.Setenv(envDev, value)
		got := narad("", "serve", "--print-config")
		require.Regexp(t, want, got.stdout+got.stderr)
		require.Equal(t, got.stdout, narad("", "server", "start", "--print-config").stdout)
	}
}

func TestImageListensOnAllInterfaces(t *testing.T) {
	t.Setenv(envHealthURLFile, fileWith(t, ""))
	require.Regexp(t, `http.addr +:7942 +the image`, narad("", "serve", "--print-config").stdout)
	file := fileWith(t, `{"http": {"addr": "127.0.0.1:80"}}`)
	require.Regexp(t, `http.addr +127.0.0.1:80 `, narad("", "serve", "--print-config", "--config", file).stdout)

	t.Setenv(envDev, "true")
	got := narad("", "serve", "--print-config")
	require.Regexp(t, `(?s)http.addr +:7942.*sqs.addr +:9324.*anyone who can reach`, got.stdout+got.stderr)
}

func TestDevFlagInTheImageNamesTheSwitch(t *testing.T) {
	check := []string{"server", "start", "--dev", "--sqs", "--check-config"}
	require.NotContains(t, narad("", check...).stderr, envDev)
	t.Setenv(envHealthURLFile, fileWith(t, ""))
	require.Contains(t, narad("", check...).stderr, envDev+"=true")
}

func TestOnlyDevelopmentKeepsOneCopyForThree(t *testing.T) {
	file := fileWith(t, "topics: {orders: {replicas: 3}}\nqueues: {mail: {}}")
	got := narad("", "serve", "--check-config", "--data-dir", t.TempDir(), "--topic-file", file)
	require.Contains(t, got.stderr, "topic orders")
	require.NotZero(t, got.status)

	p := startWith(t, t.TempDir(), []string{envDev + "=true", "NARAD_SQS_REPLICAS=3"},
		"--topic-file", file, "--sqs-addr", "127.0.0.1:0", "--log-format", "json").serving()
	require.Contains(t, p.log(), "keeps one copy, not three, of orders")
	require.Contains(t, narad("", "-s", p.addr, "apply", "-f", file).stdout, "2 unchanged")
	apply := func(text string) result { return narad(text, "-s", p.addr, "apply", "-f", "-") }
	require.Contains(t, apply("queues: {jobs: {replicas: 3}}").stdout, "keeps one copy")
	require.NotZero(t, apply("queues: {odd: {replicas: 2}}").status)
}

func TestServerReady(t *testing.T) {
	ready := httptest.NewTLSServer(newHandler(t))
	defer ready.Close()
	t.Setenv("NARAD_HTTP_ADDR", ready.Listener.Addr().String())
	t.Setenv("NARAD_HTTP_TLS_CERT_FILE", "tls.crt")
	t.Setenv("NARAD_HTTP_TLS_KEY_FILE", "tls.key")
	require.Equal(t, result{stdout: "ready\n"}, narad("", "server", "ready"))

	unready := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "no leader", http.StatusServiceUnavailable)
	}))
	defer unready.Close()
	got := narad("", "server", "ready", "-s", unready.URL)
	require.Equal(t, exitFailed, got.status)
	require.Contains(t, got.stderr, "no leader")
}

// The image's health check knows nothing of the server's flags.
func TestServerReadyFindsTheRecordedURL(t *testing.T) {
	file := filepath.Join(t.TempDir(), "url")
	startWith(t, t.TempDir(), []string{envHealthURLFile + "=" + file}).serving()
	t.Setenv(envHealthURLFile, file)
	t.Setenv("NARAD_HTTP_ADDR", "127.0.0.1:1")
	require.Eventually(t, func() bool { return narad("", "server", "ready").status == 0 },
		testcluster.Timeout, 10*time.Millisecond)
}

func TestRootLeavesNewFilesToTheNodesUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const user = 65532
	t.Chdir(t.TempDir())
	require.NoError(t, errors.Join(os.Mkdir("lost+found", 0o700),
		os.Mkdir("topics", 0o700), os.Chown("topics", user, user)))
	outside, failure := fileWith(t, ""), errors.New("failed halfway")
	require.ErrorIs(t, keepingOwner(".", func() error {
		return errors.Join(os.MkdirAll("raft/new", 0o700), os.Symlink(outside, "link"), failure)
	}), failure)
	for path, want := range map[string]int{"raft": user, "raft/new": user, "lost+found": 0, outside: 0} {
		info, err := os.Stat(path)
		require.NoError(t, err)
		uid, _ := ownerOf(info)
		require.Equal(t, want, uid, path)
	}
}
