package testcluster

import (
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAuthorityTrustsOnlyItsOwnCertificates(t *testing.T) {
	issuer := NewAuthority()
	pair := issuer.Issue(time.Now().Add(time.Hour))
	cert, err := tls.X509KeyPair([]byte(pair.Cert), []byte(pair.Key))
	require.NoError(t, err)
	verify := func(c *tls.Config) error {
		_, err := cert.Leaf.Verify(x509.VerifyOptions{Roots: c.RootCAs, DNSName: c.ServerName})
		return err
	}
	require.NoError(t, verify(issuer.ClientConfig()))
	require.Error(t, verify(NewAuthority().ClientConfig()))
}
