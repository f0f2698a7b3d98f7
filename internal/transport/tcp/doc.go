// Package tcp connects the nodes of a cluster through one port of each. It provides the sessions of
// an [env.Net] for calls, and plain streams for Raft. The simulator replaces only this package.
//
// Each connection is TLS 1.3 and begins like this:
//
//	dialler ──► proof of the secret, proof of the previous secret, purpose, own name, wanted name
//	        ◄── proof of the secret that matched, verdict
//
// A proof is an HMAC over the role of its sender and the exported key of the TLS session. So it is
// worthless in another session, and a false listener cannot echo it. The listener sends nothing
// after the TLS handshake until it has seen a valid proof.
//
// A session then runs the [Verifier], which checks the cluster and the volume.
//
// Trust rests on the secret. Without certificate files a node makes a certificate at its start, and
// nobody checks its issuer or its dates. With them both ends must also show a valid certificate of
// the given authority.
//
// A stranger costs one TLS handshake and a few seconds of one socket. The number of such sockets is
// bounded, and the oldest one gives way, so idle strangers cannot lock a member out.
//
// Files: port.go (listening and dialling), handshake.go (proofs), certs.go (TLS), net.go (the two
// views of a port), resolver.go (DNS).
package tcp
