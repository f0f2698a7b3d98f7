// Package certs loads a TLS certificate, its key and a CA file, and reloads them when they change.
package certs

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"narad/internal/textfile"
)

// pollInterval is how often the files are read. Polling works with every way of replacing them,
// including the symbolic links of a Kubernetes Secret.
const pollInterval = time.Second

// MaxFileBytes is several times the size of a bundle of all public authorities.
const MaxFileBytes = 1 << 20

// Files holds the paths of PEM files. CA is empty if peers present no certificates.
type Files struct{ Cert, Key, CA string }

// Reloader holds the latest usable content of the files. It is safe for concurrent use.
type Reloader struct {
	files   Files
	current atomic.Pointer[Bundle]
	failing atomic.Bool
}

// Load reads the files. It accepts an expired certificate, so that a server can start and report
// it.
func Load(files Files) (*Reloader, error) {
	text, err := files.read()
	if err != nil {
		return nil, err
	}
	b, err := files.parse(text)
	if err != nil {
		return nil, err
	}
	r := &Reloader{files: files}
	r.current.Store(b)
	return r, nil
}

// LoadValid is like Load, but refuses what Reload would refuse, such as an expired certificate.
func LoadValid(files Files) (*Reloader, error) {
	r, err := Load(files)
	if err != nil {
		return nil, err
	}
	if err := files.checkReplacement(r.Current(), r.Current()); err != nil {
		return nil, err
	}
	return r, nil
}

// Failing reports whether the latest Reload returned an error. It does not block.
func (r *Reloader) Failing() bool { return r.failing.Load() }

// Current returns the bundle for a new connection. It does not block.
func (r *Reloader) Current() *Bundle { return r.current.Load() }

// Reload switches to the files' content if it has changed. It keeps the previous bundle and returns
// an error if a file is unreadable or incomplete, or if the certificate does not match the key, is
// not valid now, or is no longer issued by the CA. Without a CA file, the certificate's key and
// usage must also suit common HTTPS clients.
func (r *Reloader) Reload() (changed bool, err error) {
	defer func() { r.failing.Store(err != nil) }()
	before := r.Current()
	text, err := r.files.read()
	if err != nil || text == before.text {
		return false, err
	}
	b, err := r.files.parse(text)
	if err != nil {
		return false, err
	}
	if err := r.files.checkReplacement(before, b); err != nil {
		return false, err
	}
	return r.current.CompareAndSwap(before, b), nil // a concurrent Reload may have won
}

// Watch reloads the files every second until ctx is cancelled. It logs each change, and each error
// once.
func (r *Reloader) Watch(ctx context.Context, logger *slog.Logger) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	var logged string // the current error, once it has been logged
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		changed, err := r.Reload()
		switch {
		case changed:
			logged = ""
			logger.Info("certificate reloaded",
				"file", r.files.Cert, "not_after", r.Current().NotAfter)
		case err == nil:
			logged = ""
		case err.Error() != logged:
			logged = err.Error()
			logger.Error("certificate not reloaded; the previous one stays in use", "error", err)
		}
	}
}

// Bundle is one immutable version of the files.
type Bundle struct {
	Certificate tls.Certificate
	Authorities *x509.CertPool // empty without a CA file

	NotAfter time.Time // expiry of the certificate itself
	// IssuerNotAfter is the earliest expiry among the intermediates and the root that issued the
	// certificate. Of several chains, the one that lasts longest counts. It is zero if the files
	// hold no issuer. Without a CA file, only the certificate's own issuer counts.
	IssuerNotAfter time.Time

	text   contents
	chain  []*x509.Certificate // the certificate and its intermediates
	issued bool                // a chain leads from the certificate to the CA file
}

// Verify checks that chain[0] is valid now and that one of the authorities issued it, whatever host
// it names. The rest of chain are intermediates.
func (b *Bundle) Verify(chain []*x509.Certificate) error {
	o := x509.VerifyOptions{
		Roots: b.Authorities, Intermediates: x509.NewCertPool(),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, cert := range chain[1:] {
		o.Intermediates.AddCert(cert)
	}
	_, err := chain[0].Verify(o)
	return err
}

// VerifyOwn checks the bundle's certificate as a peer with the same authorities would.
func (b *Bundle) VerifyOwn() error { return b.Verify(b.chain) }

// contents is the text of the files. Reload compares it to detect a change.
type contents struct{ cert, key, ca string }

func (f Files) read() (contents, error) {
	cert, certErr := readFile(f.Cert)
	key, keyErr := readFile(f.Key)
	if err := errors.Join(certErr, keyErr); err != nil {
		return contents{}, f.pairError(err)
	}
	text := contents{cert: string(cert), key: string(key)}
	if f.CA == "" {
		return text, nil
	}
	ca, err := readFile(f.CA)
	if err != nil {
		return contents{}, fmt.Errorf("cannot read the certificate authority: %w", err)
	}
	text.ca = string(ca)
	return text, nil
}

// readFile reads a regular file of at most MaxFileBytes. A FIFO or a device could block forever.
func readFile(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // opening a FIFO blocks too
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	return textfile.Read(f, path, MaxFileBytes)
}

func (f Files) pairError(err error) error {
	return fmt.Errorf("cannot use the certificate %s with the key %s: %w", f.Cert, f.Key, err)
}

// parse builds a bundle. It does not check that the certificate is valid or has an issuer.
func (f Files) parse(text contents) (*Bundle, error) {
	own, err := tls.X509KeyPair([]byte(text.cert), []byte(text.key))
	if err != nil {
		return nil, f.pairError(err)
	}
	chain, err := parseCertificates(f.Cert, text.cert)
	if err != nil {
		return nil, err
	}
	var roots []*x509.Certificate
	if f.CA != "" {
		if roots, err = parseCertificates(f.CA, text.ca); err != nil {
			return nil, err
		}
	}

	b := &Bundle{
		Certificate: own, Authorities: x509.NewCertPool(), NotAfter: own.Leaf.NotAfter,
		text: text, chain: chain,
	}
	for _, root := range roots {
		b.Authorities.AddCert(root)
	}

	intermediates := chain[1:]
	if f.CA == "" {
		// Clients choose the rest of the chain, but all of them need the certificate's own issuer.
		b.IssuerNotAfter = issuersExpire(own.Leaf, nil, intermediates)
		return b, nil
	}
	b.IssuerNotAfter = issuersExpire(own.Leaf, intermediates, roots)
	b.issued = !b.IssuerNotAfter.IsZero()
	if issuers := slices.Concat(intermediates, roots); !b.issued && len(issuers) > 0 {
		byExpiry := func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }
		b.IssuerNotAfter = slices.MinFunc(issuers, byExpiry).NotAfter // any of them may matter
	}
	return b, nil
}

// parseCertificates returns the certificates in a PEM file, of which there must be at least one.
func parseCertificates(path, text string) (all []*x509.Certificate, err error) {
	block, rest := pem.Decode([]byte(text))
	for ; block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("cannot use a certificate in %s: %w", path, err)
		}
		all = append(all, cert)
	}
	switch {
	case bytes.Contains(rest, []byte("-----BEGIN")):
		return nil, fmt.Errorf("the file %s ends in an incomplete certificate", path)
	case len(all) == 0:
		return nil, fmt.Errorf("the file %s holds no certificate", path)
	}
	return all, nil
}

// issuersExpire returns the time until which some chain of unexpired issuers leads from cert to a
// root, or zero if there is no chain. x509's own search ignores chains that have already expired.
func issuersExpire(
	cert *x509.Certificate, intermediates, roots []*x509.Certificate,
) (latest time.Time) {
	issuedBy := func(issuer *x509.Certificate) bool {
		return bytes.Equal(cert.RawIssuer, issuer.RawSubject) && cert.CheckSignatureFrom(issuer) == nil
	}
	for _, root := range roots {
		endsChain := cert.Equal(root) || issuedBy(root)
		if endsChain && root.NotAfter.After(latest) {
			latest = root.NotAfter
		}
	}
	for i, issuer := range intermediates {
		if !issuedBy(issuer) {
			continue
		}
		// Each intermediate is used once, so that two which issue each other cannot loop.
		others := slices.Delete(slices.Clone(intermediates), i, i+1)
		end := issuersExpire(issuer, others, roots)
		if issuer.NotAfter.Before(end) {
			end = issuer.NotAfter
		}
		if end.After(latest) {
			latest = end
		}
	}
	return latest
}

// checkReplacement returns an error if peers that accept before would reject next.
func (f Files) checkReplacement(before, next *Bundle) error {
	now := time.Now()
	leaf := next.Certificate.Leaf
	issuerKnown := next.issued || (f.CA == "" && !next.IssuerNotAfter.IsZero())
	switch {
	case now.After(leaf.NotAfter):
		return fmt.Errorf("the certificate %s expired at %v", f.Cert, leaf.NotAfter)
	case now.Before(leaf.NotBefore):
		return fmt.Errorf("the certificate %s is not valid until %v", f.Cert, leaf.NotBefore)
	case before.issued && !next.issued:
		return fmt.Errorf("the certificate %s was not issued by any authority in %s", f.Cert, f.CA)
	case issuerKnown && now.After(next.IssuerNotAfter):
		return fmt.Errorf("an issuer of the certificate %s expired at %v", f.Cert, next.IssuerNotAfter)
	case f.CA == "" && !hasStrongKey(leaf):
		return fmt.Errorf("the certificate %s has a key that clients refuse: "+
			"RSA needs 2048 bits, and ECDSA 256", f.Cert)
	case f.CA == "" && !allowsServers(leaf):
		return fmt.Errorf("the certificate %s is not for servers: "+
			"its extended key usage lacks serverAuth", f.Cert)
	}
	return nil
}

func hasStrongKey(cert *x509.Certificate) bool {
	switch key := cert.PublicKey.(type) {
	case *rsa.PublicKey:
		return key.N.BitLen() >= 2048
	case *ecdsa.PublicKey:
		return key.Params().BitSize >= 256
	}
	return true
}

func allowsServers(cert *x509.Certificate) bool {
	unrestricted := len(cert.ExtKeyUsage) == 0 && len(cert.UnknownExtKeyUsage) == 0
	return unrestricted || slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageServerAuth) ||
		slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageAny)
}
