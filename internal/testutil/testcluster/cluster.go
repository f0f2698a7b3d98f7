package testcluster

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
)

// Config describes a cluster.
type Config struct {
	Binary  string   // path of the narad binary
	Dir     string   // parent of the nodes' working directories
	Nodes   int      // initial members; 1 means a single node
	Env     []string // for all nodes; security is off unless an entry turns it on
	Network Network  // nil: [Loopback]; the cluster closes it
}

// Cluster is a set of nodes configured as peers.
type Cluster struct {
	Nodes  []*Node // n1, n2, …
	config Config
}

// Node is one member, across restarts. The caller may change Binary and Env between runs.
type Node struct {
	ID     string
	Dir    string // working directory; the data is in DataDir below it
	Binary string
	Env    []string // overrides Config.Env
	Args   []string // arguments of Binary; initially "serve"
	Endpoint

	cluster *Cluster
	tls     *tls.Config // for requests; nil without HTTPS
	process atomic.Pointer[Process]
}

// New returns a cluster without starting its nodes.
func New(config Config) (*Cluster, error) {
	if config.Network == nil {
		config.Network = Loopback()
	}
	if strings.ContainsRune(config.Binary, filepath.Separator) { // nodes run in other directories
		config.Binary, _ = filepath.Abs(config.Binary)
	}
	c := &Cluster{config: config}
	for range config.Nodes {
		if _, err := c.Add(); err != nil {
			c.Close()
			return nil, err
		}
	}
	return c, nil
}

// Launch starts a cluster and waits until its nodes are ready.
func Launch(config Config) (*Cluster, error) {
	c, err := New(config)
	if err != nil {
		return nil, err
	}
	if err := StartAll(c.Nodes...); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Add adds a node. It joins the cluster when it is started.
func (c *Cluster) Add() (n *Node, err error) {
	id := fmt.Sprintf("n%d", len(c.Nodes)+1)
	n = &Node{ID: id, Dir: filepath.Join(c.config.Dir, id), Binary: c.config.Binary, cluster: c}
	n.Args = []string{"serve"}
	if n.Endpoint, err = c.config.Network.Attach(n); err != nil {
		return nil, err
	}
	c.Nodes = append(c.Nodes, n)
	return n, os.MkdirAll(n.Dir, 0o700)
}

// Close kills all nodes and keeps their directories.
func (c *Cluster) Close() {
	for _, n := range c.Nodes {
		if n.Running() {
			n.Kill() // fails only if the process has already exited
		}
	}
	c.config.Network.Close()
}

// UseHTTPS makes the nodes serve HTTPS with the files that [Authority.Write] has put in dir. It
// must precede their start.
func (c *Cluster) UseHTTPS(dir string, client *tls.Config) {
	for _, n := range c.Nodes {
		n.Env, n.tls = append(n.Env, HTTPSEnv(dir)...), client
	}
}

// StartAll starts nodes and waits until all of them are ready. It starts all before it waits for
// any, because a node is not ready without a quorum.
func StartAll(nodes ...*Node) error {
	for _, n := range nodes {
		if err := n.Start(); err != nil {
			return err
		}
	}
	for _, n := range nodes {
		if err := n.AwaitReady(); err != nil {
			return err
		}
	}
	return nil
}

// URL returns the node's client URL.
func (n *Node) URL() string {
	if n.tls != nil {
		return "https://" + n.API
	}
	return "http://" + n.API
}

// Process returns the node's latest process, or nil before the first start.
func (n *Node) Process() *Process { return n.process.Load() }

// Running reports whether the node's process is alive.
func (n *Node) Running() bool { return n.Process() != nil && !n.Process().Ended() }

// Start starts the node without waiting for it to be ready.
func (n *Node) Start() error {
	p, err := Run(n.Dir, n.environ(), slices.Concat(n.launcher, []string{n.Binary}, n.Args))
	if err == nil {
		n.process.Store(p)
	}
	return err
}

// environ returns the node's environment. Later entries override earlier ones.
func (n *Node) environ() []string {
	c := n.cluster
	own := []string{
		"NARAD_NODE_ID=" + n.ID, "NARAD_DATA_DIR=" + DataDir, "NARAD_HTTP_ADDR=" + n.API,
		"NARAD_SECURITY_ENABLED=false",
	}

	var peers, founders []string
	for i, peer := range c.Nodes {
		peers = append(peers, peer.ID+"@"+peer.Peer)
		if i < c.config.Nodes {
			founders = append(founders, peer.ID)
		}
	}
	if len(peers) > 1 {
		own = append(own, "NARAD_CLUSTER_ADDR="+n.listen, "NARAD_CLUSTER_SECRET=the secret of a test",
			"NARAD_CLUSTER_PEERS="+strings.Join(peers, ","))
	}
	if len(peers) > len(founders) {
		own = append(own, "NARAD_CLUSTER_INITIAL_MEMBERS="+strings.Join(founders, ","))
	}
	return slices.Concat(own, c.config.Env, n.Env)
}

// Get returns the response body for path. Any status but 200 is an error.
func (n *Node) Get(path string) (string, error) {
	// Keep no connections, since nodes are killed and restarted between requests.
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: n.tls}
	resp, err := (&http.Client{Timeout: Timeout, Transport: transport}).Get(n.URL() + path)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET %s at %s: %s: %s", path, n.ID, resp.Status, body)
	}
	return string(body), err
}

// AwaitReady waits until /readyz returns 200.
func (n *Node) AwaitReady() error {
	return n.named(n.Process().Await(func() error {
		_, err := n.Get("/readyz")
		return err
	}))
}

// Stop sends SIGTERM and waits for the process to exit with status 0.
func (n *Node) Stop() error { return n.named(n.Process().Stop()) }

// named prefixes an error with the node's ID.
func (n *Node) named(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", n.ID, err)
}

// Kill sends SIGKILL and waits for the process to exit.
func (n *Node) Kill() error { return n.Process().Kill() }

// Wipe deletes a stopped node's data directory, and confirms the loss in advance.
func (n *Node) Wipe() error {
	if n.Running() {
		return errors.New("testcluster: " + n.ID + " still runs")
	}
	if auto := "NARAD_CLUSTER_AUTO_REPLACE=true"; !slices.Contains(n.Env, auto) {
		n.Env = append(slices.Clip(n.Env), auto)
	}
	return os.RemoveAll(filepath.Join(n.Dir, DataDir))
}
