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
)

// RCL-02: the log no longer has the segment, and neither traffic nor retention comes back to it.
func TestFailedReclaimIsCompleted(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		l.produce("t", "a")
		require.NoError(t, l.ack(l.mustConsume("t")))
		first := l.logs(l.partitionDir())[0]
		l.m.SetFaults(sim.FaultPlan{NoEffect: true})
		for range 2 {
			l.m.AimFault(sim.FailEIO, sim.OpRemove, contains("p00000/"+first))
		}
		l.sleep(10 * time.Second)
		require.Equal(t, 1, count[event.ReclaimFailed](l))
		require.Zero(t, count[event.Reclaimed](l))
		require.Contains(t, l.partitionFiles(), first)

		l.sleep(2*partition.ReclaimBackoff + 2*partition.SweepInterval)
		require.NotContains(t, l.partitionFiles(), first)
	})
}

// RCL-03: nor are its files removed while a move may be copying them.
func TestFailedReclaimWaitsForAMove(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		l.produce("t", "a")
		require.NoError(t, l.ack(l.mustConsume("t")))
		first := l.logs(l.partitionDir())[0]
		l.m.SetFaults(sim.FaultPlan{NoEffect: true})
		l.m.AimFault(sim.FailEIO, sim.OpRemove, contains("p00000/"+first))
		l.sleep(10 * time.Second)
		l.first().SetPermitInner(env.Forever - 1)
		l.sleep(2 * partition.ReclaimBackoff)
		require.Contains(t, l.partitionFiles(), first)
		l.first().SetPermitInner(env.Forever)
		l.sleep(2 * partition.SweepInterval)
		require.NotContains(t, l.partitionFiles(), first)
	})
}

// RCL-06: a large segment is sealed once consumers are within it, without waiting for a lull. That
// neither opens a closed partition nor keeps one from going idle.
func TestLargeSegmentIsSealedEarly(t *testing.T) {
	inWorld(t, func(l *lab) {
		o := engine.Options{IdleAfter: 10 * time.Second}
		require.NoError(t, l.boot(o))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		for range partition.SealBytes / mib {
			l.send(engine.Message{Payload: make([]byte, mib)})
		}
		expect := func(after time.Duration, segments int, open bool) {
			t.Helper()
			l.sleep(after)
			v := l.first().View()
			require.Equal(t, []any{segments, open}, []any{v.Segments, v.Open})
		}
		expect(partition.SealAfter/2, 1, true)
		require.NoError(t, l.ack(l.mustConsume("t")))
		l.close()
		require.NoError(t, l.boot(o))
		expect(partition.SealAfter/2, 1, false)
		require.NoError(t, l.ack(l.mustConsume("t")))
		expect(partition.SealAfter/2, 2, true)
		expect(time.Minute, 2, false)
	})
}

// RCL-02, RCL-06: under a trickle the log rolls once a minute, and only once while it is pinned.
func TestTrickleRollsSeldom(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		trickle := func(d time.Duration) {
			for start := l.w.Now(); l.since(start) < d; l.sleep(partition.SealAfter / 2) {
				l.produce("t", "a")
				require.NoError(t, l.ack(l.mustConsume("t")))
			}
		}
		trickle(partition.SealEvery * 3 / 2)
		require.Equal(t, 1, count[event.Reclaimed](l))
		l.topic(engine.TopicSpec{Name: "child", Partitions: 1})
		l.attach("t", "child", 0)
		trickle(3 * partition.SealEvery)
		require.Equal(t, 2, l.first().View().Segments)
	})
}

// RCL-02: a segment that cannot be read may hold an original that a repeat needs.
func TestUnreadableSegmentIsNotReclaimed(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{SegmentBytes: 4 << 10, CacheBytes: 1}))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, DeleteAcked: true})
		var ds []*engine.Delivery
		for _, id := range []string{"a", "b", "c"} {
			l.send(withID(id, strings.Repeat("x", 5<<10)))
			ds = append(ds, l.mustConsume("t"))
		}
		l.m.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Only: named("00.log")})
		for _, d := range ds {
			require.NoError(t, l.ack(d))
		}
		l.sleep(5 * time.Second)
		require.Equal(t, 2, count[event.ReclaimFailed](l), "its removal and its compaction")
		l.m.ClearFaults()
		l.send(withID("a", "repeat"))
		require.Empty(t, l.delivered())
	})
}

// RCL-03: the survey has the last word on a partition that a round has chosen.
func TestTopicChangesDuringAReclaim(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0)) // as if DeleteAcked had just been turned off
		l.produce("t", "a")
		require.NoError(t, l.ack(l.mustConsume("t")))
		p := l.first()
		rc := partition.NewReclaimer(sharedOf(l.engine))
		var settled int64
		for settled == 0 {
			l.sleep(partition.SweepInterval)
			l.call(func(*core) { settled, _, _ = rc.PrepareReclaim(p) })
		}
		finishRound := func(e *core) {
			s, _ := sharedOf(e).Survey()
			_, err := rc.Reclaim(p, s, settled)
			require.NoError(t, err)
			require.Zero(t, count[event.Reclaimed](l))
		}
		l.call(finishRound)
		l.purge("t")
		l.alter("t", engine.TopicPatch{DeleteAcked: new(true)})
		l.call(finishRound)
		l.call(func(*core) { rc.NoteReclaim(p, private.DiskPin{}, syscall.EIO) })
		require.Zero(t, count[event.ReclaimFailed](l), "its files are gone anyway")
	})
}

// RCL-05: a flush waits for all that each sender had when its stage began. A repeat may be in any
// partition of the parent, even one that no node has reported on.
func TestFlushWaitsForEverySender(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "parent", Partitions: 1})
		l.topic(one(0))
		link := l.attach("parent", "t", 0)
		parent, _ := l.engine.Metastore().Get("parent")
		l.into(0, []byte("a"))
		r := partition.NewReclaimState(l.first().Log())
		r.NoteLimits(l.engine.Metastore().State(), "t")
		f := partition.NewFlush(partition.FlushWALs)
		r.SetFlush(f)
		advance := func(floor, end uint64, fed bool, settled int64) partition.FlushStage {
			s := routing.Sender{Source: 1, Floor: floor, End: end}
			reports := []routing.Senders{{WAL: s}, {WAL: routing.Sender{Source: 2}}}
			if fed {
				reports[0].Feeds = []routing.Feed{{Sender: s, Link: link.Epoch, Parent: parent.ID}}
			}
			r.AdvanceFlush("t", partition.NewSurvey(l.engine.Metastore().State(), reports), settled)
			return f.Stage()
		}
		require.Equal(t, partition.FlushWALs, advance(4, 5, true, 0))
		require.Equal(t, partition.FlushParent, advance(5, 9, true, 0))
		require.Equal(t, partition.FlushParent, advance(9, 9, false, 0))
		require.Equal(t, partition.FlushParent, advance(8, 9, true, 0))
		require.Equal(t, partition.FlushLog, advance(9, 12, true, 0))
		l.setDedup(time.Minute, 500_000)
		advance(12, 12, true, 0)
		require.NotNil(t, r.Flush(), "a repeat in the log has not been examined")
		advance(12, 12, true, 1)
		require.Nil(t, r.Flush())
		require.EqualValues(t, 500_000, r.Records())
	})
}

// requireKept waits for the reclaimer, and checks where it has stopped and why.
func (l *lab) requireKept(oldest int64, by private.PinCause) private.PartitionView {
	l.t.Helper()
	l.sleep(partition.SealAfter + partition.ReclaimBackoff)
	v := l.first().View()
	require.Equal(l.t, []any{oldest, by}, []any{v.Oldest, v.Pin.By})
	require.Equal(l.t, by != "", v.PinnedBytes != 0)
	return v
}

// RCL-01, RCL-03, RCL-04, RCL-06, RCL-07: each of three messages has a segment of its own.
func TestReclaimStopsAtWhatIsNeeded(t *testing.T) {
	ack := func(l *lab, ds ...*engine.Delivery) {
		for _, d := range ds {
			require.NoError(t, l.ack(d))
		}
	}
	failSyncs := func(l *lab, path string) {
		l.m.SetFaults(sim.FaultPlan{SyncEIO: 1e6, Only: contains(path)})
	}
	for name, script := range map[string]func(l *lab, produce func() []*engine.Delivery){
		"consumer": func(l *lab, produce func() []*engine.Delivery) {
			ds := produce()
			l.requireKept(0, "")
			ack(l, ds[0], ds[2])
			v := l.requireKept(1, private.PinUnacked)
			require.Less(t, v.PinnedBytes, int64(100), "a tombstone")
			ack(l, ds[1])
		},
		"delay": func(l *lab, produce func() []*engine.Delivery) {
			l.alter("t", engine.TopicPatch{Tracked: new(true)})
			ds := produce()
			l.apply(ds[0], private.Action{Op: private.OpNackAfter, For: 20 * time.Second})
			ack(l, ds[1:]...)
			v := l.requireKept(0, private.PinUnacked)
			require.Less(t, v.PinnedBytes, int64(200), "two tombstones")
			l.sleep(10 * time.Second)
			ack(l, l.mustConsume("t"))
		},
		"unsynced acks": func(l *lab, produce func() []*engine.Delivery) {
			ds := produce()
			ack(l, ds[0])
			l.requireKept(1, "")
			failSyncs(l, "consumer.ahead")
			ack(l, ds[1:]...)
			l.requireKept(1, private.PinPending)
		},
		"WAL": func(l *lab, produce func() []*engine.Delivery) {
			failSyncs(l, "checkpoint")
			ack(l, produce()...)
			l.requireKept(0, private.PinIngress)
		},
		"child": func(l *lab, produce func() []*engine.Delivery) {
			l.topic(engine.TopicSpec{Name: "child", Partitions: 1})
			link := l.attach("t", "child", 0)
			ack(l, produce()...)
			for _, next := range []int64{0, 1, 3} {
				l.call(func(e *core) {
					at := dispatch.Address{Topic: "t", Incarnation: l.first().Address().Incarnation}
					cursors := []topicdir.Cursor{{Child: "child", Epoch: link.Epoch, Next: next}}
					file := topicdir.Cursors{Incarnation: at.Incarnation, Cursors: cursors}
					require.NoError(t, e.SaveCursors(at, 0, file, []uint32{0}))
				})
				if next < 3 {
					l.requireKept(next, private.PinChild)
				}
			}
		},
		"move": func(l *lab, produce func() []*engine.Delivery) {
			ds := produce()
			enter := func(phase event.Phase) {
				p := l.first()
				p.Queue().Mu().Lock()
				defer p.Queue().Mu().Unlock()
				p.Enter(phase)
			}
			before := l.first().Phase()
			enter(event.Frozen)
			ack(l, ds...)
			l.requireKept(0, private.PinMove)
			enter(before)
		},
		"setting": func(l *lab, produce func() []*engine.Delivery) {
			l.topic(engine.TopicSpec{Name: "other", Partitions: 1, DeleteAcked: true})
			l.alter("t", engine.TopicPatch{DeleteAcked: new(false)})
			ack(l, produce()...)
			l.requireKept(0, "")
			l.alter("t", engine.TopicPatch{DeleteAcked: new(true)})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(l *lab) {
				l.t = t
				require.NoError(t, l.boot(engine.Options{SegmentBytes: 4 << 10}))
				spec := one(time.Hour)
				spec.DeleteAcked = true
				l.topic(spec)
				script(l, func() (ds []*engine.Delivery) {
					for range 3 {
						l.send(engine.Message{Payload: make([]byte, 5<<10)})
						ds = append(ds, l.mustConsume("t"))
					}
					return ds
				})
				l.m.ClearFaults()
				l.sleep(partition.ReclaimBackoff)
				l.requireKept(3, "")
			})
		})
	}
}

// RCL-02: after a restart, the reclaimer gets past a failure of any call on the partition's files.
func TestReclaimOutlastsEveryFailedCall(t *testing.T) {
	for n, struck := 0, true; struck; n++ {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
			l.produce("t", "a")
			require.Equal(t, "a", l.delivered())
			l.close()
			l.mustBoot()
			calls := 0
			l.m.SetFaults(sim.FaultPlan{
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
			l.sleep(2 * (partition.SealAfter + partition.ReclaimBackoff))
			struck = calls > n
			l.m.ClearFaults()
			require.Equal(t, []string{"00000000000000000001.log"}, l.logs(l.partitionDir()), n)
			l.m.PowerLoss()
			l.mustBoot()
			l.produce("t", "b")
			require.Equal(t, "b", l.delivered(), n)
		})
	}
}

// RCL-02, RCL-05: an original stays until its window has ended, or DedupRecords more are settled.
func TestOriginalStaysWithinItsLimits(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true, DedupWindow: time.Minute})
		send := func(m engine.Message, want string) {
			l.send(m)
			require.Equal(t, want, l.delivered())
		}
		plain := engine.Message{Payload: []byte("plain")}
		send(plain, "plain")
		l.requireKept(1, "")

		send(withID("a", "a1"), "a1")
		l.sleep(30 * time.Second)
		l.requireKept(1, private.PinDedup)
		l.sleep(30 * time.Second)
		l.requireKept(2, "")
		require.Equal(t, 2, count[event.Reclaimed](l))

		// The window is raised after it has ended, while an open message holds up the flush.
		send(withID("b", "b1"), "b1")
		l.sleep(10 * time.Second)
		l.send(plain)
		l.sleep(2 * time.Minute)
		l.setDedup(time.Hour, 0)
		require.Equal(t, "plain", l.delivered())
		l.requireKept(2, private.PinDedup)
		send(withID("b", "b2"), "")
	})
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true, DedupRecords: 2})
		for _, m := range []engine.Message{withID("a", "a1"), {Payload: []byte("plain")}} {
			l.send(m)
			l.delivered()
			l.requireKept(0, private.PinDedup)
		}
		l.produce("t", "plain")
		l.delivered()
		l.requireKept(3, "")
	})
}

// RCL-02: a log that is being closed has lost its table of originals, but may still have originals.
func TestClosingLogHidesNoOriginalFromTheReclaimer(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(oneTracked)
		l.send(withID("a", "first"))
		require.Equal(t, "first", l.delivered())
		l.call(func(*core) {
			p := l.first()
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
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
			l.topic(engine.TopicSpec{Name: "kept", Partitions: 1})
			l.produce("kept", "a")
			l.into(0, []byte("a"))
			require.Zero(t, l.first().View().PinnedBytes)
			require.NoError(t, l.ack(l.mustConsume("t")))
			require.NoError(t, l.ack(l.mustConsume("kept")))
			require.Equal(t, private.PinPending, l.first().View().Pin.By)

			stops["graceful"](l)
			if busy {
				l.call(func(*core) { l.holdOpenMu(3 * partition.SweepInterval) })
			} else {
				l.m.AimFault(sim.FailEIO, sim.OpOpen, contains("/t/p00000"))
			}
			l.sleep(partition.ReclaimBackoff)
			l.requireKept(1, "")
			require.Equal(t, busy, count[event.ReclaimFailed](l) == 0)
			require.Zero(t, mustTopic(l.engine, "kept").Partitions()[0].View().Segments)
		})
	}
}
