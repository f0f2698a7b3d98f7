package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// checkCluster runs "serve --check-cluster" as the first node, with more variables.
func (c *processes) checkCluster(nodes string, env ...string) (string, error) {
	var peers []string
	for _, n := range c.Nodes {
		peers = append(peers, n.ID+"@"+n.Peer)
	}
	serve := exec.Command(buildBinary(c.t), "serve", "--check-cluster", nodes)
	serve.Dir = c.t.TempDir()
	serve.Env = append(env, "NARAD_NODE_ID=n1", "NARAD_CLUSTER_ADDR="+c.Nodes[0].Peer,
		"NARAD_CLUSTER_PEERS="+strings.Join(peers, ","))
	out, err := serve.CombinedOutput()
	return string(out), err
}

func TestCheckClusterNeedsTheCertificate(t *testing.T) {
	authority, dir := testcluster.NewAuthority(), t.TempDir()
	pair := authority.Issue(time.Now().AddDate(0, 6, 0))
	var withCertificate []string
	for name, text := range map[string]string{"CERT": pair.Cert, "KEY": pair.Key, "CA": authority.PEM} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		withCertificate = append(withCertificate, "NARAD_CLUSTER_TLS_"+name+"_FILE="+filepath.Join(dir, name))
	}
	c := newProcesses(t, 3, withCertificate...)
	c.start(c.Nodes...)

	const secret = "NARAD_CLUSTER_SECRET=the secret of a test"
	out, err := c.checkCluster("n1,n2,n3", append(withCertificate, secret)...)
	require.NoError(t, err, out)
	out, err = c.checkCluster("n1,n2,n3", secret)
	require.Error(t, err, out)
	require.Contains(t, out, "to add or remove certificates")
}

func TestCheckCluster(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newProcesses(t, 3)
	check := c.checkCluster
	const running, changed = "NARAD_CLUSTER_SECRET=the secret of a test", "NARAD_CLUSTER_SECRET=another secret of a test"

	out, err := check("n1", changed)
	require.NoError(t, err, "a cluster that is down must not block its repair")
	require.Contains(t, out, "no peer has responded")

	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])
	out, err = check("n1,n2,n3,n4", running)
	require.NoError(t, err, out)
	out, err = check("n1,n2,n3", changed, "NARAD_CLUSTER_SECRET_PREVIOUS=the secret of a test")
	require.NoError(t, err, out)
	out, err = check("n1,n2,n3", changed)
	require.Error(t, err)
	require.Contains(t, out, "keep the old one as the previous secret")

	topics := filepath.Join(t.TempDir(), "topics.yaml")
	require.NoError(t, os.WriteFile(topics, []byte("topics: {a: {max-deliveries: 1, dead-letter: daed}, dead: }"), 0o600))
	out, err = check("n1,n2,n3", running, "NARAD_TOPIC_FILE="+topics)
	require.Error(t, err)
	require.Contains(t, out, "daed does not exist")

	require.NoError(t, c.Nodes[2].Kill()) // a member counts even while it is down
	out, err = check("n1,n2", running)
	require.Error(t, err)
	require.Contains(t, out, `first run "narad cluster decommission n3 --wait"`)
}
