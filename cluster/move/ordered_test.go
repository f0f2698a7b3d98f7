package move_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/move"
	"narad/cluster/node"
	"narad/engine"
	"narad/sim"
	"narad/sim/simcluster"
)

func runOrdered(t *testing.T, script func(s *stage)) {
	t.Helper()
	runWith(t, 1, 0, engine.TopicSpec{Name: "t", Partitions: 1, Ordered: true}, script)
}

func produceInOrder(at *member, payload string) error {
	return at.Try(func(n *node.Node) error {
		return n.Produce(engine.Message{Topic: "t", Key: []byte("k"), Payload: []byte(payload)})
	})
}

func (s *stage) requireInOrder(payloads ...string) {
	for _, want := range payloads {
		d, err := s.leader.Consume("t", engine.AnyPartition, 30*time.Second)
		require.NoError(s.T, err)
		require.Equal(s.T, want, string(d.Payload))
		require.NoError(s.T, s.leader.Ack(d))
	}
}

// ORD-16, ORD-17: the copy lacks a message, so the move waits for its source.
func TestOrderedCopyIsNotPromoted(t *testing.T) {
	runOrdered(t, func(s *stage) {
		require.NoError(t, produceInOrder(s.leader, "1"))
		s.whenCopied(s.isolate(s.source))
		require.NoError(t, produceInOrder(s.source, "2"))
		s.Sleep(cluster.DeadAfter + move.PromoteAfter + time.Minute)
		require.Equal(t, s.source.ID, s.owner().ID)
		err := produceInOrder(s.target, "refused")
		require.ErrorIs(t, err, engine.ErrUnavailable)
		require.NotErrorIs(t, err, engine.ErrOutcomeUnknown)

		s.World.Net().Heal()
		s.end()
		s.Await("a produce", time.Minute, func() bool { return produceInOrder(s.target, "3") == nil })
		s.requireInOrder("1", "2", "3")
	})
}

// ORD-17: the old copy's messages would arrive behind later ones, so it is kept for the operator.
func TestOrderedCopyIsNotReingested(t *testing.T) {
	runOrdered(t, func(s *stage) {
		require.NoError(t, produceInOrder(s.leader, "1"))
		s.target.Machine.ArmCrashAt(sim.PowerFailure, "engine: partitions closed, directories not arranged", 1)
		s.moveTo(s.target)
		s.Sleep(20 * time.Second)
		s.target.Machine.Wipe()
		s.target.Start()
		s.awaitDirs(s.source, "p00000.aside-0")
		require.Error(t, simcluster.EventsOf[move.CopyQuarantined](s.source)[0].Damage)
		s.Await("a produce", time.Minute, func() bool { return produceInOrder(s.leader, "2") == nil })
		s.requireInOrder("2")
	})
}
