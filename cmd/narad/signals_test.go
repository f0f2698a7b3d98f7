//go:build unix

package main

import (
	"bufio"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// startLogging starts a server that logs to a pipe, and waits until it is serving. It returns the
// pipe's read end and the server's URL.
func startLogging(t *testing.T, more ...string) (cmd *exec.Cmd, log *os.File, url string) {
	t.Helper()
	path := buildBinary(t)
	log, w, err := os.Pipe()
	require.NoError(t, err)
	cmd = exec.Command(path, append([]string{"serve", "--addr=127.0.0.1:0", "--data-dir=" + t.TempDir(), "--log-format=text"}, more...)...)
	cmd.Env = append(os.Environ(), "NARAD_SECURITY_ENABLED=false", "NARAD_NODE_ID=n1")
	cmd.Stderr = w
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // without a terminal, like a service
	received := make(chan os.Signal, 1)
	signal.Notify(received, syscall.SIGHUP) // under nohup the server would inherit an ignored SIGHUP
	t.Cleanup(func() { signal.Stop(received) })
	require.NoError(t, cmd.Start())
	w.Close()
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait(); log.Close() })
	for lines := bufio.NewReader(log); ; {
		line, err := lines.ReadString('\n')
		require.NoError(t, err)
		if _, rest, ok := strings.Cut(line, "msg=serving addr="); ok {
			addr, _, _ := strings.Cut(rest, " ")
			return cmd, log, "http://" + addr
		}
	}
}

func makeTopic(t *testing.T, url, name string) {
	t.Helper()
	r, err := http.Post(url+"/v1/topics", "application/json", strings.NewReader(`{"name":"`+name+`"}`))
	require.NoError(t, err)
	r.Body.Close()
	require.Equal(t, http.StatusCreated, r.StatusCode)
}

func exitStatus(t *testing.T, cmd *exec.Cmd) int {
	t.Helper()
	ended := make(chan struct{})
	go func() { cmd.Wait(); close(ended) }()
	select {
	case <-ended:
	case <-time.After(waitTimeout):
		require.FailNow(t, "the process does not end")
	}
	return cmd.ProcessState.ExitCode()
}

func TestServerSurvivesClosedLog(t *testing.T) {
	cmd, log, url := startLogging(t)
	log.Close()
	for _, name := range []string{"a", "b", "c"} { // each writes a log line
		makeTopic(t, url, name)
	}
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.Zero(t, exitStatus(t, cmd))
}

func TestServerDoesNotBlockOnLog(t *testing.T) {
	// Nobody reads the log, so the pipe fills up.
	cmd, _, url := startLogging(t, "--log-level=debug")
	makeTopic(t, url, "a")
	for range 500 {
		r, err := http.Post(url+"/v1/topics/a/produce", "application/json", strings.NewReader("1"))
		require.NoError(t, err)
		r.Body.Close()
		require.Equal(t, http.StatusAccepted, r.StatusCode)
	}
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.Zero(t, exitStatus(t, cmd))
}

func TestHangupWithoutATerminal(t *testing.T) {
	cmd, log, url := startLogging(t)
	require.NoError(t, cmd.Process.Signal(syscall.SIGHUP))
	require.NoError(t, cmd.Process.Signal(syscall.SIGHUP))
	require.NoError(t, log.SetReadDeadline(time.Now().Add(waitTimeout)))
	for lines := bufio.NewScanner(log); !strings.Contains(lines.Text(), "SIGHUP has no effect"); {
		require.True(t, lines.Scan(), "the signal is not logged")
	}
	makeTopic(t, url, "a")
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.Zero(t, exitStatus(t, cmd))
}

// A command exits quietly when its output pipe is closed, as by head(1), and does not fail when
// nobody reads standard error.
func TestCommandsWithClosedOutput(t *testing.T) {
	path := buildBinary(t)
	var output strings.Builder
	version := exec.Command(path, "version")
	version.Stdout, version.Stderr = closedPipe(t), &output
	require.NoError(t, version.Start())
	require.Equal(t, exitPipe, exitStatus(t, version))
	require.Empty(t, output.String())

	_, _, url := startLogging(t)
	makeTopic(t, url, "a")
	pub := exec.Command(path, "-s", url, "pub", "a", "hello")
	pub.Stderr = closedPipe(t)
	require.NoError(t, pub.Start())
	require.Zero(t, exitStatus(t, pub), "the message was accepted")
}
