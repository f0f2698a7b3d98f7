package engine_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

func requireHalted(s *enginetest.MoveSource) {
	s.RequireNoLease("t")
	s.Call(func(e *engine.Core) {
		require.True(s.T, e.Halted(s.At))
		require.ErrorIs(s.T, s.Commit(0), private.ErrFrozen)
		_, err := e.TopicsByName()["t"].Destinations()[0].Commit([]segment.Record{{Payload: []byte("m")}})
		require.ErrorIs(s.T, err, dispatch.ErrLater, "the dispatcher must not reroute")
		require.Zero(s.T, e.TopicsByName()["t"].Available())
	})
}

// An offered partition stops for the rest of its epoch when its permit expires or its owner
// restarts, because the target may have been promoted.
func TestOfferedPartitionStops(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.Call(func(e *engine.Core) {
			require.NoError(t, e.Offer(s.At, e.Env().Now().Add(time.Second)))
			require.NoError(t, s.Commit(s.At.Epoch))
			e.Env().Sleep(time.Second)
			require.NoError(t, e.Offer(s.At, env.Forever))
		})
		s.CreateTopic(engine.TopicSpec{Name: "other", Partitions: 1}) // any change makes the reconciler look again
		requireHalted(s)
		s.Machine.PowerLoss()
		s.Up()
		requireHalted(s)

		s.Decide(metastore.CancelMove(s.At))
		s.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.Offer(s.At, 0), private.ErrElsewhere)
			require.ErrorIs(t, e.StopServing(s.At, 0), private.ErrElsewhere)
			require.ErrorIs(t, s.Commit(s.At.Epoch), private.ErrElsewhere)
			require.NoError(t, s.Commit(0))
			_, _, err := e.Manifest(s.At)
			require.ErrorIs(t, err, private.ErrElsewhere)
		})
		s.Machine.PowerLoss()
		s.Up()
		s.MustConsume("t")
	})
}

// MOV-04, MOV-05: a seal waits for commits, and for leases until its grace ends. The manifest then
// has everything that was confirmed.
func TestSealDrainsAPartition(t *testing.T) {
	const grace = 2 * time.Second
	for _, acked := range []bool{true, false} {
		enginetest.RunMove(t, acked, func(s *enginetest.MoveSource) {
			d, start := s.MustConsume("t"), s.World.Now()
			sealed := s.Start(func(e *engine.Core) { require.NoError(t, e.StopServing(s.At, grace)) })
			s.Sleep(grace / 4)
			if requireHalted(s); acked {
				require.NoError(t, s.Ack(d))
			}
			sealed()
			require.Equal(t, acked, s.Since(start) < grace)
			require.Less(t, s.Since(start), 2*grace)
			s.Call(func(e *engine.Core) {
				m, _, err := e.Manifest(s.At)
				require.NoError(t, err)
				require.True(t, m.Sealed)
				require.Equal(t, acked, m.Committed == 0)
				require.Equal(t, acked, m.Ledger != nil, "only the tracked topic has one")
			})
		})
	}
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.SetSyncTime(100 * time.Millisecond)
		s.Start(func(*engine.Core) { require.NoError(t, s.Commit(0)) })
		s.Sleep(time.Millisecond)
		s.Call(func(e *engine.Core) {
			start := e.Env().Now()
			require.NoError(t, e.StopServing(s.At, 0))
			require.GreaterOrEqual(t, e.Env().Now().Sub(start), 50*time.Millisecond)
			s.Machine.AimFault(sim.FailEIO, sim.OpOpen, enginetest.HasSuffix("p00000"))
			_, _, err := e.Manifest(s.At)
			require.Error(t, err)
			m, _, err := e.Manifest(s.At)
			require.NoError(t, err)
			require.EqualValues(t, 4, m.End)
		})
	})
}

// MOV-07: a partition that is taken away unsealed keeps its last acks for the reingestion. No copy
// arrives in its topic while its directory is still in the way.
func TestDepartedPartitionSavesItsAcks(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) { s.Decide(metastore.Flip(s.At)) }) // it has none
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {                                   // it cannot
		s.MustConsume("t")
		s.Hide("topics/t/p00000")
		s.Decide(metastore.Flip(s.At))
	})
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		inTopic := func() (err error) {
			s.Call(func(e *engine.Core) { err = e.InTopic(s.At, func(vfs.Dir) error { return nil }) })
			return err
		}
		s.Trio.MetaErr = metastore.ErrNoLeader
		s.Machine.CrashProcess()
		s.Up()
		require.ErrorIs(t, inTopic(), engine.ErrNotPlaced, "its metastore may be behind")
		s.Trio.MetaErr = nil
		s.Sleep(time.Second)
		require.NoError(t, inTopic())
		d := s.MustConsume("t")
		s.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Only: func(path string) bool {
			return !strings.Contains(path, "/consumer.")
		}})
		require.NoError(t, s.Ack(d))
		s.Decide(metastore.Flip(s.At))
		require.Equal(t, 1, enginetest.Count[event.PartitionLeft](s.Lab))
		require.ErrorIs(t, inTopic(), engine.ErrNotPlaced)
		s.Call(func(e *engine.Core) {
			require.ErrorIs(t, s.Commit(0), private.ErrElsewhere)
			require.ErrorIs(t, e.StopServing(s.At, 0), private.ErrElsewhere)
		})
		state, _, err := committer.Recover(s.PartitionDir(), identityOf(firstPartition(s.Lab)), 3)
		require.NoError(t, err)
		require.EqualValues(t, 0, state.Committed)
		s.Machine.ClearFaults()
		s.Sleep(2 * topicdir.Retry)
		require.NoError(t, inTopic())
	})
}

// MOV-04: a restarted source keeps even a run that its journal no longer names, because the
// target's manifest may.
func TestRestartedSourceKeepsItsRuns(t *testing.T) {
	enginetest.RunMove(t, true, func(s *enginetest.MoveSource) {
		s.Sleep(time.Second)
		require.NoError(t, s.Ack(s.MustConsume("t")))
		s.Call(func(e *engine.Core) { require.NoError(t, e.Offer(s.At, e.Env().Now().Add(time.Hour))) })
		s.Sleep(time.Second)
		spent := ledger.Run{ID: 7}.Name()
		s.EditPartition(func(dir vfs.Dir) error {
			_, err := dir.Create(spent)
			return err
		})
		for range 2 { // the first start opens the ledger, and the second finds it idle
			s.Machine.CrashProcess()
			s.Up()
			s.Sleep(time.Second)
			require.Contains(t, s.PartitionFiles(), spent)
		}
	})
}

// RTY-03: the ledger of a lost log settles none of the new records, even if they arrive before the
// owner's metastore knows that the topic is tracked.
func TestLedgerIsCutAheadOfTheMetastore(t *testing.T) {
	for _, faults := range []int{0, 1} {
		enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
			stale := s.Trio.Meta
			s.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
			for range 3 {
				require.NoError(t, s.Ack(s.MustConsume("t")))
			}
			s.Sleep(3 * time.Second)
			s.Machine.CrashProcess()
			s.EditPartition(func(dir vfs.Dir) error {
				_ = dir.Remove(segment.BoundsFile) // if it has one
				return dir.Remove(segment.File{}.Name())
			})
			for range faults {
				s.Machine.AimFault(sim.FailEIO, sim.OpAny, enginetest.HasSuffix(enginetest.FirstJournal))
			}
			current := s.Trio.Meta
			s.Trio.Meta, s.StaleMeta = stale, true
			s.Up()
			s.Sleep(time.Second)
			s.Trio.Meta = current
			for committed := 0; committed < 3; s.Sleep(time.Second) {
				s.Call(func(*engine.Core) {
					if s.Commit(0) == nil {
						committed++
					}
				})
			}
			require.False(t, s.Engine.IsTracked("t"))
			s.StaleMeta = false
			s.Sleep(time.Second)
			for offset := range 3 {
				require.EqualValues(t, offset, s.MustConsume("t").Offset)
			}
		})
	}
}

// RTY-10: a node whose membership has lapsed may not know that the destination is gone.
func TestLapsedMemberRedrivesNothing(t *testing.T) {
	enginetest.RunMove(t, true, func(s *enginetest.MoveSource) {
		s.CreateTopic(engine.TopicSpec{Name: "other", Partitions: 1, Tracked: true})
		s.Lapsed = true
		s.Call(func(e *engine.Core) {
			result, err := e.Redrive(engine.RedriveRequest{Topic: "t", To: "other"})
			require.ErrorIs(t, err, partition.ErrUnconfirmedMember)
			require.Zero(t, result.Moved)
		})
	})
}

// No copy arrives in a topic until its directory and its list exist.
func TestCopyWaitsForItsTopicDirectory(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		other := s.Trio.Nodes[slices.IndexFunc(s.Trio.Nodes, func(n *enginetest.Peer) bool { return n != s.Peer })]
		s.Hide(topicdir.ListDir)
		other.CreateTopic(engine.TopicSpec{Name: "u", Partitions: 3})
		s.Sleep(time.Second)
		info, _ := s.Trio.Meta.Topic("u")
		at := metastore.PartitionEpoch{Topic: "u", Incarnation: info.ID}
		s.Call(func(e *engine.Core) { require.ErrorIs(t, e.InTopic(at, nil), engine.ErrNotPlaced) })

		s.Machine.ClearFaults()
		s.Machine.CrashProcess()
		s.Hide("topics/t")
		s.Up()
		s.Sleep(time.Second)
		s.Call(func(e *engine.Core) { require.ErrorIs(t, e.InTopic(s.At, nil), engine.ErrNotPlaced) })
	})
}

// A sealed partition takes no acks, so a lease that expires meanwhile uses up no delivery. A move
// that never got that far is no excuse.
func TestSealCostsNoDelivery(t *testing.T) {
	for _, sealed := range []bool{true, false} {
		enginetest.RunMove(t, true, func(s *enginetest.MoveSource) {
			s.CreateTopic(engine.TopicSpec{Name: "dead", Tracked: true})
			s.AlterTopic("t", engine.TopicPatch{
				Visibility: new(time.Second), MaxDeliveries: new(1), DeadLetterTopic: new("dead"),
			})
			if s.MustConsume("t"); sealed {
				s.Call(func(e *engine.Core) { require.NoError(t, e.StopServing(s.At, 0)) })
			}
			s.Decide(metastore.CancelMove(s.At))
			s.Sleep(3 * time.Second)
			require.Equal(t, sealed, len(s.Drain("t")) == 3)
		})
	}
}

// A purge overtakes a move that waits for the directory, which is then the successor's.
func TestNoCopyArrivesInASuccessor(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		other := s.Trio.Nodes[slices.IndexFunc(s.Trio.Nodes, func(n *enginetest.Peer) bool { return n != s.Peer })]
		s.Machine.SetFaults(sim.FaultPlan{ // so that the old list stays
			MetaEIO: 1e6, NoEffect: true, Op: sim.OpRemove, Only: enginetest.Contains(topicdir.ListDir),
		})
		holdChanges(s.Lab, 3*time.Second)
		s.Call(func(e *engine.Core) { e.WakeReconciler() })
		s.Sleep(time.Second)
		copied := s.Start(func(e *engine.Core) {
			err := e.InTopic(s.At, func(vfs.Dir) error { return nil })
			require.ErrorIs(t, err, engine.ErrNotPlaced)
		})
		s.Sleep(time.Second)
		other.PurgeTopic("t")
		copied()
	})
}
