package move

import (
	"narad/cluster"
	"narad/engine/topicdir"
	"narad/internal/metastore"
)

// The planner reacts to a state at once, so tests ask about states that are never committed.

// Outdated reports whether a round that saw one state may have missed leftovers of another.
func Outdated(seen, now *metastore.State) bool { return (&summary{state: seen}).outdated(now) }

// Resumable reports whether a node that also watches a move between others would keep its incoming
// copy of an epoch.
func Resumable(n *cluster.Node, s *metastore.State, at metastore.PartitionEpoch) bool {
	m := &Mover{node: n, moves: map[metastore.PartitionEpoch]*move{{}: {}}}
	c := topicdir.Copy{Partition: at.Partition, Kind: topicdir.Incoming, Epoch: at.Epoch}
	a, _ := s.Assignment(at)
	return (&leftover{leftovers: &leftovers{mover: m, node: n}, Copy: c, at: at}).resumable(s, a)
}
