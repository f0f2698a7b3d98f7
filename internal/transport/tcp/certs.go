package tcp

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"time"
)

// ALPN names of the handshake. Version 2 adds the exchange of a [Verifier] to sessions.
const (
	protocol       = "narad-cluster-2"
	legacyProtocol = "narad-cluster-1"
)

// Certificates are the files of mutual TLS. Each certificate of the authority counts as a node's,
// whatever host it names, so the authority should serve this cluster only.
type Certificates struct {
	NotAfter          time.Time // of this node's certificate
	AuthorityNotAfter time.Time // of the authority that lasts longest

	own       tls.Certificate
	authority *x509.CertPool
}

// LoadCertificates reads three files in PEM.
func LoadCertificates(certFile, keyFile, caFile string) (*Certificates, error) {
	own, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("cannot use the certificate %s with the key %s: %w",
			certFile, keyFile, err)
	}
	text, err := os.ReadFile(caFile)
	if err != nil {
		return nil, fmt.Errorf("cannot read the certificate authority: %w", err)
	}
	c := &Certificates{NotAfter: own.Leaf.NotAfter, own: own, authority: x509.NewCertPool()}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		ca, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("cannot use the certificate authority %s: %w", caFile, err)
		}
		c.authority.AddCert(ca)
		if ca.NotAfter.After(c.AuthorityNotAfter) {
			c.AuthorityNotAfter = ca.NotAfter
		}
	}
	if c.AuthorityNotAfter.IsZero() {
		return nil, fmt.Errorf("the file %s holds no certificate", caFile)
	}
	return c, nil
}

// verify checks that the authority has issued the certificate of the other end.
func (c *Certificates) verify(state tls.ConnectionState) error {
	// A node without certificate files shows a blank one.
	if len(state.PeerCertificates) == 0 || state.PeerCertificates[0].NotAfter.IsZero() {
		return mismatch("the other end has no certificate")
	}
	o := x509.VerifyOptions{
		Roots: c.authority, Intermediates: x509.NewCertPool(),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, cert := range state.PeerCertificates[1:] {
		o.Intermediates.AddCert(cert)
	}
	if _, err := state.PeerCertificates[0].Verify(o); err != nil {
		return mismatch("the certificate of the other end is not valid: " + err.Error())
	}
	return nil
}

// tlsConfig returns the settings for both ends of a connection.
func tlsConfig(c *Certificates) (*tls.Config, error) {
	config := &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol, legacyProtocol},
		SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
		InsecureSkipVerify: true, // the proof of the secret and verify take its place
	}
	if c != nil {
		config.Certificates = []tls.Certificate{c.own}
		config.ClientAuth, config.VerifyConnection = tls.RequireAnyClientCert, c.verify
		return config, nil
	}
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	blank := &x509.Certificate{} // no name and no dates: a stranger learns nothing from it
	der, err := x509.CreateCertificate(rand.Reader, blank, blank, public, private)
	config.Certificates = []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}
	return config, err
}
