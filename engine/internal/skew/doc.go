// Package skew converts the wall clock readings of a replicated partition's earlier leaders to this
// node's clock.
//
// Commit times, and the time in a ledger's journal, are readings of the leader's wall clock. The
// next leader's clock may differ by hours. If it used those readings as they are, delays would end
// and messages would expire too early. So every conversion errs on the late side (R6 in package
// partition).
//
// The skew cannot be measured at the failover, because the old leader may be gone by then. So
// whenever a replica applies an entry with a reading, it notes in its [Bounds] how far its own
// clock is ahead of the leader's. When it becomes the leader, the bounds give it a [Conversion].
// Its own clock may step at any time in between, which the node's [Clock] detects.
package skew
