// Package inflight implements the lease table of one partition. It tracks which offsets are leased
// to consumers and until when, and which are settled: acked or skipped, and never to be delivered
// again.
//
// A [Table] is a pure state machine, with no I/O, goroutines, locks or clock. The caller passes in
// the current time and provides mutual exclusion.
//
//	t := inflight.New(options)                              // or Restore(options, state)
//	lease, outcome, effect := t.Reserve(now, highWatermark) // leases the next offset
//	ok, effect := t.Ack(now, lease.Offset, lease.Nonce)     // settles it
//	state := t.Snapshot(buffer)                             // for the caller to persist
//
// # State
//
//	committed          next                              high watermark
//	    |                |                                     |
//	----+--+--+--+--+--+-+-------------------------------------+
//	    |L |A |F |S |L | |  never handed out (may hold restored A)
//
// Each offset above the frontier (committed) is in exactly one state:
//
//	L  leased
//	A  acked ahead of a gap
//	S  skipped, because its record is corrupt
//	F  free; if below next, it was leased before and returned
//
//	        Reserve             Ack
//	free ─────────────► leased ─────► acked ahead ──┐
//	  ▲                  │  │  SkipCorrupt          │ the frontier passes it
//	  └──────────────────┘  └───────► skipped ──────┴────────► settled, below the frontier
//	  Nack, Release, expiry
//
// Reserve leases the lowest free offset below the high watermark. The frontier is inclusive, and is
// -1 while nothing is settled.
//
// A table of a tracked topic has no such window. It keeps only the leases, and a [Ledger] decides
// which offset is next; see [Table.Track].
//
// # Invariants
//
//	I1  Every offset at or below committed is settled. committed never decreases, and passes only
//	    offsets that were acked, skipped or removed by retention.
//	I2  The leased, acked-ahead, skipped and returned sets are disjoint and lie above committed.
//	    committed+1 is never acked ahead or skipped, because the frontier would have passed it.
//	I3  A lease is live while now < expiry. Every call that takes now first releases the expired
//	    leases, so expiry does not depend on Expire being called in time.
//	I4  Ack, Extend, Nack, Release and SkipCorrupt affect only the live lease with the given nonce.
//	I5  Each live lease has at least one entry with its nonce and expiry in the deadline heap. Any
//	    other entry is stale and releases nothing. Each grant or extension leaves at most
//	    max(64, lease slots) of those.
//	I6  Reserve requires fewer than MaxInFlight leases. Once MaxAckedAhead offsets are acked ahead,
//	    it leases only committed+1. Acks are never rejected by a cap, so fewer than
//	    MaxInFlight+MaxAckedAhead offsets are acked ahead, and no leased offset exceeds
//	    committed + MaxInFlight + MaxAckedAhead + skips.
//	I7  Nonces are positive, and come from a random stream that is seeded afresh for each table.
//
// # Cost
//
// Reserve, Ack, Nack and Extend take amortized constant time, plus O(log n) for the deadline heap,
// and do not allocate in steady state. Memory use depends on the leases rather than the backlog: 24
// bytes per lease slot, 24 bytes per heap entry, and three bits per offset in the window. An unused
// table allocates none of these.
//
// # Crash safety
//
// Nothing here is durable. Package committer persists the result of [Table.Snapshot], which is the
// frontier and the acked-ahead offsets, and [Restore] loads it. A crash loses leases, nonces and
// skips above the frontier, and those messages are redelivered.
package inflight
