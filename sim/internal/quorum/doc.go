// Package quorum is the simulator's model of the replicated metastore. The real one runs on
// hashicorp/raft, whose goroutines and clocks a world cannot control.
//
// A world has one [Quorum]: the log that its voters have agreed on. Each process opens a [Store],
// which is a [metastore.Replicated]. The model sends no messages. It looks at the cuts, crashes and
// pauses of the world, and draws the delays.
//
//   - Each disk is a volume, and each volume is a server. A volume that is not a founder
//     replaces the old server of its node, and gets its vote after its member record.
//   - A replica applies the log with a lag of its own. It keeps its place across a restart.
//   - An entry is committed while the leader reaches a majority of the voters, in both directions.
//     A committed entry is never lost.
//   - A voter with the whole log is elected by a majority that hears no leader. The old leader goes
//     on believing in its office for a while.
//   - A change that was answered with ErrUncertain may be committed much later, but only on top of
//     the state that it was planned for.
package quorum
