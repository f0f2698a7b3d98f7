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
)

// journaled returns messages with a short delay, which gets their entries into the journal.
func journaled(n int) []engine.Message { return delayed(n, 500*time.Millisecond) }

// tryToStop stops the engine, clears the faults, and reports whether the stop succeeded.
func (l *lab) tryToStop() (stopped bool) {
	l.call(func(e *core) { stopped = e.Close() == nil })
	l.proc.Wait()
	l.m.ClearFaults()
	return stopped
}

// bootWithClosedLedger starts an engine that fails to open the ledger of t, and then could. It
// tries again by itself only after 10 s.
func (l *lab) bootWithClosedLedger(o engine.Options) {
	l.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: named(firstJournal)})
	require.NoError(l.t, l.boot(o))
	l.sleep(time.Second)
	l.m.ClearFaults()
}

// RTY-08: whichever call fails, backoffs become durable, in time or by a stop that succeeds.
func TestBackoffsSurviveAFailedCall(t *testing.T) {
	for _, fault := range []sim.Fault{sim.FailRetryable, sim.SyncLost} {
		for _, backoffs := range []int{1, 24} {
			eachPartitionCall(t, fault, func(l *lab, arm func()) {
				l.mustBoot()
				l.topic(oneTracked)
				l.send(journaled(backoffs)...)
				l.m.CrashProcess() // a stop has more to do after a crash
				l.mustBoot()
				var leased []*engine.Delivery
				for range backoffs {
					leased = append(leased, l.mustConsume("t"))
				}
				l.sleep(2 * time.Second)
				arm()
				if backoffs == 1 {
					if l.apply(leased[0], nackForHour); !l.tryToStop() {
						return
					}
				} else {
					for _, d := range leased { // some follow the failure at once
						l.apply(d, nackForHour)
						l.sleep(50 * time.Millisecond)
					}
					l.sleep(3 * time.Second)
					l.m.ClearFaults()
					l.sleep(2 * time.Second)
				}
				l.m.PowerLoss()
				l.mustBoot()
				l.requireEmpty("t", time.Second)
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
		inWorld(t, func(l *lab) {
			require.NoError(t, l.boot(c.o))
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: time.Hour})
			l.send(journaled(2)...)
			a, b := l.mustConsume("t"), l.mustConsume("t")
			l.sleep(2 * time.Minute)
			l.setSyncTime(c.sync)
			l.events = nil
			l.apply(a, private.Action{Op: c.op})
			for c.sync > 0 && count[event.LedgerSyncing](l) == 0 {
				l.sleep(10 * time.Millisecond)
			}
			l.apply(b, private.Action{Op: c.op})
			l.sleep(2 * time.Minute)
			require.Empty(t, l.m.Disk().AtRisk(firstJournal, 0, -1), name)
			covered := false // a sync need not cover what is written after it began
			for _, v := range l.events {
				switch v := v.(type) {
				case event.LedgerWritten:
					covered = v.Checkpoint
				case event.LedgerSyncing:
					covered = true
				}
			}
			require.True(t, covered, name)
			l.m.PowerLoss()
			if l.mustBoot(); c.op == private.OpNack {
				require.Equal(t, 2, l.mustConsume("t").DeliveryCount, name)
				require.Equal(t, 2, l.mustConsume("t").DeliveryCount, name)
			}
		})
	}
}

// RTY-08: after a stall, the idle closer may run before the tick that would write the last change.
func TestStallMakesNoChangedLedgerIdle(t *testing.T) {
	for seed := range uint64(8) {
		inSeed(t, seed, func(l *lab) {
			require.NoError(t, l.boot(engine.Options{IdleAfter: time.Second}))
			l.topic(oneTracked)
			l.produce("t", "a")
			d := l.mustConsume("t")
			l.sleep(3 * time.Second)
			l.apply(d, private.Action{Op: private.OpNack})
			l.m.Pause(time.Minute)
			l.sleep(2 * time.Minute)
			require.Equal(t, 2, l.mustConsume("t").DeliveryCount)
		})
	}
}

// whichever call fails, a stop that succeeds has synced an inherited journal, with its runs.
func TestInheritedJournalSurvivesAFailedCall(t *testing.T) {
	o := tiny
	o.CommitInterval = time.Minute
	eachPartitionCall(t, sim.FailRetryable, func(l *lab, arm func()) {
		require.NoError(t, l.boot(o))
		l.topic(oneTracked)
		l.send(append(delayed(1, 0), delayed(20, 10*time.Second)...)...)
		d := l.mustConsume("t")
		l.sleep(2 * time.Second)
		require.NoError(t, l.ack(d))
		l.sleep(200 * time.Millisecond)
		l.m.CrashProcess()
		require.NotEmpty(t, l.m.Disk().AtRisk(firstJournal, 0, -1))
		l.bootWithClosedLedger(o)
		if arm(); l.tryToStop() {
			require.Empty(t, l.m.Disk().AtRisk(firstJournal, 0, -1))
		}
		l.sleep(10 * time.Second)
		require.NoError(t, l.boot(o))
		for range 20 {
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		l.requireEmpty("t", time.Second)
	})
}

// A topic that becomes tracked gives its open lease tables ledgers without openMu. From then on
// only the tracker may write the journal.
func TestInheritedJournalIsLeftToANewTracker(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{CommitInterval: time.Minute}))
		l.topic(oneTracked)
		l.produce("t", "a", "b")
		l.apply(l.mustConsume("t"), nackForHour)
		l.sleep(time.Second)
		l.m.CrashProcess()
		l.bootWithClosedLedger(engine.Options{})

		l.m.ArmFault(sim.FailEIO, sim.OpAny, firstJournal+".tmp", 1)
		l.call(func(e *core) {
			p, job := l.first(), envOf(e).NewGroup()
			p.Queue().Naming().Lock()
			job.Go("open", func() { p.LeaveClosed() })
			envOf(e).Sleep(time.Second)
			p.OwnsJournal().Store(true) // as track does
			p.Queue().Naming().Unlock()
			job.Wait()
		})
		require.Equal(t, 1, l.m.Armed(), "the journal was rewritten")
	})
}

// A stop puts no empty journal in the place of a lost one, which would hide the loss.
func TestStopHidesNoLostJournal(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.ackInBatches(time.Hour)
		l.m.CrashProcess()
		l.editPartition(func(dir vfs.Dir) error {
			return dir.Remove(ledger.JournalName)
		})
		l.bootWithClosedLedger(engine.Options{})
		l.close()
		l.mustBoot()
		l.sleep(time.Second)
		require.Equal(t, []event.LedgerLoss{event.LossMissing}, l.losses())
	})
}

// RTY-03: whichever call fails, the ledger of a lost log settles none of the new records.
func TestLedgerCutSurvivesAFailedCall(t *testing.T) {
	eachPartitionCall(t, sim.FailRetryable, func(l *lab, arm func()) {
		l.ackInBatches(time.Hour)
		l.close()
		l.editPartition(func(dir vfs.Dir) error {
			log := segment.File{}.Name()
			return errors.Join(dir.Remove(log), dir.Remove(segment.BoundsFile))
		})
		l.tamper(statefile.CleanMarkName, vfs.Dir.Remove)
		arm()
		l.mustBoot()
		l.send(delayed(5, 0)...)
		for count[event.LedgerCut](l) == 0 || l.first().View().HighWatermark < 5 {
			l.sleep(10 * time.Millisecond)
		}
		l.m.ClearFaults()
		l.m.PowerLoss()
		l.mustBoot()
		for offset := range 5 {
			require.EqualValues(t, offset, l.mustConsume("t").Offset)
		}
	})
}

// Whichever call of a clamp fails and however that process ends, the next one commits a record
// only once no power loss can bring back a ledger or cursor that covers its new records.
func TestFailedClampOutlastsItsProcess(t *testing.T) {
	for _, killed := range []bool{false, true} {
		eachPartitionCall(t, sim.FailRetryable, func(l *lab, arm func()) {
			l.ackInBatches(0) // the ledger is idle, so that no background task repeats the attempt
			l.topic(engine.TopicSpec{Name: "child", Partitions: 1, Tracked: true})
			link := l.attach("t", "child", 0)
			p := l.first()
			l.close()
			l.editPartition(func(dir vfs.Dir) error {
				cursors := topicdir.Cursors{
					Incarnation: p.Address().Incarnation,
					Cursors:     []topicdir.Cursor{{Child: link.Child, Epoch: link.Epoch, Next: 1}},
				}
				log := segment.File{}.Name()
				return errors.Join(dir.Remove(log), dir.Remove(segment.BoundsFile), cursors.Write(dir))
			})
			// The stop stays graceful, or the ledger would be rewritten as an inherited one.
			l.tamper(statefile.CleanMarkName, func(root vfs.Dir, _ string) error {
				return statefile.WriteCleanMark(root, statefile.CleanMark{})
			})
			open := func() (err error) {
				l.call(func(*core) { _, err = l.first().OpenLog() })
				return err
			}

			l.mustBoot()
			l.sleep(time.Second)
			arm()
			_ = open()
			if killed {
				l.m.CrashProcess()
			} else {
				l.tryToStop()
			}
			l.m.ClearFaults()
			l.mustBoot()
			var durable *disk.Disk
			l.call(func(*core) {
				log, err := l.first().OpenLog()
				require.NoError(t, err)
				_, err = log.Commit([]segment.Record{{Payload: []byte("new")}})
				require.NoError(t, err)
				durable = l.m.Disk().Durable()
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
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Minute))
		l.topic(engine.TopicSpec{Name: "child", Partitions: 1})
		l.attach("t", "child", 0)
		l.produce("t", "a")
		l.mustConsume("t")
		l.close()
		l.editPartition(func(dir vfs.Dir) error {
			return vfs.ReplaceFile(dir, topicdir.CursorsName, nil)
		})
		l.mustBoot()
		l.mustConsume("t")
		l.editPartition(func(dir vfs.Dir) error {
			_, err := topicdir.ReadCursors(dir)
			require.ErrorIs(t, err, topicdir.ErrDamaged)
			return nil
		})
	})
}

// RTY-13: a start opens the ledgers that have work without a consumer, or a loss to report.
func TestStartOpensOnlyBusyLedgers(t *testing.T) {
	edited := func(edit func([]byte) []byte) func(*lab) {
		return func(l *lab) { l.close(); l.editPartition(editJournal(edit)) }
	}
	for name, stop := range map[string]func(l *lab){
		"idle":    (*lab).close,
		"crashed": func(l *lab) { l.m.CrashProcess() },
		"backoff": func(l *lab) { l.apply(l.mustConsume("t"), nackForHour); l.close() },
		"runs": func(l *lab) {
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.send(delayed(40, 2*time.Second)...)
			l.sleep(5 * time.Second)
			require.NoError(t, l.ack(l.mustConsume("t"))) // the journal notes that all are due
			l.close()
		},
		"unreadable once": func(l *lab) {
			l.m.CrashProcess()
			l.m.AimFault(sim.FailEIO, sim.OpOpen, named(ledger.EndName))
		},
		"torn":    edited(func(b []byte) []byte { return append(b, 1) }),
		"damaged": edited(func(b []byte) []byte { return b[:20] }),
		"leased": func(l *lab) {
			l.alter("t", engine.TopicPatch{DurableLeases: new(true)})
			l.mustConsume("t")
			l.close()
		},
		"outdated": func(l *lab) {
			var old []byte
			edited(func(b []byte) []byte { old = b; return b })(l)
			l.mustBoot()
			l.produce("t", "b")
			l.sleep(time.Second)
			l.apply(l.mustConsume("t"), private.Action{Op: private.OpNack})
			edited(func([]byte) []byte { return old })(l)
		},
	} {
		inWorld(t, func(l *lab) {
			require.NoError(t, l.boot(tiny))
			l.topic(oneTracked)
			l.produce("t", "a")
			for range 2 { // a checkpoint and a batch
				l.apply(l.mustConsume("t"), private.Action{Op: private.OpNack})
				l.sleep(30 * time.Second)
			}
			stop(l)
			l.events = nil
			require.NoError(t, l.boot(tiny))
			l.sleep(time.Second)
			attempts := count[event.LedgerOpened](l) + count[event.PartitionRefused](l)
			require.Equal(t, name != "idle", attempts > 0, name)
		})
	}
}

// Ledger L3: a run stays while the journal names it, although the ledger has used it up since.
func TestRunOutlastsItsCheckpoint(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(oneTracked)
		l.send(delayed(40, 5*time.Second)...)
		l.sleep(2 * time.Second)
		l.close()
		l.mustBoot() // with room for all entries
		l.m.Hold = func(point string) time.Duration {
			if point != "engine: ledger checkpointed, runs not removed" {
				return 0
			}
			return 5 * time.Second
		}
		l.send(delayed(1, time.Hour)...) // the checkpoint begins before the others are due
		l.sleep(4 * time.Second)
		require.Zero(t, l.first().Tracker().Ledger().Stats(0).Runs)
		l.m.ArmCrashAt(sim.ProcessCrash, "engine: ledger read, not written", 1)
		l.proc.Wait()
		l.m.Hold = nil
		l.mustBoot()
		l.sleep(time.Second)
		require.Len(t, l.drained("t", 0), 40)
	})
}

// MOV-04: a target may still be copying a run that the source has used up.
func TestOfferedPartitionKeepsItsRuns(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(oneTracked)
		l.send(delayed(10, 5*time.Second)...)
		l.sleep(time.Second)
		isOther := func(name string) bool { return !strings.HasSuffix(name, ".run") }
		runs := slices.DeleteFunc(l.partitionFiles(), isOther)
		require.NotEmpty(t, runs)
		l.call(func(e *core) {
			p := l.first()
			permit := func() { p.SetPermitInner(envOf(e).Now().Add(time.Hour)) } // Offer needs a cluster
			require.NoError(t, p.InEpoch(p.Epoch(), permit))
		})
		for range 10 {
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		l.sleep(2 * partition.CleanupBackoff)
		require.Subset(t, l.partitionFiles(), runs)
		l.first().SetPermitInner(env.Forever) // the move is cancelled
		l.sleep(2 * partition.CleanupBackoff)
		require.Empty(t, slices.DeleteFunc(l.partitionFiles(), isOther))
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
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(oneTracked)
			l.produce("t", "a")
			d := l.mustConsume("t")
			l.sleep(5 * time.Second)
			l.m.SetLatency(c.latency)
			l.m.SetFaults(c.faults)
			l.apply(d, nackForHour)
			l.sleep(10 * time.Second)
			require.Equal(t, c.late, count[event.LedgersLate](l), name)
		})
	}
}

// An ack behind an open message moves no frontier, so only the ledger knows when it is on disk.
func TestAgeOfUnsyncedAck(t *testing.T) {
	inWorld(t, func(l *lab) {
		age := func() (d time.Duration) {
			l.call(func(e *core) {
				v, err := e.Describe("t")
				require.NoError(t, err)
				d = v.Partitions[0].UnsyncedFor
			})
			return d
		}
		l.mustBoot()
		l.topic(oneTracked)
		l.produce("t", "retrying", "acked")
		l.apply(l.mustConsume("t"), nackForHour)
		d := l.mustConsume("t")
		l.sleep(5 * time.Second)
		require.Zero(t, age())

		l.m.SetLatency(sim.Latency{Sync: sim.Range{Min: 20 * time.Second, Max: 20 * time.Second}})
		require.NoError(t, l.ack(d))
		l.sleep(15 * time.Second)
		require.InDelta(t, 15, age().Seconds(), 0.5)
		l.m.SetLatency(sim.Latency{})
		l.sleep(10 * time.Second)
		require.Zero(t, age())
	})
}

// RTY-08: a sync that succeeds makes up for no append that failed meanwhile, however late the
// checkpoint is.
func TestAppendFailsDuringASync(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{CommitInterval: time.Minute, IdleAfter: time.Second}))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: time.Hour})
		l.send(delayed(2, 0)...)
		a, b := l.mustConsume("t"), l.mustConsume("t")
		l.sleep(2 * time.Minute)
		l.setSyncTime(time.Second)
		l.apply(a, private.Action{Op: private.OpNack})
		l.sleep(200 * time.Millisecond)
		synced := l.start(func(e *core) {
			tr := l.first().Tracker()
			tr.Syncing().Lock()
			defer tr.Syncing().Unlock()
			require.NoError(t, tr.SyncLocked(env.Forever))
			envOf(e).Sleep(10 * time.Second) // the idle closer comes before the checkpoint
		})
		l.sleep(100 * time.Millisecond)
		l.m.AimFault(sim.FailNoSpace, sim.OpWrite, named(firstJournal))
		l.apply(b, private.Action{Op: private.OpNack})
		synced()
		require.Zero(t, l.m.Armed())
		l.setSyncTime(time.Millisecond)
		l.sleep(10 * time.Second)
		stops["power"](l)
		require.Zero(t, l.stats().Leases)
		require.EqualValues(t, 2, l.stats().Waiting)
		require.Equal(t, 2, l.mustConsume("t").DeliveryCount)
		require.Equal(t, 2, l.mustConsume("t").DeliveryCount)
	})
}

// RTY-08: a journal that has outgrown its checkpoint is replaced. A change that comes meanwhile is
// appended to the new one, without waiting for another tick.
func TestChangeDuringACheckpoint(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.limitDivisor = ledger.MinGrowth
		l.mustBoot()
		l.topic(oneTracked)
		l.produce("t", "a", "b")
		d := l.mustConsume("t")
		l.sleep(time.Second)
		var endsAt env.Instant
		l.m.Hold = func(point string) time.Duration {
			if point != "engine: ledger read, not written" || !l.first().Tracker().Journal().IsLong() {
				return 0
			}
			l.m.Hold, l.events, endsAt = nil, nil, l.w.Now().Add(time.Second)
			return time.Second
		}
		for i := 0; endsAt == 0; i++ {
			require.Less(t, i, 100)
			l.apply(l.mustConsume("t"), private.Action{Op: private.OpNack})
			l.sleep(200 * time.Millisecond)
		}
		l.apply(d, nackForHour)
		l.sleep(endsAt.Sub(l.w.Now()) + 50*time.Millisecond)
		require.Contains(t, l.events, engine.Event(event.LedgerWritten{
			Key: l.first().Key(), Incarnation: l.first().Address().Incarnation, Checkpoint: true,
		}))
		stops["killed"](l)
		require.EqualValues(t, 1, l.stats().Delayed)
	})
}

// Ledger L4: only a checkpoint makes up for a failed write, so no sync may vouch for the journal.
func TestNoSyncFollowsAFailedAppend(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.ackInBatches(time.Hour)
		l.send(delayed(2, 0)...)
		a, b, tr := l.mustConsume("t"), l.mustConsume("t"), l.first().Tracker()
		l.call(func(*core) { tr.Syncing().Lock() }) // the sync job has not got to it yet
		l.apply(a, nackForHour)
		l.sleep(200 * time.Millisecond)
		l.m.AimFault(sim.FailEIO, sim.OpWrite, named(firstJournal))
		l.apply(b, nackForHour)
		l.sleep(200 * time.Millisecond)
		l.events = nil
		l.call(func(*core) { _ = tr.SyncLocked(env.Forever) })
		require.Zero(t, count[event.LedgerSyncing](l))
	})
}

// a journal is rewritten only after a crash, and only while its partition has the directory.
func TestUnchangedJournalIsLeftAlone(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.ackInBatches(time.Hour)
		stops["graceful"](l)
		l.m.AimFault(sim.FailEIO, sim.OpCreate, contains(firstJournal))
		l.requireEmpty("t", time.Second)
		stops["graceful"](l)
		require.Equal(t, 1, l.m.Armed())

		l.m.CrashProcess()
		l.bootWithClosedLedger(engine.Options{})
		old := l.first()
		l.purge("t")
		l.sleep(time.Second)
		l.m.AimFault(sim.FailEIO, sim.OpAny, contains("/t/p00000"))
		l.call(func(*core) { require.True(t, old.LeaveClosed()) })
		require.Equal(t, 1, l.m.Armed())
	})
}

// RTY-08: acks in order need no journal, and survive all the same (ledger L10).
func TestAcksInOrderNeedNoJournal(t *testing.T) {
	for name, stop := range stops {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(oneTracked)
			l.produce("t", "a", "b", "open")
			for range 2 {
				d := l.mustConsume("t")
				l.sleep(time.Second)
				require.NoError(t, l.ack(d))
			}
			l.sleep(1200 * time.Millisecond)
			require.Zero(t, count[event.LedgerWritten](l))
			stop(l)
			_, exists := l.m.Disk().DurableFile(firstJournal)
			require.False(t, exists, name)
			require.Equal(t, "open", string(l.mustConsume("t").Payload), name)
			l.requireEmpty("t", time.Second)
		})
	}
}

// RTY-08: a stop writes the omitted acks if the committer could not.
func TestStopJournalsWhatTheCommitterLacks(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(oneTracked)
		l.produce("t", "a")
		d := l.mustConsume("t")
		l.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: contains("/consumer.")})
		require.NoError(t, l.ack(d))
		l.sleep(time.Second)
		require.False(t, l.tryToStop())
		l.mustBoot()
		l.requireEmpty("t", time.Second)
	})
}

// INV-32: a run that no journal names is removed, although no change needs a checkpoint.
func TestStrayRunIsRemoved(t *testing.T) {
	for _, hasJournal := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(oneTracked)
			if hasJournal {
				l.produce("t", "a")
				l.apply(l.mustConsume("t"), nackForHour)
			}
			l.close()
			stray := ledger.Run{ID: 7}.Name()
			l.editPartition(func(dir vfs.Dir) error { return vfs.ReplaceFile(dir, stray, []byte("x")) })
			l.mustBoot()
			l.requireEmpty("t", time.Second)
			l.close()
			l.editPartition(func(dir vfs.Dir) error {
				_, err := dir.Stat(stray)
				require.Error(t, err, "with a journal: %v", hasJournal)
				return nil
			})
		})
	}
}
