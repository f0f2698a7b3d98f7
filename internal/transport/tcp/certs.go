package tcp

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"

	"narad/internal/certs"
)

// protocol is the ALPN name. TLS itself refuses a peer that only offers another version.
const protocol = "narad-cluster-2"

// verifyPeer checks that the CA issued the peer's certificate, whatever host it names.
func verifyPeer(authorities *x509.CertPool, state tls.ConnectionState) error {
	// A node without certificate files presents a blank one.
	if len(state.PeerCertificates) == 0 || state.PeerCertificates[0].NotAfter.IsZero() {
		return mismatch("the peer has no certificate")
	}
	o := x509.VerifyOptions{
		Roots: authorities, Intermediates: x509.NewCertPool(),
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

// tlsConfig returns the settings for both ends of a connection. If c is nil, it generates a
// certificate, which serves only to set up encryption.
func tlsConfig(c *certs.Reloader) (*tls.Config, error) {
	config := &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol},
		SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
		InsecureSkipVerify: true, // replaced by the proof of the secret, and by verifyPeer
	}
	if c != nil {
		config.ClientAuth = tls.RequireAnyClientCert
		config.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return &c.Current().Certificate, nil
		}
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &c.Current().Certificate, nil
		}
		config.VerifyConnection = func(state tls.ConnectionState) error {
			return verifyPeer(c.Current().Authorities, state)
		}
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
