package move_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/move"
	"narad/cluster/node"
	"narad/cluster/transport/wire"
	"narad/engine/event"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/simcluster"
)

// promote forces a promotion by isolating the source once the target has 4 records. The source then
// stores 3 more, and the first 5 are acked there.
func (s *stage) promote() {
	s.store(4)
	s.settle(s.source, 1)
	s.whenCopied(s.isolate(s.source))
	cut := s.World.Now()
	s.store(3)
	for range 3 {
		require.NoError(s.T, s.ack(s.source, s.take(s.source, 0))) // DEL-15: the copy lacks these acks
	}
	s.settle(s.source, 1)
	s.Sleep(time.Minute)
	require.ErrorIs(s.T, s.propose(metastore.CancelMove(s.place())), metastore.ErrSourceDead) // M7
	s.end()
	require.Equal(s.T, s.target, s.owner())
	require.InDelta(s.T, cluster.DeadAfter+move.PromoteAfter+5*time.Second, s.World.Now().Sub(cut), float64(10*time.Second))
}

// MOV-10, MOV-11, MOV-12, TIM-08, FAIL-25, FAIL-26, FAIL-27, FAIL-28, FAIL-29, M6, M8
func TestSourceReturnsAfterThePromotion(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.promote()
		require.Nil(t, s.take(s.source, time.Second))
		s.store(5)
		s.World.Net().Heal()
		require.Equal(t, 3+2+5, s.drain())
		s.awaitDirs(s.source, "p00000.aside-0")
		s.source.Kill()
		s.source.Start()
		require.Zero(t, s.drain())
		quarantined := work(s.source).Quarantined
		require.Len(t, quarantined, 1)
		require.Equal(t, "topics/t/p00000.aside-0", quarantined[0].Dir)
		require.Greater(t, quarantined[0].Bytes, int64(7*600))
		require.True(t, simcluster.EventsOf[cluster.MoveEnded](s.target)[0].Promoted)
	})
}

// M8: the partition has since moved again, and is moved back to the source as soon
// as the source returns.
func TestSourceReturnsAndBecomesTheTarget(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.promote()
		s.store(5)
		s.moveTo(s.leader)
		s.World.Net().Heal()
		s.Await("a move back", time.Minute, func() bool { return s.propose(metastore.SetTarget(s.place(), s.source.ID)) == nil })
		s.end()
		require.Equal(t, 10, s.drain())
		s.awaitDirs(s.source, "p00000", "p00000.aside-0")
	})
}

// A source that was removed from the cluster while away returns and hands over its records.
func TestRemovedSourceHandsOver(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.Add().Start()
		s.promote()
		s.source.Kill()
		require.NoError(t, s.Leader().Try(func(n *node.Node) error { _, err := n.Forget(s.source.ID); return err }))
		s.World.Net().Heal()
		s.source.Start()
		var status cluster.Status
		for status.Version < s.Quorum.State().Sequence() { // until it learns of its removal
			s.Sleep(time.Millisecond)
			s.source.Do(func(n *node.Node) { status = n.Status() })
		}
		require.True(t, status.Work.Owes)
		require.Equal(t, 5, s.drain())
		require.False(t, work(s.source).Owes)
	})
}

// M9: the returning source loses power at each file operation in turn.
func TestSourceDiesWhileItReturns(t *testing.T) {
	for step, hit := 1, true; hit; step += stride(4) {
		run(t, 1, func(s *stage) {
			s.promote()
			injected := s.atStep(step, s.source, sim.PowerFailure, nil)
			s.World.Net().Heal()
			s.Sleep(15 * time.Second)
			if hit = injected(); hit {
				s.source.Start()
			}
			s.drain()
			s.awaitDirs(s.source, "p00000.aside-0")
		})
	}
}

// Each attempt to reingest gets one read further before it fails. No message is lost or repeated.
func TestSourceReturnsWithReadErrors(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(4)
		s.whenCopied(s.isolate(s.source))
		s.store(12)
		for range 5 { // the copy lacks these acks, and has four of the messages
			require.NoError(t, s.ack(s.source, s.take(s.source, 0)))
		}
		s.end()
		reads, failures := 0, 0
		s.source.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000, Op: sim.OpRead, Only: func(path string) bool {
			if !strings.Contains(path, ".old-") {
				return false
			}
			if reads++; reads <= failures {
				return false
			}
			reads, failures = 0, failures+1
			return true
		}})
		s.World.Net().Heal()
		s.Await("the quarantine", time.Hour, func() bool {
			return len(simcluster.EventsOf[move.CopyQuarantined](s.source)) > 0
		})
		require.Greater(t, failures, 3)
		require.Len(t, simcluster.EventsOf[move.Reingesting](s.source), 1)
		require.Equal(t, 4+11, s.drain())
	})
}

func TestLargeTailIsReingestedInBatches(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(1)
		s.whenCopied(s.isolate(s.source))
		for range 5 {
			s.source.Produce("t", 0, strings.Repeat("x", 1<<20))
		}
		s.end()
		s.World.Net().Heal()
		s.awaitDirs(s.source, "p00000.aside-0")
		require.Len(t, simcluster.EventsOf[move.Reingesting](s.source), 2)
	})
}

// While the source is dead, even a damaged copy may be all that is left.
func TestDamagedCopyOfADeadSourceIsKept(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(10)
		s.whenCopied(s.source.Machine.CrashProcess)
		s.Sleep(cluster.DeadAfter + 10*time.Second)
		d := s.target.Machine.Disk()
		_, dir, _ := d.Lookup(d.Root(), "data/topics/t/"+dirs(s.target)[0])
		require.NoError(t, d.Remove(dir, "00000000000000000000.log"))
		s.Sleep(time.Minute)
		_, _, err := d.Lookup(dir, "00000000000000000007.log")
		require.NoError(t, err)
	})
}

// Without its progress and cursors, a source repeats messages rather than keep them back.
func TestSourceReturnsWithDamagedProgress(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.promote()
		s.source.Kill()
		dir, err := disk.FS(s.source.Machine.Disk()).OpenRoot("data/topics/t/p00000", false)
		require.NoError(t, err)
		require.NoError(t, vfs.ReplaceFile(dir, topicdir.ProgressName, []byte("garbage")))
		require.NoError(t, vfs.ReplaceFile(dir, topicdir.CursorsName, []byte("garbage")))
		s.World.Net().Heal()
		s.source.Start()
		s.drain()
		s.awaitDirs(s.source, "p00000.aside-0")
	})
}

// M2: a source that returns in time keeps the partition.
func TestSourceReturnsBeforeThePromotion(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(4)
		first := s.place()
		s.whenCopied(s.isolate(s.source))
		s.Sleep(move.PromoteAfter)
		require.Nil(t, s.take(s.source, 0))
		s.target.Machine.Pause(20 * time.Second)
		s.World.Net().Heal()
		s.end()
		require.ErrorIs(t, s.propose(metastore.Promote(first, 4)), metastore.ErrAssignmentChanged)
		require.Equal(t, s.source, s.owner())
		require.Equal(t, 4, s.drain())
	})
}

// a single clock running at double speed does not bring the promotion forward.
func TestPromotionNeedsBothClocks(t *testing.T) {
	for fast := range 2 {
		run(t, 1, func(s *stage) {
			s.store(1)
			s.whenCopied(s.source.Machine.CrashProcess)
			s.Await("the dead mark", time.Minute, func() bool { m, _ := s.Quorum.State().Member(s.source.ID); return m.Dead })
			[]*member{s.target, s.leader}[fast].Machine.SetRate(1_000_000)
			s.Sleep(20 * time.Second)
			require.Empty(t, work(s.target).Moves[0].Blocked)
			require.Greater(t, s.end(), move.PromoteAfter-21*time.Second)
		})
	}
}

// M7, MOV-11: the source dies in a later round. The target has more acks than records.
func TestPromotedCopyHasNoAcksAboveItsEnd(t *testing.T) {
	runAt(t, 1, 4000, func(s *stage) {
		s.store(1)
		s.whenCopied(s.target.Machine.CrashProcess)
		s.store(30)
		s.settle(s.source, 31)
		s.target.Start()
		s.Sleep(3 * time.Second)
		s.source.Kill()
		s.end()
		require.Less(t, s.Quorum.State().Common(metastore.PartitionEpoch{Topic: "t"}), int64(31))
		s.store(3)
		require.Equal(t, 3, s.drain())
		require.Empty(t, simcluster.EventsOf[event.FrontierClamped](s.target), "the engine had to repair it")
	})
}

// Bytes that the manifest does not list may be readable and yet never reach the disk (vfs D4).
func TestPromotedCopyHasNoUnsyncedTail(t *testing.T) {
	for _, failing := range []sim.Op{sim.OpResize, sim.OpOpen} {
		run(t, 1, func(s *stage) {
			s.store(1)
			target := s.target.Machine
			s.whenCopied(target.CrashProcess)
			s.store(2)
			extended := false
			once(s.target, sim.OpWrite, segment.File{}.Name(), func() { extended = true })
			target.AimCrash(sim.ProcessCrash, sim.OpSync, func(path string) bool {
				return extended && strings.HasSuffix(path, segment.File{}.Name())
			})
			s.target.Start()
			s.Await("the crash", time.Minute, func() bool { return !target.Process().Alive() })
			s.source.Kill()
			failCalls(s.target, failing, `incoming-1/.*\.log$`) // so the tail cannot be cut off yet
			s.target.Start()
			s.Sleep(long)
			s.target.Machine.ClearFaults()
			s.end()
			require.EqualValues(t, 1, s.Quorum.State().Common(metastore.PartitionEpoch{Topic: "t"}))
		})
	}
}

// A file that the manifest does not list may hold anything. It must not hide the listed records.
func TestUnlistedFileDoesNotSpoilALeftover(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(3)
		s.whenCopied(s.target.Machine.CrashProcess)
		dir, err := disk.FS(s.target.Machine.Disk()).OpenRoot("data/topics/t/p00000.incoming-1", false)
		require.NoError(t, err)
		require.NoError(t, vfs.ReplaceFile(dir, segment.File{Base: 2}.Name(), []byte("torn")))
		failCalls(s.target, sim.OpRead, topicdir.ManifestName) // until the move has ended
		s.target.Start()
		s.source.Kill()
		s.source.Machine.Wipe()
		s.source.Start()
		s.end()
		s.Sleep(time.Second)
		s.target.Machine.ClearFaults()
		require.Equal(t, 3, s.drain())
	})
}

// M8: the metastore has never reached the copy's epoch, so it cannot vouch for any of its records.
func TestCopyFromAnUnknownEpochIsReingested(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(3)
		s.whenCopied(s.target.Machine.CrashProcess)
		require.NoError(t, s.propose(metastore.CancelMove(s.place())))
		dir, err := disk.FS(s.target.Machine.Disk()).OpenRoot("data/topics/t", false)
		require.NoError(t, err)
		require.NoError(t, dir.Rename("p00000.incoming-1", "p00000.incoming-9"))
		s.target.Start()
		s.awaitDirs(s.target, "p00000.aside-9")
		require.Equal(t, 3+3, s.drain())
	})
}

// M7, M8: a partial copy is not promoted. When the source returns with an empty
// disk, the messages in that copy are recovered.
func TestPartialCopyIsNotPromoted(t *testing.T) {
	runAt(t, 1, 4000, func(s *stage) {
		s.store(30)
		s.settle(s.source, 2)
		s.begin(s.target)
		s.Sleep(3 * time.Second)
		s.source.Kill()
		s.Sleep(2 * move.PromoteAfter)
		require.Equal(t, s.source, s.owner())
		require.Equal(t, "source_dead_copy_behind", work(s.target).Moves[0].Blocked)
		failCalls(s.target, sim.OpRead, topicdir.ManifestName) // which must not pass for an empty one
		s.source.Machine.Wipe()
		s.source.Start()
		s.Sleep(20 * time.Second)
		require.True(t, work(s.target).Owes)
		s.target.Machine.ClearFaults()
		s.accepted = s.accepted[:14]
		require.Equal(t, 12, s.drain())
		s.awaitDirs(s.target, "p00000.aside-1")
	})
}

// M9: the new owner loses its volume before confirming that it has the partition.
func TestNewOwnerLosesItsVolume(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(9)
		s.settle(s.source, 2)
		s.Sleep(time.Second)
		s.target.Machine.ArmCrashAt(sim.PowerFailure, "engine: partitions closed, directories not arranged", 1)
		s.moveTo(s.target)
		s.Sleep(20 * time.Second)
		s.target.Machine.Wipe()
		s.target.Start()
		require.Equal(t, 7, s.drain())
	})
}

// AVL-16: the source returns with a snapshot of its volume that predates the move.
func TestRestoredSourceServesNothing(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(3)
		snapshot := s.source.Machine.Disk().Durable()
		s.moveTo(s.target)
		s.settle(s.target, 2)
		s.source.Kill()
		s.source.Machine.ReplaceDisk(snapshot)
		s.source.Start()
		s.settle(s.source, 1)
		s.awaitDirs(s.source)
		require.Zero(t, s.drain())
	})
}

// M9: the new owner's log is replaced by a longer one before the source has removed its copy.
func TestLongerLogIsNoProof(t *testing.T) { ownerLosesItsLog(t, 5) }

// The same messages were produced again, so only their times differ.
func TestEqualPayloadIsNoProof(t *testing.T) { ownerLosesItsLog(t, 3) }

// An owner without the copy's last offset has no record to compare.
func TestShorterLogIsNoProof(t *testing.T) { ownerLosesItsLog(t, 1) }

// The owner's record has the same offset and time, but another payload.
func TestEqualTimeIsNoProof(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(3)
		intercept(s.target, wire.OpReplay, func(m wire.Message) error {
			m.(*wire.Deliveries).Items[0].Payload = []byte("other")
			return nil
		})
		s.moveTo(s.target)
		s.awaitDirs(s.source, "p00000.aside-0")
	})
}

// ownerLosesItsLog empties a partition just after its move, and stores new records in it.
func ownerLosesItsLog(t *testing.T, records int) {
	run(t, 1, func(s *stage) {
		s.store(3)
		s.whenSealed(s.isolate(s.source))
		s.end()
		s.Sleep(time.Second)
		s.target.Kill()
		dir, err := disk.FS(s.target.Machine.Disk()).OpenRoot("data/topics/t", false)
		require.NoError(t, err)
		require.NoError(t, vfs.RemoveAll(dir, "p00000"))
		require.NoError(t, dir.Mkdir("p00000"))
		s.target.Start()
		s.target.AwaitReady()
		s.made = 0 // the payloads repeat
		s.store(records)
		s.World.Net().Heal()
		require.Equal(t, 3+records, s.drain())
		s.awaitDirs(s.source, "p00000.aside-0")
	})
}

// A bit flips in each file of the source in turn while it is away. That costs at most the message
// that it hits, of which the operator is told, and does not keep the copy from being disposed of.
func TestSourceReturnsWithAFlippedBit(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for _, promoted := range []bool{true, false} {
		for place, more := 0, true; more; place++ {
			run(t, 1, func(s *stage) {
				s.store(8)
				s.settle(s.source, 1)
				if promoted {
					s.whenCopied(s.isolate(s.source))
					s.store(9)
				} else {
					s.whenSealed(s.isolate(s.source))
				}
				s.end()
				s.source.Kill()
				if more = flipBit(s.source, place); !more {
					return
				}
				s.World.Net().Heal()
				s.source.Start()
				s.Sleep(20 * time.Second)
				for d := s.take(s.target, time.Second); d != nil; d = s.take(s.target, time.Second) {
					require.NoError(t, s.ack(s.target, d))
				}

				require.False(t, work(s.source).Owes)
				require.Subset(t, []string{"p00000.aside-0"}, dirs(s.source))
				if len(s.missing()) > 0 {
					require.True(t, promoted)
					require.Len(t, s.missing(), 1)
					require.Error(t, simcluster.EventsOf[move.CopyQuarantined](s.source)[0].Damage)
				}
			})
		}
	}
}

// flipBit damages the partition on a stopped member. Places count the first and the last byte of
// each file, and flipBit reports false if there are not that many.
func flipBit(m *member, place int) bool {
	d := m.Machine.Disk()
	_, dir, _ := d.Lookup(d.Root(), "data/topics/t/p00000")
	files, _ := d.List(dir)
	if place/2 >= len(files) {
		return false
	}
	file := files[place/2]
	_, f, _ := d.Lookup(dir, file.Name)
	d.FlipBit(f, 8*(file.Size-1)*int64(place%2))
	return true
}
