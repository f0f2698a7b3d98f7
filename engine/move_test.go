package engine

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/dispatch"
	"narad/internal/ledger"
	"narad/internal/metastore"
	"narad/internal/private"
	"narad/internal/routing"
	"narad/internal/topicdir"
	"narad/segment"
	"narad/sim"
)

// moveSource is the owner of t's only partition, which has three messages and a target.
type moveSource struct {
	*peer
	at metastore.PartitionEpoch
}

func inMove(t *testing.T, tracked bool, scenario func(s *moveSource)) {
	inTrio(t, Options{}, func(c *trio) {
		c.leader.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: tracked})
		c.sleep(200 * time.Millisecond)
		info, _ := c.meta.Topic("t")
		a := c.meta.Placement("t").Of(0)
		i := slices.IndexFunc(c.nodes, func(n *peer) bool { return n.name == a.Owner })
		at := metastore.PartitionEpoch{Topic: "t", Incarnation: info.ID, Epoch: a.Epoch}
		s := &moveSource{c.nodes[i], at}
		for range 3 {
			s.call(func(*core) { require.NoError(t, s.commit(at.Epoch)) })
		}
		s.decide(metastore.SetTarget(at, c.nodes[(i+1)%3].name))
		scenario(s)
	})
}

// decide applies a change to the cluster's metastore, and lets the nodes follow it.
func (s *moveSource) decide(change metastore.Change) {
	var err error
	s.c.meta, err = s.c.meta.Apply(change)
	require.NoError(s.t, err)
	s.sleep(200 * time.Millisecond)
}

func (s *moveSource) commit(epoch uint64) error {
	_, err := s.engine.CommitHere(routing.Commit{
		At: routing.AddressOf(s.at), Epoch: epoch, Records: []segment.Record{{Payload: []byte("m")}},
	})
	return err
}

func (s *moveSource) requireHalted() {
	s.requireNoLease("t")
	s.call(func(e *core) {
		require.True(s.t, e.Halted(s.at))
		require.ErrorIs(s.t, s.commit(0), private.ErrFrozen)
		_, err := s.first().Commit([]segment.Record{{Payload: []byte("m")}})
		require.ErrorIs(s.t, err, dispatch.ErrLater, "the dispatcher must not reroute")
		require.Zero(s.t, s.first().topic.Available())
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
		s.topic(TopicSpec{Name: "other", Partitions: 1}) // any change makes the follower look again
		s.requireHalted()
		s.m.PowerLoss()
		s.up()
		s.requireHalted()

		s.decide(metastore.CancelMove(s.at))
		s.call(func(e *core) {
			require.ErrorIs(t, e.Offer(s.at, 0), private.ErrElsewhere)
			require.ErrorIs(t, e.Seal(s.at, 0), private.ErrElsewhere)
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
			sealed := s.start(func(e *core) { require.NoError(t, e.Seal(s.at, grace)) })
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
			require.NoError(t, e.Seal(s.at, 0))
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
		s.m.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Only: func(path string) bool {
			return !strings.Contains(path, "/consumer.")
		}})
		require.NoError(t, s.ack(s.mustConsume("t")))
		s.decide(metastore.Flip(s.at))
		require.Equal(t, 1, count[event.PartitionLeft](s.lab))
		require.ErrorIs(t, inTopic(), ErrNotPlaced)
		s.call(func(e *core) {
			require.ErrorIs(t, s.commit(0), private.ErrElsewhere)
			require.ErrorIs(t, e.Seal(s.at, 0), private.ErrElsewhere)
		})
		state, _, err := committer.Recover(s.partitionDir(), s.partition().identity(), 3)
		require.NoError(t, err)
		require.EqualValues(t, 0, state.Committed)
		s.m.ClearFaults()
		s.sleep(2 * topicdir.Retry)
		require.NoError(t, inTopic())
	})
}

// Delays run and dead letters are forwarded without a consumer, also on a node that has restarted.
func TestArrivalOpensTheLedger(t *testing.T) {
	inMove(t, true, func(s *moveSource) {
		s.sleep(time.Second)
		s.call(func(*core) { require.NoError(t, s.commit(s.at.Epoch)) })
		s.sleep(time.Second) // a batch after the checkpoint shows that the ledger was in use
		s.m.CrashProcess()
		s.up()
		s.sleep(time.Second)
		require.NotNil(t, s.partition().tracker())
	})
}

// RCL-03: nothing is reclaimed under a planned move, even one that begins during the survey, or
// without every member's answer.
func TestReclaimWaitsForMovesAndMembers(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		s.alter("t", TopicPatch{DeleteAcked: new(true)})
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
			s.topic(TopicSpec{Name: "child", Partitions: 1})
			s.attach("t", "child", 0)
		},
		private.PinPending: func(s *moveSource) {
			s.m.SetFaults(sim.FaultPlan{SyncEIO: 1e6, Only: named("consumer.ahead")})
		},
	} {
		inMove(t, false, func(s *moveSource) {
			s.decide(metastore.CancelMove(s.at))
			s.alter("t", TopicPatch{DeleteAcked: new(true)})
			s.silent = "another"
			for range 3 {
				require.NoError(t, s.ack(s.mustConsume("t")))
			}
			s.sleep(sealAfter - sweepInterval)
			require.Equal(t, private.PinPending, s.first().view().Pin.By, "the segment is active")

			hold(s)
			s.call(func(*core) { require.NoError(t, s.commit(0)) })
			require.NoError(t, s.ack(s.mustConsume("t")))
			require.Equal(t, 2, s.requireKept(0, want).Segments)
		})
	}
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
			require.False(t, s.first().topic.settings.Load().Tracked)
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
			require.ErrorIs(t, err, errUnconfirmedMember)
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
				s.call(func(e *core) { require.NoError(t, e.Seal(s.at, 0)) })
			}
			s.decide(metastore.CancelMove(s.at))
			s.sleep(3 * time.Second)
			require.Equal(t, sealed, len(s.all("t")) == 3)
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
			require.NoError(t, e.Seal(s.at, 10*drainPoll))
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
		_, reported := p.savedCursor(link)
		require.False(t, reported)
	})
}

// A purge overtakes a move that waits for the directory, which is then the successor's.
func TestNoCopyArrivesInASuccessor(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		other := s.c.nodes[slices.IndexFunc(s.c.nodes, func(n *peer) bool { return n != s.peer })]
		s.m.SetFaults(sim.FaultPlan{ // so that the old list stays
			MetaEIO: 1e6, NoEffect: true, Op: sim.OpRemove, Only: contains(topicdir.ListDir),
		})
		s.holdChanges(3 * time.Second)
		s.call(func(e *core) { e.follower.loop.Wake() })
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
