// Package server is the HTTP interface of one node. It parses a request, calls the engine and
// encodes the answer.
//
// The server has no queue state. State that must survive, or on which two requests must agree, is
// in the engine. Package server runs only in the real world and is not simulated.
//
// # Rules
//
//	H1  The 202 of a produce is written after the engine returned nil, so after the sync (API-08).
//	H2  A malformed receipt handle is refused before the engine is called (API-15).
//	H3  If a client leaves, the lease of its message is released at once (INF-37).
//	H4  A body is never read beyond its limit. Its buffer grows with the bytes that arrive, not
//	    with the declared length.
//	H5  Each error of the engine has one status, in statusOf. The text of an internal error goes
//	    to the log, not to the client.
//	H6  A panic ends the process, because an invariant is broken and locks may be held. net/http
//	    would go on.
//
// # A request
//
//	guard.go     takes an exchange from a pool, asks Options.Auth for the user, checks the headers
//	routes.go    finds the handler
//	exchange.go  wraps the ResponseWriter. A handler gets it, and returns an error for each answer
//	             that is not a success
//	errors.go    turns such an error into a status and a text
//	body.go      owns buffers of bodies and answers; they end with the exchange
//
// Package plainhttp answers the simplest produces, consumes and acks, which costs less CPU than
// net/http. It calls the same handlers. Any other request goes to net/http, with its connection.
//
// # Stopping
//
// A stop begins when the context of [Server.Serve] ends:
//
//   - /healthz answers 503, and the server takes no new connections.
//   - Waiting consumes are answered 204. No message was leased for them, and clients poll again.
//   - New consumes get 503 with Retry-After.
//   - All other requests on open connections are served, acks above all, until none is left or
//     Options.Grace has passed. Then the server cuts the connections.
//
// The owner of the engine closes it after Serve has returned.
//
// # Files
//
//	server.go, queue.go, seams.go        Options, New, Serve; the queue; other parts of the node
//	params.go, coding.go, jsonscan.go    query strings; zstd and gzip; JSON without decoding
//	caps.go, memory.go                   limits of requests in flight (429) and of memory (503)
//	produce.go, batch.go, batchjson.go   produce
//	consume.go, message.go, ack.go       consume and replay; wire form of a message; acks
//	topics.go, describe.go, patch.go     topics
//	schema.go, auth.go, users.go         schemas and users
//	family.go                            parents and children in answers
//	members.go, moves.go, lone.go        views of a cluster, and of a node without peers
//	children.go, cluster.go, health.go   children; cluster; health, metrics, status page
package server
