// Package consume gives a consumer at any node the messages of all nodes. DESIGN.md explains the
// protocol, and package sim/internal/modelcheck/token tries it in all orders of events.
//
// A consume scans the partitions of its own node, and then probes each other owner once. If all are
// empty, it parks in two places: in the wait queue of its engine, and in the lobby of its topic.
// For each lobby the keeper leaves a token at each other owner. An owner with a message spends the
// token on a notification. The notification wakes one consumer, which claims at that owner.
//
// A consume that is pinned to a partition, and a replay, go to the owner as they are.
//
// Invariants:
//
//   - While a consumer is parked, each live owner has a token of its node, or a registration or a
//     notification is under way. Without a fault no message waits for a timer (INV-22).
//   - Each notification ends in a claim or a pass.
//   - Each lease that a call takes reaches the consumer or goes back to its owner (INV-18).
//   - Tokens and holds end with the session that brought them. Nothing here is durable.
//
// Files of the consumer's node: request.go (one consume), probe.go (probes and claims), call.go
// (one call to an owner), pinned.go, lobby.go (the parked consumers of one topic), keeper.go (all
// lobbies), register.go, route.go (the owners of a topic). File of the owner's node: owner.go.
package consume
