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
)

func editJournal(edit func([]byte) []byte) func(vfs.Dir) error {
	return func(dir vfs.Dir) error {
		b, err := vfs.ReadFile(dir, ledger.JournalName, mib)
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
func (l *lab) ackInBatches(delay time.Duration) {
	l.mustBoot()
	l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
	l.send(delayed(1, delay)...)
	l.send(journaled(3)...)
	for d, err := l.consume("t", time.Second); err == nil; d, err = l.consume("t", 2*time.Second) {
		l.sleep(time.Second)
		require.NoError(l.t, l.ack(d))
	}
}

// losses returns the causes that the engine has reported.
func (l *lab) losses() (causes []event.LedgerLoss) {
	for _, v := range l.events {
		if v, ok := v.(event.LedgerLost); ok {
			causes = append(causes, v.Cause)
		}
	}
	return causes
}

// RTY-08: a bad batch that had been synced is damage, and stays so through further restarts.
func TestSyncedBatchIsDamaged(t *testing.T) {
	for _, stop := range []func(*lab){(*lab).close, func(l *lab) { l.m.CrashProcess() }} {
		for _, damage := range []func(vfs.Dir) error{rotLastBatch, cutLastBatch} {
			inWorld(t, func(l *lab) {
				l.ackInBatches(time.Hour)
				stop(l)
				l.editPartition(damage)
				for range 2 {
					l.mustBoot()
					_, err := l.consume("t", 0)
					require.ErrorContains(t, err, "narad repair")
					l.sleep(time.Second)
					l.call(func(e *core) { require.ErrorIs(t, e.LoadStats("t", 0), engine.ErrRefused) })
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
			inWorld(t, func(l *lab) {
				if c.allAcked {
					l.ackInBatches(0)
				} else {
					l.ackInBatches(time.Hour)
				}
				if c.crash {
					l.m.CrashProcess()
				} else {
					l.close()
				}
				for _, edit := range c.edits {
					l.editPartition(edit)
				}
				for range 2 {
					l.mustBoot()
					l.sleep(time.Second)
					require.Equal(t, []event.LedgerLoss{c.want}, l.losses())
					l.produce("t", "new")
					l.mustConsume("t")
					l.close()
				}
			})
		})
	}
}

// RTY-01: a single node does not even look for the journal of a plain topic.
func TestPlainTopicNeedsNoJournal(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.m.AimFault(sim.FailEIO, sim.OpAny, named("p00000/"+ledger.JournalName))
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "a")
		stops["graceful"](l)
		require.Equal(t, "a", l.delivered())
		l.close()
		require.Equal(t, 1, l.m.Armed())
	})
}

// The clean mark speaks only for a tracked topic, and only until this process has taken over the
// journal, which reports its loss.
func TestWhenTheCleanMarkExpectsAJournal(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: tracked})
			p := l.first()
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
	inWorld(t, func(l *lab) {
		l.ackInBatches(time.Hour)
		l.close()
		var older []byte
		l.editPartition(editJournal(func(b []byte) []byte { older = b; return b }))
		l.mustBoot()
		l.produce("t", "new")
		require.NoError(t, l.ack(l.mustConsume("t")))
		l.close()
		require.Empty(t, l.losses())
		l.editPartition(editJournal(func([]byte) []byte { return older }))
		l.mustBoot()
		l.sleep(time.Second)
		require.Equal(t, []event.LedgerLoss{event.LossOutdated}, l.losses())
		l.close()
		l.editPartition(editJournal(func([]byte) []byte { return older }))
		l.editPartition(func(dir vfs.Dir) error { return dir.Remove(ledger.EndName) })
		l.mustBoot()
		l.stats()
		require.Len(t, l.losses(), 1, "without its end, nothing shows that it had got further")
	})
}

// A missing run is reported at the start, not only when it is due.
func TestMissingRunIsReported(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.send(delayed(10, time.Hour)...)
		l.sleep(time.Second)
		l.close()
		l.withEachCallFailing("data/topics/t/p00000", func(failed func() string) {
			require.NoError(t, l.boot(tiny))
			l.sleep(time.Second)
			require.Empty(t, l.losses(), failed())
		})
		l.editPartition(func(dir vfs.Dir) error { return ledger.RemoveRuns(dir, func(uint64) bool { return false }) })
		require.NoError(t, l.boot(tiny))
		l.sleep(time.Second)
		require.Equal(t, []event.LedgerLoss{event.LossRun}, l.losses())

		l.editPartition(func(dir vfs.Dir) error {
			l.first().ReportMissingRuns(dir, []ledger.Run{{High: 5}}, 5)
			return nil
		})
		require.Len(t, l.losses(), 1, "a run below the oldest open message is not needed")
	})
}

// A run that could not be removed goes later, although the drained ledger has nothing to write.
func TestFailedRunRemovalIsRetried(t *testing.T) {
	inWorld(t, func(l *lab) {
		isRun := func(name string) bool { return strings.HasSuffix(name, ".run") }
		hasRuns := func() bool { return slices.ContainsFunc(l.partitionFiles(), isRun) }
		o := tiny
		o.IdleAfter = time.Second // a closed ledger would not try again
		require.NoError(t, l.boot(o))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.send(delayed(10, 5*time.Second)...)
		l.sleep(time.Second)
		l.m.SetFaults(sim.FaultPlan{MetaEIO: 1_000_000, NoEffect: true, Only: isRun})
		l.sleep(5 * time.Second)
		for range 10 {
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		l.sleep(time.Minute)
		require.True(t, hasRuns())

		l.m.ClearFaults()
		l.sleep(2 * partition.CleanupBackoff)
		require.False(t, hasRuns())
	})
}

// The intake passes records that consumer.ahead lists as acked, even if it cannot read them.
func TestIntakePassesUnreadableAckedRecords(t *testing.T) {
	inWorld(t, func(l *lab) {
		o := engine.Options{SegmentBytes: 4 << 10}
		require.NoError(t, l.boot(o))
		l.topic(one(time.Hour))
		for i := range 3 {
			l.produce("t", strings.Repeat("x", 5<<10))
			if d := l.mustConsume("t"); i == 1 {
				require.NoError(t, l.ack(d))
			}
		}
		l.close()
		l.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: func(path string) bool { return strings.HasSuffix(path, "01.log") }})
		require.NoError(t, l.boot(o))
		l.call(func(e *core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
			require.NoError(t, err)
		})
		require.EqualValues(t, 0, l.mustConsume("t").Offset)
		require.EqualValues(t, 2, l.mustConsume("t").Offset)
	})
}

// The rebuild of the ID table gives up on a segment of acked messages that cannot be opened.
func TestUnreadableSegmentBlocksNoNewID(t *testing.T) {
	inWorld(t, func(l *lab) {
		o := engine.Options{SegmentBytes: 4 << 10}
		require.NoError(t, l.boot(o))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		for _, id := range []string{"a", "b", "c"} {
			l.send(engine.Message{ID: id, Payload: []byte(strings.Repeat("x", 5<<10))})
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		l.close()
		require.NoError(t, l.boot(o))
		l.requireEmpty("t", time.Second) // opens the log
		l.editPartition(func(dir vfs.Dir) error { return dir.Remove("00000000000000000001.log") })
		l.send(engine.Message{ID: "d", Payload: []byte("new")})
		require.Equal(t, "d", l.mustConsume("t").ID)
	})
}

// A damaged journal is not overwritten, even if nothing in it is needed.
func TestSettledLedgerWaitsForItsQuarantine(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.ackInBatches(0)
		l.close()
		l.editPartition(rotLastBatch)
		l.m.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Only: contains(ledger.JournalName)})
		l.mustBoot()
		require.ErrorIs(t, l.stats().Refused, engine.ErrRefused)
		l.m.ClearFaults()
		require.NoError(t, l.stats().Refused)
		require.Contains(t, l.partitionFiles(), ledger.JournalName+ledger.QuarantineSuffix)
	})
}
