// Package remote copies a parent's records to a topic in another cluster. It is a sink for package
// fanout, and an ordinary producer to the other cluster. docs/operations/remotes.md is the user
// guide. The simulator replaces only the sockets (package https).
//
// This package is not a stable API.
//
//	sink     one partition of one link    spreads a batch over lanes
//	target   one link on this node        verifies that the remote topic is still the right one
//	peer     one remote on this node      password, in-flight requests, backoff
//
// # Invariants
//
//	M1  A record is taken only after a 202 that counts every message in its request, or after the
//	    remote has rejected a record that an administrator chose to skip.
//	M2  A running sink never resends an accepted record, even if another lane has failed.
//	M3  Records with the same key share a lane. A lane has one request in flight, and stops at the
//	    first failure.
//	M4  Records go only to a target whose last check passed. While a remote is failing, a node
//	    sends it one check at a time, and no records.
//	M5  The metastore holds only encrypted passwords. Each decrypts only with the name, ID, URL,
//	    user and CA certificates that it was encrypted for.
//	M6  Unless forced, a link is removed only if every member has dispatched its messages and,
//	    after that, no cursor lags.
//
// Start with sink.go, then read target.go and peer.go. registry.go and links.go implement the
// administrator's requests.
package remote
