package move_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/fanout"
	"narad/cluster/node"
	"narad/engine"
	"narad/engine/topicdir"
	"narad/sim"
	"narad/sim/simcluster"
)

func (s *stage) createChild(delay time.Duration) {
	parent, _ := s.Quorum.State().Topic("t")
	require.NoError(s.T, s.leader.Try(func(n *node.Node) error {
		_, err := n.Fanout.Create(parent, engine.TopicSpec{Name: "child", Partitions: 1}, delay.Milliseconds())
		return err
	}))
}

// FAN-08: a target whose clock is ahead does not cut the delay short.
func TestDelaySurvivesAMove(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.createChild(25 * time.Second)
		s.target.Machine.JumpWall(10 * time.Minute)
		took := s.Took(func() {
			s.store(1)
			s.Sleep(10 * time.Second)
			s.moveTo(s.target)
			_, err := s.leader.Consume("child", 0, 30*time.Second)
			require.NoError(t, err)
		})
		require.InDelta(t, 25.5, took.Seconds(), 0.5)
	})
}

// The source had acked a record that neither the promoted copy nor the child has.
func TestChildGetsReturningSourceRecords(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.createChild(0)
		s.promote()
		s.World.Net().Heal()
		lacks := slices.Clone(s.accepted)
		for len(lacks) > 0 {
			d, err := s.leader.Consume("child", 0, 30*time.Second)
			require.NoError(t, err, "the child lacks %v", lacks)
			require.NoError(t, s.leader.Ack(d))
			lacks = slices.DeleteFunc(lacks, func(name string) bool { return name == nameOf(d) })
		}
	})
}

// The next owner gets the running cursors, however far their file lags, and so resends nothing.
func TestUnsavedCursorsMove(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.createChild(0)
		failCalls(s.source, sim.OpWrite, topicdir.CursorsName)
		s.store(3)
		s.whenCopied(s.target.Machine.CrashProcess)
		s.Sleep(3 * time.Second)
		s.target.Start()
		s.end()
		s.Sleep(3 * time.Second)
		require.Equal(t, s.target.ID, s.owner().ID)
		require.Empty(t, simcluster.EventsOf[fanout.Sending](s.target))
	})
}
