// Package remote copies the records of a parent to a topic of another cluster. It is a sink of
// package fanout, and an ordinary producer for the other cluster. docs/remotes.md describes it for
// users. Only the sockets (package https) are replaced in the simulator.
//
//	sink     one partition of one link    spreads a batch over lanes
//	target   one link on this node        knows whether the other topic is still the right one
//	peer     one remote on this node      password, requests in flight, back-off
//
// # Invariants
//
//	M1  A record is taken only after an answer 202 that counts all messages of its request, or
//	    after a refusal of a record that an administrator has given up.
//	M2  A running sink sends no accepted record again, also if another lane has failed.
//	M3  Records with one key share a lane. A lane has one request at a time, and stops at a
//	    failure.
//	M4  Records go only to a target whose last check was good. While a remote fails, a node sends
//	    it one check at a time, and no records.
//	M5  The metastore has passwords only in sealed form. A seal opens only for the name, ID, URL,
//	    user and authorities that it was made for.
//	M6  A link ends without force only if each member has dispatched its messages and, after that,
//	    no cursor lags.
//
// # Files
//
//	remotes.go             options; the task that starts checks
//	conn.go, failure.go    the interface to HTTPS; classes of failures
//	peer.go, target.go     state of a remote and of a link
//	sink.go, body.go       sending records
//	check.go               the questions to another cluster
//	seal.go, registry.go   passwords; adding, changing and removing remotes
//	links.go, status.go    attach, detach, resume, skip; the state of a link
//	nodes.go, quota.go     questions to all nodes; limits for administrators
//	events.go              reports for metrics
package remote
