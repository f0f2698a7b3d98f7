// Package plainhttp serves simple HTTP requests on an event loop. For a small request, net/http's
// parsing, system calls and goroutine wake-ups cost more than the handler's own work.
//
// A [Server] handles "plain" requests, as defined in head.go, itself. Any other request is handed
// to net/http for good, along with its connection and the bytes already read. When in doubt a
// request is not plain: this package must accept only requests that net/http would interpret
// identically. FuzzPlain compares the two.
//
// The same [http.Handler] serves all requests. When its ResponseWriter is a [*Response], it is
// running on a loop.
//
// # The loop
//
// A loop works in rounds:
//
//  1. Poll, and run the handler for each connection that has a request. A handler may respond, or
//     call [Response.Defer]. Repeat a few times while more requests arrive.
//  2. Pass the deferred requests to one call of [Options.Commit], which for Narad is one fsync.
//  3. Respond to them.
//
// If steps 2 and 3 would hold up other requests for too long, a flusher runs them beside the
// loop; see placement.
//
// Handlers are ordinary blocking code. The loop is therefore not tied to a goroutine: one that has
// to wait keeps its request, and another carries on with the loop. Known waits hand the loop over
// at once (see [Response.Detach]). A watchdog does so for all others, such as a cold read or a
// stalled fsync. A missing Detach thus costs others a few milliseconds, and never correctness.
// The exception is [Deferred.Finish]: the watchdog does not look at a flusher's responses.
//
// # Invariants
//
//	L1  At most one goroutine serves a connection. A connection that none serves is in exactly one
//	    place: parked in its socket, in a runner's queue, or in a round that awaits its commit.
//	L2  A deferred request is finished exactly once, after its commit has returned, even if its
//	    connection was closed meanwhile.
//	L3  A descriptor is closed only when no system call is using it, so a response cannot reach a
//	    later connection with the same number.
//
// # Reading order
//
// conn.go has the life of a request, loop.go the rounds, and socket.go the net.Conn between them.
// secure.go adds TLS.
package plainhttp
