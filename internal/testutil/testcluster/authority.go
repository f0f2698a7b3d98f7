package testcluster

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"
)

// Authority is a certificate authority that exists for one test or benchmark.
type Authority struct {
	PEM  string // its certificate
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// KeyPair is a certificate and its key, as PEM.
type KeyPair struct{ Cert, Key string }

// NewAuthority creates an authority that is valid for a year.
func NewAuthority() *Authority {
	a := &Authority{key: must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))}
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "test authority " + rand.Text()},
		NotBefore: time.Now().AddDate(-1, 0, 0), NotAfter: time.Now().AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der := must(x509.CreateCertificate(rand.Reader, template, template, a.key.Public(), a.key))
	a.cert, a.PEM = must(x509.ParseCertificate(der)), encodePEM("CERTIFICATE", der)
	return a
}

// Issue returns an ECDSA P-256 certificate for narad, localhost, 127.0.0.1 and the given IP
// addresses. It expires at notAfter.
func (a *Authority) Issue(notAfter time.Time, addresses ...string) KeyPair {
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "narad"}, DNSNames: []string{"narad", "localhost"},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:   a.cert.NotBefore, NotAfter: notAfter,
	}
	for _, address := range addresses {
		template.IPAddresses = append(template.IPAddresses, net.ParseIP(address))
	}
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	der := must(x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key))
	return KeyPair{
		Cert: encodePEM("CERTIFICATE", der),
		Key:  encodePEM("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(key))),
	}
}

// ClientConfig returns a configuration that trusts only a, and expects the name "narad".
func (a *Authority) ClientConfig() *tls.Config {
	roots := x509.NewCertPool()
	roots.AddCert(a.cert)
	return &tls.Config{RootCAs: roots, ServerName: "narad"}
}

// Write creates dir, and in it tls.crt, tls.key and ca.crt, as in a Kubernetes Secret.
func (a *Authority) Write(dir string, pair KeyPair) error {
	err := os.MkdirAll(dir, 0o700)
	for name, text := range map[string]string{"tls.crt": pair.Cert, "tls.key": pair.Key, "ca.crt": a.PEM} {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	return err
}

// HTTPSEnv returns the environment in which a server uses the files that Write put in dir.
func HTTPSEnv(dir string) []string {
	return []string{
		"NARAD_HTTP_TLS_CERT_FILE=" + filepath.Join(dir, "tls.crt"),
		"NARAD_HTTP_TLS_KEY_FILE=" + filepath.Join(dir, "tls.key"),
	}
}

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// must is for calls that fail only on invalid arguments.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
