package partition_test

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

// RCL-02: the log no longer has the segment, and neither traffic nor retention comes back to it.
func TestFailedReclaimIsCompleted(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		l.Produce("t", "a")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		first := l.SegmentNames(l.PartitionDir())[0]
		l.Machine.SetFaults(sim.FaultPlan{NoEffect: true})
		for range 2 {
			l.Machine.AimFault(sim.FailEIO, sim.OpRemove, enginetest.Contains("p00000/"+first))
		}
		l.Sleep(10 * time.Second)
		require.Equal(t, 1, enginetest.Count[event.ReclaimFailed](l))
		require.Zero(t, enginetest.Count[event.Reclaimed](l))
		require.Contains(t, l.PartitionFiles(), first)

		l.Sleep(2*partition.ReclaimBackoff + 2*partition.SweepInterval)
		require.NotContains(t, l.PartitionFiles(), first)
	})
}

// RCL-03: nor are its files removed while a move may be copying them.
func TestFailedReclaimWaitsForAMove(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		l.Produce("t", "a")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		first := l.SegmentNames(l.PartitionDir())[0]
		l.Machine.SetFaults(sim.FaultPlan{NoEffect: true})
		l.Machine.AimFault(sim.FailEIO, sim.OpRemove, enginetest.Contains("p00000/"+first))
		l.Sleep(10 * time.Second)
		firstPartition(l).SetPermitInner(env.Forever - 1)
		l.Sleep(2 * partition.ReclaimBackoff)
		require.Contains(t, l.PartitionFiles(), first)
		firstPartition(l).SetPermitInner(env.Forever)
		l.Sleep(2 * partition.SweepInterval)
		require.NotContains(t, l.PartitionFiles(), first)
	})
}

// RCL-06: a large segment is sealed once consumers are within it, without waiting for a lull. That
// neither opens a closed partition nor keeps one from going idle.
func TestLargeSegmentIsSealedEarly(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := engine.Options{IdleAfter: 10 * time.Second}
		require.NoError(t, l.Boot(o))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		for range partition.SealBytes / enginetest.MiB {
			l.ProduceBatch(engine.Message{Payload: make([]byte, enginetest.MiB)})
		}
		expect := func(after time.Duration, segments int, open bool) {
			t.Helper()
			l.Sleep(after)
			v := firstPartition(l).View()
			require.Equal(t, []any{segments, open}, []any{v.Segments, v.Open})
		}
		expect(partition.SealAfter/2, 1, true)
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Close()
		require.NoError(t, l.Boot(o))
		expect(partition.SealAfter/2, 1, false)
		require.NoError(t, l.Ack(l.MustConsume("t")))
		expect(partition.SealAfter/2, 2, true)
		expect(time.Minute, 2, false)
	})
}

// RCL-02, RCL-06: under a trickle the log rolls once a minute, and only once while it is pinned.
func TestTrickleRollsSeldom(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		trickle := func(d time.Duration) {
			for start := l.World.Now(); l.Since(start) < d; l.Sleep(partition.SealAfter / 2) {
				l.Produce("t", "a")
				require.NoError(t, l.Ack(l.MustConsume("t")))
			}
		}
		trickle(partition.SealEvery * 3 / 2)
		require.Equal(t, 1, enginetest.Count[event.Reclaimed](l))
		l.CreateTopic(engine.TopicSpec{Name: "child", Partitions: 1})
		l.Attach("t", "child", 0)
		trickle(3 * partition.SealEvery)
		require.Equal(t, 2, firstPartition(l).View().Segments)
	})
}

// RCL-02: a segment that cannot be read may hold an original that a repeat needs.
func TestUnreadableSegmentIsNotReclaimed(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{SegmentBytes: 4 << 10, CacheBytes: 1}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, DeleteAcked: true})
		var ds []*engine.Delivery
		for _, id := range []string{"a", "b", "c"} {
			l.ProduceBatch(withID(id, strings.Repeat("x", 5<<10)))
			ds = append(ds, l.MustConsume("t"))
		}
		l.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Only: enginetest.HasSuffix("00.log")})
		for _, d := range ds {
			require.NoError(t, l.Ack(d))
		}
		l.Sleep(5 * time.Second)
		require.Equal(t, 2, enginetest.Count[event.ReclaimFailed](l), "its removal and its compaction")
		l.Machine.ClearFaults()
		l.ProduceBatch(withID("a", "repeat"))
		require.Empty(t, delivered(l))
	})
}

// RCL-03: the survey has the last word on a partition that a round has chosen.
func TestTopicChangesDuringAReclaim(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0)) // as if DeleteAcked had just been turned off
		l.Produce("t", "a")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		p := firstPartition(l)
		rc := partition.NewReclaimer(l.Engine.Shared())
		var settled int64
		for settled == 0 {
			l.Sleep(partition.SweepInterval)
			l.Call(func(*engine.Core) { settled, _, _ = rc.PrepareReclaim(p) })
		}
		finishRound := func(e *engine.Core) {
			s, _ := e.Shared().Survey()
			_, err := rc.Reclaim(p, s, settled)
			require.NoError(t, err)
			require.Zero(t, enginetest.Count[event.Reclaimed](l))
		}
		l.Call(finishRound)
		l.PurgeTopic("t")
		l.AlterTopic("t", engine.TopicPatch{DeleteAcked: new(true)})
		l.Call(finishRound)
		l.Call(func(*engine.Core) { rc.NoteReclaim(p, private.DiskPin{}, syscall.EIO) })
		require.Zero(t, enginetest.Count[event.ReclaimFailed](l), "its files are gone anyway")
	})
}

// RCL-05: a flush waits for all that each sender had when its stage began. A repeat may be in any
// partition of the parent, even one that no node has reported on.
func TestFlushWaitsForEverySender(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "parent", Partitions: 1})
		l.CreateTopic(enginetest.PlainSpec(0))
		link := l.Attach("parent", "t", 0)
		parent, _ := l.Engine.Metastore().Get("parent")
		l.ProduceInto(0, []byte("a"))
		r := partition.NewReclaimState(firstPartition(l).Log())
		r.NoteLimits(l.Engine.Metastore().State(), "t")
		f := partition.NewFlush(partition.FlushWALs)
		r.SetFlush(f)
		advance := func(floor, end uint64, fed bool, settled int64) partition.FlushStage {
			s := routing.Sender{Source: 1, Floor: floor, End: end}
			reports := []routing.Senders{{WAL: s}, {WAL: routing.Sender{Source: 2}}}
			if fed {
				reports[0].Feeds = []routing.Feed{{Sender: s, Link: link.Epoch, Parent: parent.ID}}
			}
			r.AdvanceFlush("t", partition.NewSurvey(l.Engine.Metastore().State(), reports), settled)
			return f.Stage()
		}
		require.Equal(t, partition.FlushWALs, advance(4, 5, true, 0))
		require.Equal(t, partition.FlushParent, advance(5, 9, true, 0))
		require.Equal(t, partition.FlushParent, advance(9, 9, false, 0))
		require.Equal(t, partition.FlushParent, advance(8, 9, true, 0))
		require.Equal(t, partition.FlushLog, advance(9, 12, true, 0))
		setDedup(l, time.Minute, 500_000)
		advance(12, 12, true, 0)
		require.NotNil(t, r.Flush(), "a repeat in the log has not been examined")
		advance(12, 12, true, 1)
		require.Nil(t, r.Flush())
		require.EqualValues(t, 500_000, r.Records())
	})
}

// requireKept waits for the reclaimer, and checks where it has stopped and why.
func requireKept(l *enginetest.Lab, oldest int64, by private.PinCause) private.PartitionView {
	l.T.Helper()
	l.Sleep(partition.SealAfter + partition.ReclaimBackoff)
	v := firstPartition(l).View()
	require.Equal(l.T, []any{oldest, by}, []any{v.Oldest, v.Pin.By})
	require.Equal(l.T, by != "", v.PinnedBytes != 0)
	return v
}

// RCL-01, RCL-03, RCL-04, RCL-06, RCL-07: each of three messages has a segment of its own.
func TestReclaimStopsAtWhatIsNeeded(t *testing.T) {
	ack := func(l *enginetest.Lab, ds ...*engine.Delivery) {
		for _, d := range ds {
			require.NoError(t, l.Ack(d))
		}
	}
	failSyncs := func(l *enginetest.Lab, path string) {
		l.Machine.SetFaults(sim.FaultPlan{SyncEIO: 1e6, Only: enginetest.Contains(path)})
	}
	for name, script := range map[string]func(l *enginetest.Lab, produce func() []*engine.Delivery){
		"consumer": func(l *enginetest.Lab, produce func() []*engine.Delivery) {
			ds := produce()
			requireKept(l, 0, "")
			ack(l, ds[0], ds[2])
			v := requireKept(l, 1, private.PinUnacked)
			require.Less(t, v.PinnedBytes, int64(100), "a tombstone")
			ack(l, ds[1])
		},
		"delay": func(l *enginetest.Lab, produce func() []*engine.Delivery) {
			l.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
			ds := produce()
			l.Apply(ds[0], private.Action{Op: private.OpNackAfter, For: 20 * time.Second})
			ack(l, ds[1:]...)
			v := requireKept(l, 0, private.PinUnacked)
			require.Less(t, v.PinnedBytes, int64(200), "two tombstones")
			l.Sleep(10 * time.Second)
			ack(l, l.MustConsume("t"))
		},
		"unsynced acks": func(l *enginetest.Lab, produce func() []*engine.Delivery) {
			ds := produce()
			ack(l, ds[0])
			requireKept(l, 1, "")
			failSyncs(l, "consumer.ahead")
			ack(l, ds[1:]...)
			requireKept(l, 1, private.PinPending)
		},
		"WAL": func(l *enginetest.Lab, produce func() []*engine.Delivery) {
			failSyncs(l, "checkpoint")
			ack(l, produce()...)
			requireKept(l, 0, private.PinIngress)
		},
		"child": func(l *enginetest.Lab, produce func() []*engine.Delivery) {
			l.CreateTopic(engine.TopicSpec{Name: "child", Partitions: 1})
			link := l.Attach("t", "child", 0)
			ack(l, produce()...)
			for _, next := range []int64{0, 1, 3} {
				l.Call(func(e *engine.Core) {
					at := dispatch.Address{Topic: "t", Incarnation: firstPartition(l).Address().Incarnation}
					cursors := []topicdir.Cursor{{Child: "child", Epoch: link.Epoch, Next: next}}
					file := topicdir.Cursors{Incarnation: at.Incarnation, Cursors: cursors}
					require.NoError(t, e.SaveCursors(at, 0, file, []uint32{0}))
				})
				if next < 3 {
					requireKept(l, next, private.PinChild)
				}
			}
		},
		"move": func(l *enginetest.Lab, produce func() []*engine.Delivery) {
			ds := produce()
			enter := func(phase event.Phase) {
				p := firstPartition(l)
				p.Queue().Mu().Lock()
				defer p.Queue().Mu().Unlock()
				p.Enter(phase)
			}
			before := firstPartition(l).Phase()
			enter(event.Frozen)
			ack(l, ds...)
			requireKept(l, 0, private.PinMove)
			enter(before)
		},
		"setting": func(l *enginetest.Lab, produce func() []*engine.Delivery) {
			l.CreateTopic(engine.TopicSpec{Name: "other", Partitions: 1, DeleteAcked: true})
			l.AlterTopic("t", engine.TopicPatch{DeleteAcked: new(false)})
			ack(l, produce()...)
			requireKept(l, 0, "")
			l.AlterTopic("t", engine.TopicPatch{DeleteAcked: new(true)})
		},
	} {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.T = t
				require.NoError(t, l.Boot(engine.Options{SegmentBytes: 4 << 10}))
				spec := enginetest.PlainSpec(time.Hour)
				spec.DeleteAcked = true
				l.CreateTopic(spec)
				script(l, func() (ds []*engine.Delivery) {
					for range 3 {
						l.ProduceBatch(engine.Message{Payload: make([]byte, 5<<10)})
						ds = append(ds, l.MustConsume("t"))
					}
					return ds
				})
				l.Machine.ClearFaults()
				l.Sleep(partition.ReclaimBackoff)
				requireKept(l, 3, "")
			})
		})
	}
}

// RCL-02: after a restart, the reclaimer gets past a failure of any call on the partition's files.
func TestReclaimOutlastsEveryFailedCall(t *testing.T) {
	for n, struck := 0, true; struck; n += enginetest.CallStride() {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
			l.Produce("t", "a")
			require.Equal(t, "a", delivered(l))
			l.Close()
			l.MustBoot()
			calls := 0
			l.Machine.SetFaults(sim.FaultPlan{
				OpenEIO: 1e6, ReadEIO: 1e6, WriteEIO: 1e6,
				SyncEIO: 1e6, SyncDirFull: 1e6, MetaEIO: 1e6,
				Only: func(path string) bool {
					if !strings.Contains(path, "p00000") {
						return false
					}
					calls++
					return calls == n+1
				},
			})
			l.Sleep(2 * (partition.SealAfter + partition.ReclaimBackoff))
			struck = calls > n
			l.Machine.ClearFaults()
			require.Equal(t, []string{"00000000000000000001.log"}, l.SegmentNames(l.PartitionDir()), n)
			l.Machine.PowerLoss()
			l.MustBoot()
			l.Produce("t", "b")
			require.Equal(t, "b", delivered(l), n)
		})
	}
}

// RCL-02, RCL-05: an original stays until its window has ended, or DedupRecords more are settled.
func TestOriginalStaysWithinItsLimits(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true, DedupWindow: time.Minute})
		send := func(m engine.Message, want string) {
			l.ProduceBatch(m)
			require.Equal(t, want, delivered(l))
		}
		plain := engine.Message{Payload: []byte("plain")}
		send(plain, "plain")
		requireKept(l, 1, "")

		send(withID("a", "a1"), "a1")
		l.Sleep(30 * time.Second)
		requireKept(l, 1, private.PinDedup)
		l.Sleep(30 * time.Second)
		requireKept(l, 2, "")
		require.Equal(t, 2, enginetest.Count[event.Reclaimed](l))

		// The window is raised after it has ended, while an open message holds up the flush.
		send(withID("b", "b1"), "b1")
		l.Sleep(10 * time.Second)
		l.ProduceBatch(plain)
		l.Sleep(2 * time.Minute)
		setDedup(l, time.Hour, 0)
		require.Equal(t, "plain", delivered(l))
		requireKept(l, 2, private.PinDedup)
		send(withID("b", "b2"), "")
	})
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true, DedupRecords: 2})
		for _, m := range []engine.Message{withID("a", "a1"), {Payload: []byte("plain")}} {
			l.ProduceBatch(m)
			delivered(l)
			requireKept(l, 0, private.PinDedup)
		}
		l.Produce("t", "plain")
		delivered(l)
		requireKept(l, 3, "")
	})
}

// RCL-02: a log that is being closed has lost its table of originals, but may still have originals.
func TestClosingLogHidesNoOriginalFromTheReclaimer(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.TrackedSpec)
		l.ProduceBatch(withID("a", "first"))
		require.Equal(t, "first", delivered(l))
		l.Call(func(*engine.Core) {
			p := firstPartition(l)
			p.Queue().Mu().Lock()
			log, _ := p.Detach()
			p.Queue().Mu().Unlock()
			round := partition.NewReclaimState(log) // it has known the log since that was empty
			last, err := round.LastIdempotent(p, segment.Span{End: 1})
			require.NoError(t, err)
			require.True(t, last.Found())
		})
	})
}

// RCL-02, RCL-07: the statistics are true before the reclaimer's first round, and that round may
// find the partition unreadable or busy. It leaves other topics alone.
func TestFirstRoundOfTheReclaimer(t *testing.T) {
	for _, busy := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
			l.CreateTopic(engine.TopicSpec{Name: "kept", Partitions: 1})
			l.Produce("kept", "a")
			l.ProduceInto(0, []byte("a"))
			require.Zero(t, firstPartition(l).View().PinnedBytes)
			require.NoError(t, l.Ack(l.MustConsume("t")))
			require.NoError(t, l.Ack(l.MustConsume("kept")))
			require.Equal(t, private.PinPending, firstPartition(l).View().Pin.By)

			enginetest.Restarts["graceful"](l)
			if busy {
				l.Call(func(*engine.Core) { holdOpenMu(l, 3*partition.SweepInterval) })
			} else {
				l.Machine.AimFault(sim.FailEIO, sim.OpOpen, enginetest.Contains("/t/p00000"))
			}
			l.Sleep(partition.ReclaimBackoff)
			requireKept(l, 1, "")
			require.Equal(t, busy, enginetest.Count[event.ReclaimFailed](l) == 0)
			require.Zero(t, mustTopic(l.Engine, "kept").Partitions()[0].View().Segments)
		})
	}
}
