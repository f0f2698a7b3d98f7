// Package waitqueue keeps the line of consumers that wait for a message of one topic. It knows
// neither messages nor networks. An [Entry] is a request of this node, or a token that stands for
// the consumers of another node. A single [Pump] serves all queues.
//
// An entry goes through these states:
//
//	        Join           Pop            Serve
//	(new) ───────► queued ─────► popped ────────► answered
//	                 │  ▲           │ │
//	                 │  └─ PutBack ─┘ │
//	                 └──────┬─────────┘
//	                        │ Leave
//	                        ▼
//	                      left
//
// The pump answers a request with a message. It answers a token with a [Hold]: the promise that the
// pump keeps one message back until the holder claims it.
//
// Invariants:
//
//   - An entry is answered or leaves, never both.
//   - A holder has one token in a queue at most, and a token makes one hold at most (INV-21).
//   - The pump serves the shared line only while there are more messages than holds (INV-20).
//   - Each new entry and each end of a hold makes the pump look at the queue.
//
// Files: queue.go (entries), line.go (one FIFO), token.go, hold.go, pump.go, event.go.
package waitqueue
