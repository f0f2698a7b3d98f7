package engine

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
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
)

func (s *moveSource) requireHalted() {
	s.requireNoLease("t")
	s.call(func(e *core) {
		require.True(s.t, e.Halted(s.at))
		require.ErrorIs(s.t, s.commit(0), private.ErrFrozen)
		_, err := e.topics["t"].destinations()[0].Commit([]segment.Record{{Payload: []byte("m")}})
		require.ErrorIs(s.t, err, dispatch.ErrLater, "the dispatcher must not reroute")
		require.Zero(s.t, e.topics["t"].Available())
	})
}

// An offered partition stops for the rest of its epoch when its permit expires or its owner
// restarts, because the target may have been promoted.
func TestOfferedPartitionStops(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		s.call(func(e *core) {
			require.NoError(t, e.Offer(s.at, e.env.Now().Add(time.Second)))
			require.NoError(t, s.commit(s.at.Epoch))
			e.env.Sleep(time.Second)
			require.NoError(t, e.Offer(s.at, env.Forever))
		})
		s.topic(TopicSpec{Name: "other", Partitions: 1}) // any change makes the reconciler look again
		s.requireHalted()
		s.m.PowerLoss()
		s.up()
		s.requireHalted()

		s.decide(metastore.CancelMove(s.at))
		s.call(func(e *core) {
			require.ErrorIs(t, e.Offer(s.at, 0), private.ErrElsewhere)
			require.ErrorIs(t, e.StopServing(s.at, 0), private.ErrElsewhere)
			require.ErrorIs(t, s.commit(s.at.Epoch), private.ErrElsewhere)
			require.NoError(t, s.commit(0))
			_, _, err := e.Manifest(s.at)
			require.ErrorIs(t, err, private.ErrElsewhere)
		})
		s.m.PowerLoss()
		s.up()
		s.mustConsume("t")
	})
}

// MOV-04, MOV-05: a seal waits for commits, and for leases until its grace ends. The manifest then
// has everything that was confirmed.
func TestSealDrainsAPartition(t *testing.T) {
	const grace = 2 * time.Second
	for _, acked := range []bool{true, false} {
		inMove(t, acked, func(s *moveSource) {
			d, start := s.mustConsume("t"), s.w.Now()
			sealed := s.start(func(e *core) { require.NoError(t, e.StopServing(s.at, grace)) })
			s.sleep(grace / 4)
			if s.requireHalted(); acked {
				require.NoError(t, s.ack(d))
			}
			sealed()
			require.Equal(t, acked, s.since(start) < grace)
			require.Less(t, s.since(start), 2*grace)
			s.call(func(e *core) {
				m, _, err := e.Manifest(s.at)
				require.NoError(t, err)
				require.True(t, m.Sealed)
				require.Equal(t, acked, m.Committed == 0)
				require.Equal(t, acked, m.Ledger != nil, "only the tracked topic has one")
			})
		})
	}
	inMove(t, false, func(s *moveSource) {
		s.setSyncTime(100 * time.Millisecond)
		s.start(func(*core) { require.NoError(t, s.commit(0)) })
		s.sleep(time.Millisecond)
		s.call(func(e *core) {
			start := e.env.Now()
			require.NoError(t, e.StopServing(s.at, 0))
			require.GreaterOrEqual(t, e.env.Now().Sub(start), 50*time.Millisecond)
			s.m.AimFault(sim.FailEIO, sim.OpOpen, named("p00000"))
			_, _, err := e.Manifest(s.at)
			require.Error(t, err)
			m, _, err := e.Manifest(s.at)
			require.NoError(t, err)
			require.EqualValues(t, 4, m.End)
		})
	})
}

// MOV-07: a partition that is taken away unsealed keeps its last acks for the reingestion. No copy
// arrives in its topic while its directory is still in the way.
func TestDepartedPartitionSavesItsAcks(t *testing.T) {
	inMove(t, false, func(s *moveSource) { s.decide(metastore.Flip(s.at)) }) // it has none
	inMove(t, false, func(s *moveSource) {                                   // it cannot
		s.mustConsume("t")
		s.hide("topics/t/p00000")
		s.decide(metastore.Flip(s.at))
	})
	inMove(t, false, func(s *moveSource) {
		inTopic := func() (err error) {
			s.call(func(e *core) { err = e.InTopic(s.at, func(vfs.Dir) error { return nil }) })
			return err
		}
		s.c.metaErr = metastore.ErrNoLeader
		s.m.CrashProcess()
		s.up()
		require.ErrorIs(t, inTopic(), ErrNotPlaced, "its metastore may be behind")
		s.c.metaErr = nil
		s.sleep(time.Second)
		require.NoError(t, inTopic())
		d := s.mustConsume("t")
		s.m.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Only: func(path string) bool {
			return !strings.Contains(path, "/consumer.")
		}})
		require.NoError(t, s.ack(d))
		s.decide(metastore.Flip(s.at))
		require.Equal(t, 1, count[event.PartitionLeft](s.lab))
		require.ErrorIs(t, inTopic(), ErrNotPlaced)
		s.call(func(e *core) {
			require.ErrorIs(t, s.commit(0), private.ErrElsewhere)
			require.ErrorIs(t, e.StopServing(s.at, 0), private.ErrElsewhere)
		})
		state, _, err := committer.Recover(s.partitionDir(), identityOf(s.partition()), 3)
		require.NoError(t, err)
		require.EqualValues(t, 0, state.Committed)
		s.m.ClearFaults()
		s.sleep(2 * topicdir.Retry)
		require.NoError(t, inTopic())
	})
}

// MOV-04: a restarted source keeps even a run that its journal no longer names, because the
// target's manifest may.
func TestRestartedSourceKeepsItsRuns(t *testing.T) {
	inMove(t, true, func(s *moveSource) {
		s.sleep(time.Second)
		require.NoError(t, s.ack(s.mustConsume("t")))
		s.call(func(e *core) { require.NoError(t, e.Offer(s.at, e.env.Now().Add(time.Hour))) })
		s.sleep(time.Second)
		spent := ledger.Run{ID: 7}.Name()
		s.editPartition(func(dir vfs.Dir) error {
			_, err := dir.Create(spent)
			return err
		})
		for range 2 { // the first start opens the ledger, and the second finds it idle
			s.m.CrashProcess()
			s.up()
			s.sleep(time.Second)
			require.Contains(t, s.partitionFiles(), spent)
		}
	})
}

// RTY-03: the ledger of a lost log settles none of the new records, even if they arrive before the
// owner's metastore knows that the topic is tracked.
func TestLedgerIsCutAheadOfTheMetastore(t *testing.T) {
	for _, faults := range []int{0, 1} {
		inMove(t, false, func(s *moveSource) {
			stale := s.c.meta
			s.alter("t", TopicPatch{Tracked: new(true)})
			for range 3 {
				require.NoError(t, s.ack(s.mustConsume("t")))
			}
			s.sleep(3 * time.Second)
			s.m.CrashProcess()
			s.editPartition(func(dir vfs.Dir) error {
				_ = dir.Remove(segment.BoundsFile) // if it has one
				return dir.Remove(segment.File{}.Name())
			})
			for range faults {
				s.m.AimFault(sim.FailEIO, sim.OpAny, named(firstJournal))
			}
			current := s.c.meta
			s.c.meta, s.staleMeta = stale, true
			s.up()
			s.sleep(time.Second)
			s.c.meta = current
			for committed := 0; committed < 3; s.sleep(time.Second) {
				s.call(func(*core) {
					if s.commit(0) == nil {
						committed++
					}
				})
			}
			require.False(t, s.engine.IsTracked("t"))
			s.staleMeta = false
			s.sleep(time.Second)
			for offset := range 3 {
				require.EqualValues(t, offset, s.mustConsume("t").Offset)
			}
		})
	}
}

// RTY-10: a node whose membership has lapsed may not know that the destination is gone.
func TestLapsedMemberRedrivesNothing(t *testing.T) {
	inMove(t, true, func(s *moveSource) {
		s.topic(TopicSpec{Name: "other", Partitions: 1, Tracked: true})
		s.lapsed = true
		s.call(func(e *core) {
			result, err := e.Redrive(RedriveRequest{Topic: "t", To: "other"})
			require.ErrorIs(t, err, partition.ErrUnconfirmedMember)
			require.Zero(t, result.Moved)
		})
	})
}

// No copy arrives in a topic until its directory and its list exist.
func TestCopyWaitsForItsTopicDirectory(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		other := s.c.nodes[slices.IndexFunc(s.c.nodes, func(n *peer) bool { return n != s.peer })]
		s.hide(topicdir.ListDir)
		other.topic(TopicSpec{Name: "u", Partitions: 3})
		s.sleep(time.Second)
		info, _ := s.c.meta.Topic("u")
		at := metastore.PartitionEpoch{Topic: "u", Incarnation: info.ID}
		s.call(func(e *core) { require.ErrorIs(t, e.InTopic(at, nil), ErrNotPlaced) })

		s.m.ClearFaults()
		s.m.CrashProcess()
		s.hide("topics/t")
		s.up()
		s.sleep(time.Second)
		s.call(func(e *core) { require.ErrorIs(t, e.InTopic(s.at, nil), ErrNotPlaced) })
	})
}

// A sealed partition takes no acks, so a lease that expires meanwhile uses up no delivery. A move
// that never got that far is no excuse.
func TestSealCostsNoDelivery(t *testing.T) {
	for _, sealed := range []bool{true, false} {
		inMove(t, true, func(s *moveSource) {
			s.topic(TopicSpec{Name: "dead", Tracked: true})
			s.alter("t", TopicPatch{
				Visibility: new(time.Second), MaxDeliveries: new(1), DeadLetterTopic: new("dead"),
			})
			if s.mustConsume("t"); sealed {
				s.call(func(e *core) { require.NoError(t, e.StopServing(s.at, 0)) })
			}
			s.decide(metastore.CancelMove(s.at))
			s.sleep(3 * time.Second)
			require.Equal(t, sealed, len(s.all("t")) == 3)
		})
	}
}

// A purge overtakes a move that waits for the directory, which is then the successor's.
func TestNoCopyArrivesInASuccessor(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		other := s.c.nodes[slices.IndexFunc(s.c.nodes, func(n *peer) bool { return n != s.peer })]
		s.m.SetFaults(sim.FaultPlan{ // so that the old list stays
			MetaEIO: 1e6, NoEffect: true, Op: sim.OpRemove, Only: contains(topicdir.ListDir),
		})
		s.holdChanges(3 * time.Second)
		s.call(func(e *core) { e.reconciler.loop.Wake() })
		s.sleep(time.Second)
		copied := s.start(func(e *core) {
			err := e.InTopic(s.at, func(vfs.Dir) error { return nil })
			require.ErrorIs(t, err, ErrNotPlaced)
		})
		s.sleep(time.Second)
		other.purge("t")
		copied()
	})
}
