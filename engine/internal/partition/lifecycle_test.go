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
)

// A topic with waiters is not idle, because closing it would wake them needlessly.
func TestWaitersKeepATopicOpen(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{IdleAfter: time.Second}))
		l.topic(one(0))
		wait := l.start(func(e *core) {
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0), Wait: 20 * time.Second})
			require.ErrorIs(t, err, engine.ErrEmpty)
		})
		l.sleep(10 * time.Second)
		require.NotNil(t, mustTopic(l.engine, "t").Partitions()[0].Log())
		require.Zero(t, count[event.LeaseTableDropped](l))
		wait()
		l.sleep(5 * time.Second)
		require.Nil(t, mustTopic(l.engine, "t").Partitions()[0].Log())
	})
}

// LOG-17, LOG-19, LOG-20: a consume holding an ended incarnation's closed log can reserve
// an offset in the successor's lease table. It releases the reservation, and the offset is
// delivered immediately with the frontier unchanged.
func TestReservationOnASuccessor(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "old 0", "old 1", "old 2")
		l.mustConsume("t")
		l.call(func(e *core) {
			old, _ := hostOf(e).Topic("t")
			p := old.Partitions()[0]
			log, err := p.OpenLog()
			require.NoError(t, err)
			_, err = e.PurgeTopic("t")
			require.NoError(t, err)
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("new 0")}))
			now, _ := hostOf(e).Topic("t")
			next := now.Partitions()[0]
			fresh, err := next.Open()
			require.NoError(t, err)
			for fresh.HighWatermark() == 0 {
				envOf(e).Sleep(time.Millisecond)
			}

			leases := count[event.Leased](l)
			_, err = p.Take(log, new(partition.ScanClock), event.HandoutScan)
			require.ErrorIs(t, err, partition.ErrRetired)
			require.Equal(t, leases+1, count[event.Leased](l), "it did reserve")
			require.Equal(t, 1, count[event.LeaseEnded](l), "and gave it back")
			require.Zero(t, count[event.FrontierJumped](l)+count[event.CorruptSkipped](l)+count[event.JumpLost](l))
			s, err := e.Stats("t")
			require.NoError(t, err)
			require.EqualValues(t, -1, s[0].Committed)
			require.Zero(t, s[0].Leases)

			// Earlier reads from the old log must not affect the successor either.
			p.Jump(3)
			lease, _, _ := func() (inflight.Lease, inflight.Outcome, inflight.Effect) {
				p.Queue().Mu().Lock()
				defer p.Queue().Mu().Unlock()
				return p.Queue().Table().Reserve(envOf(e).Now(), 1)
			}()
			p.Skip(lease, &segment.CorruptError{})
			p.Release(lease, event.CauseReadFail)
			s, err = e.Stats("t")
			require.NoError(t, err)
			require.EqualValues(t, -1, s[0].Committed)
		})
		require.Equal(t, "new 0", string(l.mustConsume("t").Payload), "deliverable at once")
	})
}

// INF-39, COM-37: an ack that notifies the committer after its lease table was dropped
// writes nothing.
func TestAckReportedAfterADrop(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "old 0", "old 1")
		old := l.mustConsume("t")
		l.call(func(e *core) {
			p := mustTopic(e, "t").Partitions()[0]
			p.Queue().Mu().Lock()
			ok, effect := p.Queue().Table().Ack(envOf(e).Now(), old.Offset, old.Handle.Nonce)
			p.Queue().Mu().Unlock()
			require.True(t, ok)
			_, err := e.PurgeTopic("t")
			require.NoError(t, err)
			p.Act(effect)
			_, _, found := sharedOf(e).ConsumerState(engine.Key{Topic: "t", Partition: 1}, nil)
			require.False(t, found, "a successor may have fewer partitions")
		})
		require.Equal(t, 1, count[event.ReportedLate](l))
		l.purge("t") // this incarnation has no lease table
		require.Equal(t, 1, count[event.LeaseTableDropped](l))
		l.sleep(3 * time.Second)
		for _, v := range l.events {
			if c, ok := v.(event.Consumer); ok {
				require.NotContains(t, fmt.Sprintf("%T", c.Event), "Window", "%+v", c.Event)
			}
		}
		l.produce("t", "new 0", "new 1")
		require.Equal(t, []string{"new 0", "new 1"}, l.all("t"))
	})
}

// COM-50, COM-51, REC-12, S-20: however the creation of a lease table races with a drop,
// no table seeded from the old directory survives the drop.
func TestLeaseTableCreateRacesDrop(t *testing.T) {
	createdFirst, droppedFirst := 0, 0
	for seed := range uint64(testsize.Pick(5, 50, 600)) {
		inSeed(t, seed, func(l *lab) {
			l.mustBoot()
			l.topic(one(0))
			l.produce("t", "a", "b", "c")
			require.Len(t, l.all("t"), 3)
			l.close()
			l.mustBoot()
			l.events = nil
			old := mustTopic(l.engine, "t").Partitions()[0]
			var err error
			purged := l.start(func(e *core) {
				_, err := e.PurgeTopic("t")
				require.NoError(t, err)
			})
			l.sleep(time.Duration(seed) * 40 * time.Microsecond)
			l.call(func(e *core) { _, err = old.Open() })
			purged()
			if err == nil {
				createdFirst++
				require.Equal(t, 1, count[event.LeaseTableOpened](l))
				require.Equal(t, 1, count[event.LeaseTableDropped](l))
			} else {
				droppedFirst++
				require.ErrorIs(t, err, partition.ErrRetired)
				require.Equal(t, count[event.LeaseTableOpened](l), count[event.LeaseTableDropped](l))
			}
			require.Nil(t, old.Queue().Table())
			l.produce("t", "x", "y")
			require.ElementsMatch(t, []string{"x", "y"}, l.all("t"))
		})
	}
	if testsize.AtLeast(testsize.Long) {
		require.Positive(t, createdFirst)
		require.Positive(t, droppedFirst)
	}
}

// LOG-22: a scan that finds a message on its first partition opens and stamps only that one.
func TestScanStampsUsedPartitions(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{}))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 3})
		l.call(func(e *core) {
			for i := range int32(3) {
				require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(i), Payload: []byte("x")}))
			}
		})
		l.sleep(time.Second)
		l.close()
		l.mustBoot()
		l.sleep(time.Second)
		began := l.proc.Env().Now()
		d := l.mustConsume("t")
		for i, p := range mustTopic(l.engine, "t").Partitions() {
			require.Equal(t, int32(i) == d.Partition, p.Log() != nil)
			require.Equal(t, int32(i) == d.Partition, env.Instant(p.Used().Load()) >= began)
		}
	})
}

// An unused partition is closed only once its files match its memory, and later resumes where it
// left off.
func TestIdlePartitionsClose(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{IdleAfter: 2 * time.Second}))
		l.topic(one(time.Minute))
		p := func() *partition.Partition { return mustTopic(l.engine, "t").Partitions()[0] }
		l.produce("t", "a", "b", "c")
		a, b := l.mustConsume("t"), l.mustConsume("t")
		require.NoError(t, l.ack(b))
		l.sleep(40 * time.Second)
		require.NotNil(t, p().Queue().Table(), "there is a lease")
		require.NoError(t, l.ack(a))
		// consumer.offset catches up within 30 s, and is synced 30 s later.
		l.sleep(70 * time.Second)
		require.Nil(t, p().Queue().Table())
		require.Nil(t, p().Log())
		l.m.PowerLoss()
		require.NoError(t, l.boot(engine.Options{IdleAfter: 2 * time.Second}))
		require.Equal(t, []string{"c"}, l.all("t"))
		l.sleep(70 * time.Second)
		require.Nil(t, p().Queue().Table())
		l.produce("t", "d")
		require.Equal(t, []string{"d"}, l.all("t"))
		drops := 0
		for _, v := range l.events {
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
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{IdleAfter: time.Second}))
		l.topic(one(time.Hour))
		l.produce("t", "a", "b")
		a := l.mustConsume("t")
		l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, MetaEIO: 1_000_000, Only: contains("consumer.")})
		require.NoError(t, l.ack(a))
		l.sleep(time.Minute)
		p := mustTopic(l.engine, "t").Partitions()[0]
		require.NotNil(t, p.Queue().Table())
		l.m.SetFaults(sim.FaultPlan{})
		l.sleep(time.Minute)
		require.Nil(t, p.Queue().Table())
		require.Equal(t, []string{"b"}, l.all("t"))
		// The committer is notified after the lock is released.
		l.produce("t", "c")
		c := l.mustConsume("t")
		l.sleep(2 * time.Minute) // until the committer has nothing left to do
		l.call(func(e *core) {
			p.Queue().Mu().Lock()
			ok, effect := p.Queue().Table().Ack(envOf(e).Now(), c.Offset, c.Handle.Nonce)
			p.Queue().Mu().Unlock()
			require.True(t, ok)
			envOf(e).Sleep(50 * time.Second)
			require.NotNil(t, p.Queue().Table())
			p.Act(effect)
		})
		l.sleep(time.Minute)
		require.Nil(t, p.Queue().Table())
		require.Empty(t, l.all("t"))
		// An ack that is written, but not yet durable.
		l.produce("t", "d", "e")
		require.NoError(t, l.ack(l.mustConsume("t")))
		d := l.mustConsume("t")
		l.sleep(2 * time.Minute)
		l.m.SetFaults(sim.FaultPlan{SyncEIO: 1_000_000, Only: contains("consumer.")})
		require.NoError(t, l.ack(d))
		l.sleep(10 * time.Second)
		require.NotNil(t, p.Queue().Table())
		// A write that fails in a file that is ready.
		l.m.ClearFaults()
		l.produce("t", "f")
		last := l.mustConsume("t")
		l.sleep(5 * time.Second)
		l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: contains("consumer.")})
		require.NoError(t, l.ack(last))
		l.sleep(time.Second)
		require.False(t, p.View().Written)
	})
}

// A call that was waiting to open a partition when its topic was purged gets a documented error.
func TestPurgeOvertakesAnOpen(t *testing.T) {
	for want, call := range map[error]func(*core, *engine.Delivery) error{
		engine.ErrLeaseGone: func(e *core, d *engine.Delivery) error { return e.Ack("t", d.Handle) },
		engine.ErrMessageGone: func(e *core, d *engine.Delivery) error {
			return e.ApplyReceipt("t", private.ReceiptAction{Receipt: d.Durable.Receipt})
		},
		engine.ErrTopicChanged: func(e *core, d *engine.Delivery) error {
			at := dispatch.Address{Topic: "t", Incarnation: d.Durable.Receipt.Incarnation}
			_, err := e.CommitHere(routing.Commit{At: at})
			return err
		},
	} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(durableSpec)
			l.produce("t", "job")
			d := l.mustConsume("t")
			require.NoError(t, l.ack(d))
			l.close()
			l.mustBoot()
			l.sleep(time.Second)
			l.first().SetLeasesRead(0) // as if the start had yet to look for leases
			l.start(func(e *core) { l.holdOpenMu(3 * time.Second) })
			l.sleep(time.Second)
			l.w.Go("purge", func() { l.purge("t") })
			l.sleep(time.Second)
			l.call(func(e *core) { require.ErrorIs(t, call(e, d), want) })
			require.Equal(t, 1, count[event.OpenRefused](l))
		})
	}
}

// holdOpenMu keeps the first partition of t from being opened or closed for a while.
func (l *lab) holdOpenMu(d time.Duration) {
	openMu := l.first().Queue().OpenMu()
	openMu.Lock()
	defer openMu.Unlock()
	envOf(l.engine).Sleep(d)
}

// The idle closer looks again under the lock: the partition may have been used since, or replaced
// by a successor that shares its lease table.
func TestIdleCloserLooksAgain(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{IdleAfter: time.Second}))
		l.topic(one(0))
		old := l.first()
		l.purge("t")
		l.sleep(2 * time.Second)
		_, ok := l.first().ReadStats(nil)
		require.False(t, ok, "Stats looks again too")
		l.requireEmpty("t", 0)
		l.call(func(*core) {
			for _, p := range []*partition.Partition{old, l.first()} {
				p.CloseIdle()
				require.NotNil(t, p.Queue().Table())
			}
		})
	})
}

// COM-37: during a purge, the name leads to the successor while the lease table is still the old
// one. Its acks must be neither stored for the successor, nor a reason to reclaim its records.
func TestSuccessorHasNoAcksDuringAPurge(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "a")
		require.NoError(t, l.ack(l.mustConsume("t")))
		l.sleep(5 * time.Second)
		requireAcks := func(want bool) {
			l.call(func(e *core) {
				p := l.first()
				_, _, found := sharedOf(e).ConsumerState(p.Key(), nil)
				require.Equal(t, want, found)
				require.Equal(t, want, p.View().ConsumerKnown)
				require.Equal(t, want, p.DurablySettled() > 0)
			})
		}
		requireAcks(true)
		l.holdNextAt("engine: topic retired, directory in place", 2*time.Second)
		purged := l.start(func(e *core) {
			_, err := e.PurgeTopic("t")
			require.NoError(t, err)
		})
		l.sleep(time.Second)
		requireAcks(false)
		purged()
	})
}

// openMu is held across I/O, so an open partition does not wait for it.
func TestOpenPartitionNeedsNoOpenMu(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.requireEmpty("t", 0)
		l.start(func(*core) { l.holdOpenMu(time.Minute) })
		l.sleep(time.Second)
		start := l.w.Now()
		l.produce("t", "a")
		l.mustConsume("t")
		l.stats()
		require.Less(t, l.since(start), time.Second)
	})
}

// A change to a topic does not make its owner forget what a closed log holds.
func TestClosedLogStaysKnownAcrossAChange(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		s.call(func(*core) { s.first().DropLog(s.first().Log()) })
		s.alter("t", engine.TopicPatch{Partitions: new(2)})
		v := s.first().View()
		require.False(t, v.Open)
		require.EqualValues(t, 3, v.HighWatermark)
	})
}

// The error for a log that has become shorter names its last segment.
func TestShortLogIsNamed(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.produce("t", "a")
		l.mustConsume("t")
		l.close()
		var damage *engine.CorruptError
		require.ErrorAs(t, partition.CheckLogEnd(l.partitionDir(), "p", 0, 1), &damage)
		require.Equal(t, "p/"+segment.File{}.Name(), damage.File)
		require.Positive(t, damage.Offset)
	})
}

// A run that cannot read a topic's list does not forget where the topic's logs must end.
func TestUnreadableListKeepsTheLogEnds(t *testing.T) {
	check := func(n *peer) {
		for _, n.c.metaErr = range []error{nil, metastore.ErrNoLeader, nil} {
			n.stop()
			b, _ := n.m.Disk().DurableFile("data/" + statefile.CleanMarkName)
			mark, err := statefile.DecodeCleanMark(b)
			require.NoError(t, err)
			require.Len(t, mark.Partitions, 1)
			n.hide(topicdir.ListDir + "/")
			n.up()
			n.sleep(time.Second)
		}
	}
	inMove(t, false, func(s *moveSource) { check(s.peer) })
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(one(0))
		c.leader.produce("t", "a")
		c.agree("t")
		c.compact()
		check(c.nodes[1])
	})
}
