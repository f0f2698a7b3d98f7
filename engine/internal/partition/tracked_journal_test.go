package partition_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/enginetest"
)

// journaled returns messages with a short delay, which gets their entries into the journal.
func journaled(n int) []engine.Message { return enginetest.Delayed(n, 500*time.Millisecond) }

// tryToStop stops the engine, clears the faults, and reports whether the stop succeeded.
func tryToStop(l *enginetest.Lab) (stopped bool) {
	l.Call(func(e *engine.Core) { stopped = e.Close() == nil })
	l.Process.Wait()
	l.Machine.ClearFaults()
	return stopped
}

// bootWithClosedLedger starts an engine that fails to open the ledger of t, and then could. It
// tries again by itself only after 10 s.
func bootWithClosedLedger(l *enginetest.Lab, o engine.Options) {
	l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: enginetest.HasSuffix(enginetest.FirstJournal)})
	require.NoError(l.T, l.Boot(o))
	l.Sleep(time.Second)
	l.Machine.ClearFaults()
}

// RTY-08: whichever call fails, backoffs become durable, in time or by a stop that succeeds.
func TestBackoffsSurviveAFailedCall(t *testing.T) {
	for _, fault := range []sim.Fault{sim.FailRetryable, sim.SyncLost} {
		for _, backoffs := range []int{1, 24} {
			enginetest.RunWithEachCallFailing(t, fault, func(l *enginetest.Lab, arm func()) {
				l.MustBoot()
				l.CreateTopic(enginetest.TrackedSpec)
				l.ProduceBatch(journaled(backoffs)...)
				l.Machine.CrashProcess() // a stop has more to do after a crash
				l.MustBoot()
				var leased []*engine.Delivery
				for range backoffs {
					leased = append(leased, l.MustConsume("t"))
				}
				l.Sleep(2 * time.Second)
				arm()
				if backoffs == 1 {
					if l.Apply(leased[0], nackForHour); !tryToStop(l) {
						return
					}
				} else {
					for _, d := range leased { // some follow the failure at once
						l.Apply(d, nackForHour)
						l.Sleep(50 * time.Millisecond)
					}
					l.Sleep(3 * time.Second)
					l.Machine.ClearFaults()
					l.Sleep(2 * time.Second)
				}
				l.Machine.PowerLoss()
				l.MustBoot()
				l.RequireEmpty("t", time.Second)
			})
		}
	}
}

// RTY-08: the last change is synced, although it comes during a sync, or the partition is drained
// or idle long before its turn.
func TestLastChangeIsSynced(t *testing.T) {
	for name, c := range map[string]struct {
		o    engine.Options
		sync time.Duration
		op   private.AckOp
	}{
		"during a sync": {sync: 200 * time.Millisecond, op: private.OpNack},
		"drained":       {o: engine.Options{CommitInterval: time.Minute}, op: private.OpAck},
		"idle": {op: private.OpNack, o: engine.Options{
			CommitInterval: time.Minute, IdleAfter: time.Second,
		}},
	} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(c.o))
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: time.Hour})
			l.ProduceBatch(journaled(2)...)
			a, b := l.MustConsume("t"), l.MustConsume("t")
			l.Sleep(2 * time.Minute)
			l.SetSyncTime(c.sync)
			l.Events = nil
			l.Apply(a, private.Action{Op: c.op})
			for c.sync > 0 && enginetest.Count[event.LedgerSyncing](l) == 0 {
				l.Sleep(10 * time.Millisecond)
			}
			l.Apply(b, private.Action{Op: c.op})
			l.Sleep(2 * time.Minute)
			require.Empty(t, l.Machine.Disk().AtRisk(enginetest.FirstJournal, 0, -1), name)
			covered := false // a sync need not cover what is written after it began
			for _, v := range l.Events {
				switch v := v.(type) {
				case event.LedgerWritten:
					covered = v.Checkpoint
				case event.LedgerSyncing:
					covered = true
				}
			}
			require.True(t, covered, name)
			l.Machine.PowerLoss()
			if l.MustBoot(); c.op == private.OpNack {
				require.Equal(t, 2, l.MustConsume("t").DeliveryCount, name)
				require.Equal(t, 2, l.MustConsume("t").DeliveryCount, name)
			}
		})
	}
}

// RTY-08: after a stall, the idle closer may run before the tick that would write the last change.
func TestStallMakesNoChangedLedgerIdle(t *testing.T) {
	for seed := range uint64(8) {
		enginetest.RunWith(t, enginetest.Config{Seed: seed}, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(engine.Options{IdleAfter: time.Second}))
			l.CreateTopic(enginetest.TrackedSpec)
			l.Produce("t", "a")
			d := l.MustConsume("t")
			l.Sleep(3 * time.Second)
			l.Apply(d, private.Action{Op: private.OpNack})
			l.Machine.Pause(time.Minute)
			l.Sleep(2 * time.Minute)
			require.Equal(t, 2, l.MustConsume("t").DeliveryCount)
		})
	}
}

// whichever call fails, a stop that succeeds has synced an inherited journal, with its runs.
func TestInheritedJournalSurvivesAFailedCall(t *testing.T) {
	o := enginetest.TinyLedger
	o.CommitInterval = time.Minute
	enginetest.RunWithEachCallFailing(t, sim.FailRetryable, func(l *enginetest.Lab, arm func()) {
		require.NoError(t, l.Boot(o))
		l.CreateTopic(enginetest.TrackedSpec)
		l.ProduceBatch(append(enginetest.Delayed(1, 0), enginetest.Delayed(20, 10*time.Second)...)...)
		d := l.MustConsume("t")
		l.Sleep(2 * time.Second)
		require.NoError(t, l.Ack(d))
		l.Sleep(200 * time.Millisecond)
		l.Machine.CrashProcess()
		require.NotEmpty(t, l.Machine.Disk().AtRisk(enginetest.FirstJournal, 0, -1))
		bootWithClosedLedger(l, o)
		if arm(); tryToStop(l) {
			require.Empty(t, l.Machine.Disk().AtRisk(enginetest.FirstJournal, 0, -1))
		}
		l.Sleep(10 * time.Second)
		require.NoError(t, l.Boot(o))
		for range 20 {
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		l.RequireEmpty("t", time.Second)
	})
}

// A topic that becomes tracked gives its open lease tables ledgers without openMu. From then on
// only the tracker may write the journal.
func TestInheritedJournalIsLeftToANewTracker(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{CommitInterval: time.Minute}))
		l.CreateTopic(enginetest.TrackedSpec)
		l.Produce("t", "a", "b")
		l.Apply(l.MustConsume("t"), nackForHour)
		l.Sleep(time.Second)
		l.Machine.CrashProcess()
		bootWithClosedLedger(l, engine.Options{})

		l.Machine.ArmFault(sim.FailEIO, sim.OpAny, enginetest.FirstJournal+".tmp", 1)
		l.Call(func(e *engine.Core) {
			p, job := firstPartition(l), e.Env().NewGroup()
			p.Queue().Naming().Lock()
			job.Go("open", func() { p.LeaveClosed() })
			e.Env().Sleep(time.Second)
			p.OwnsJournal().Store(true) // as track does
			p.Queue().Naming().Unlock()
			job.Wait()
		})
		require.Equal(t, 1, l.Machine.Armed(), "the journal was rewritten")
	})
}

// A stop puts no empty journal in the place of a lost one, which would hide the loss.
func TestStopHidesNoLostJournal(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		ackInBatches(l, time.Hour)
		l.Machine.CrashProcess()
		l.EditPartition(func(dir vfs.Dir) error {
			return dir.Remove(ledger.JournalName)
		})
		bootWithClosedLedger(l, engine.Options{})
		l.Close()
		l.MustBoot()
		l.Sleep(time.Second)
		require.Equal(t, []event.LedgerLoss{event.LossMissing}, losses(l))
	})
}

// RTY-03: whichever call fails, the ledger of a lost log settles none of the new records.
func TestLedgerCutSurvivesAFailedCall(t *testing.T) {
	enginetest.RunWithEachCallFailing(t, sim.FailRetryable, func(l *enginetest.Lab, arm func()) {
		ackInBatches(l, time.Hour)
		l.Close()
		l.EditPartition(func(dir vfs.Dir) error {
			log := segment.File{}.Name()
			return errors.Join(dir.Remove(log), dir.Remove(segment.BoundsFile))
		})
		l.Tamper(statefile.CleanMarkName, vfs.Dir.Remove)
		arm()
		l.MustBoot()
		l.ProduceBatch(enginetest.Delayed(5, 0)...)
		for enginetest.Count[event.LedgerCut](l) == 0 || firstPartition(l).View().HighWatermark < 5 {
			l.Sleep(10 * time.Millisecond)
		}
		l.Machine.ClearFaults()
		l.Machine.PowerLoss()
		l.MustBoot()
		for offset := range 5 {
			require.EqualValues(t, offset, l.MustConsume("t").Offset)
		}
	})
}

// Whichever call of a clamp fails and however that process ends, the next one commits a record
// only once no power loss can bring back a ledger or cursor that covers its new records.
func TestFailedClampOutlastsItsProcess(t *testing.T) {
	for _, killed := range []bool{false, true} {
		enginetest.RunWithEachCallFailing(t, sim.FailRetryable, func(l *enginetest.Lab, arm func()) {
			ackInBatches(l, 0) // the ledger is idle, so that no background task repeats the attempt
			l.CreateTopic(engine.TopicSpec{Name: "child", Partitions: 1, Tracked: true})
			link := l.Attach("t", "child", 0)
			p := firstPartition(l)
			l.Close()
			l.EditPartition(func(dir vfs.Dir) error {
				cursors := topicdir.Cursors{
					Incarnation: p.Address().Incarnation,
					Cursors:     []topicdir.Cursor{{Child: link.Child, Epoch: link.Epoch, Next: 1}},
				}
				log := segment.File{}.Name()
				return errors.Join(dir.Remove(log), dir.Remove(segment.BoundsFile), cursors.Write(dir))
			})
			// The stop stays graceful, or the ledger would be rewritten as an inherited one.
			l.Tamper(statefile.CleanMarkName, func(root vfs.Dir, _ string) error {
				return statefile.WriteCleanMark(root, statefile.CleanMark{})
			})
			open := func() (err error) {
				l.Call(func(*engine.Core) { _, err = firstPartition(l).OpenLog() })
				return err
			}

			l.MustBoot()
			l.Sleep(time.Second)
			arm()
			_ = open()
			if killed {
				l.Machine.CrashProcess()
			} else {
				tryToStop(l)
			}
			l.Machine.ClearFaults()
			l.MustBoot()
			var durable *disk.Disk
			l.Call(func(*engine.Core) {
				log, err := firstPartition(l).OpenLog()
				require.NoError(t, err)
				_, err = log.Commit([]segment.Record{{Payload: []byte("new")}})
				require.NoError(t, err)
				durable = l.Machine.Disk().Durable()
			})

			dir, err := disk.FS(durable).OpenRoot("data/topics/t/p00000", false)
			require.NoError(t, err)
			stored, _, err := ledger.Read(dir, p.Identity())
			require.NoError(t, err)
			assert.Zero(t, stored.Mark, "the ledger; killed: %v", killed)
			cursors, err := topicdir.ReadCursors(dir)
			require.NoError(t, err)
			assert.Zero(t, cursors.Cursors[0].Next, "the cursor; killed: %v", killed)
		})
	}
}

// Fan-out warns of duplicates only if it finds the cursors damaged.
func TestClampHidesNoDamage(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.CreateTopic(engine.TopicSpec{Name: "child", Partitions: 1})
		l.Attach("t", "child", 0)
		l.Produce("t", "a")
		l.MustConsume("t")
		l.Close()
		l.EditPartition(func(dir vfs.Dir) error {
			return vfs.ReplaceFile(dir, topicdir.CursorsName, nil)
		})
		l.MustBoot()
		l.MustConsume("t")
		l.EditPartition(func(dir vfs.Dir) error {
			_, err := topicdir.ReadCursors(dir)
			require.ErrorIs(t, err, topicdir.ErrDamaged)
			return nil
		})
	})
}

// RTY-13: a start opens the ledgers that have work without a consumer, or a loss to report.
func TestStartOpensOnlyBusyLedgers(t *testing.T) {
	edited := func(edit func([]byte) []byte) func(*enginetest.Lab) {
		return func(l *enginetest.Lab) { l.Close(); l.EditPartition(editJournal(edit)) }
	}
	for name, stop := range map[string]func(l *enginetest.Lab){
		"idle":    (*enginetest.Lab).Close,
		"crashed": func(l *enginetest.Lab) { l.Machine.CrashProcess() },
		"backoff": func(l *enginetest.Lab) { l.Apply(l.MustConsume("t"), nackForHour); l.Close() },
		"runs": func(l *enginetest.Lab) {
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.ProduceBatch(enginetest.Delayed(40, 2*time.Second)...)
			l.Sleep(5 * time.Second)
			require.NoError(t, l.Ack(l.MustConsume("t"))) // the journal notes that all are due
			l.Close()
		},
		"unreadable once": func(l *enginetest.Lab) {
			l.Machine.CrashProcess()
			l.Machine.AimFault(sim.FailEIO, sim.OpOpen, enginetest.HasSuffix(ledger.EndName))
		},
		"torn":    edited(func(b []byte) []byte { return append(b, 1) }),
		"damaged": edited(func(b []byte) []byte { return b[:20] }),
		"leased": func(l *enginetest.Lab) {
			l.AlterTopic("t", engine.TopicPatch{DurableLeases: new(true)})
			l.MustConsume("t")
			l.Close()
		},
		"outdated": func(l *enginetest.Lab) {
			var old []byte
			edited(func(b []byte) []byte { old = b; return b })(l)
			l.MustBoot()
			l.Produce("t", "b")
			l.Sleep(time.Second)
			l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNack})
			edited(func([]byte) []byte { return old })(l)
		},
	} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(enginetest.TinyLedger))
			l.CreateTopic(enginetest.TrackedSpec)
			l.Produce("t", "a")
			for range 2 { // a checkpoint and a batch
				l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNack})
				l.Sleep(30 * time.Second)
			}
			stop(l)
			l.Events = nil
			require.NoError(t, l.Boot(enginetest.TinyLedger))
			l.Sleep(time.Second)
			attempts := enginetest.Count[event.LedgerOpened](l) + enginetest.Count[event.PartitionRefused](l)
			require.Equal(t, name != "idle", attempts > 0, name)
		})
	}
}

// Ledger L3: a run stays while the journal names it, although the ledger has used it up since.
func TestRunOutlastsItsCheckpoint(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(enginetest.TrackedSpec)
		l.ProduceBatch(enginetest.Delayed(40, 5*time.Second)...)
		l.Sleep(2 * time.Second)
		l.Close()
		l.MustBoot() // with room for all entries
		l.Machine.Hold = func(point string) time.Duration {
			if point != "engine: ledger checkpointed, runs not removed" {
				return 0
			}
			return 5 * time.Second
		}
		l.ProduceBatch(enginetest.Delayed(1, time.Hour)...) // the checkpoint begins before the others are due
		l.Sleep(4 * time.Second)
		require.Zero(t, firstPartition(l).Tracker().Ledger().Stats(0).Runs)
		l.Machine.ArmCrashAt(sim.ProcessCrash, "engine: ledger read, not written", 1)
		l.Process.Wait()
		l.Machine.Hold = nil
		l.MustBoot()
		l.Sleep(time.Second)
		require.Len(t, l.DrainPartition("t", 0), 40)
	})
}

// MOV-04: a target may still be copying a run that the source has used up.
func TestOfferedPartitionKeepsItsRuns(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(enginetest.TrackedSpec)
		l.ProduceBatch(enginetest.Delayed(10, 5*time.Second)...)
		l.Sleep(time.Second)
		isOther := func(name string) bool { return !strings.HasSuffix(name, ".run") }
		runs := slices.DeleteFunc(l.PartitionFiles(), isOther)
		require.NotEmpty(t, runs)
		l.Call(func(e *engine.Core) {
			p := firstPartition(l)
			permit := func() { p.SetPermitInner(e.Env().Now().Add(time.Hour)) } // Offer needs a cluster
			require.NoError(t, p.InEpoch(p.Epoch(), permit))
		})
		for range 10 {
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		l.Sleep(2 * partition.CleanupBackoff)
		require.Subset(t, l.PartitionFiles(), runs)
		firstPartition(l).SetPermitInner(env.Forever) // the move is cancelled
		l.Sleep(2 * partition.CleanupBackoff)
		require.Empty(t, slices.DeleteFunc(l.PartitionFiles(), isOther))
	})
}

// RTY-08: late writes and syncs are reported as late, and failed ones only as failed.
func TestWhichJournalsAreLate(t *testing.T) {
	write := sim.Range{Min: 700 * time.Millisecond, Max: 700 * time.Millisecond}
	sync := sim.Range{Min: 3 * time.Second, Max: 3 * time.Second}
	for name, c := range map[string]struct {
		latency sim.Latency
		faults  sim.FaultPlan
		late    int
	}{
		"healthy":    {},
		"slow write": {latency: sim.Latency{Write: write, Waits: 1e6}, late: 1},
		"slow sync":  {latency: sim.Latency{Sync: sync}, late: 1},
		"failing":    {faults: sim.FaultPlan{WriteEIO: 1e6}},
	} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.TrackedSpec)
			l.Produce("t", "a")
			d := l.MustConsume("t")
			l.Sleep(5 * time.Second)
			l.Machine.SetLatency(c.latency)
			l.Machine.SetFaults(c.faults)
			l.Apply(d, nackForHour)
			l.Sleep(10 * time.Second)
			require.Equal(t, c.late, enginetest.Count[event.LedgersLate](l), name)
		})
	}
}

// An ack behind an open message moves no frontier, so only the ledger knows when it is on disk.
func TestAgeOfUnsyncedAck(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		age := func() (d time.Duration) {
			l.Call(func(e *engine.Core) {
				v, err := e.Describe("t")
				require.NoError(t, err)
				d = v.Partitions[0].UnsyncedFor
			})
			return d
		}
		l.MustBoot()
		l.CreateTopic(enginetest.TrackedSpec)
		l.Produce("t", "retrying", "acked")
		l.Apply(l.MustConsume("t"), nackForHour)
		d := l.MustConsume("t")
		l.Sleep(5 * time.Second)
		require.Zero(t, age())

		l.Machine.SetLatency(sim.Latency{Sync: sim.Range{Min: 20 * time.Second, Max: 20 * time.Second}})
		require.NoError(t, l.Ack(d))
		l.Sleep(15 * time.Second)
		require.InDelta(t, 15, age().Seconds(), 0.5)
		l.Machine.SetLatency(sim.Latency{})
		l.Sleep(10 * time.Second)
		require.Zero(t, age())
	})
}

// RTY-08: a sync that succeeds makes up for no append that failed meanwhile, however late the
// checkpoint is.
func TestAppendFailsDuringASync(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{CommitInterval: time.Minute, IdleAfter: time.Second}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: time.Hour})
		l.ProduceBatch(enginetest.Delayed(2, 0)...)
		a, b := l.MustConsume("t"), l.MustConsume("t")
		l.Sleep(2 * time.Minute)
		l.SetSyncTime(time.Second)
		l.Apply(a, private.Action{Op: private.OpNack})
		l.Sleep(200 * time.Millisecond)
		synced := l.Start(func(e *engine.Core) {
			tr := firstPartition(l).Tracker()
			tr.Syncing().Lock()
			defer tr.Syncing().Unlock()
			require.NoError(t, tr.SyncLocked(env.Forever))
			e.Env().Sleep(10 * time.Second) // the idle closer comes before the checkpoint
		})
		l.Sleep(100 * time.Millisecond)
		l.Machine.AimFault(sim.FailNoSpace, sim.OpWrite, enginetest.HasSuffix(enginetest.FirstJournal))
		l.Apply(b, private.Action{Op: private.OpNack})
		synced()
		require.Zero(t, l.Machine.Armed())
		l.SetSyncTime(time.Millisecond)
		l.Sleep(10 * time.Second)
		enginetest.Restarts["power"](l)
		require.Zero(t, l.Stats().Leases)
		require.EqualValues(t, 2, l.Stats().Waiting)
		require.Equal(t, 2, l.MustConsume("t").DeliveryCount)
		require.Equal(t, 2, l.MustConsume("t").DeliveryCount)
	})
}

// RTY-08: a journal that has outgrown its checkpoint is replaced. A change that comes meanwhile is
// appended to the new one, without waiting for another tick.
func TestChangeDuringACheckpoint(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.LimitDivisor = ledger.MinGrowth
		l.MustBoot()
		l.CreateTopic(enginetest.TrackedSpec)
		l.Produce("t", "a", "b")
		d := l.MustConsume("t")
		l.Sleep(time.Second)
		var endsAt env.Instant
		l.Machine.Hold = func(point string) time.Duration {
			if point != "engine: ledger read, not written" || !firstPartition(l).Tracker().Journal().IsLong() {
				return 0
			}
			l.Machine.Hold, l.Events, endsAt = nil, nil, l.World.Now().Add(time.Second)
			return time.Second
		}
		for i := 0; endsAt == 0; i++ {
			require.Less(t, i, 100)
			l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNack})
			l.Sleep(200 * time.Millisecond)
		}
		l.Apply(d, nackForHour)
		l.Sleep(endsAt.Sub(l.World.Now()) + 50*time.Millisecond)
		require.Contains(t, l.Events, engine.Event(event.LedgerWritten{
			Key: firstPartition(l).Key(), Incarnation: firstPartition(l).Address().Incarnation, Checkpoint: true,
		}))
		enginetest.Restarts["killed"](l)
		require.EqualValues(t, 1, l.Stats().Delayed)
	})
}

// Ledger L4: only a checkpoint makes up for a failed write, so no sync may vouch for the journal.
func TestNoSyncFollowsAFailedAppend(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		ackInBatches(l, time.Hour)
		l.ProduceBatch(enginetest.Delayed(2, 0)...)
		a, b, tr := l.MustConsume("t"), l.MustConsume("t"), firstPartition(l).Tracker()
		l.Call(func(*engine.Core) { tr.Syncing().Lock() }) // the sync job has not got to it yet
		l.Apply(a, nackForHour)
		l.Sleep(200 * time.Millisecond)
		l.Machine.AimFault(sim.FailEIO, sim.OpWrite, enginetest.HasSuffix(enginetest.FirstJournal))
		l.Apply(b, nackForHour)
		l.Sleep(200 * time.Millisecond)
		l.Events = nil
		l.Call(func(*engine.Core) { _ = tr.SyncLocked(env.Forever) })
		require.Zero(t, enginetest.Count[event.LedgerSyncing](l))
	})
}

// a journal is rewritten only after a crash, and only while its partition has the directory.
func TestUnchangedJournalIsLeftAlone(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		ackInBatches(l, time.Hour)
		enginetest.Restarts["graceful"](l)
		l.Machine.AimFault(sim.FailEIO, sim.OpCreate, enginetest.Contains(enginetest.FirstJournal))
		l.RequireEmpty("t", time.Second)
		enginetest.Restarts["graceful"](l)
		require.Equal(t, 1, l.Machine.Armed())

		l.Machine.CrashProcess()
		bootWithClosedLedger(l, engine.Options{})
		old := firstPartition(l)
		l.PurgeTopic("t")
		l.Sleep(time.Second)
		l.Machine.AimFault(sim.FailEIO, sim.OpAny, enginetest.Contains("/t/p00000"))
		l.Call(func(*engine.Core) { require.True(t, old.LeaveClosed()) })
		require.Equal(t, 1, l.Machine.Armed())
	})
}

// RTY-08: acks in order need no journal, and survive all the same (ledger L10).
func TestAcksInOrderNeedNoJournal(t *testing.T) {
	for name, stop := range enginetest.Restarts {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.TrackedSpec)
			l.Produce("t", "a", "b", "open")
			for range 2 {
				d := l.MustConsume("t")
				l.Sleep(time.Second)
				require.NoError(t, l.Ack(d))
			}
			l.Sleep(1200 * time.Millisecond)
			require.Zero(t, enginetest.Count[event.LedgerWritten](l))
			stop(l)
			_, exists := l.Machine.Disk().DurableFile(enginetest.FirstJournal)
			require.False(t, exists, name)
			require.Equal(t, "open", string(l.MustConsume("t").Payload), name)
			l.RequireEmpty("t", time.Second)
		})
	}
}

// RTY-08: a stop writes the omitted acks if the committer could not.
func TestStopJournalsWhatTheCommitterLacks(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.TrackedSpec)
		l.Produce("t", "a")
		d := l.MustConsume("t")
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: enginetest.Contains("/consumer.")})
		require.NoError(t, l.Ack(d))
		l.Sleep(time.Second)
		require.False(t, tryToStop(l))
		l.MustBoot()
		l.RequireEmpty("t", time.Second)
	})
}

// INV-32: a run that no journal names is removed, although no change needs a checkpoint.
func TestStrayRunIsRemoved(t *testing.T) {
	for _, hasJournal := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.TrackedSpec)
			if hasJournal {
				l.Produce("t", "a")
				l.Apply(l.MustConsume("t"), nackForHour)
			}
			l.Close()
			stray := ledger.Run{ID: 7}.Name()
			l.EditPartition(func(dir vfs.Dir) error { return vfs.ReplaceFile(dir, stray, []byte("x")) })
			l.MustBoot()
			l.RequireEmpty("t", time.Second)
			l.Close()
			l.EditPartition(func(dir vfs.Dir) error {
				_, err := dir.Stat(stray)
				require.Error(t, err, "with a journal: %v", hasJournal)
				return nil
			})
		})
	}
}
