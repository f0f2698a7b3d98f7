package main

import (
	"crypto/x509"
	"sync"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// addFallbackRoots provides root certificates for a system that has none, such as the image that is
// built from a release archive. Call it before anything that may verify a server's certificate.
// Package fallback would do the same at the start of every command, most of which never need them.
var addFallbackRoots = sync.OnceFunc(func() {
	pool := x509.NewCertPool()
	for root := range bundle.Roots() {
		cert, err := x509.ParseCertificate(root.Certificate)
		if err != nil {
			panic(err) // the bundle is compiled in
		}
		pool.AddCertWithConstraint(cert, root.Constraint) // which may be nil
	}
	x509.SetFallbackRoots(pool)
})
