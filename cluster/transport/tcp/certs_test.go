package tcp

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/certs"
)

type issued struct {
	cert              *x509.Certificate
	key               ed25519.PrivateKey
	certFile, keyFile string
}

// issue creates a certificate, or a CA certificate if there is no parent.
func issue(t *testing.T, parent *issued, validity time.Duration) *issued {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	i := &issued{key: private, cert: &x509.Certificate{
		Subject: pkix.Name{CommonName: rand.Text()}, NotAfter: time.Now().Add(validity),
		IsCA: parent == nil, BasicConstraintsValid: true,
	}}
	if parent == nil {
		parent = i
	}
	save := func(kind string, der []byte, err error) string {
		require.NoError(t, err)
		path := filepath.Join(t.TempDir(), "file.pem")
		text := pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
		require.NoError(t, os.WriteFile(path, text, 0o600))
		return path
	}
	der, err := x509.CreateCertificate(rand.Reader, i.cert, parent.cert, public, parent.key)
	i.certFile = save("CERTIFICATE", der, err)
	der, err = x509.MarshalPKCS8PrivateKey(private)
	i.keyFile = save("PRIVATE KEY", der, err)
	return i
}

func TestMutualCertificates(t *testing.T) {
	authority := issue(t, nil, time.Hour)
	with := func(secret string, own *issued) Config {
		certificates, err := certs.Load(certs.Files{Cert: own.certFile, Key: own.keyFile, CA: authority.certFile})
		require.NoError(t, err)
		return Config{Secret: secret, Certificates: certificates}
	}
	good := with("secret", issue(t, authority, time.Hour))
	require.NoError(t, visit(t, good, startWelcomeNode(t, good).addr()))
	for name, bad := range map[string]Config{
		"no certificate":    member,
		"another authority": with("secret", issue(t, issue(t, nil, time.Hour), time.Hour)),
		"expired":           with("secret", issue(t, authority, -time.Hour)),
		"another secret":    with("guess", issue(t, authority, time.Hour)),
	} {
		require.Error(t, visit(t, bad, startWelcomeNode(t, good).addr()), name)
		require.Error(t, visit(t, good, startWelcomeNode(t, bad).addr()), name)
	}
	require.ErrorContains(t, visit(t, good, startWelcomeNode(t, member).addr()), "has no certificate")

	optional := good
	optional.CertificatesOptional = true
	for name, peer := range map[string]struct {
		Config
		admitted bool
	}{
		"no certificate":      {member, true},
		"optional":            {optional, true},
		"strict":              {good, true},
		"another authority":   {with("secret", issue(t, issue(t, nil, time.Hour), time.Hour)), false},
		"only a wrong secret": {Config{Secret: "guess"}, false},
	} {
		err := visit(t, peer.Config, startWelcomeNode(t, optional).addr())
		require.Equal(t, peer.admitted, err == nil, "from %s: %v", name, err)
		err = visit(t, optional, startWelcomeNode(t, peer.Config).addr())
		require.Equal(t, peer.admitted, err == nil, "to %s: %v", name, err)
	}
}

// An open port presents renewed files and trusts a new CA, both when it dials and when it accepts.
func TestRenewedCertificates(t *testing.T) {
	load := func(own, authority *issued) Config {
		certificates, err := certs.Load(certs.Files{Cert: own.certFile, Key: own.keyFile, CA: authority.certFile})
		require.NoError(t, err)
		return Config{Secret: "secret", Certificates: certificates}
	}
	oldCA, newCA := issue(t, nil, time.Hour), issue(t, nil, time.Hour)
	old, renewed := issue(t, oldCA, -time.Hour), issue(t, newCA, time.Hour)
	config, peerConfig := load(old, oldCA), load(issue(t, newCA, time.Hour), newCA)
	node, peer := startWelcomeNode(t, config), startWelcomeNode(t, peerConfig)
	dial := func() error {
		c, err := node.DialStream(peer.addr(), time.Minute)
		if err == nil {
			c.Close()
		}
		return err
	}
	require.Error(t, visit(t, peerConfig, node.addr()))
	require.Error(t, dial())

	require.NoError(t, os.Rename(renewed.certFile, old.certFile))
	require.NoError(t, os.Rename(renewed.keyFile, old.keyFile))
	require.NoError(t, os.Rename(newCA.certFile, oldCA.certFile))
	_, err := config.Certificates.Reload()
	require.NoError(t, err)
	require.NoError(t, visit(t, peerConfig, node.addr()))
	require.NoError(t, dial())
}
