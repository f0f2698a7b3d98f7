package partition_test

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/engine/space"
	"narad/engine/waitqueue"
	"narad/env"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

func pinned(messages []engine.Message, partition int32) []engine.Message {
	for i := range messages {
		messages[i].Partition = engine.Pin(partition)
	}
	return messages
}

// RTY-06, RTY-08: a crash undoes one tick, however many journals are being synced and however long
// that takes. Syncs that are late are reported.
func TestSlowSyncsDoNotDelayWrites(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		const partitions, rounds = 20, 12
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: partitions, Tracked: true})
		for p := range int32(partitions) {
			l.ProduceBatch(pinned(journaled(rounds), p)...)
		}
		l.Sleep(3 * time.Second)
		require.Zero(t, enginetest.Count[event.LedgersLate](l))
		l.SetSyncTime(3 * time.Second)
		for range rounds {
			for range partitions {
				l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNackAfter, For: time.Hour})
			}
			l.Sleep(250 * time.Millisecond)
		}
		require.Equal(t, 1, enginetest.Count[event.LedgersLate](l))
		l.Machine.CrashProcess()
		l.SetSyncTime(time.Millisecond)
		l.MustBoot()
		l.RequireEmpty("t", time.Second)
	})
}

// A partition whose intake, spill, checkpoint and forwarding all hang holds up no other.
func TestStuckLedgerStallsNoOther(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(engine.TopicSpec{Name: "dead", Partitions: 1, Tracked: true})
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2, MaxDeliveries: 1, DeadLetterTopic: "dead"})
		l.ProduceBatch(pinned(enginetest.Delayed(3, 0), 0)...)
		first := l.MustConsume("t")
		l.Sleep(time.Second)
		var stuck *partition.Tracker
		l.Call(func(e *engine.Core) {
			stuck = mustTopic(e, "t").Partitions()[0].Tracker()
			stuck.Refilling().Lock()
			stuck.Spilling().Lock()
			stuck.Syncing().Lock()
			stuck.P().Queue().OpenMu().Lock()
			stuck.P().DropLog(stuck.P().Log()) // the forwarder has to reopen it
			stuck.SpillJob().Request()
		})
		l.Apply(first, private.Action{Op: private.OpNack})
		l.ProduceBatch(pinned(append(enginetest.Delayed(50, time.Hour), engine.Message{Payload: []byte("last")}), 1)...)
		l.Sleep(2 * time.Second)
		l.Call(func(e *engine.Core) {
			d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(1)})
			require.NoError(t, err)
			require.NoError(t, e.Nack("t", d.Handle))
		})
		require.Equal(t, "last", string(l.MustConsume("dead").Payload))
	})
}

// A busy partition gets the memory that idle ones do not use, and so writes few runs.
func TestBusyLedgerAmongIdleOnes(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		const partitions = 100
		require.NoError(t, l.Boot(engine.Options{LedgerEntries: partitions * 2 * ledger.MinCapacity}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: partitions, Tracked: true})
		for p := range int32(partitions) {
			l.ProduceBatch(pinned(enginetest.Delayed(1, time.Hour), p)...)
		}
		for range 40 {
			l.ProduceBatch(pinned(enginetest.Delayed(50, time.Hour), 0)...)
			l.Sleep(100 * time.Millisecond)
		}
		require.EqualValues(t, 2001, l.Stats().Delayed)
		require.Less(t, enginetest.Count[event.LedgerSpilled](l), 20)
	})
}

// RTY-07: delayed messages hide no due ones while their entries cannot be spilled.
func TestFullDiskHidesNoDueMessage(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		const due, later = ledger.MaxCapacity / 4, 3 * ledger.MaxCapacity
		l.Machine.Disk().SetCapacity(64 * enginetest.MiB)
		require.NoError(t, l.Boot(engine.Options{Coarse: true}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		for range 4 {
			l.ProduceBatch(enginetest.Delayed(due/4, 0)...) // keeps the intake from the others
		}
		for range later / 512 {
			l.ProduceBatch(enginetest.Delayed(512, time.Hour)...)
		}
		l.ProduceBatch(engine.Message{Payload: []byte("last")})
		l.Sleep(2 * time.Second)
		free := l.FillDisk()
		for i := range due {
			d := l.MustConsume("t")
			require.Equal(t, fmt.Sprint(i%(due/4)), string(d.Payload))
			require.NoError(t, l.Ack(d))
		}
		require.Equal(t, "last", string(l.MustConsume("t").Payload))
		require.Zero(t, enginetest.Count[event.LedgerSpilled](l))
		free()
		l.Sleep(3 * time.Second)
		require.Positive(t, enginetest.Count[event.LedgerSpilled](l))
		require.EqualValues(t, later, l.Stats().Delayed)
	})
}

// A drained partition gets no rounds of the timer or the reclaimer, and is on time when used again.
func TestDrainedPartitionRests(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{
			Name: "t", Partitions: 1, Tracked: true, DeleteAcked: true, Visibility: 2 * time.Second,
		})
		for range 2 {
			start := l.World.Now()
			l.ProduceBatch(engine.Message{Topic: "t", Payload: []byte("a"), Delay: time.Second})
			l.Sleep(500 * time.Millisecond)
			s := l.Engine.Shared().Trackers()
			p := s.All()[0].P()
			require.EqualValues(t, 1, p.View().Delayed, "the commit alone has ended the rest")
			l.ConsumeAfter(start, time.Second)
			d := l.MustConsume("t")
			require.Equal(t, 2, d.DeliveryCount, "the timer's sleep is no stall")
			require.NoError(t, l.Ack(d))

			l.Sleep(20 * time.Second)
			v := p.View()
			require.Equal(t, v.HighWatermark, v.Oldest)
			require.True(t, p.Emptied().Load())
			require.Empty(t, s.InRounds())
			require.True(t, s.Asleep())
		}
	})
}

// A deleted topic's ledger stays attached for a moment after its directory has gone. That failure
// is not reported, but a spill must still back off.
func TestUnreportedSpillFailureBacksOff(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		attempts := 0
		isRun := func(path string) bool { return strings.Contains(path, "/"+ledger.JournalName+"-") }
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: isRun})
		l.ProduceBatch(enginetest.Delayed(50, time.Hour)...)
		l.Sleep(3 * time.Second)
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1_000_000, Only: func(string) bool {
			attempts++
			return attempts < 1000
		}})
		l.Call(func(e *engine.Core) {
			p := mustTopic(e, "t").Partitions()[0]
			require.True(t, p.Tracker().NeedsSpill())
			p.Queue().OpenMu().Lock()
			defer p.Queue().OpenMu().Unlock()
			require.NoError(t, p.Shut(event.Retired))
			e.Env().Sleep(3 * time.Second)
		})
		require.Positive(t, attempts)
		require.Less(t, attempts, 100)
	})
}

func TestChangeOfATopicIsNoLedgerFailure(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.Stats()
		old := firstPartition(l).Tracker()
		l.Call(func(*engine.Core) {
			for _, err := range []error{engine.ErrTopicChanged, engine.ErrTopicNotFound} {
				old.ForwardRetry().Note(old, event.OpForward, err)
			}
		})
		l.PurgeTopic("t")
		l.Stats()
		require.Nil(t, old.P().Tracker())
		l.Call(func(*engine.Core) {
			old.OnLedger(func(*ledger.Ledger) { t.Error("a detached ledger is used") })
			old.SpillRetry().Note(old, event.OpSpill, fs.ErrNotExist)
		})
		require.Zero(t, enginetest.Count[event.LedgerFailed](l))
	})
}

// Jobs may still be queued when their ledger is dropped. By then the files are its successor's.
func TestLateJobsOfADroppedLedger(t *testing.T) {
	for _, age := range []time.Duration{0, 3 * time.Second} { // before and after the first write
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.SetSyncTime(time.Microsecond) // the purge comes before the next tick
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: time.Hour})
			l.RequireEmpty("t", time.Second)
			l.ProduceBatch(enginetest.Delayed(2, 0)...)
			l.Apply(l.MustConsume("t"), nackForHour)
			l.Sleep(age)
			l.Apply(l.MustConsume("t"), nackForHour)
			old := firstPartition(l).Tracker()
			l.PurgeTopic("t")
			l.Sleep(time.Second)
			l.Machine.AimFault(sim.FailRetryable, sim.OpAny, enginetest.Contains("/t/p00000"))
			l.Call(func(*engine.Core) {
				old.Append()
				old.Sync()
				old.Checkpoint()
				old.Spill()
			})
			require.Equal(t, 1, l.Machine.Armed(), "a job has made a file call")
		})
	}
}

// The monotonic clock has an arbitrary origin. In a synctest bubble it is negative.
func TestLedgerWorksOnANegativeClock(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var limited atomic.Bool
		e, err := engine.OpenCore(dir, engine.Options{Listener: func(v engine.Event) {
			if _, ok := v.(event.DedupLimited); ok {
				limited.Store(true)
			}
		}})
		require.NoError(t, err)
		defer e.Close()
		require.Negative(t, e.Now())
		for _, spec := range []engine.TopicSpec{
			{Name: "dead", Partitions: 1, Tracked: true},
			{Name: "t", Partitions: 1, MaxDeliveries: 1, DeadLetterTopic: "dead"},
		} {
			_, err := e.CreateTopic(spec)
			require.NoError(t, err)
		}
		require.NoError(t, e.Produce(engine.Message{Topic: "t", Payload: []byte("a")}))
		for _, topic := range []string{"t", "dead"} {
			d, err := e.Consume(&private.ConsumeRequest{Topic: topic, Wait: 5 * time.Second})
			require.NoError(t, err, topic)
			require.NoError(t, e.Nack(topic, d.Handle))
		}
		mustTopic(e, "t").Partitions()[0].ReportDedupLimit(event.LimitDamage, 0)
		require.True(t, limited.Load())
	})
}

// stepsIn returns how often any task runs during d.
func stepsIn(l *enginetest.Lab, d time.Duration) int64 {
	before := l.World.Stats().Steps
	l.Sleep(d)
	return l.World.Stats().Steps - before
}

// A ledger rests only once its failures have ended, and then costs no more than a plain partition.
func TestRestFollowsTheLastFailure(t *testing.T) {
	for _, op := range []event.LedgerOp{event.OpSpill, event.OpForward} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.RequireEmpty("t", 5*time.Second)
			plain := stepsIn(l, 10*time.Second)
			l.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
			tr := firstPartition(l).Tracker()
			retry := tr.SpillRetry()
			if op == event.OpForward {
				retry = tr.ForwardRetry()
			}
			l.Call(func(*engine.Core) { // the work has become needless before its retry is due
				retry.Note(tr, op, syscall.EIO)
				retry.Postpone(tr, 5*time.Second)
				tr.P().Queue().Rouse()
			})
			for !tr.IsResting() {
				require.Less(t, l.World.Now(), env.Instant(time.Minute), op)
				l.Sleep(partition.TimerInterval / 4)
			}
			require.False(t, retry.Failing().Load(), "the next failure of %v would not be reported", op)
			l.RequireNoLease("t") // before the timer has noticed the rest
			require.Len(t, l.Engine.Shared().Trackers().InRounds(), 1)
			l.Sleep(5 * time.Second)
			require.InDelta(t, plain, stepsIn(l, 10*time.Second), 10)
		})
	}
}

// The intake gets through a long run of delayed records at its own pace, not that of the timer,
// whether a commit or a consume has begun it.
func TestIntakeNeedsNoTimer(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		const n = 4 * partition.MaxRefills
		l.LimitDivisor = partition.MaxRefillBytes // one record at a time
		l.MustBoot()
		l.CreateTopic(enginetest.TrackedSpec)
		l.Call(func(e *engine.Core) { e.Shared().Trackers().Timer().Stop() })
		l.ProduceBatch(enginetest.Delayed(n, time.Hour)...)
		l.Sleep(time.Second)
		require.EqualValues(t, n, firstPartition(l).View().Delayed)
		l.ProduceBatch(enginetest.Delayed(n, time.Hour)...)
		l.Sleep(time.Second)
		l.RequireEmpty("t", 0)
		l.Sleep(time.Second)
		require.EqualValues(t, 2*n, firstPartition(l).View().Delayed)
	})
}

// A scan waits for another task's refill, and the pump leaves it to that task to wake it. A refill
// that the pump may have begun wakes it only after progress, or it would spin.
func TestRefillsTakeTurns(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.TrackedSpec)
		l.RequireEmpty("t", 0)
		p, tr := firstPartition(l), firstPartition(l).Tracker()
		l.Call(func(e *engine.Core) {
			e.Shared().Trackers().Timer().Stop()
			e.Shared().Trackers().Refills().Stop()
		})
		commitDuringARefill := func() {
			l.Call(func(*engine.Core) { tr.Refilling().Lock() })
			l.ProduceInto(0, []byte("a"))
		}
		refillWakes := func(mode partition.RefillMode) bool {
			l.Sleep(time.Millisecond) // earlier passes end
			before := enginetest.Count[event.PumpPass](l)
			l.Call(func(*engine.Core) { _, _ = tr.Refill(mode) })
			l.Sleep(time.Millisecond)
			return enginetest.Count[event.PumpPass](l) > before
		}

		commitDuringARefill()
		l.Call(func(*engine.Core) { p.Topic().(waitqueue.Source).Available() })
		require.Zero(t, enginetest.Count[event.PartitionRefused](l))
		l.Start(func(e *engine.Core) { e.Env().Sleep(time.Second); tr.Refilling().Unlock() })
		_, err := l.Consume("t", 0)
		require.NoError(t, err)

		_, result := l.StartConsume(engine.AnyPartition, 10*time.Second)
		require.False(t, refillWakes(partition.QuickRefill))
		require.True(t, refillWakes(partition.RefillMode{}))
		commitDuringARefill()
		l.Call(func(*engine.Core) { tr.Refilling().Unlock() })
		require.True(t, refillWakes(partition.QuickRefill))
		_, err = result()
		require.NoError(t, err)

		l.StartConsume(engine.AnyPartition, 10*time.Second)
		commitDuringARefill()
		l.Call(func(*engine.Core) { tr.Refilling().Unlock(); require.NoError(t, p.Log().Close()) })
		require.False(t, refillWakes(partition.QuickRefill))
	})
}

// A refill reads nothing while the ledger has enough (ledger L6), the partition has stopped for a
// move (MOV-04), or the log or the ledger has been closed under it.
func TestRefillThatMustNotRead(t *testing.T) {
	for name, prepare := range map[string]func(*engine.Core, *partition.Partition){
		"enough": func(_ *engine.Core, p *partition.Partition) { require.NoError(t, p.OpenFilled(false)) },
		"halted": func(e *engine.Core, p *partition.Partition) { p.SetPermitInner(e.Env().Now()) }, // Offer needs a cluster
		"closed": func(_ *engine.Core, p *partition.Partition) { p.DropLog(p.Log()) },
	} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(enginetest.TinyLedger))
			l.CreateTopic(enginetest.TrackedSpec)
			p := firstPartition(l)
			l.Call(func(e *engine.Core) {
				e.Shared().Trackers().Timer().Stop()
				_, err := p.RefillFor(event.HandoutScan, partition.MaxRefills)
				require.NoError(t, err)
				require.NoError(t, p.OpenFilled(false))
			})
			l.ProduceInto(0, enginetest.Texts(40)...)
			l.Call(func(e *engine.Core) {
				prepare(e, p)
				tr := p.Tracker()
				mark := tr.Ledger().Mark()
				_, err := tr.Refill(partition.EagerRefill)
				require.NoError(t, err, name)
				require.Equal(t, mark, tr.Ledger().Mark(), name)
			})
		})
	}
}

// The intake hands over the records before an unreadable one. It then refuses the partition, even
// without a consumer, and does not retry at each tick. Records that have expired are no fault.
func TestIntakeMeetsAnUnreadableSegment(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{SegmentBytes: 4 << 10, CacheBytes: 1}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		for range 4 {
			l.ProduceInto(0, make([]byte, 5<<10))
		}
		reads := 0
		l.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Op: sim.OpRead, Only: func(path string) bool {
			if !enginetest.HasSuffix("01.log")(path) {
				return false
			}
			reads++
			return true
		}})
		l.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
		l.Call(func(e *engine.Core) {
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0)})
			require.NoError(t, err)
		})
		l.Sleep(time.Second)
		require.Equal(t, 1, enginetest.Count[event.PartitionRefused](l))

		const d = 10 * time.Second
		reads, l.Events = 0, nil
		l.RequireEmpty("t", d)
		require.Less(t, enginetest.Count[event.PumpPass](l), int(d/partition.TimerInterval)*3/4)
		const checkerReads = 3 * int(d/time.Second) // it bisects the file's two pages once a second
		require.Less(t, reads-checkerReads, int(d/partition.TimerInterval)*3/4)

		l.Call(func(e *engine.Core) {
			e.Shared().Trackers().Timer().Stop() // it would notice first
			_, err := firstPartition(l).Log().RemoveWhile(func(s segment.Span) (bool, error) {
				return s.End <= 2, nil
			})
			require.NoError(t, err)
			d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0)})
			require.NoError(t, err)
			require.EqualValues(t, 2, d.Offset)
		})
	})
}

// A delay keeps its ledger open, so that it is counted when it ends. It wakes no pump meanwhile,
// and a coarse listener does not hear of it.
func TestDelayRunsQuietly(t *testing.T) {
	for _, coarse := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(engine.Options{IdleAfter: time.Second, Coarse: coarse}))
			l.CreateTopic(enginetest.TrackedSpec)
			l.ProduceBatch(enginetest.Delayed(1, 20*time.Second)...)
			l.Sleep(time.Second)
			l.RequireEmpty("t", 5*time.Second)
			require.Less(t, enginetest.Count[event.PumpPass](l), 5)
			l.Sleep(15 * time.Second)
			require.EqualValues(t, 1, firstPartition(l).View().Waiting)
			require.Equal(t, coarse, enginetest.Count[event.LedgerChanged](l) == 0)
		})
	}
}

// RTY-08, RTY-13: on a full disk the journal gets a part of the reserve, and a run does not. That
// failure is reported, and ends when there is nothing left to spill.
func TestLedgerOnAFullDisk(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := enginetest.TinyLedger
		o.MinFreeBytes = enginetest.MiB / 4
		l.Machine.Disk().SetCapacity(enginetest.MiB)
		require.NoError(t, l.Boot(o))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: time.Hour})
		l.ProduceBatch(enginetest.Delayed(10, 0)...)
		l.Sleep(3 * time.Second)
		l.Close()
		require.NoError(t, l.Boot(o)) // the next write of the journal needs a new file
		l.FillDisk()
		l.Sleep(2 * space.Interval)
		var leased []*engine.Delivery
		for range 10 {
			leased = append(leased, l.MustConsume("t"))
		}
		for _, d := range leased {
			l.Apply(d, private.Action{Op: private.OpNack})
		}
		l.Sleep(5 * time.Second)
		require.Len(t, l.Reported(func(v engine.Event) bool {
			failed, ok := v.(event.LedgerFailed)
			return ok && failed.Op == event.OpSpill && errors.Is(failed.Err, engine.ErrDiskFull)
		}), 1)
		require.True(t, firstPartition(l).View().LedgerFailing)
		for range 10 {
			l.MustConsume("t")
		}
		l.Sleep(5 * time.Second)
		require.False(t, firstPartition(l).View().LedgerFailing)
	})
}

// INV-32
func TestDeletedTopicLeavesNoTracker(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.Produce("t", "a")
		l.MustConsume("t")
		require.Len(t, l.Engine.Shared().Trackers().All(), 1)
		l.DeleteTopic("t")
		l.Sleep(2 * partition.SweepInterval)
		require.Empty(t, l.Engine.Shared().Trackers().All())
		require.Empty(t, l.Engine.Shared().QueueStatesTable().Vacant())
	})
}
