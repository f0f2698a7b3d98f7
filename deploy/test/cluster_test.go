//go:build integration

package test

import (
	"cmp"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
)

var enabled = flag.Bool("deploy", false, "run the deployment tests")

func TestMain(m *testing.M) { testcluster.Main(m) }

const (
	adminPassword = "the admin's password"
	clusterSecret = "the secret of a test that is long enough for access keys"
)

// authority issues every certificate, and web trusts it. web keeps no connections, because nodes
// restart.
var (
	authority = testcluster.NewAuthority()
	web       = &http.Client{Timeout: testcluster.Timeout, Transport: &http.Transport{
		TLSClientConfig: authority.ClientConfig(), DisableKeepAlives: true,
	}}
)

func issue(addresses ...string) testcluster.KeyPair {
	return authority.Issue(time.Now().AddDate(0, 6, 0), addresses...)
}

// needs skips the test unless it was asked for and the programs are installed.
func needs(t *testing.T, programs ...string) {
	t.Helper()
	if !*enabled {
		t.Skip("runs with make deploy-test")
	}
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("%s is not installed", name)
		}
	}
	t.Parallel()
}

// container is a node as the chart or the Compose file describes it.
type container struct {
	host      string // the name under which its peers resolve it
	image     string // the binary; default: a build of this source
	args, env []string
	files     map[string]string // mounted files, by path
}

// node is a container that runs as a local process.
type node struct {
	container
	testcluster.Endpoint
	*testcluster.Process // the latest run
	t                    *testing.T
	root                 string // stands in for the container's file system
	sqs                  string // stands in for its port 9324
}

type cluster struct {
	t       *testing.T
	nodes   []*node
	network testcluster.Network
	dns     *strings.Replacer // from a container's host:port to a loopback address
}

// boot starts the containers and waits until they are ready.
func boot(t *testing.T, containers []container) *cluster {
	c := &cluster{t: t, network: testcluster.Loopback()}
	var names []string
	for _, from := range containers {
		n := &node{container: from, Endpoint: c.endpoint(), t: t, root: t.TempDir(), sqs: c.endpoint().API}
		names = append(names, n.host+":7942", n.API, n.host+":7943", n.Peer)
		c.nodes = append(c.nodes, n)
	}
	c.dns = strings.NewReplacer(names...)
	for _, n := range c.nodes {
		own := strings.NewReplacer("=:7942", "="+n.API, "=:7943", "="+n.Peer, "localhost:7942", n.API,
			"=:9324", "="+n.sqs, "/var/lib/", n.root+"/var/lib/", "/etc/", n.root+"/etc/")
		for _, list := range [][]string{n.args, n.env} {
			for i := range list {
				list[i] = own.Replace(c.dns.Replace(list[i]))
			}
		}
		for path, text := range n.files {
			write(t, n.root+path, text)
		}
		if _, mounted := n.files["/etc/narad-https/tls.crt"]; mounted { // it must name this address
			host, _, _ := strings.Cut(n.API, ":")
			require.NoError(t, authority.Write(n.root+"/etc/narad-https", issue(host)))
		}
		binary, err := testcluster.Binary()
		require.NoError(t, err)
		n.env = append(n.env, "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH"))
		n.args = append([]string{cmp.Or(n.image, binary)}, n.args...)
	}
	c.start(c.nodes...)
	return c
}

func (c *cluster) endpoint() testcluster.Endpoint {
	e, err := c.network.Attach(nil)
	require.NoError(c.t, err)
	return e
}

// start starts nodes together, and waits until "narad cluster status" succeeds.
func (c *cluster) start(nodes ...*node) {
	for _, n := range nodes {
		n.Process = launch(c.t, n.root, n.env, n.args...)
	}
	for _, n := range nodes {
		require.NoError(c.t, n.Await(func() error { return probe(n.url() + "/readyz") }))
	}
	require.NoError(c.t, nodes[0].Await(func() error {
		time.Sleep(100 * time.Millisecond) // each attempt is a process
		return nodes[0].sh("narad cluster status")
	}))
}

// url returns the node's URL for clients.
func (n *node) url() string {
	if slices.ContainsFunc(n.env, func(v string) bool { return strings.HasPrefix(v, "NARAD_HTTP_TLS_") }) {
		return "https://" + n.API
	}
	return "http://" + n.API
}

// probe fails unless a GET returns 200.
func probe(url string) error {
	resp, err := web.Get(url)
	if err != nil {
		return err
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", url, resp.Status)
	}
	return nil
}

// sh runs a script with the node's environment and the admin's credentials.
func (n *node) sh(script string) error {
	env := append([]string{"NARAD_ADDR=http://" + n.API, "NARAD_USER=admin", "NARAD_PASS=" + adminPassword}, n.env...)
	_, err := run(n.root, env, "sh", "-ec", script)
	return err
}

// admin returns a client that talks to the node directly.
func (n *node) admin() *client.Client {
	o := client.Options{Username: "admin", Password: adminPassword}
	if strings.HasPrefix(n.url(), "https:") {
		o.CAFile = n.root + "/etc/narad-https/ca.crt"
	}
	c, err := client.New(n.url(), o)
	require.NoError(n.t, err)
	n.t.Cleanup(c.Close)
	return c
}

// launch starts a server that is killed when the test ends.
func launch(t *testing.T, dir string, env []string, command ...string) *testcluster.Process {
	p, err := testcluster.Run(dir, env, command)
	require.NoError(t, err)
	t.Cleanup(func() {
		p.Kill()
		if t.Failed() {
			log := p.Log()
			t.Logf("the log of %s in %s ends with:\n%s", filepath.Base(command[0]), dir, log[max(0, len(log)-2000):])
		}
	})
	return p
}

// run returns a command's standard output. An error includes all its output.
func run(dir string, env []string, command ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), env...), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", strings.Join(command, " "), err, out, &stderr)
	}
	return string(out), err
}

// shipped returns a file of deploy/ after replacing pairs of strings, each of which must occur.
func shipped(t *testing.T, name string, oldNew ...string) string {
	text, err := os.ReadFile(filepath.Join("..", name))
	require.NoError(t, err)
	for i := 0; i < len(oldNew); i += 2 {
		require.Contains(t, string(text), oldNew[i])
	}
	return strings.NewReplacer(oldNew...).Replace(string(text))
}

// guide returns the first code block after a heading of a page in docs/operations.
func guide(t *testing.T, name, heading string) string {
	page, err := os.ReadFile("../../docs/operations/" + name)
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "# "+heading+"\n")
	block := regexp.MustCompile(`\n(\n {4}.*)+`).FindString("\n" + section)
	require.Contains(t, strings.ToLower(block), "narad", "no commands under %q", heading)
	return block
}

func write(t *testing.T, path, text string) {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}
