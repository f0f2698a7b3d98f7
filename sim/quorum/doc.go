// Package quorum is the simulator's model of the replicated metastore. The real one runs on
// hashicorp/raft, whose goroutines and clocks the simulator cannot control.
//
// This package is not a stable API.
//
// A run has one [Quorum], the committed log. Each process opens a [Store], which implements
// [metastore.Replicated]. The model sends no messages: it consults the simulated partitions,
// crashes and pauses directly, and generates random delays.
//
//   - Each disk is a volume, and each volume is a server. A volume that is not a founder
//     replaces its node's old server, and becomes a voter once it has a member record.
//   - Each replica applies the log with its own lag, and keeps its position across restarts.
//   - An entry commits while the leader can reach a majority of voters in both directions. A
//     committed entry is never lost, except by [Quorum.Recover] or [Quorum.Rewind].
//   - A voter with the whole log is elected by a majority that hears from no leader. The old
//     leader still believes it leads for a while.
//   - A change that returned ErrUncertain may commit much later, but only on top of the state it
//     was planned against.
package quorum
