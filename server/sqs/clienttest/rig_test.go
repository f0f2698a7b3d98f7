//go:build integration

package clienttest

import (
	"context"
	"errors"
	"flag"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
)

var (
	tools = flag.String("tools", "", "run the tests, with the clients that .ci/sqs-tools has put into this directory")
	tasks = flag.Int("tasks", 10_000, "number of Celery tasks in the cluster test")
)

func TestMain(m *testing.M) { testcluster.Main(m) }

// hangTimeout bounds the wait for a client. Only a hang exceeds it.
const hangTimeout = 10 * time.Minute

// needs skips the test unless it was asked for.
func needs(t *testing.T) {
	if *tools == "" {
		t.Skip("runs with make sqs-test")
	}
	t.Parallel()
}

// needsAll also skips the test in a quick run.
func needsAll(t *testing.T) {
	if testing.Short() {
		t.Skip("not part of QUICK=1")
	}
	needs(t)
}

func tool(path string) string { return filepath.Join(*tools, path) }

// service is a server or a cluster, as its clients see it.
type service struct {
	t     *testing.T
	nodes []*testcluster.Node
	addrs []atomic.Pointer[string] // of each node's SQS listener; nil while the node is down
	dir   string                   // the clients' working and home directory
	url   string
	env   []string // what clients need to find the service and sign their requests
}

func newService(t *testing.T, nodes int, env ...string) *service {
	binary, err := testcluster.Binary()
	require.NoError(t, err)
	c, err := testcluster.New(testcluster.Config{Binary: binary, Dir: t.TempDir(), Nodes: nodes, Env: env})
	require.NoError(t, err)
	t.Cleanup(func() {
		for _, n := range c.Nodes {
			if t.Failed() && n.Process() != nil {
				t.Logf("log of %s:\n%s", n.ID, tail(n.Process().Log()))
			}
		}
		c.Close()
	})
	return &service{t: t, nodes: c.Nodes, addrs: make([]atomic.Pointer[string], nodes), dir: t.TempDir()}
}

// development starts the server that a newcomer would.
func development(t *testing.T) *service {
	s := newService(t, 1)
	s.nodes[0].Args = strings.Fields("server start --dev --sqs --sqs-addr 127.0.0.1:0 --log-format json")
	s.start(0)
	s.announce(*s.addrs[0].Load(), "AWS_ACCESS_KEY_ID=any", "AWS_SECRET_ACCESS_KEY=any")
	return s
}

// secured starts nodes that check signatures, and gives clients the key of an ordinary user.
// Clients reach a cluster through a load balancer.
func secured(t *testing.T, nodes int) *service {
	s := newService(t, nodes, "NARAD_SQS_ADDR=127.0.0.1:0", "NARAD_SECURITY_ENABLED=true",
		"NARAD_ADMIN_PASSWORD=root", "NARAD_CLUSTER_SECRET=a cluster secret of enough length")
	all := make([]int, nodes)
	for i := range all {
		all[i] = i
	}
	s.start(all...)

	s.admin("user add app --user-password unused --grant create:* --grant produce:* --grant consume:*")
	key := strings.Fields(s.admin("user key add app"))
	addr := *s.addrs[0].Load()
	if nodes > 1 {
		addr = s.balance()
	}
	s.announce(addr, key...)
	return s
}

// admin runs a narad command. A new cluster may be ready before it has its admin.
func (s *service) admin(line string) (out string) {
	n := s.nodes[0]
	require.NoError(s.t, n.Process().Await(func() error {
		_, err := s.try(n.Binary, "user", "ls", "-u", "admin", "-p", "root", "-s", n.URL())
		return err
	}))
	return s.run(append([]string{n.Binary, "-u", "admin", "-p", "root", "-s", n.URL()}, strings.Fields(line)...)...)
}

func (s *service) announce(addr string, key ...string) {
	s.url = "http://" + addr
	s.env = append(key, "AWS_ENDPOINT_URL="+s.url, "AWS_REGION=eu-west-1", "AWS_DEFAULT_REGION=eu-west-1",
		"AWS_EC2_METADATA_DISABLED=true")
}

// start starts nodes, and waits until they are ready.
func (s *service) start(nodes ...int) {
	for _, i := range nodes {
		require.NoError(s.t, s.nodes[i].Start())
	}
	for _, i := range nodes {
		require.NoError(s.t, s.nodes[i].AwaitReady())
		addr := s.nodes[i].Process().Listener("sqs")
		require.NotEmpty(s.t, addr)
		s.addrs[i].Store(&addr)
	}
}

// restart ends a node with Stop or Kill, and starts it again.
func (s *service) restart(i int, end func(*testcluster.Node) error) {
	require.NoError(s.t, end(s.nodes[i]))
	s.addrs[i].Store(nil)
	s.start(i)
}

// balance starts a load balancer and returns its address. It passes each connection to the next
// node that accepts it and repeats no request, so clients see every fault.
func (s *service) balance() string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(s.t, err)
	s.t.Cleanup(func() { ln.Close() })
	go func() {
		for turn := 0; ; turn++ {
			client, err := ln.Accept()
			if err != nil {
				return
			}
			go s.relay(client, turn)
		}
	}()
	return ln.Addr().String()
}

func (s *service) relay(client net.Conn, turn int) {
	defer client.Close()
	for i := range s.addrs {
		addr := s.addrs[(turn+i)%len(s.addrs)].Load()
		if addr == nil {
			continue
		}
		node, err := net.Dial("tcp", *addr)
		if err != nil {
			continue
		}
		go func() {
			io.Copy(node, client)
			node.Close()
		}()
		io.Copy(client, node)
		return
	}
}

// try runs a program to its end, and returns its output. It sees none of the user's own AWS
// settings.
func (s *service) try(command ...string) (string, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), hangTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir = s.dir
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.dir, "LANG=C.UTF-8"}, s.env...)
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		out = append(out, exit.Stderr...)
	}
	return string(out), err
}

// run is try for a program that must succeed.
func (s *service) run(command ...string) string {
	s.t.Helper()
	out, err := s.try(command...)
	require.NoError(s.t, err, "%s:\n%s", command, out)
	return out
}

// copy copies a file of testdata into the clients' directory.
func (s *service) copy(name string) {
	text, err := os.ReadFile(filepath.Join("testdata", name))
	require.NoError(s.t, err)
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, name), text, 0o600))
}

func tail(log string) string { return log[max(0, len(log)-6000):] }
