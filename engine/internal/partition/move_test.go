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
	"narad/sim/enginetest"
)

// Delays run and dead letters are forwarded without a consumer, also on a node that has restarted.
func TestArrivalOpensTheLedger(t *testing.T) {
	enginetest.RunMove(t, true, func(s *enginetest.MoveSource) {
		for range 2 { // a batch after the checkpoint shows that the ledger was in use
			s.Apply(s.MustConsume("t"), private.Action{Op: private.OpNack})
			s.Sleep(time.Second)
		}
		s.Machine.CrashProcess()
		s.Up()
		s.Sleep(time.Second)
		require.NotNil(t, firstPartition(s.Lab).Tracker())
	})
}

// RCL-03: nothing is reclaimed under a planned move, even one that begins during the survey, or
// without every member's answer.
func TestReclaimWaitsForMovesAndMembers(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.AlterTopic("t", engine.TopicPatch{DeleteAcked: new(true)})
		for range 3 {
			require.NoError(t, s.Ack(s.MustConsume("t")))
		}
		require.Equal(t, 1, requireKept(s.Lab, 0, private.PinMove).Segments, "nor is a segment sealed")

		target := s.Trio.Meta.Placement("t").Of(0).Target
		s.Silent = target
		s.Decide(metastore.CancelMove(s.At))
		requireKept(s.Lab, 0, private.PinNode)

		s.At.Epoch = s.Trio.Meta.Placement("t").Of(0).Epoch
		s.OnSurvey = func() {
			s.Silent, s.OnSurvey = "", nil
			var err error
			s.Trio.Meta, err = s.Trio.Meta.Apply(metastore.SetTarget(s.At, target))
			require.NoError(t, err)
			s.Store.Publish(s.Trio.Meta)
		}
		requireKept(s.Lab, 0, private.PinMove)
		s.Decide(metastore.CancelMove(s.At))
		requireKept(s.Lab, 3, "")
	})
}

// RCL-07: a silent node is not named while the messages would stay even if it answered.
func TestSilentNodeIsBlamedLast(t *testing.T) {
	for want, hold := range map[private.PinCause]func(s *enginetest.MoveSource){
		private.PinChild: func(s *enginetest.MoveSource) {
			s.CreateTopic(engine.TopicSpec{Name: "child", Partitions: 1})
			s.Attach("t", "child", 0)
		},
		private.PinPending: func(s *enginetest.MoveSource) {
			s.Machine.SetFaults(sim.FaultPlan{SyncEIO: 1e6, Only: enginetest.HasSuffix("consumer.ahead")})
		},
	} {
		enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
			s.Decide(metastore.CancelMove(s.At))
			s.AlterTopic("t", engine.TopicPatch{DeleteAcked: new(true)})
			s.Silent = "another"
			for range 3 {
				require.NoError(t, s.Ack(s.MustConsume("t")))
			}
			s.Sleep(partition.SealAfter - partition.SweepInterval)
			require.Equal(t, private.PinPending, firstPartition(s.Lab).View().Pin.By, "the segment is active")

			hold(s)
			s.Call(func(*engine.Core) { require.NoError(t, s.Commit(0)) })
			require.NoError(t, s.Ack(s.MustConsume("t")))
			require.Equal(t, 2, requireKept(s.Lab, 0, want).Segments)
		})
	}
}

// Each step of a move is reported once. A partition that has left has no cursors here.
func TestEventsOfAMove(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		p, link := firstPartition(s.Lab), metastore.Link{Epoch: "0123456789abcdef"}
		target := s.Trio.Meta.Placement("t").Of(0).Target
		s.MustConsume("t")
		s.Call(func(e *engine.Core) {
			file := topicdir.Cursors{Cursors: []topicdir.Cursor{{Epoch: link.Epoch}}}
			require.NoError(t, e.SaveCursors(p.Address(), 0, file, []uint32{1}))
			require.NoError(t, e.StopServing(s.At, 10*partition.DrainPoll))
		})
		s.Decide(metastore.CancelMove(s.At))
		s.At.Epoch = s.Trio.Meta.Placement("t").Of(0).Epoch
		s.Decide(metastore.SetTarget(s.At, target))
		s.Decide(metastore.Flip(s.At))

		var phases []event.Phase
		for _, v := range enginetest.EventsOf[event.PhaseChanged](s.Lab) {
			phases = append(phases, v.To)
		}
		require.Equal(t, []event.Phase{event.Frozen, event.Sealed, event.Serving}, phases)
		require.Equal(t, 1, enginetest.Count[event.PartitionArrived](s.Lab))
		_, reported := p.SavedCursor(link)
		require.False(t, reported)
	})
}
