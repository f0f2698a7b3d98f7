// Package waitqueue queues the consumers that are waiting for a message on one topic. It knows
// nothing about messages or the network. An [Entry] is either a local request or a token that
// represents another node's consumers. A single [Pump] serves all queues.
//
// This package is not a stable API.
//
// An entry goes through these states:
//
//	        Join           Pop            Serve
//	(new) ───────► queued ─────► popped ────────► served
//	                 │  ▲           │ │
//	                 │  └─ PutBack ─┘ │
//	                 └──────┬─────────┘
//	                        │ Leave
//	                        ▼
//	                      left
//
// The pump serves a request with a message, and a token with a [Hold]: a promise to keep one
// message back until the holder claims it.
//
// # Tokens and holds
//
// A node whose consumers wait for a topic stored elsewhere is called a holder. It registers one
// token with the owner, however many consumers it has, and the token waits its turn among the
// owner's local requests. When the turn comes the token is spent: it leaves the queue, a hold
// begins, and the holder is notified. The holder then claims a message or passes. If it does
// neither within [HoldTime], the hold lapses.
//
// The local requests that wait for several topics at once are a holder too; see watch.go.
//
// # Invariants
//
//   - An entry is served or leaves, never both.
//   - A holder has at most one token per queue, and a token yields at most one hold (INV-21).
//   - The pump serves the shared FIFO only while there are more messages than holds (INV-20).
//   - Every new entry and every hold that ends schedules a pass over the queue.
package waitqueue
