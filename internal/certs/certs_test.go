package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const year = 365 * 24 * time.Hour

type issued struct {
	*x509.Certificate
	key             ed25519.PrivateKey
	certPEM, keyPEM string
}

// issue creates a certificate that can sign others. It is a root if there is no parent.
func issue(t *testing.T, parent *issued, validity time.Duration) *issued {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	i := &issued{key: private, Certificate: &x509.Certificate{
		Subject: pkix.Name{CommonName: rand.Text()}, NotAfter: time.Now().Add(validity),
		IsCA: true, BasicConstraintsValid: true,
	}}
	if parent == nil {
		parent = i
	}
	der, err := x509.CreateCertificate(rand.Reader, i.Certificate, parent.Certificate, public, parent.key)
	require.NoError(t, err)
	i.Certificate, err = x509.ParseCertificate(der)
	require.NoError(t, err)
	i.certPEM = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	der, err = x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	i.keyPEM = string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	return i
}

func write(t *testing.T, f Files, text contents) {
	for path, content := range map[string]string{f.Cert: text.cert, f.Key: text.key, f.CA: text.ca} {
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	}
}

func load(t *testing.T, text contents) *Reloader {
	dir := t.TempDir()
	f := Files{filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"), filepath.Join(dir, "ca.crt")}
	write(t, f, text)
	r, err := Load(f)
	require.NoError(t, err)
	return r
}

func TestEarliestExpiryInOwnChain(t *testing.T) {
	old, next := issue(t, nil, time.Hour), issue(t, nil, 9*year)
	middle, expired := issue(t, next, 2*time.Hour), issue(t, next, -time.Hour)
	for _, issuer := range []*issued{old, next, middle, expired} {
		leaf := issue(t, issuer, year)
		r := load(t, contents{leaf.certPEM + issuer.certPEM, leaf.keyPEM, old.certPEM + next.certPEM})
		require.Equal(t, leaf.NotAfter, r.Current().NotAfter)
		require.Equal(t, issuer.NotAfter, r.Current().IssuerNotAfter)
	}
}

func TestBadFilesKeepThePreviousCertificate(t *testing.T) {
	root := issue(t, nil, year)
	first, next, expired := issue(t, root, year), issue(t, root, year), issue(t, root, -time.Hour)
	foreign, orphan := issue(t, nil, year), issue(t, expired, year)
	r := load(t, contents{first.certPEM, first.keyPEM, root.certPEM})
	before, ca := r.Current(), root.certPEM
	for want, text := range map[string]contents{
		"tls.key: tls: private key does not match": {next.certPEM, first.keyPEM, ca},
		"tls.key: tls: failed to find any PEM":     {next.certPEM[:100], next.keyPEM, ca},
		"tls.crt ends in an incomplete":            {next.certPEM + ca[:100], next.keyPEM, ca},
		"ca.crt ends in an incomplete":             {next.certPEM, next.keyPEM, ca + ca[:100]},
		"ca.crt holds no certificate":              {next.certPEM, next.keyPEM, ""},
		"tls.crt expired":                          {expired.certPEM, expired.keyPEM, ca},
		"an issuer of the certificate":             {orphan.certPEM + expired.certPEM, orphan.keyPEM, ca},
		"tls.crt was not issued":                   {foreign.certPEM, foreign.keyPEM, ca},
	} {
		write(t, r.files, text)
		_, err := r.Reload()
		require.ErrorContains(t, err, want)
		require.Same(t, before, r.Current())
	}
}

func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := issue(t, nil, year)
		first, next := issue(t, root, time.Hour), issue(t, root, 2*time.Hour)
		r := load(t, contents{first.certPEM, first.keyPEM, root.certPEM})
		var log strings.Builder
		go r.Watch(t.Context(), slog.New(slog.NewTextHandler(&log, nil)))
		for _, key := range []string{first.keyPEM, next.keyPEM} {
			write(t, r.files, contents{next.certPEM, key, root.certPEM})
			time.Sleep(5 * pollInterval)
			synctest.Wait()
		}
		require.Equal(t, next.NotAfter, r.Current().NotAfter)
		require.Equal(t, 1, strings.Count(log.String(), "certificate not reloaded"))
		require.Equal(t, 1, strings.Count(log.String(), "certificate reloaded"))
	})
}

// A well-formed certificate with which clients cannot connect replaces no working one. (TLS-03)
func TestCertificateThatClientsRefuse(t *testing.T) {
	first := issue(t, nil, year)
	files := load(t, contents{first.certPEM, first.keyPEM, first.certPEM}).files
	r, err := LoadValid(Files{Cert: files.Cert, Key: files.Key})
	require.NoError(t, err)
	reload := func(key crypto.Signer, usage ...x509.ExtKeyUsage) error {
		template := &x509.Certificate{NotAfter: first.NotAfter, ExtKeyUsage: usage}
		cert, err := x509.CreateCertificate(rand.Reader, template, first.Certificate, key.Public(), first.key)
		require.NoError(t, err)
		der, err := x509.MarshalPKCS8PrivateKey(key)
		require.NoError(t, err)
		write(t, files, contents{
			cert: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})),
			key:  string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})),
		})
		_, err = r.Reload()
		return err
	}
	shortRSA, err := rsa.GenerateKey(rand.Reader, 1024)
	require.NoError(t, err)
	shortEC, err := ecdsa.GenerateKey(elliptic.P224(), rand.Reader)
	require.NoError(t, err)

	before := r.Current()
	require.ErrorContains(t, reload(shortRSA), "a key that clients refuse")
	require.ErrorContains(t, reload(shortEC), "a key that clients refuse")
	require.ErrorContains(t, reload(first.key, x509.ExtKeyUsageClientAuth), "not for servers")
	require.Same(t, before, r.Current())
	require.NoError(t, reload(first.key, x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth))
}
