package partition_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/ledger"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/enginetest"
)

func editJournal(edit func([]byte) []byte) func(vfs.Dir) error {
	return func(dir vfs.Dir) error {
		b, err := vfs.ReadFile(dir, ledger.JournalName, enginetest.MiB)
		if err != nil {
			return err
		}
		return vfs.ReplaceFile(dir, ledger.JournalName, edit(b))
	}
}

var (
	rotLastBatch = editJournal(func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
	cutLastBatch = editJournal(func(b []byte) []byte { return b[:len(b)-1] })
)

// ackInBatches gives t a journal with several batches, and a pinned frontier if delay is positive.
func ackInBatches(l *enginetest.Lab, delay time.Duration) {
	l.MustBoot()
	l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
	l.ProduceBatch(enginetest.Delayed(1, delay)...)
	l.ProduceBatch(journaled(3)...)
	for d, err := l.Consume("t", time.Second); err == nil; d, err = l.Consume("t", 2*time.Second) {
		l.Sleep(time.Second)
		require.NoError(l.T, l.Ack(d))
	}
}

// losses returns the causes that the engine has reported.
func losses(l *enginetest.Lab) (causes []event.LedgerLoss) {
	for _, v := range l.Events {
		if v, ok := v.(event.LedgerLost); ok {
			causes = append(causes, v.Cause)
		}
	}
	return causes
}

// RTY-08: a bad batch that had been synced is damage, and stays so through further restarts.
func TestSyncedBatchIsDamaged(t *testing.T) {
	for _, stop := range []func(*enginetest.Lab){(*enginetest.Lab).Close, func(l *enginetest.Lab) { l.Machine.CrashProcess() }} {
		for _, damage := range []func(vfs.Dir) error{rotLastBatch, cutLastBatch} {
			enginetest.Run(t, func(l *enginetest.Lab) {
				ackInBatches(l, time.Hour)
				stop(l)
				l.EditPartition(damage)
				for range 2 {
					l.MustBoot()
					_, err := l.Consume("t", 0)
					require.ErrorContains(t, err, "narad repair")
					l.Sleep(time.Second)
					l.Call(func(e *engine.Core) { require.ErrorIs(t, e.LoadStats("t", 0), engine.ErrRefused) })
					stop(l)
				}
			})
		}
	}
}

// Each loss is reported once, at the start and without a consumer, and the partition is served.
func TestLedgerSaysWhatItLost(t *testing.T) {
	removeEnd := func(dir vfs.Dir) error { return dir.Remove(ledger.EndName) }
	removeJournal := func(dir vfs.Dir) error { return dir.Remove(ledger.JournalName) }
	type edits = []func(vfs.Dir) error
	for name, c := range map[string]struct {
		crash, allAcked bool
		edits           edits
		want            event.LedgerLoss
	}{
		"torn":          {crash: true, edits: edits{removeEnd, cutLastBatch}, want: event.LossTorn},
		"older build":   {edits: edits{removeEnd, rotLastBatch}, want: event.LossDamagedTail},
		"removed":       {crash: true, edits: edits{removeJournal}, want: event.LossMissing},
		"both removed":  {edits: edits{removeJournal, removeEnd}, want: event.LossMissing},
		"repaired":      {edits: edits{ledger.Quarantine}, want: event.LossMissing},
		"all are acked": {allAcked: true, edits: edits{rotLastBatch}, want: event.LossSettled},
	} {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				if c.allAcked {
					ackInBatches(l, 0)
				} else {
					ackInBatches(l, time.Hour)
				}
				if c.crash {
					l.Machine.CrashProcess()
				} else {
					l.Close()
				}
				for _, edit := range c.edits {
					l.EditPartition(edit)
				}
				for range 2 {
					l.MustBoot()
					l.Sleep(time.Second)
					require.Equal(t, []event.LedgerLoss{c.want}, losses(l))
					l.Produce("t", "new")
					l.MustConsume("t")
					l.Close()
				}
			})
		})
	}
}

// RTY-01: a single node does not even look for the journal of a plain topic.
func TestPlainTopicNeedsNoJournal(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.Machine.AimFault(sim.FailEIO, sim.OpAny, enginetest.HasSuffix("p00000/"+ledger.JournalName))
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		enginetest.Restarts["graceful"](l)
		require.Equal(t, "a", delivered(l))
		l.Close()
		require.Equal(t, 1, l.Machine.Armed())
	})
}

// The clean mark speaks only for a tracked topic, and only until this process has taken over the
// journal, which reports its loss.
func TestWhenTheCleanMarkExpectsAJournal(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: tracked})
			p := firstPartition(l)
			p.HadJournal().Store(true)
			p.OwnsJournal().Store(false)
			require.Equal(t, tracked, p.LacksJournal(partition.StoredLedger{}))
			p.OwnsJournal().Store(true)
			require.False(t, p.LacksJournal(partition.StoredLedger{}))
		})
	}
}

// A journal from an older backup is reported, and so is nothing else that a restart finds.
func TestOutdatedJournalIsReported(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		ackInBatches(l, time.Hour)
		l.Close()
		var older []byte
		l.EditPartition(editJournal(func(b []byte) []byte { older = b; return b }))
		l.MustBoot()
		l.Produce("t", "new")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Close()
		require.Empty(t, losses(l))
		l.EditPartition(editJournal(func([]byte) []byte { return older }))
		l.MustBoot()
		l.Sleep(time.Second)
		require.Equal(t, []event.LedgerLoss{event.LossOutdated}, losses(l))
		l.Close()
		l.EditPartition(editJournal(func([]byte) []byte { return older }))
		l.EditPartition(func(dir vfs.Dir) error { return dir.Remove(ledger.EndName) })
		l.MustBoot()
		l.Stats()
		require.Len(t, losses(l), 1, "without its end, nothing shows that it had got further")
	})
}

// A missing run is reported at the start, not only when it is due.
func TestMissingRunIsReported(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.ProduceBatch(enginetest.Delayed(10, time.Hour)...)
		l.Sleep(time.Second)
		l.Close()
		l.WithEachCallFailing("data/topics/t/p00000", func(failed func() string) {
			require.NoError(t, l.Boot(enginetest.TinyLedger))
			l.Sleep(time.Second)
			require.Empty(t, losses(l), failed())
		})
		l.EditPartition(func(dir vfs.Dir) error { return ledger.RemoveRuns(dir, func(uint64) bool { return false }) })
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.Sleep(time.Second)
		require.Equal(t, []event.LedgerLoss{event.LossRun}, losses(l))

		l.EditPartition(func(dir vfs.Dir) error {
			firstPartition(l).ReportMissingRuns(dir, []ledger.Run{{High: 5}}, 5)
			return nil
		})
		require.Len(t, losses(l), 1, "a run below the oldest open message is not needed")
	})
}

// A run that could not be removed goes later, although the drained ledger has nothing to write.
func TestFailedRunRemovalIsRetried(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		isRun := func(name string) bool { return strings.HasSuffix(name, ".run") }
		hasRuns := func() bool { return slices.ContainsFunc(l.PartitionFiles(), isRun) }
		o := enginetest.TinyLedger
		o.IdleAfter = time.Second // a closed ledger would not try again
		require.NoError(t, l.Boot(o))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.ProduceBatch(enginetest.Delayed(10, 5*time.Second)...)
		l.Sleep(time.Second)
		l.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1_000_000, NoEffect: true, Only: isRun})
		l.Sleep(5 * time.Second)
		for range 10 {
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		l.Sleep(time.Minute)
		require.True(t, hasRuns())

		l.Machine.ClearFaults()
		l.Sleep(2 * partition.CleanupBackoff)
		require.False(t, hasRuns())
	})
}

// The intake passes records that consumer.ahead lists as acked, even if it cannot read them.
func TestIntakePassesUnreadableAckedRecords(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := engine.Options{SegmentBytes: 4 << 10}
		require.NoError(t, l.Boot(o))
		l.CreateTopic(enginetest.PlainSpec(time.Hour))
		for i := range 3 {
			l.Produce("t", strings.Repeat("x", 5<<10))
			if d := l.MustConsume("t"); i == 1 {
				require.NoError(t, l.Ack(d))
			}
		}
		l.Close()
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: func(path string) bool { return strings.HasSuffix(path, "01.log") }})
		require.NoError(t, l.Boot(o))
		l.Call(func(e *engine.Core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
			require.NoError(t, err)
		})
		require.EqualValues(t, 0, l.MustConsume("t").Offset)
		require.EqualValues(t, 2, l.MustConsume("t").Offset)
	})
}

// The rebuild of the ID table gives up on a segment of acked messages that cannot be opened.
func TestUnreadableSegmentBlocksNoNewID(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := engine.Options{SegmentBytes: 4 << 10}
		require.NoError(t, l.Boot(o))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		for _, id := range []string{"a", "b", "c"} {
			l.ProduceBatch(engine.Message{ID: id, Payload: []byte(strings.Repeat("x", 5<<10))})
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		l.Close()
		require.NoError(t, l.Boot(o))
		l.RequireEmpty("t", time.Second) // opens the log
		l.EditPartition(func(dir vfs.Dir) error { return dir.Remove("00000000000000000001.log") })
		l.ProduceBatch(engine.Message{ID: "d", Payload: []byte("new")})
		require.Equal(t, "d", l.MustConsume("t").ID)
	})
}

// A damaged journal is not overwritten, even if nothing in it is needed.
func TestSettledLedgerWaitsForItsQuarantine(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		ackInBatches(l, 0)
		l.Close()
		l.EditPartition(rotLastBatch)
		l.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Only: enginetest.Contains(ledger.JournalName)})
		l.MustBoot()
		require.ErrorIs(t, l.Stats().Refused, engine.ErrRefused)
		l.Machine.ClearFaults()
		require.NoError(t, l.Stats().Refused)
		require.Contains(t, l.PartitionFiles(), ledger.JournalName+ledger.QuarantineSuffix)
	})
}
