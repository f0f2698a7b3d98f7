package conformance

import (
	"bufio"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

func loadCases(t *testing.T) []Case {
	t.Helper()
	all, err := Load(os.DirFS("testdata"))
	require.NoError(t, err)
	require.NotEmpty(t, all)
	return all
}

func hasLargeBody(s Step) bool {
	return s.Repeat != nil && len(s.Repeat.Text)*s.Repeat.Times >= 256<<10
}

// runAll runs every case that the target supports, and returns how many passed. Those with large
// bodies run alone. They would otherwise queue for the admin's share of the CPUs, and get 503 on a
// slow machine.
func runAll(t *testing.T, target Target) (passed int) {
	t.Helper()
	var mu sync.Mutex
	t.Run("cases", func(t *testing.T) {
		for _, s := range loadCases(t) {
			t.Run(s.Name, func(t *testing.T) {
				if !slices.ContainsFunc(s.Steps, hasLargeBody) {
					t.Parallel()
				}
				err := Run(t.Context(), target, s)
				if errors.Is(err, ErrSkipped) {
					t.Skip(err)
				}
				require.NoError(t, err)
				mu.Lock()
				passed++
				mu.Unlock()
			})
		}
	})
	return passed
}

// TestURL runs the cases against a server that is already running.
func TestURL(t *testing.T) {
	url := os.Getenv("NARAD_CONFORMANCE_URL")
	if url == "" {
		t.Skip("NARAD_CONFORMANCE_URL names no server")
	}
	target := Target{URL: strings.TrimSuffix(url, "/"), Features: []string{"open"},
		User: os.Getenv("NARAD_CONFORMANCE_USER"), Password: os.Getenv("NARAD_CONFORMANCE_PASSWORD")}
	target.Cluster = os.Getenv("NARAD_CONFORMANCE_CLUSTER") != ""
	if target.User != "" {
		target.Features = []string{"secured"}
	}
	require.NotZero(t, runAll(t, target))
}

// TestProcess runs the cases against the real binary.
func TestProcess(t *testing.T) {
	testsize.Require(t, testsize.Long)
	for _, c := range []struct {
		name     string
		env      []string
		user     string
		features []string
	}{
		{"open", []string{"NARAD_SECURITY_ENABLED=false"}, "", []string{"open"}},
		{"small caps", []string{"NARAD_SECURITY_ENABLED=false", "NARAD_HTTP_MAX_CONSUME_IN_FLIGHT_PER_IDENTITY=2",
			"NARAD_HTTP_MAX_PRODUCE_IN_FLIGHT_PER_IDENTITY=2", "NARAD_HTTP_MAX_BATCH_BODY_BYTES_IN_FLIGHT=1"}, "", []string{"open", "small-caps"}},
		{"secured", []string{"NARAD_ADMIN_PASSWORD=" + adminPassword, "NARAD_CLUSTER_SECRET=a cluster secret of enough length",
			"NARAD_REMOTES_API_HOP_ENCRYPTED=true", "NARAD_REMOTES_ALLOW_ADDRESSES=127.0.0.1", "NARAD_REMOTES_ALLOWED_PORTS=1"},
			"admin", []string{"secured", "remotes"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p := start(t, c.env...)
			target := Target{URL: "http://" + p.addr, Features: c.features, Client: described(t)}
			if c.user != "" {
				target.User, target.Password = c.user, adminPassword
			}
			if slices.Contains(c.features, "small-caps") {
				require.NoError(t, Run(t.Context(), target, caseNamed(t, "caps")))
			} else {
				require.NotZero(t, runAll(t, target))
			}
			p.stop()
		})
	}
}

const adminPassword = "conformance-root-password"

func caseNamed(t *testing.T, name string) Case {
	t.Helper()
	for _, s := range loadCases(t) {
		if s.Name == name {
			return s
		}
	}
	require.Fail(t, "no such test case", name)
	return Case{}
}

// processTimeout bounds every wait for the process. It only serves to detect hangs.
const processTimeout = 60 * time.Second

func TestMain(m *testing.M) { testcluster.Main(m) }

// process is a running server.
type process struct {
	t    *testing.T
	cmd  *exec.Cmd
	addr string
	gone chan struct{}
	log  strings.Builder // safe to read once gone is closed
}

// start runs "narad serve" on a free port, in a new directory.
func start(t *testing.T, env ...string) *process {
	t.Helper()
	path, err := testcluster.Binary()
	require.NoError(t, err)
	return startCommand(t, exec.Command(path, "serve", "--addr", "127.0.0.1:0", "--data-dir", "data"), env...)
}

func startCommand(t *testing.T, cmd *exec.Cmd, env ...string) *process {
	t.Helper()
	p := &process{t: t, cmd: cmd, gone: make(chan struct{})}
	cmd.Dir = t.TempDir()
	// A single node does not listen on the Raft port, but it validates the address.
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + cmd.Dir}, env...)
	pipe, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	up := make(chan string, 1)
	go func() {
		defer close(p.gone)
		for lines := bufio.NewScanner(pipe); lines.Scan(); {
			var entry struct{ Msg, Addr string }
			if json.Unmarshal(lines.Bytes(), &entry) == nil && entry.Msg == "serving" {
				up <- entry.Addr
			}
			p.log.WriteString(lines.Text() + "\n")
		}
		cmd.Wait()
	}()
	t.Cleanup(func() {
		cmd.Process.Kill()
		<-p.gone
	})
	select {
	case p.addr = <-up:
	case <-p.gone:
		require.Fail(t, "the server did not start", p.log.String())
	case <-time.After(processTimeout):
		require.Fail(t, "the server does not serve")
	}
	return p
}

// stop shuts the server down gracefully. Every response was expected, so the log must have no
// errors.
func (p *process) stop() {
	p.t.Helper()
	require.NoError(p.t, p.cmd.Process.Signal(syscall.SIGTERM))
	select {
	case <-p.gone:
	case <-time.After(processTimeout):
		require.Fail(p.t, "the server does not end")
	}
	require.Zero(p.t, p.cmd.ProcessState.ExitCode(), p.log.String())
	require.NotContains(p.t, p.log.String(), `"level":"ERROR"`)
	require.NotContains(p.t, p.log.String(), adminPassword)
}
