package tcp

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
)

// protocol is the ALPN name. TLS itself refuses a peer that only offers another version.
const protocol = "narad-cluster-2"

// verifyPeer checks the certificates that a peer has presented.
func (c Config) verifyPeer(state tls.ConnectionState) error {
	// A node without certificate files presents a blank one.
	if len(state.PeerCertificates) == 0 || state.PeerCertificates[0].NotAfter.IsZero() {
		if c.CertificatesOptional {
			return nil
		}
		return mismatch("the peer has no certificate")
	}
	if err := c.Certificates.Current().Verify(state.PeerCertificates); err != nil {
		return mismatch("the peer's certificate is not valid: " + err.Error())
	}
	return nil
}

// tlsConfig returns the settings for both ends of a connection. Without c.Certificates, it
// generates a certificate, which serves only to set up encryption.
func tlsConfig(c Config) (*tls.Config, error) {
	config := &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol},
		SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
		InsecureSkipVerify: true, // replaced by the proof of the secret, and by verifyPeer
	}
	if c.Certificates != nil {
		config.ClientAuth = tls.RequireAnyClientCert
		config.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return &c.Certificates.Current().Certificate, nil
		}
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &c.Certificates.Current().Certificate, nil
		}
		config.VerifyConnection = c.verifyPeer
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
