// Package tcp connects a cluster's nodes through a single port on each. It provides [env.Net]
// sessions for RPC and plain streams for Raft. The simulator replaces only this package.
//
// This package is not a stable API.
//
// Every connection uses TLS 1.3 and begins with this handshake:
//
//	dialler ──► proof of the secret, proof of the previous secret, purpose, own name, wanted name
//	        ◄── proof of the secret that matched, verdict
//
// A proof is an HMAC over the sender's role and the TLS session's exported key, so it cannot be
// replayed in another session or echoed by a fake listener. The listener sends nothing after the
// TLS handshake until it has seen a valid proof.
//
// A session then runs the [Verifier], which checks the cluster and the volume.
//
// A peer's name is looked up in DNS, unless the peer was last seen at another IP address; see
// [Sightings].
//
// Trust rests on the secret. Without certificate files a node generates a certificate at startup,
// whose issuer and dates are not checked. With them, both ends must also present a valid
// certificate from the given CA. Only a node's own configuration can turn that off, not its peer.
//
// An unauthenticated client costs one TLS handshake and one socket for a few seconds. Such sockets
// are limited and the oldest is evicted, so idle clients cannot lock a member out.
package tcp
