package main

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"net"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
)

func listening(port int) bool {
	conn, err := net.Dial("tcp", loopbackAddr(port))
	if err == nil {
		conn.Close()
	}
	return err == nil
}

// unusedPorts returns the first of six consecutive free ports below the ephemeral range. The
// tests of package docs, which may run at the same time, take theirs from 20,000 up.
func unusedPorts() int {
	first := 10_000 + rand.IntN(9_000)
	for port := first; port < first+6; port++ {
		if listening(port) {
			first = port + 1
		}
	}
	return first
}

// startDevCluster returns the supervisor, and the nodes and process IDs that it prints.
func startDevCluster(t *testing.T, home string, port int) (*exec.Cmd, []*testcluster.Node, []int) {
	binary := buildBinary(t)
	cmd := exec.Command(binary, "server", "start", "--dev", "--nodes", "3", "--port", fmt.Sprint(port))
	cmd.Env, cmd.Stderr = []string{"HOME=" + home}, t.Output()
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		cmd.Process.Signal(syscall.SIGTERM)
		cmd.Wait()
	})
	nodes, pids, table := []*testcluster.Node{{}, {}, {}}, make([]int, 3), bufio.NewScanner(out)
	table.Scan()
	for i, n := range nodes {
		table.Scan()
		_, err := fmt.Sscanf(table.Text(), "%s http://%s %d", &n.ID, &n.API, &pids[i])
		require.NoError(t, err)
	}
	return cmd, nodes, pids
}

func TestDevelopmentCluster(t *testing.T) {
	c, home, port := &processes{t: t, sent: map[string][]string{}}, t.TempDir(), unusedPorts()
	supervisor, nodes, pids := startDevCluster(t, home, port)
	c.healthy(nodes[0])
	c.create(nodes[0], "orders", 3)
	c.produce(nodes[2], "orders", 0, 1, 2)
	require.NoError(t, syscall.Kill(pids[1], syscall.SIGKILL))
	c.create(nodes[2], "more", 3)

	require.NoError(t, supervisor.Process.Kill())
	c.until(func() error { // a node closes its cluster port after its data directory
		return unless(!listening(port+1) && !listening(port+5), "nodes outlive their supervisor")
	})

	supervisor, nodes, pids = startDevCluster(t, home, port)
	c.healthy(nodes[1])
	c.describe(nodes[1], "more")
	c.drain(nodes[1], "orders")
	require.NoError(t, supervisor.Process.Signal(syscall.SIGTERM))
	require.NoError(t, supervisor.Wait())
	for _, pid := range pids {
		require.ErrorIs(t, syscall.Kill(pid, 0), syscall.ESRCH)
	}
}

func TestDevelopmentClusterReportsPortInUse(t *testing.T) {
	port := unusedPorts()
	taken, err := net.Listen("tcp", loopbackAddr(port+3))
	require.NoError(t, err)
	defer taken.Close()
	status, out := runToExit(t, t.TempDir(), "server", "start", "--dev", "--nodes=3", fmt.Sprint("--port=", port))
	require.Equal(t, exitFailed, status)
	require.Contains(t, out, "node2 | narad: the address "+taken.Addr().String()+" is in use")
}

func TestDevelopmentSQS(t *testing.T) {
	start := func(flags string) result {
		args := []string{"server", "start", "--print-config", "--data-dir", t.TempDir()}
		return narad("", append(args, strings.Fields(flags)...)...)
	}
	for flags, want := range map[string]string{
		"--dev":                          `sqs.addr +the default`,
		"--dev --sqs":                    `sqs.addr +127.0.0.1:9324 `,
		"--dev --sqs --nodes 3 --node 3": `sqs.addr +127.0.0.1:9326 `,
		"--dev --sqs-addr 127.0.0.1:5000 --nodes 3 --node 2": `sqs.addr +127.0.0.1:5001 `,
	} {
		require.Regexp(t, want, start(flags).stdout, flags)
	}
	require.Contains(t, start("--sqs").stderr, "--sqs needs --dev")
	require.Contains(t, start("--dev --sqs-addr :9324").stderr, "loopback")
}
