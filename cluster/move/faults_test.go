package move_test

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/move"
	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/simcluster"
)

// intercept passes the member's successful responses to op through edit, which may fail them.
func intercept(m *member, op wire.Op, edit func(wire.Message) error) {
	m.Do(func(n *node.Node) {
		class, serve := n.Calls().Handler(op)
		n.Calls().Handle(op, class, func(r *rpc.Request) (wire.Message, error) {
			reply, err := serve(r)
			if err == nil {
				err = edit(reply)
			}
			return reply, err
		})
	})
}

// refuse has a member fail a peer's requests for op, until restore is called.
func refuse(m *member, op wire.Op, peer *member) (restore func()) {
	class, serve := m.Node.Calls().Handler(op)
	m.Node.Calls().Handle(op, class, func(r *rpc.Request) (wire.Message, error) {
		if r.Peer == peer.ID {
			return nil, errors.New("injected")
		}
		return serve(r)
	})
	return func() { m.Node.Calls().Handle(op, class, serve) }
}

// failCalls fails all file calls of one kind whose path matches pattern.
func failCalls(m *member, op sim.Op, pattern string) {
	const always = 1_000_000
	m.Machine.SetFaults(sim.FaultPlan{
		ReadEIO: always, OpenEIO: always, WriteEIO: always, MetaEIO: always, NoEffect: true,
		Op: op, Only: regexp.MustCompile(pattern).MatchString,
	})
}

// countCalls counts the file calls of one kind whose path matches pattern, from now on.
func countCalls(m *member, op sim.Op, pattern string) *int {
	count, matches := 0, regexp.MustCompile(pattern).MatchString
	m.Machine.AimCrash(sim.ProcessCrash, op, func(path string) bool {
		if matches(path) {
			count++
		}
		return false
	})
	return &count
}

// lastMove waits for the owner's report of the move that has just ended.
func (s *stage) lastMove() cluster.MoveEnded {
	s.Sleep(time.Second)
	ended := simcluster.EventsOf[cluster.MoveEnded](s.owner())
	return ended[len(ended)-1]
}

// M5, M11: a partition with a ledger and a child moves back and forth. In each move, the next file
// call of the copy fails. That costs an attempt, and no message.
func TestEachFailedCallCostsAnAttempt(t *testing.T) {
	const copied = `\.incoming-\d+/`
	optional := regexp.MustCompile(`(/bounds|/ledger\.end|\.idx)$`) // written on a best-effort basis
	for name, calls := range map[string]struct {
		op       sim.Op
		path     string
		onSource bool
	}{
		"create":       {sim.OpCreate, `\.incoming-`, false},
		"open":         {sim.OpOpen, `\.incoming-\d+$`, false},
		"write":        {sim.OpWrite, copied, false},
		"sync":         {sim.OpSync, copied, false},
		"sync names":   {sim.OpSyncDir, `\.incoming-\d+$`, false},
		"read":         {sim.OpRead, copied + `.*\.(log|run)$`, false},
		"read cursors": {sim.OpRead, `/t/p00000/fanout\.cursors$`, true},
	} {
		t.Run(name, func(t *testing.T) {
			runTracked(t, func(s trackedStage) {
				s.createChild(0)
				s.delay(10, 2*time.Minute)
				s.Sleep(2 * time.Second)
				require.NotEmpty(t, runsOn(s.source))
				s.Quorum.OnCommit = func(before, after *metastore.State) {
					if was, is := before.Placement("t").Of(0), after.Placement("t").Of(0); was.Owner != is.Owner {
						path := fmt.Sprintf("data/topics/t/p00000.incoming-%d/%s", was.Epoch, topicdir.ManifestName)
						assert.Empty(t, s.Member(is.Owner).Machine.Disk().AtRisk(path, 0, -1))
						path = strings.Replace(path, topicdir.ManifestName, topicdir.CursorsName, 1)
						cursors, _ := s.Member(is.Owner).Machine.Disk().DurableFile(path)
						assert.NotEmpty(t, cursors)
					}
				}
				matches := regexp.MustCompile(calls.path).MatchString
				for n, from, to := 1, s.source, s.target; ; n, from, to = n+1, to, from {
					victim, left, path := to, n, ""
					if calls.onSource {
						victim = from
					}
					victim.Machine.AimFault(sim.FailRetryable, calls.op, func(p string) bool {
						if optional.MatchString(p) || !matches(p) || !s.assignment().Moving() {
							return false
						}
						left, path = left-1, p
						return left == 0
					})
					s.moveTo(to)
					victim.Machine.ClearFaults()
					if left > 0 {
						require.Greater(t, n, 1)
						break
					}
					failure := s.lastMove().LastError
					require.Regexp(t, "input/output error|no space left", failure, "call %d, on %s", n, path)
				}
				powerOff(s.owner())
				s.owner().Start()
				s.drainOnTime(time.Minute)
			})
		})
	}
}

// One wrong response from the source costs an attempt, and no message.
func TestTargetChecksItsSource(t *testing.T) {
	chunk := func(m wire.Message) *wire.Chunk { return m.(*wire.Chunk) }
	for want, lie := range map[string]struct {
		op   wire.Op
		edit func(wire.Message)
	}{
		"checksum":     {wire.OpChunk, func(m wire.Message) { chunk(m).Data[100]++ }},
		"sent 0 bytes": {wire.OpChunk, func(m wire.Message) { *chunk(m) = wire.Chunk{} }},
		"sent 9999":    {wire.OpChunk, func(m wire.Message) { chunk(m).Data = make([]byte, 9999) }},
		"has shrunk":   {wire.OpSeal, func(m wire.Message) { m.(*wire.Manifest).Files[0].Size-- }},
		"ends before":  {wire.OpSeal, func(m wire.Message) { m.(*wire.Manifest).End++ }},
		"narad repair": {wire.OpSeal, func(m wire.Message) { m.(*wire.Manifest).Ledger = []byte("x") }},
	} {
		run(t, 1, func(s *stage) {
			s.store(3)
			lied := false
			intercept(s.source, lie.op, func(m wire.Message) error {
				if !lied {
					lied = true
					lie.edit(m)
				}
				return nil
			})
			s.moveTo(s.target)
			require.Contains(t, s.lastMove().LastError, want)
			require.Equal(t, 3, s.drain())
		})
	}
}

// The planner and the operator learn what holds a copy up.
func TestProgressNamesTheFailure(t *testing.T) {
	for _, c := range []struct {
		fail                 func(s *stage)
		phase, failure, text string
	}{
		{func(s *stage) { s.source.Kill() }, "waiting_for_source", cluster.MoveStalled, ""},
		{func(s *stage) { failCalls(s.source, sim.OpRead, `\.log$`) },
			"copying", cluster.SourceFailing, "input/output error"},
		{func(s *stage) { failCalls(s.target, sim.OpWrite, `\.log$`) },
			"copying", cluster.TargetFailing, "input/output error"},
		{func(s *stage) {
			s.target.Machine.SetFaults(sim.FaultPlan{NoSpace: 1_000_000, Op: sim.OpWrite})
		}, "copying", cluster.TargetFull, "no space"},
		{func(s *stage) { s.target.Machine.Disk().SetCapacity(1 << 20) },
			"copying", cluster.TargetFull, "not enough disk space"},
	} {
		runAt(t, 1, 100<<10, func(s *stage) {
			s.source.Produce("t", 0, strings.Repeat("x", 1<<20))
			s.Sleep(time.Second)
			s.begin(s.target)
			s.Sleep(time.Second)
			c.fail(s)
			s.Sleep(3 * time.Second)
			p := work(s.target).Moves[0]
			require.Equal(t, []string{c.phase, c.failure}, []string{p.Phase, p.Failure})
			require.Contains(t, p.LastError, c.text)
			require.Greater(t, p.Failures, 2)

			s.source.Machine.ClearFaults()
			s.target.Machine.ClearFaults()
			s.target.Machine.Disk().SetCapacity(0)
			if s.source.Machine.Process().Alive() {
				s.end()
				require.Zero(t, s.lastMove().Failures)
			}
		})
	}
}

// A session that breaks during a request holds the copy up only until the next attempt.
func TestProgressShowsALostResponse(t *testing.T) {
	runAt(t, 1, 4000, func(s *stage) {
		s.store(20)
		s.beginUntil(sim.OpWrite, ".log", func() {})
		once(s.source, sim.OpRead, ".log", func() { s.World.Net().Break(s.source.ID, s.target.ID) })
		var p cluster.MoveProgress
		s.Await("the failure", time.Second, func() bool { p = work(s.target).Moves[0]; return p.Failures > 0 })
		require.Equal(t, []string{"waiting_for_source", cluster.MoveStalled}, []string{p.Phase, p.Failure})
		s.Sleep(time.Second)
		require.Equal(t, "copying", work(s.target).Moves[0].Phase)
	})
}

// The source reads each chunk twice. An error in the first read must not pass for a bad transfer.
func TestSourceReportsAFailedRead(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(1)
		s.source.Machine.AimFault(sim.FailEIO, sim.OpRead, regexp.MustCompile(`p00000/.*\.log$`).MatchString)
		s.moveTo(s.target)
		require.Contains(t, s.lastMove().LastError, "input/output error")
	})
}

func TestFailedAttemptsLeakNoDescriptor(t *testing.T) {
	run(t, 1, func(s *stage) {
		failCalls(s.target, sim.OpWrite, topicdir.ManifestName)
		s.begin(s.target)
		s.Sleep(2 * time.Second)
		require.Greater(t, work(s.target).Moves[0].Attempts, 2)
		require.Zero(t, s.target.Machine.Disk().Held("p00000.incoming-1"))
	})
}

// M4: the epoch ends while an attempt waits for the topic's directory. The engine may by then have
// installed the copy, and would take a new one of that name for it.
func TestNoCopyIsMadeForAnEndedEpoch(t *testing.T) {
	run(t, 1, func(s *stage) {
		at := s.place()
		wait := s.target.Go(func(n *node.Node) {
			_ = n.Engine.InTopic(at, func(vfs.Dir) error { n.Env().Sleep(2 * time.Second); return nil })
		})
		calls := countCalls(s.target, sim.OpCreate, `\.incoming-`)
		s.begin(s.target)
		s.Sleep(time.Second)
		require.NoError(t, s.propose(metastore.CancelMove(at)))
		wait()
		s.Sleep(time.Second)
		require.Zero(t, *calls)
	})
}

// M2, M6: a source whose permit has expired while it was marked dead does not stay halted for the
// rest of the copy.
func TestHaltedSourceCancelsMove(t *testing.T) {
	runAt(t, 1, 40, func(s *stage) {
		s.store(16)
		s.begin(s.target)
		s.Sleep(time.Second)
		restore := refuse(s.leader, wire.OpHeartbeat, s.source)
		s.Sleep(cluster.DeadAfter + move.Permit + 5*time.Second)
		restore()
		require.Less(t, s.end(), 10*time.Second)
		require.Equal(t, s.source, s.owner())
	})
}

// A restarted source aborts the move, even if its target asks before it has done so.
func TestRestartedSourceGivesNoCopy(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(1)
		s.whenCopied(s.source.Machine.CrashProcess)
		at := wire.Place(s.place())
		s.source.Start()
		s.Await("the abort", move.SealTimeout, func() bool {
			require.Error(t, s.target.Try(func(n *node.Node) error {
				return n.Calls().Call(rpc.Call{Peer: s.source.ID, Op: wire.OpManifest, Body: &at}, new(wire.Manifest))
			}))
			return s.place().Epoch != at.Epoch
		})
	})
}

// M6: a source that has not responded cannot be replaced, so it needs no permit.
func TestUnaskedSourceKeepsServing(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(1)
		failCalls(s.target, sim.OpCreate, `\.incoming-`)
		s.begin(s.target)
		s.Sleep(time.Second)
		s.isolate(s.source)()
		s.Sleep(move.Permit + time.Second)
		require.NotNil(t, s.take(s.source, 0))
	})
}

// The consumers of a sealed partition are waiting, also during a second attempt.
func TestSealedCopyIsNeverThrottled(t *testing.T) {
	runAt(t, 1, 1000, func(s *stage) {
		s.store(4)
		seals := 0
		intercept(s.source, wire.OpSeal, func(wire.Message) error {
			if seals++; seals == 1 {
				return errors.New("injected")
			}
			return nil
		})
		s.beginUntil(sim.OpWrite, ".log", func() {})
		s.store(10)
		s.end()
		require.Less(t, s.lastMove().Frozen, time.Second)
	})
}

// M10: an interrupted copy saves the transfer of the bytes that the source still has.
func TestInterruptedSegmentIsReused(t *testing.T) {
	const size, segment = 40_000, "00000000000000000000.log"
	cancel := func(s *stage) {
		require.NoError(t, s.propose(metastore.CancelMove(s.place())))
		s.begin(s.target)
	}
	for name, interrupt := range map[string]func(s *stage){
		"cancel": cancel,
		"restart and cancel": func(s *stage) {
			s.target.Machine.AimCrash(sim.ProcessCrash, sim.OpCreate, func(path string) bool {
				return strings.HasSuffix(path, segment)
			})
			s.target.Start()
			s.Await("the crash", time.Minute, func() bool { return !s.target.Machine.Process().Alive() })
			cancel(s)
		},
		"restart with a shorter attempt": func(s *stage) {
			s.target.Start()
			s.target.AwaitReady()
			s.Sleep(200 * time.Millisecond)
			s.target.Kill()
		},
		"different bytes": func(s *stage) {
			d := s.target.Machine.Disk()
			_, f, err := d.Lookup(d.Root(), "data/topics/t/"+dirs(s.target)[0]+"/"+segment)
			require.NoError(t, err)
			d.FlipBit(f, 8*25_000)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runAt(t, 1, 2000, func(s *stage) {
				payload := strings.Repeat("x", size)
				s.source.Produce("t", 0, payload)
				s.Sleep(time.Second)
				sent := 0
				intercept(s.source, wire.OpChunk, func(m wire.Message) error {
					sent += len(m.(*wire.Chunk).Data)
					return nil
				})
				s.begin(s.target)
				s.Await("most of the copy", time.Minute, func() bool { return sent > 30_000 })
				require.Len(t, work(s.target).Partial, 1)
				s.target.Kill()
				interrupt(s)
				s.target.Start()
				s.end()
				require.Less(t, sent, size+8000)
				require.Equal(t, payload, string(s.take(s.target, time.Second).Payload))
				s.awaitDirs(s.target, "p00000")
				require.Zero(t, s.target.Machine.Disk().Held("p00000.spare-1"))
			})
		})
	}
}

// Opening a log does not notice that the end of an older segment is missing.
func TestShortenedCopyIsMadeAgain(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(10)
		s.whenCopied(s.target.Machine.CrashProcess)
		d := s.target.Machine.Disk()
		path := "data/topics/t/" + dirs(s.target)[0] + "/00000000000000000000.log"
		info, f, err := d.Lookup(d.Root(), path)
		require.NoError(t, err)
		require.NoError(t, d.Truncate(f, info.Size/2))
		s.target.Start()
		s.end()
		require.Contains(t, s.lastMove().LastError, "missing or too short")
		require.Equal(t, 10, s.drain())
	})
}

func TestCopyWithDamagedManifestIsQuarantined(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(1)
		s.whenCopied(s.target.Machine.CrashProcess)
		d := s.target.Machine.Disk()
		_, f, err := d.Lookup(d.Root(), "data/topics/t/p00000.incoming-1/"+topicdir.ManifestName)
		require.NoError(t, err)
		d.FlipBit(f, 8*20)
		require.NoError(t, s.propose(metastore.CancelMove(s.place())))
		s.target.Start()
		s.awaitDirs(s.target, "p00000.aside-1")
	})
}

// M7: a copy that cannot be read for a while is not promoted as an empty one.
func TestUnreadableCopyIsNotPromoted(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(3)
		s.whenCopied(s.source.Machine.CrashProcess)
		failCalls(s.target, sim.OpOpen, "bounds$")
		s.Sleep(long)
		require.Equal(t, s.source, s.owner())
		s.target.Machine.ClearFaults()
		s.end()
		require.Equal(t, 3, s.drain())
	})
}

// M9: an old copy stays until each step of its removal has succeeded, and repeats nothing.
func TestOldCopyOutlastsErrors(t *testing.T) {
	for _, c := range []struct {
		op         sim.Op // OpAny fails the owner's replays instead
		path, left string
		owes       bool
	}{
		{sim.OpAny, "", "old", false},
		{sim.OpOpen, `\.old-0$`, "old", true},
		{sim.OpOpen, `\.old-0/fanout`, "old", true},
		{sim.OpRename, `\.spare-0$`, "old", false},
		{sim.OpRemove, `\.spare-0/`, "spare", false},
	} {
		t.Run(fmt.Sprint(c.op, c.path), func(t *testing.T) {
			run(t, 1, func(s *stage) {
				s.store(3)
				failing := c.op == sim.OpAny
				intercept(s.target, wire.OpReplay, func(wire.Message) error {
					if failing {
						return errors.New("injected")
					}
					return nil
				})
				s.whenSealed(s.isolate(s.source))
				s.end()
				if !failing {
					failCalls(s.source, c.op, c.path)
				}
				s.World.Net().Heal()
				s.Sleep(10 * time.Second)
				require.Equal(t, []string{"p00000." + c.left + "-0"}, dirs(s.source))
				require.Empty(t, simcluster.EventsOf[move.CopyRemoved](s.source))
				w := work(s.source)
				require.Equal(t, c.owes, w.Owes)
				require.Equal(t, c.owes, w.OwesError != "")

				failing = false
				s.source.Machine.ClearFaults()
				s.awaitDirs(s.source)
				require.Equal(t, 3, s.drain())
				require.Len(t, simcluster.EventsOf[move.CopyRemoved](s.source), 1)
			})
		})
	}
}

// An owner that no longer has the copy's last record has not lost it.
func TestExpiredTailIsNoLoss(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(3)
		intercept(s.target, wire.OpReplay, func(wire.Message) error {
			return wire.Errorf(wire.Gone, "expired")
		})
		s.moveTo(s.target)
		s.awaitDirs(s.source)
		require.Equal(t, 3, s.drain())
	})
}

// M8: a returning source owes its records until its WAL has them. It leaves out the acked ones.
// The copy is then reported until the operator takes it away.
func TestReturningSourceOwesItsRecords(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.leader.Create(engine.TopicSpec{Name: "unmoved", Partitions: 1})
		s.store(1)
		s.settle(s.source, 1)
		s.whenCopied(s.isolate(s.source))
		s.store(4)
		s.take(s.source, 0)
		s.settle(s.source, 2) // above the frontier
		s.end()
		failCalls(s.source, sim.OpWrite, "ingress/produce")
		s.World.Net().Heal()
		var status cluster.Status
		for status.Version < s.Quorum.State().Sequence() {
			s.Sleep(time.Millisecond)
			s.source.Do(func(n *node.Node) { status = n.Status() })
		}
		require.True(t, status.Work.Owes, "even before it has looked at the copy")
		s.Sleep(10 * time.Second)
		require.Equal(t, []string{"p00000.old-0"}, dirs(s.source))
		require.True(t, work(s.source).Owes)
		require.NotEmpty(t, work(s.source).OwesError)

		s.source.Kill()
		s.source.Machine.ClearFaults()
		s.source.Start()
		s.drain()
		require.Len(t, simcluster.EventsOf[move.CopyQuarantined](s.source), 1)
		require.Positive(t, work(s.source).Quarantined[0].ModTime.Unix())

		d := s.source.Machine.Disk()
		require.NoError(t, d.Rename(d.Root(), "data/topics/t/p00000.aside-0", "rescued"))
		s.Sleep(31 * time.Second)
		require.Zero(t, work(s.source))
	})
}

// M3: a source that could not record the move would not halt after a restart, so it gives no copy.
func TestUnrecordedMoveCopiesNothing(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(3)
		s.Sleep(time.Second)
		failCalls(s.source, sim.OpWrite, topicdir.ListDir+"/")
		intercept(s.source, wire.OpManifest, func(wire.Message) error {
			t.Error("the source has described the partition")
			return nil
		})
		s.begin(s.target)
		s.Sleep(5 * time.Second)
		require.Equal(t, s.source, s.owner())
	})
}

// Only retention lifts the throttle. Other failures do not.
func TestFailedChunksKeepTheThrottle(t *testing.T) {
	runAt(t, 1, 1000, func(s *stage) {
		s.store(30)
		failures := 0
		intercept(s.source, wire.OpChunk, func(wire.Message) error {
			if failures++; failures <= 3 {
				return errors.New("injected")
			}
			return nil
		})
		s.begin(s.target)
		s.Await("the failures", time.Minute, func() bool { return failures > 3 })
		require.Greater(t, s.end(), 10*time.Second)
	})
}

// M6: a source that is marked dead stops serving, although it still reaches the metastore.
func TestDeadSourceGetsNoPermit(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(3)
		refuse(s.source, wire.OpSeal, s.target)
		refuse(s.leader, wire.OpHeartbeat, s.source)
		s.whenCopied(func() {})
		s.Sleep(cluster.DeadAfter + move.Permit + 5*time.Second)
		require.Equal(t, s.source, s.owner())
		require.Nil(t, s.take(s.source, 0))
	})
}

// M9: what the owner said in an epoch that has ended since does not release an old copy.
func TestAnswerOfAnEndedEpochIsNoProof(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(3)
		replays := 0
		intercept(s.target, wire.OpReplay, func(wire.Message) error {
			if replays++; replays > 1 {
				return errors.New("injected")
			}
			s.target.Node.Env().Sleep(500 * time.Millisecond)
			return nil
		})
		s.moveTo(s.target)
		s.Await("the replay", time.Minute, func() bool { return replays > 0 })
		s.moveTo(s.leader)
		s.leader.Kill()
		s.Sleep(5 * time.Second)
		require.Equal(t, []string{"p00000.old-0"}, dirs(s.source))
	})
}

// The copy of a cancelled move stays until the task that writes it has ended.
func TestCopyOutlastsItsTask(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(3)
		s.whenSealed(func() { s.target.Node.Env().Sleep(10 * time.Second) })
		require.NoError(t, s.propose(metastore.CancelMove(s.place())))
		s.Sleep(5 * time.Second)
		require.Equal(t, []string{"p00000.incoming-1"}, dirs(s.target))
		s.awaitDirs(s.target)
		require.Equal(t, 3, s.drain())
	})
}

// A flip that has been applied is no failure, whatever its call returned.
func TestFlipWithoutAResponse(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(1)
		s.whenSealed(func() { s.doubtful = true })
		s.end()
		require.Zero(t, s.lastMove().Failures)
	})
}
