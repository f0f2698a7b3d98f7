package partition_test

import (
	"fmt"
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
	"narad/inflight"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

// A topic with waiters is not idle, because closing it would wake them needlessly.
func TestWaitersKeepATopicOpen(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{IdleAfter: time.Second}))
		l.CreateTopic(enginetest.PlainSpec(0))
		wait := l.Start(func(e *engine.Core) {
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0), Wait: 20 * time.Second})
			require.ErrorIs(t, err, engine.ErrEmpty)
		})
		l.Sleep(10 * time.Second)
		require.NotNil(t, mustTopic(l.Engine, "t").Partitions()[0].Log())
		require.Zero(t, enginetest.Count[event.LeaseTableDropped](l))
		wait()
		l.Sleep(5 * time.Second)
		require.Nil(t, mustTopic(l.Engine, "t").Partitions()[0].Log())
	})
}

// LOG-17, LOG-19, LOG-20: a consume holding an ended incarnation's closed log can reserve
// an offset in the successor's lease table. It releases the reservation, and the offset is
// delivered immediately with the frontier unchanged.
func TestReservationOnASuccessor(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "old 0", "old 1", "old 2")
		l.MustConsume("t")
		l.Call(func(e *engine.Core) {
			old, _ := e.Shared().Host().Topic("t")
			p := old.Partitions()[0]
			log, err := p.OpenLog()
			require.NoError(t, err)
			_, err = e.PurgeTopic("t")
			require.NoError(t, err)
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("new 0")}))
			now, _ := e.Shared().Host().Topic("t")
			next := now.Partitions()[0]
			fresh, err := next.Open()
			require.NoError(t, err)
			for fresh.HighWatermark() == 0 {
				e.Env().Sleep(time.Millisecond)
			}

			leases := enginetest.Count[event.Leased](l)
			_, err = p.Take(log, new(partition.ScanClock), event.HandoutScan)
			require.ErrorIs(t, err, partition.ErrRetired)
			require.Equal(t, leases+1, enginetest.Count[event.Leased](l), "it did reserve")
			require.Equal(t, 1, enginetest.Count[event.LeaseEnded](l), "and gave it back")
			require.Zero(t, enginetest.Count[event.FrontierJumped](l)+enginetest.Count[event.CorruptSkipped](l)+enginetest.Count[event.JumpLost](l))
			s, err := e.Stats("t")
			require.NoError(t, err)
			require.EqualValues(t, -1, s[0].Committed)
			require.Zero(t, s[0].Leases)

			// Earlier reads from the old log must not affect the successor either.
			p.Jump(3)
			lease, _, _ := func() (inflight.Lease, inflight.Outcome, inflight.Effect) {
				p.Queue().Mu().Lock()
				defer p.Queue().Mu().Unlock()
				return p.Queue().Table().Reserve(e.Env().Now(), 1)
			}()
			p.Skip(lease, &segment.CorruptError{})
			p.Release(lease, event.CauseReadFail)
			s, err = e.Stats("t")
			require.NoError(t, err)
			require.EqualValues(t, -1, s[0].Committed)
		})
		require.Equal(t, "new 0", string(l.MustConsume("t").Payload), "deliverable at once")
	})
}

// INF-39, COM-37: an ack that notifies the committer after its lease table was dropped
// writes nothing.
func TestAckReportedAfterADrop(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "old 0", "old 1")
		old := l.MustConsume("t")
		l.Call(func(e *engine.Core) {
			p := mustTopic(e, "t").Partitions()[0]
			p.Queue().Mu().Lock()
			ok, effect := p.Queue().Table().Ack(e.Env().Now(), old.Offset, old.Handle.Nonce)
			p.Queue().Mu().Unlock()
			require.True(t, ok)
			_, err := e.PurgeTopic("t")
			require.NoError(t, err)
			p.Act(effect)
			_, _, found := e.Shared().ConsumerState(engine.Key{Topic: "t", Partition: 1}, nil)
			require.False(t, found, "a successor may have fewer partitions")
		})
		require.Equal(t, 1, enginetest.Count[event.ReportedLate](l))
		l.PurgeTopic("t") // this incarnation has no lease table
		require.Equal(t, 1, enginetest.Count[event.LeaseTableDropped](l))
		l.Sleep(3 * time.Second)
		for _, v := range l.Events {
			if c, ok := v.(event.Consumer); ok {
				require.NotContains(t, fmt.Sprintf("%T", c.Event), "Window", "%+v", c.Event)
			}
		}
		l.Produce("t", "new 0", "new 1")
		require.Equal(t, []string{"new 0", "new 1"}, l.Drain("t"))
	})
}

// COM-50, COM-51, REC-12, S-20: however the creation of a lease table races with a drop,
// no table seeded from the old directory survives the drop.
func TestLeaseTableCreateRacesDrop(t *testing.T) {
	createdFirst, droppedFirst := 0, 0
	for seed := range uint64(testsize.Pick(5, 50, 600)) {
		enginetest.RunWith(t, enginetest.Config{Seed: seed}, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.Produce("t", "a", "b", "c")
			require.Len(t, l.Drain("t"), 3)
			l.Close()
			l.MustBoot()
			l.Events = nil
			old := mustTopic(l.Engine, "t").Partitions()[0]
			var err error
			purged := l.Start(func(e *engine.Core) {
				_, err := e.PurgeTopic("t")
				require.NoError(t, err)
			})
			l.Sleep(time.Duration(seed) * 40 * time.Microsecond)
			l.Call(func(e *engine.Core) { _, err = old.Open() })
			purged()
			if err == nil {
				createdFirst++
				require.Equal(t, 1, enginetest.Count[event.LeaseTableOpened](l))
				require.Equal(t, 1, enginetest.Count[event.LeaseTableDropped](l))
			} else {
				droppedFirst++
				require.ErrorIs(t, err, partition.ErrRetired)
				require.Equal(t, enginetest.Count[event.LeaseTableOpened](l), enginetest.Count[event.LeaseTableDropped](l))
			}
			require.Nil(t, old.Queue().Table())
			l.Produce("t", "x", "y")
			require.ElementsMatch(t, []string{"x", "y"}, l.Drain("t"))
		})
	}
	if testsize.AtLeast(testsize.Long) {
		require.Positive(t, createdFirst)
		require.Positive(t, droppedFirst)
	}
}

// LOG-22: a scan that finds a message on its first partition opens and stamps only that one.
func TestScanStampsUsedPartitions(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
		l.Call(func(e *engine.Core) {
			for i := range int32(3) {
				require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(i), Payload: []byte("x")}))
			}
		})
		l.Sleep(time.Second)
		l.Close()
		l.MustBoot()
		l.Sleep(time.Second)
		began := l.Process.Env().Now()
		d := l.MustConsume("t")
		for i, p := range mustTopic(l.Engine, "t").Partitions() {
			require.Equal(t, int32(i) == d.Partition, p.Log() != nil)
			require.Equal(t, int32(i) == d.Partition, env.Instant(p.Used().Load()) >= began)
		}
	})
}

// An unused partition is closed only once its files match its memory, and later resumes where it
// left off.
func TestIdlePartitionsClose(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{IdleAfter: 2 * time.Second}))
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		p := func() *partition.Partition { return mustTopic(l.Engine, "t").Partitions()[0] }
		l.Produce("t", "a", "b", "c")
		a, b := l.MustConsume("t"), l.MustConsume("t")
		require.NoError(t, l.Ack(b))
		l.Sleep(40 * time.Second)
		require.NotNil(t, p().Queue().Table(), "there is a lease")
		require.NoError(t, l.Ack(a))
		// consumer.offset catches up within 30 s, and is synced 30 s later.
		l.Sleep(70 * time.Second)
		require.Nil(t, p().Queue().Table())
		require.Nil(t, p().Log())
		l.Machine.PowerLoss()
		require.NoError(t, l.Boot(engine.Options{IdleAfter: 2 * time.Second}))
		require.Equal(t, []string{"c"}, l.Drain("t"))
		l.Sleep(70 * time.Second)
		require.Nil(t, p().Queue().Table())
		l.Produce("t", "d")
		require.Equal(t, []string{"d"}, l.Drain("t"))
		drops := 0
		for _, v := range l.Events {
			if d, ok := v.(event.LeaseTableDropped); ok {
				require.Equal(t, event.DropIdle, d.Why)
				drops++
			}
		}
		require.GreaterOrEqual(t, drops, 2)
	})
}

// Closing an idle partition never loses an ack, even one that the committer has not seen or cannot
// write.
func TestIdlePartitionWithUnwrittenAcks(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{IdleAfter: time.Second}))
		l.CreateTopic(enginetest.PlainSpec(time.Hour))
		l.Produce("t", "a", "b")
		a := l.MustConsume("t")
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, MetaEIO: 1_000_000, Only: enginetest.Contains("consumer.")})
		require.NoError(t, l.Ack(a))
		l.Sleep(time.Minute)
		p := mustTopic(l.Engine, "t").Partitions()[0]
		require.NotNil(t, p.Queue().Table())
		l.Machine.SetFaults(sim.FaultPlan{})
		l.Sleep(time.Minute)
		require.Nil(t, p.Queue().Table())
		require.Equal(t, []string{"b"}, l.Drain("t"))
		// The committer is notified after the lock is released.
		l.Produce("t", "c")
		c := l.MustConsume("t")
		l.Sleep(2 * time.Minute) // until the committer has nothing left to do
		l.Call(func(e *engine.Core) {
			p.Queue().Mu().Lock()
			ok, effect := p.Queue().Table().Ack(e.Env().Now(), c.Offset, c.Handle.Nonce)
			p.Queue().Mu().Unlock()
			require.True(t, ok)
			e.Env().Sleep(50 * time.Second)
			require.NotNil(t, p.Queue().Table())
			p.Act(effect)
		})
		l.Sleep(time.Minute)
		require.Nil(t, p.Queue().Table())
		require.Empty(t, l.Drain("t"))
		// An ack that is written, but not yet durable.
		l.Produce("t", "d", "e")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		d := l.MustConsume("t")
		l.Sleep(2 * time.Minute)
		l.Machine.SetFaults(sim.FaultPlan{SyncEIO: 1_000_000, Only: enginetest.Contains("consumer.")})
		require.NoError(t, l.Ack(d))
		l.Sleep(10 * time.Second)
		require.NotNil(t, p.Queue().Table())
		// A write that fails in a file that is ready.
		l.Machine.ClearFaults()
		l.Produce("t", "f")
		last := l.MustConsume("t")
		l.Sleep(5 * time.Second)
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.Contains("consumer.")})
		require.NoError(t, l.Ack(last))
		l.Sleep(time.Second)
		require.False(t, p.View().Written)
	})
}

// A call that was waiting to open a partition when its topic was purged gets a documented error.
func TestPurgeOvertakesAnOpen(t *testing.T) {
	for want, call := range map[error]func(*engine.Core, *engine.Delivery) error{
		engine.ErrLeaseGone: func(e *engine.Core, d *engine.Delivery) error { return e.Ack("t", d.Handle) },
		engine.ErrMessageGone: func(e *engine.Core, d *engine.Delivery) error {
			return e.ApplyReceipt("t", private.ReceiptAction{Receipt: d.Durable.Receipt})
		},
		engine.ErrTopicChanged: func(e *engine.Core, d *engine.Delivery) error {
			at := dispatch.Address{Topic: "t", Incarnation: d.Durable.Receipt.Incarnation}
			_, err := e.CommitHere(routing.Commit{At: at})
			return err
		},
	} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.DurableSpec)
			l.Produce("t", "job")
			d := l.MustConsume("t")
			require.NoError(t, l.Ack(d))
			l.Close()
			l.MustBoot()
			l.Sleep(time.Second)
			firstPartition(l).SetLeasesRead(0) // as if the start had yet to look for leases
			l.Start(func(e *engine.Core) { holdOpenMu(l, 3*time.Second) })
			l.Sleep(time.Second)
			l.World.Go("purge", func() { l.PurgeTopic("t") })
			l.Sleep(time.Second)
			l.Call(func(e *engine.Core) { require.ErrorIs(t, call(e, d), want) })
			require.Equal(t, 1, enginetest.Count[event.OpenRefused](l))
		})
	}
}

// holdOpenMu keeps the first partition of t from being opened or closed for a while.
func holdOpenMu(l *enginetest.Lab, d time.Duration) {
	openMu := firstPartition(l).Queue().OpenMu()
	openMu.Lock()
	defer openMu.Unlock()
	l.Engine.Env().Sleep(d)
}

// The idle closer looks again under the lock: the partition may have been used since, or replaced
// by a successor that shares its lease table.
func TestIdleCloserLooksAgain(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{IdleAfter: time.Second}))
		l.CreateTopic(enginetest.PlainSpec(0))
		old := firstPartition(l)
		l.PurgeTopic("t")
		l.Sleep(2 * time.Second)
		_, ok := firstPartition(l).ReadStats(nil)
		require.False(t, ok, "Stats looks again too")
		l.RequireEmpty("t", 0)
		l.Call(func(*engine.Core) {
			for _, p := range []*partition.Partition{old, firstPartition(l)} {
				p.CloseIdle()
				require.NotNil(t, p.Queue().Table())
			}
		})
	})
}

// COM-37: during a purge, the name leads to the successor while the lease table is still the old
// one. Its acks must be neither stored for the successor, nor a reason to reclaim its records.
func TestSuccessorHasNoAcksDuringAPurge(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Sleep(5 * time.Second)
		requireAcks := func(want bool) {
			l.Call(func(e *engine.Core) {
				p := firstPartition(l)
				_, _, found := e.Shared().ConsumerState(p.Key(), nil)
				require.Equal(t, want, found)
				require.Equal(t, want, p.View().ConsumerKnown)
				require.Equal(t, want, p.DurablySettled() > 0)
			})
		}
		requireAcks(true)
		l.HoldNextAt("engine: topic retired, directory in place", 2*time.Second)
		purged := l.Start(func(e *engine.Core) {
			_, err := e.PurgeTopic("t")
			require.NoError(t, err)
		})
		l.Sleep(time.Second)
		requireAcks(false)
		purged()
	})
}

// openMu is held across I/O, so an open partition does not wait for it.
func TestOpenPartitionNeedsNoOpenMu(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.RequireEmpty("t", 0)
		l.Start(func(*engine.Core) { holdOpenMu(l, time.Minute) })
		l.Sleep(time.Second)
		start := l.World.Now()
		l.Produce("t", "a")
		l.MustConsume("t")
		l.Stats()
		require.Less(t, l.Since(start), time.Second)
	})
}

// A change to a topic does not make its owner forget what a closed log holds.
func TestClosedLogStaysKnownAcrossAChange(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.Call(func(*engine.Core) { firstPartition(s.Lab).DropLog(firstPartition(s.Lab).Log()) })
		s.AlterTopic("t", engine.TopicPatch{Partitions: new(2)})
		v := firstPartition(s.Lab).View()
		require.False(t, v.Open)
		require.EqualValues(t, 3, v.HighWatermark)
	})
}

// The error for a log that has become shorter names its last segment.
func TestShortLogIsNamed(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.Produce("t", "a")
		l.MustConsume("t")
		l.Close()
		var damage *engine.CorruptError
		require.ErrorAs(t, partition.CheckLogEnd(l.PartitionDir(), "p", 0, 1), &damage)
		require.Equal(t, "p/"+segment.File{}.Name(), damage.File)
		require.Positive(t, damage.Offset)
	})
}

// A run that cannot read a topic's list does not forget where the topic's logs must end.
func TestUnreadableListKeepsTheLogEnds(t *testing.T) {
	check := func(n *enginetest.Peer) {
		for _, n.Trio.MetaErr = range []error{nil, metastore.ErrNoLeader, nil} {
			n.Stop()
			b, _ := n.Machine.Disk().DurableFile("data/" + statefile.CleanMarkName)
			mark, err := statefile.DecodeCleanMark(b)
			require.NoError(t, err)
			require.Len(t, mark.Partitions, 1)
			n.Hide(topicdir.ListDir + "/")
			n.Up()
			n.Sleep(time.Second)
		}
	}
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) { check(s.Peer) })
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(enginetest.PlainSpec(0))
		c.Leader.Produce("t", "a")
		agree(c, "t")
		compact(c)
		check(c.Nodes[1])
	})
}
