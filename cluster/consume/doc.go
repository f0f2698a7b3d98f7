// Package consume lets a consumer on any node receive messages from all nodes. DESIGN.md explains
// the protocol, and package sim/check verifies it in simulated clusters (INV-20 to INV-22).
//
// This package is not a stable API.
//
// A consume scans its own node's partitions and then probes each remote owner once. If all are
// empty, it parks both in its engine's wait queue and among its topic's waiters. For each topic
// with waiters, the keeper leaves a token at every remote owner. An owner that has a message spends
// the token on a notification, which wakes one consumer to claim the message.
//
// In a tracked topic, or if the consume asks to be fair, an owner that has waited longer is served
// before all that (fair.go). Fair consumes of an idle topic leave out the probes (idle.go).
//
// A consume of several topics relies on tokens alone, and never probes (multi.go).
//
// Replays, and consumes pinned to a partition, are simply forwarded to the owner.
//
// Invariants:
//
//   - While a consumer is parked, every live owner holds a token from its node, or a registration
//     or notification is in flight. Absent faults, no message waits for a timer (INV-22).
//   - Every notification ends in a claim or a pass.
//   - Every lease that a call takes reaches the consumer or is returned to its owner (INV-18).
//   - Tokens and holds end with the session that created them. Nothing here is durable.
//
// Start with request.go, which follows one consume. keeper.go maintains the tokens, and owner.go is
// the other side of the protocol.
package consume
