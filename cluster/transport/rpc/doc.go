// Package rpc makes calls between nodes over the sessions of an [env.Net]. The same code runs in
// production and in the simulator.
//
// This package is not a stable API.
//
// A node dials each peer for its own calls, so two nodes have one session in each direction. Bulk
// calls use a separate session, so that a copy never delays an ack. Each session has three tasks: a
// reader, a writer that sends all queued frames at once, and a watcher that detects a silent peer.
// On a quiet session, the task that queues a frame writes it too, provided that it cannot block.
//
// A post is a one-way message, which may be lost. Posts have a third session, opened by the first
// of them, so that a Raft heartbeat waits behind neither calls nor copies.
//
// Invariants:
//
//   - A request is sent at most once. After [ErrNotSent], no handler has seen it or ever will.
//   - Requests on one lane reach a peer in the order of [Endpoint.Start]. The peer stops reading an
//     old session before it reads the next. Handlers with a task may outlive their session.
//   - A call that is late, cancelled or too large does not affect other calls.
//   - Large replies from handlers with a task are sent one at a time, and small frames pass them.
//   - Budgets are sent as durations, so the clocks of two nodes are never compared.
//   - A call does not time out in or behind a transfer that is making progress.
//   - An abandoned call is cancelled at the peer. A call that lost its session before the reply is
//     cancelled on the next session.
//   - User callbacks never run under this package's locks.
//
// To follow a call, read call.go and link.go on the caller's side, conn.go for the session, and
// inbound.go and request.go on the peer's side. progress.go and latency.go explain budgets on a
// narrow link and on a long one.
package rpc
