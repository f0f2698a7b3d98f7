// Package rpc makes calls between nodes over the sessions of an [env.Net]. The same code runs in
// production and in the simulator.
//
// A node dials each peer for its own calls, so two nodes have a session in each direction. Bulk
// calls use a further session, so a copy never delays an ack. Each session has three tasks: the
// first reads, the second writes all waiting frames at once, and the third watches for silence.
//
// Invariants:
//
//   - The endpoint sends a request at most once. After [ErrNotSent] no handler has seen it or will.
//   - Requests of one lane reach a peer in the order of [Endpoint.Start]. The peer stops reading an
//     old session before it reads the next one. Handlers with a task may outlive their session.
//   - A call that is late, cancelled or too large harms no other call.
//   - Budgets travel as durations. Nobody compares the clocks of two nodes.
//   - A call that is given up is cancelled at the peer. So is, on the next session, each call that
//     lost its session before the reply.
//   - No hook of a user runs under a lock of this package.
//
// Files: endpoint.go (life cycle), call.go (one call), link.go (the calls to one peer), conn.go
// (frames on one session), inbound.go (the calls of one peer), request.go (one request), gate.go
// (bounds of handlers), undo.go (cancels after the reply), features.go (refusals of older peers).
package rpc
