// Package history is one record of what Narad's clients saw, and the checker that judges it. The
// simulator, the tests on real processes and "narad-sim check" all use it. It imports neither the
// engine nor the simulator, and its rules come from docs/reference/delivery.md, "the guarantees".
//
// # What it verifies
//
// [Check] judges each [Promise] for each message: that it is not lost, arrives unchanged and is
// stored once; that its acks stay; that its leases, delays and backoffs last; that an ended lease
// stays ended; and that keys keep their order and topics their limits. Porcupine checks that the
// calls on each stored copy of a message are linearizable, and so are the deliveries of each
// ordered key.
//
// # What it does not verify
//
// It judges safety, not speed: a message that arrives late passes, as does a request that fails.
// It cannot see a fault's effect that no client has met, such as an undone ack in a topic that
// nobody consumes again. It takes an ack with an unknown outcome for a success when it looks for
// lost messages. It does not check that failures are counted, why a message became a dead letter,
// how often a child or a dead-letter topic stores a message, pauses of a topic, fair turns, or
// remote children. Package check has rules for those.
//
// # Claims and waivers
//
// A successful call gives its client a claim: after an ack, for example, that this copy of the
// message is not delivered again. The guarantees let some faults break some claims, and a [Waiver]
// is one such exception. [Waivers] derives all of them. Nothing else excuses a broken claim, and
// the [Tally] counts each claim as judged or as waived.
//
// # Reading order
//
// history.go is the record, and waivers.go the exceptions. check.go groups the calls by message,
// copy and lease, and the other check_*.go have the rules.
package history
