package main

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"narad/internal/testutil/testcluster"
)

// notifySocket does what systemd does for a unit of Type=notify. next returns the next message.
func notifySocket(t *testing.T) (variable string, next func() string) {
	c, err := net.ListenUnixgram("unixgram", &net.UnixAddr{}) // the kernel chooses an abstract name
	require.NoError(t, err)
	t.Cleanup(func() { c.Close() })
	return envNotifySocket + "=" + c.LocalAddr().String(), func() string {
		b := make([]byte, 4096)
		require.NoError(t, c.SetReadDeadline(time.Now().Add(testcluster.Timeout)))
		n, err := c.Read(b)
		require.NoError(t, err)
		return string(b[:n])
	}
}

// The unit does not restart the server after status 2.
func TestBadConfigurationFailsTheUnit(t *testing.T) {
	topics := filepath.Join(t.TempDir(), "topics.yaml")
	require.NoError(t, os.WriteFile(topics, []byte("topics: {a: {replcas: 3}}"), 0o600))
	for setting, reason := range map[string]string{"NARAD_LOG_LEVEL=loud": "loud", "NARAD_TOPIC_FILE=" + topics: "replcas"} {
		socket, next := notifySocket(t)
		serve := exec.Command(buildBinary(t), "serve", "--data-dir", t.TempDir())
		serve.Env = []string{socket, setting}
		require.EqualError(t, serve.Run(), "exit status 2")
		require.Regexp(t, "^STATUS=.*"+reason, next())
	}
}

// A crash must not look like a bad configuration, although Go's status for it is 2 as well.
func TestUnitRestartsAfterACrash(t *testing.T) {
	unit, err := os.ReadFile("../../deploy/narad.service")
	require.NoError(t, err)
	require.Contains(t, string(unit), "\nRestart=on-failure\nRestartPreventExitStatus=2\n")
	socket, next := notifySocket(t)
	serve := exec.Command(buildBinary(t), "serve", "--data-dir", t.TempDir(), "--addr", "127.0.0.1:0")
	serve.Env = []string{socket, "NARAD_SECURITY_ENABLED=false"}
	for _, m := range regexp.MustCompile(`(?m)^Environment=(GO.*)`).FindAllSubmatch(unit, -1) {
		serve.Env = append(serve.Env, string(m[1]))
	}
	require.NoError(t, serve.Start())
	defer serve.Process.Kill()
	require.Equal(t, "READY=1", next())

	require.NoError(t, unix.Prlimit(serve.Process.Pid, unix.RLIMIT_CORE, &unix.Rlimit{}, nil))
	require.NoError(t, serve.Process.Signal(unix.SIGSEGV))
	require.ErrorContains(t, serve.Wait(), "signal: aborted")
}

// The first node of a cluster must not make "systemctl start" wait for the others.
func TestUnitStartsWithoutItsPeers(t *testing.T) {
	socket, next := notifySocket(t)
	c := newProcesses(t, 3, socket, "NARAD_ADDR=:8000")
	require.NoError(t, c.Nodes[0].Start())
	require.Equal(t, "READY=1", next())
	c.start(c.Nodes[1:]...)
	require.Contains(t, c.Nodes[0].Process().Log(), "ignoring unknown environment variable NARAD_ADDR")
}
