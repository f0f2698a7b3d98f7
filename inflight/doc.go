// Package inflight is the lease table of one partition. It knows which offsets consumers have
// leased, until when, and which offsets are settled: acked or skipped, so that no consumer gets
// them again.
//
// It is a pure core: no I/O, no task, no lock and no clock. The caller passes the current time and
// guards a [Table] with a mutex of its own.
//
//	t := inflight.New(options, state)
//	lease, outcome, effect := t.Reserve(now, highWatermark)  // the next offset for a consumer
//	ok, effect := t.Ack(now, lease.Offset, lease.Nonce)      // settles it
//	state = t.Snapshot(buffer)                               // to be persisted
//
// # State
//
//	committed          next                              high watermark
//	    |                |                                     |
//	----+--+--+--+--+--+-+-------------------------------------+
//	    |L |A |F |S |L | |  never handed out (may hold restored A)
//
// An offset above the frontier, committed, is in exactly one state:
//
//	L  leased
//	A  acked ahead of a gap
//	S  skipped, because its record is corrupt
//	F  free. Below next it was leased before and came back.
//
//	        Reserve             Ack
//	free ─────────────► leased ─────► acked ahead ──┐
//	  ▲                  │  │  SkipCorrupt          │ the frontier passes it
//	  └──────────────────┘  └───────► skipped ──────┴────────► settled, below the frontier
//	  Nack, Release, expiry
//
// Reserve leases the lowest free offset below the high watermark. committed is inclusive; -1 means
// that nothing is settled yet.
//
// # Invariants
//
//	I1  Every offset at or below committed is settled. committed never moves back. It passes only
//	    offsets that are acked, skipped or below the retention floor.
//	I2  Leases, acked-ahead offsets, skips and returned offsets lie above committed; the four sets
//	    are disjoint. committed+1 is never acked ahead or skipped, because the frontier would have
//	    passed it.
//	I3  A lease is live while now < expiry. Calls that take now first release the lapsed leases.
//	    So an operation at or after the expiry finds no lease, even if no call came in between.
//	I4  Ack, extend, nack, release and skip act only on the live lease with exactly the given
//	    nonce.
//	I5  Each live lease has at least one entry with its nonce and its expiry in the deadline heap.
//	    Any other entry is stale and releases nothing. There are at most as many stale entries as
//	    slots for leases (or 64).
//	I6  Reserve needs fewer than MaxInFlight leases. Once MaxAckedAhead offsets are acked ahead,
//	    it leases committed+1 or nothing. A cap never refuses an ack, so fewer than
//	    MaxInFlight+MaxAckedAhead offsets are acked ahead, and no leased offset is above committed
//	    + MaxInFlight + MaxAckedAhead + skips.
//	I7  Nonces are positive. They come from a random stream with a fresh seed for every table.
//
// # Cost
//
// Reserve, ack, nack and extend take O(1) amortised, apart from the logarithm of the heap. They
// allocate nothing once the memory has grown to the traffic. Memory depends on the leases and not
// on the backlog: 24 bytes for a lease slot, 24 bytes for a heap entry, three bits for an offset in
// the window. A table that was never used holds none of them.
//
// # Crash safety
//
// Nothing here is durable. The committer persists [Table.Snapshot]: the frontier and the
// acked-ahead offsets. [New] restores it. A crash forgets leases, nonces and corrupt skips above
// the frontier, and the messages are delivered again.
//
// # Files
//
// table.go (Table, limits, snapshot), reserve.go, settle.go (ack, extend, nack, release, skip,
// jump), expiry.go (deadline heap), leasemap.go (leases by offset), bits.go (sets of offsets),
// handle.go (receipt handles).
package inflight
