package cluster

import (
	"fmt"

	"narad/engine"
	"narad/internal/metastore"
)

// Move describes a partition that is being moved from its owner to another member, the target.
type Move struct {
	metastore.PartitionEpoch
	From, To metastore.Member
}

// Moves returns the moves in the local replica, sorted by topic and partition (MOV-14).
func (n *Node) Moves() []Move { return movesOf(n.State()) }

func movesOf(s *metastore.State) (moves []Move) {
	for _, m := range s.Moves() {
		from, _ := s.Member(m.Assignment.Owner)
		to, _ := s.Member(m.Assignment.Target)
		moves = append(moves, Move{m.PartitionEpoch, from, to})
	}
	return moves
}

// AbortMove cancels a partition's move and stops rebalancing onto its target. If the source is
// draining, the planner will move the partition again. target, if not empty, must match the move's.
// The error may be engine.ErrTopicNotFound or a [Refusal].
func (n *Node) AbortMove(
	topic string, partition int32, target string, guards ...metastore.Guard,
) (Move, error) {
	if err := n.CatchUp(); err != nil {
		return Move{}, err
	}
	move, err := abortable(n.State(), topic, partition, target)
	if err != nil {
		return Move{}, err
	}

	// Clear the target's Filling flag first. Otherwise the planner could start the same move again.
	err = n.editMember(move.To.ID, func(s *metastore.State, m *metastore.Member) error {
		m.Filling = false
		_, err := abortable(s, topic, partition, move.To.ID)
		return err
	}, guards...)
	if err != nil {
		return Move{}, err
	}
	store := metastore.Guarded(n.Metastore(), guards...)
	return move, store.Propose(func(s *metastore.State) (metastore.Change, error) {
		now, err := abortable(s, topic, partition, move.To.ID)
		return metastore.CancelMove(now.PartitionEpoch), err
	})
}

// abortable returns a partition's move if an operator may cancel it.
func abortable(s *metastore.State, topic string, partition int32, target string) (Move, error) {
	if t, found := s.Topic(topic); !found || partition < 0 || partition >= t.Partitions {
		return Move{}, fmt.Errorf("%w: %s with partition %d", engine.ErrTopicNotFound, topic, partition)
	}
	for _, m := range movesOf(s) {
		if m.Topic != topic || m.Partition != partition {
			continue
		}
		switch {
		case target != "" && target != m.To.ID:
			return Move{}, refusal("other_target", "the partition is moving to %s", m.To.ID)
		case !m.From.Alive() && m.To.Alive():
			return Move{}, refusal("source_dead", "%s is dead, and %s may have the only copy", m.From.ID, m.To.ID)
		default:
			return m, nil
		}
	}
	return Move{}, refusal("no_move", "the partition is not moving")
}
