package partition_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/internal/metastore"
	"narad/sim"
)

// Delays run and dead letters are forwarded without a consumer, also on a node that has restarted.
func TestArrivalOpensTheLedger(t *testing.T) {
	inMove(t, true, func(s *moveSource) {
		for range 2 { // a batch after the checkpoint shows that the ledger was in use
			s.apply(s.mustConsume("t"), private.Action{Op: private.OpNack})
			s.sleep(time.Second)
		}
		s.m.CrashProcess()
		s.up()
		s.sleep(time.Second)
		require.NotNil(t, s.partition().Tracker())
	})
}

// RCL-03: nothing is reclaimed under a planned move, even one that begins during the survey, or
// without every member's answer.
func TestReclaimWaitsForMovesAndMembers(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		s.alter("t", engine.TopicPatch{DeleteAcked: new(true)})
		for range 3 {
			require.NoError(t, s.ack(s.mustConsume("t")))
		}
		require.Equal(t, 1, s.requireKept(0, private.PinMove).Segments, "nor is a segment sealed")

		target := s.c.meta.Placement("t").Of(0).Target
		s.silent = target
		s.decide(metastore.CancelMove(s.at))
		s.requireKept(0, private.PinNode)

		s.at.Epoch = s.c.meta.Placement("t").Of(0).Epoch
		s.onSurvey = func() {
			s.silent, s.onSurvey = "", nil
			var err error
			s.c.meta, err = s.c.meta.Apply(metastore.SetTarget(s.at, target))
			require.NoError(t, err)
			s.store.Publish(s.c.meta)
		}
		s.requireKept(0, private.PinMove)
		s.decide(metastore.CancelMove(s.at))
		s.requireKept(3, "")
	})
}

// RCL-07: a silent node is not named while the messages would stay even if it answered.
func TestSilentNodeIsBlamedLast(t *testing.T) {
	for want, hold := range map[private.PinCause]func(s *moveSource){
		private.PinChild: func(s *moveSource) {
			s.topic(engine.TopicSpec{Name: "child", Partitions: 1})
			s.attach("t", "child", 0)
		},
		private.PinPending: func(s *moveSource) {
			s.m.SetFaults(sim.FaultPlan{SyncEIO: 1e6, Only: named("consumer.ahead")})
		},
	} {
		inMove(t, false, func(s *moveSource) {
			s.decide(metastore.CancelMove(s.at))
			s.alter("t", engine.TopicPatch{DeleteAcked: new(true)})
			s.silent = "another"
			for range 3 {
				require.NoError(t, s.ack(s.mustConsume("t")))
			}
			s.sleep(partition.SealAfter - partition.SweepInterval)
			require.Equal(t, private.PinPending, s.first().View().Pin.By, "the segment is active")

			hold(s)
			s.call(func(*core) { require.NoError(t, s.commit(0)) })
			require.NoError(t, s.ack(s.mustConsume("t")))
			require.Equal(t, 2, s.requireKept(0, want).Segments)
		})
	}
}

// Each step of a move is reported once. A partition that has left has no cursors here.
func TestEventsOfAMove(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		p, link := s.partition(), metastore.Link{Epoch: "0123456789abcdef"}
		target := s.c.meta.Placement("t").Of(0).Target
		s.mustConsume("t")
		s.call(func(e *core) {
			file := topicdir.Cursors{Cursors: []topicdir.Cursor{{Epoch: link.Epoch}}}
			require.NoError(t, e.SaveCursors(p.Address(), 0, file, []uint32{1}))
			require.NoError(t, e.StopServing(s.at, 10*partition.DrainPoll))
		})
		s.decide(metastore.CancelMove(s.at))
		s.at.Epoch = s.c.meta.Placement("t").Of(0).Epoch
		s.decide(metastore.SetTarget(s.at, target))
		s.decide(metastore.Flip(s.at))

		var phases []event.Phase
		for _, v := range eventsOf[event.PhaseChanged](s.lab) {
			phases = append(phases, v.To)
		}
		require.Equal(t, []event.Phase{event.Frozen, event.Sealed, event.Serving}, phases)
		require.Equal(t, 1, count[event.PartitionArrived](s.lab))
		_, reported := p.SavedCursor(link)
		require.False(t, reported)
	})
}
