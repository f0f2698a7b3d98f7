// Package server implements a node's HTTP API. It parses requests, calls package broker and encodes
// responses. This package is not a stable API.
//
// The server holds no queue state: anything that must be durable, or consistent between requests,
// lives in the engine. Grants, revocation, limits and the meaning of errors are the broker's, so
// that other protocols can share them. The handlers also run in the simulator.
//
// # Invariants
//
//	H1  A produce gets its 202 only after the engine returns nil, that is, after fsync (API-08).
//	H2  A malformed receipt handle is rejected before the engine is called (API-15).
//	H3  If a client disconnects, the lease on its message is released immediately (INF-37).
//	H4  A body is never read past its limit. Its buffer grows with the bytes received, not with
//	    the declared length.
//	H5  Each error code has one status. The details of an internal error are logged, not sent to
//	    the client.
//	H6  A panic exits the process, because an invariant is broken and locks may still be held.
//	    Left to itself, net/http would recover and keep serving.
//
// # Request path
//
// [Server.ServeHTTP] takes an exchange from a pool, authenticates the user, checks the headers and
// finds the handler. A handler takes the exchange and returns its failure as an error, whose code
// determines the status. Request and response buffers live as long as the exchange. Read guard.go
// and exchange.go first, then produce.go as an example of a handler.
//
// Package httpfront runs the listener and reads request bodies, for this front and for others.
// Package plainhttp serves simple produce, consume and ack requests on an event loop, using the
// same handlers, and the produces of one round share one append. A handler calls exchange.Detach
// before slow work. Any other request is handed to net/http along with its connection.
//
// # Shutdown
//
// Shutdown begins when the context passed to [Server.Serve] is cancelled, or the broker stops:
//
//   - /healthz returns 503 and the server stops accepting connections.
//   - Long polls return 204. Nothing was leased for them, and clients simply poll again.
//   - New consumes get 503 with Retry-After.
//   - Other requests on open connections, acks in particular, are served until none remain or
//     the listener's Grace expires. The remaining connections are then closed.
//
// The caller closes the engine after Serve returns.
package server
