//go:build unix

package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

const optionalCerts = "NARAD_CLUSTER_TLS_OPTIONAL=true"

// peerCertEnv returns the environment of a node that trusts ca and has a certificate from issuer.
func peerCertEnv(t *testing.T, ca, issuer *testcluster.Authority) []string {
	dir := t.TempDir()
	require.NoError(t, ca.Write(dir, issuer.Issue(time.Now().Add(time.Hour))))
	return []string{
		"NARAD_CLUSTER_TLS_CERT_FILE=" + dir + "/tls.crt",
		"NARAD_CLUSTER_TLS_KEY_FILE=" + dir + "/tls.key",
		"NARAD_CLUSTER_TLS_CA_FILE=" + dir + "/ca.crt",
	}
}

// The procedure of docs/operations/tls.md keeps a majority connected at every step.
func TestPeerCertificatesByRollingRestart(t *testing.T) {
	testsize.Require(t, testsize.Long)
	t.Parallel()
	c := newReplicated(t, 3)
	ca := testcluster.NewAuthority()
	strict := peerCertEnv(t, ca, ca)

	// The retries outlast an election but not an outage, because the restarts wait for progress.
	urls := c.Nodes[0].URL() + "," + c.Nodes[1].URL() + "," + c.Nodes[2].URL()
	api, err := client.New(urls, client.Options{Attempts: 40})
	require.NoError(t, err)
	t.Cleanup(api.Close)
	progress, stop := repeat(t, func(i int64) error {
		payload := fmt.Sprint("m", i)
		c.sent["orders"] = append(c.sent["orders"], payload)
		return api.Produce(t.Context(), client.Outgoing{Topic: "orders", Payload: []byte(payload)})
	})
	for _, env := range [][]string{append(slices.Clone(strict), optionalCerts), strict} {
		for _, n := range c.Nodes {
			require.NoError(t, n.Stop())
			progress()
			n.Env = env
			c.start(n)
			c.healthy(n)
			warned := strings.Contains(n.Process().Log(), "admits nodes without a certificate")
			require.Equal(t, slices.Contains(env, optionalCerts), warned)
		}
	}
	stop()
	c.drain(c.Nodes[0], "orders")

	// The secret alone is no longer enough.
	n := c.Nodes[2]
	require.NoError(t, n.Kill())
	n.Env = nil
	require.NoError(t, n.Start())
	c.until(func() error {
		logs := c.Nodes[0].Process().Log() + c.Nodes[1].Process().Log()
		return unless(strings.Contains(logs, "the peer has no certificate"), "no node has refused it")
	})
}

// A bad certificate stops the rolling restart at its first node.
func TestOptionalPeerCertificateMustBeValid(t *testing.T) {
	n := newProcesses(t, 3).Nodes[0]
	n.Env = append(peerCertEnv(t, testcluster.NewAuthority(), testcluster.NewAuthority()), optionalCerts)
	for _, args := range []string{"serve --check-config", "serve"} {
		n.Args = strings.Fields(args)
		require.NoError(t, n.Start())
		status, err := n.Process().Wait()
		require.NoError(t, err)
		require.Equal(t, exitFailed, status, args)
		require.Contains(t, n.Process().Log(), "would refuse the certificate")
	}
}

func TestCheckConfigWarnsOfABadPeerCertificate(t *testing.T) {
	ca := testcluster.NewAuthority()
	for _, issuer := range []*testcluster.Authority{ca, testcluster.NewAuthority()} {
		n := newProcesses(t, 3).Nodes[0]
		n.Env = peerCertEnv(t, ca, issuer)
		n.Args = []string{"serve", "--check-config"}
		require.NoError(t, n.Start())
		status, err := n.Process().Wait()
		require.NoError(t, err)
		require.Zero(t, status)
		warned := strings.Contains(n.Process().Log(), "would refuse the certificate")
		require.Equal(t, issuer != ca, warned)
	}
}
