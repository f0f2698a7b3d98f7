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

// ALPN protocol names. Version 2 adds the [Verifier] exchange to sessions.
const (
	protocol       = "narad-cluster-2"
	legacyProtocol = "narad-cluster-1"
)

// Certificates holds the mutual TLS credentials. Any certificate issued by the CA is accepted as a
// node's, whatever host it names, so the CA should be dedicated to this cluster.
type Certificates struct {
	NotAfter          time.Time // expiry of this node's certificate
	AuthorityNotAfter time.Time // latest expiry among the CA certificates

	own       tls.Certificate
	authority *x509.CertPool
}

// LoadCertificates reads three PEM files.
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

// verify checks that the CA issued the peer's certificate.
func (c *Certificates) verify(state tls.ConnectionState) error {
	// A node without certificate files presents a blank one.
	if len(state.PeerCertificates) == 0 || state.PeerCertificates[0].NotAfter.IsZero() {
		return mismatch("the peer has no certificate")
	}
	o := x509.VerifyOptions{
		Roots: c.authority, Intermediates: x509.NewCertPool(),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, cert := range state.PeerCertificates[1:] {
		o.Intermediates.AddCert(cert)
	}
	if _, err := state.PeerCertificates[0].Verify(o); err != nil {
		return mismatch("the peer's certificate is not valid: " + err.Error())
	}
	return nil
}

// tlsConfig returns the settings for both ends of a connection.
func tlsConfig(c *Certificates) (*tls.Config, error) {
	config := &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol, legacyProtocol},
		SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
		InsecureSkipVerify: true, // replaced by the proof of the secret, and by verify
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
	blank := &x509.Certificate{} // no name or dates, so it reveals nothing to an outsider
	der, err := x509.CreateCertificate(rand.Reader, blank, blank, public, private)
	config.Certificates = []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}
	return config, err
}
