package main

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// waitTimeout bounds every wait for an expected event. It only guards against hangs.
const waitTimeout = testcluster.Timeout

// pollEvery is the polling interval for expected events.
const pollEvery = 5 * time.Millisecond

func TestMain(m *testing.M) { testcluster.Main(ownConfigDir{m}) }

// ownConfigDir keeps the tests out of the user's configuration directory.
type ownConfigDir struct{ *testing.M }

func (m ownConfigDir) Run() int {
	dir, err := os.MkdirTemp("", "narad-config")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	os.Setenv("NARAD_CONFIG_DIR", dir)
	return m.M.Run()
}

// buildBinary returns the path of the narad binary, building it on first use. It skips the test
// at the short size.
func buildBinary(t *testing.T) string {
	t.Helper()
	testsize.Require(t, testsize.Medium)
	path, err := testcluster.Binary()
	require.NoError(t, err)
	return path
}

// closedPipe returns the write end of a pipe that has no reader.
func closedPipe(t *testing.T) *os.File {
	r, w, err := os.Pipe()
	require.NoError(t, err)
	r.Close()
	t.Cleanup(func() { w.Close() })
	return w
}

// process is a running server that belongs to one test.
type process struct {
	*testcluster.Process
	t    *testing.T
	addr string // set by serving
}

// start runs "narad serve" on a free port, without security, with its data in a subdirectory of
// dir.
func start(t *testing.T, dir string, more ...string) *process {
	t.Helper()
	return startWith(t, dir, []string{"NARAD_SECURITY_ENABLED=false"}, more...)
}

// startWith is like start, but also sets environment variables.
func startWith(t *testing.T, dir string, env []string, more ...string) *process {
	t.Helper()
	return startBinary(t, buildBinary(t), dir, env, more...)
}

// startBinary is like startWith, but runs the binary at path.
func startBinary(t *testing.T, path, dir string, env []string, more ...string) *process {
	t.Helper()
	p, err := testcluster.Start(path, dir, env, more...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Kill()) })
	return &process{Process: p, t: t}
}

// listener returns the address of an additional listener.
func (p *process) listener(name string) string {
	p.t.Helper()
	addr := p.Listener(name)
	require.NotEmpty(p.t, addr, "no such listener: %s", p.Log())
	return addr
}

func (p *process) log() string { return p.Log() }

// serving waits until the server is serving.
func (p *process) serving() *process {
	p.t.Helper()
	addr, err := p.Serving()
	require.NoError(p.t, err)
	p.addr = addr
	return p
}

// client returns a client that never retries.
func (p *process) client() *client.Client {
	p.t.Helper()
	c, err := client.New("http://"+p.addr, client.Options{Name: "test", Attempts: 1})
	require.NoError(p.t, err)
	return c
}

// kill sends SIGKILL and waits for the server to exit.
func (p *process) kill() {
	p.t.Helper()
	require.NoError(p.t, p.Kill())
}

// signal sends s to the process.
func (p *process) signal(s syscall.Signal) {
	p.t.Helper()
	require.NoError(p.t, p.Signal(s))
}

// whileFrozen calls do while every thread of the process is stopped, so that it cannot race with
// the server's background work.
func (p *process) whileFrozen(do func()) {
	p.t.Helper()
	p.signal(syscall.SIGSTOP)
	defer p.signal(syscall.SIGCONT)
	var status syscall.WaitStatus
	_, err := syscall.Wait4(p.Pid(), &status, syscall.WUNTRACED, nil)
	require.NoError(p.t, err)
	require.True(p.t, status.Stopped(), p.log())
	do()
}

// exit waits for the process to exit and returns its status.
func (p *process) exit() int {
	p.t.Helper()
	code, err := p.Wait()
	require.NoError(p.t, err)
	return code
}

// errorLines returns error-level and unstructured log lines.
func (p *process) errorLines() []string { return p.ErrorLines(false) }

// message returns a message for the topic "orders", creating the topic if necessary.
func message(t *testing.T, p *process) client.Outgoing {
	t.Helper()
	_, err := p.client().CreateTopic(t.Context(), client.TopicSpec{Name: "orders"})
	if err != nil {
		require.ErrorIs(t, err, client.ErrExists)
	}
	return client.Outgoing{Topic: "orders", Payload: []byte("x")}
}

// awaitStored waits until the partitions of a topic have stored n messages in all. A produce
// returns earlier, when the message is in the ingress WAL.
func awaitStored(t *testing.T, c *client.Client, name string, n int64) {
	t.Helper()
	require.Eventually(t, func() bool {
		topic, err := c.Topic(t.Context(), name)
		var stored int64
		for _, p := range topic.PartitionStats {
			stored += p.HighWatermark
		}
		return err == nil && stored == n
	}, waitTimeout, pollEvery)
}
