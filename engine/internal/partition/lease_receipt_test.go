package partition_test

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env/vfs"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

func changeVisibility(l *enginetest.Lab, d *engine.Delivery, visibility time.Duration) (err error) {
	a := private.ReceiptAction{Receipt: d.Durable.Receipt, Visibility: visibility}
	l.Call(func(e *engine.Core) { err = e.ApplyReceipt(d.Topic, a) })
	return err
}

func counts(l *enginetest.Lab) (c engine.Counts) {
	l.T.Helper()
	l.Call(func(e *engine.Core) {
		var err error
		e.FlushDispatch("t")
		c, err = e.CountHere("t")
		require.NoError(l.T, err)
	})
	return c
}

// SQS-10, SQS-13
func TestLeaseOutlastsRestart(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.DurableSpec)
		l.Produce("t", "acked", "forgotten")
		acked, forgotten := l.MustConsume("t"), l.MustConsume("t")
		start := l.World.Now()
		l.Apply(forgotten, private.Action{Op: private.OpExtend, For: time.Minute})
		stale := forgotten.Handle
		stale.Nonce++
		l.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.Extend("t", stale), engine.ErrLeaseGone)
			require.ErrorIs(t, e.Nack("t", stale), engine.ErrLeaseGone)
		})
		require.Equal(t, 2, enginetest.Count[event.HandleRefused](l))
		l.Close()
		l.Sleep(10 * time.Second)
		l.MustBoot()
		require.NoError(t, l.Ack(acked))

		again := l.ConsumeAfter(start, time.Minute)
		require.Equal(t, 2, again.DeliveryCount)
		require.Equal(t, forgotten.Durable.FirstReceived, again.Durable.FirstReceived)

		// RTY-08: nobody could have acked this one in time.
		l.Close()
		l.Sleep(time.Minute)
		l.MustBoot()
		require.Equal(t, 2, l.MustConsume("t").DeliveryCount)
	})
}

// SQS-11, SQS-14: most of these messages are in runs when their receipts are used.
func TestReceiptsReachSpilledMessages(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(enginetest.DurableSpec)
		l.ProduceBatch(enginetest.Delayed(40, 0)...)
		var ds []*engine.Delivery
		for range 40 {
			ds = append(ds, l.MustConsume("t"))
		}
		l.Sleep(time.Minute)
		require.Equal(t, engine.Counts{Visible: 40}, counts(l))
		require.Less(t, l.Engine.Shared().Trackers().All()[0].Ledger().InMemory(), 10)

		kept := ds[30]
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: enginetest.HasSuffix(".run")})
		require.ErrorIs(t, l.DeleteMessage(kept), syscall.EIO)
		l.Machine.ClearFaults()

		for i := range ds {
			d := ds[i*7%len(ds)] // leaves gaps within the runs
			if d == kept {
				require.NoError(t, changeVisibility(l, d, 5*time.Minute))
				continue
			}
			require.NoError(t, l.DeleteMessage(d))
			require.ErrorIs(t, l.DeleteMessage(d), engine.ErrMessageGone)
			require.ErrorIs(t, changeVisibility(l, d, 0), engine.ErrMessageGone)
		}
		l.Close()
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		require.Equal(t, engine.Counts{NotVisible: 1}, counts(l))
		l.RequireEmpty("t", 4*time.Minute)
		require.NoError(t, changeVisibility(l, kept, 0))
		again := l.MustConsume("t")
		require.Equal(t, kept.Offset, again.Offset)
		require.Equal(t, 2, again.DeliveryCount)
		require.Equal(t, kept.Durable.FirstReceived, again.Durable.FirstReceived)
	})
}

// SQS-11: without its journal, the ledger has not reached the message.
func TestReceiptBeyondTheMark(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(enginetest.DurableSpec)
		l.ProduceBatch(enginetest.Delayed(40, 0)...)
		var last *engine.Delivery
		for range 40 {
			last = l.MustConsume("t")
		}
		l.Close()
		l.EditPartition(ledger.Quarantine)
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		require.NoError(t, l.DeleteMessage(last))
		require.Equal(t, engine.Counts{Visible: 39}, counts(l))
	})
}

// SQS-11: a lease that is given back must not undo a change that was made meanwhile.
func TestVisibilityOutlastsUnsentLease(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.DurableSpec)
		l.Produce("t", "job")
		old := l.MustConsume("t")
		l.Sleep(time.Minute)
		unsent, err := l.ConsumeBatch(&private.ConsumeRequest{Topic: "t", Tentative: true}, 1)
		require.NoError(t, err)
		start := l.World.Now()
		require.NoError(t, changeVisibility(l, old, 5*time.Minute))
		l.Call(func(e *engine.Core) { _ = e.Apply("t", unsent[0].Handle, private.Action{Op: private.OpGiveBack}) })
		current := l.ConsumeAfter(start, 5*time.Minute)
		require.Equal(t, 2, current.DeliveryCount)

		require.NoError(t, changeVisibility(l, old, time.Minute))
		require.NoError(t, l.Ack(current), "a lease that has reached its consumer is only extended")
	})
}

// RTY-09: the limit is lowered during an unsent lease, so the message dies when that is given back.
// A receipt does not change it then, as would show once the limit is removed.
func TestVisibilityOfAMessageThatDiesUnsent(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		stalled := false
		require.NoError(t, l.Boot(engine.Options{Stalled: func() bool { return stalled }}))
		l.CreateRetrying(5)
		l.AlterTopic("t", engine.TopicPatch{DurableLeases: new(true)})
		l.Produce("t", "job")
		old := l.MustConsume("t")
		require.NoError(t, changeVisibility(l, old, 0))
		_, err := l.ConsumeBatch(&private.ConsumeRequest{Tentative: true, Wait: time.Minute}, 1)
		require.NoError(t, err)
		stalled = true // so that it is not forwarded
		l.AlterTopic("t", engine.TopicPatch{MaxDeliveries: new(1)})
		require.NoError(t, changeVisibility(l, old, 10*time.Minute))
		l.AlterTopic("t", engine.TopicPatch{MaxDeliveries: new(0), DeadLetterTopic: new("")})
		stalled = false
		l.MustConsume("t")
	})
}

// SQS-11: a receipt of the live lease is as good as its handle, even before that is confirmed.
func TestReceiptOfAnUnconfirmedLease(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.DurableSpec)
		l.Produce("t", "job")
		ds, err := l.ConsumeBatch(&private.ConsumeRequest{Tentative: true, Wait: time.Second}, 1)
		require.NoError(t, err)
		ds[0].Durable.Receipt.Sum++ // the record is not read
		require.NoError(t, changeVisibility(l, ds[0], time.Minute))
		require.NoError(t, l.Ack(ds[0]))
	})
}

// SQS-12: a receipt comes from a client, so any part of it may be wrong.
func TestForgedReceiptChangesNothing(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.DurableSpec)
		l.Produce("t", "job")
		d := l.MustConsume("t")
		for i, forge := range []func(*engine.Receipt){
			func(r *engine.Receipt) { r.Incarnation = "0123456789abcdef" },
			func(r *engine.Receipt) { r.Partition = -1 },
			func(r *engine.Receipt) { r.Partition = 1 },
			func(r *engine.Receipt) { r.Offset = -1 },
			func(r *engine.Receipt) { r.Offset = 1 },
		} {
			forged := &engine.Delivery{Topic: "t", Durable: &engine.DurableLease{Receipt: d.Durable.Receipt}}
			forge(&forged.Durable.Receipt)
			require.ErrorIs(t, l.DeleteMessage(forged), engine.ErrMessageGone, i)
		}
		require.ErrorIs(t, changeVisibility(l, d, -1), engine.ErrInvalid)
		require.ErrorIs(t, changeVisibility(l, d, engine.MaxVisibility+1), engine.ErrInvalid)
		require.NoError(t, l.Ack(d))
	})
}

// SQS-12
func TestReceiptFromBeforeAPurge(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.DurableSpec)
		l.Produce("t", "job")
		old := l.MustConsume("t")
		l.PurgeTopic("t")
		l.Produce("t", "job")
		current := l.MustConsume("t")
		require.ErrorIs(t, l.DeleteMessage(old), engine.ErrMessageGone)
		old.Durable.Receipt.Incarnation = current.Durable.Receipt.Incarnation
		require.ErrorIs(t, l.DeleteMessage(old), engine.ErrMessageGone)
		require.NoError(t, l.Ack(current))
	})
}

// SQS-13
func TestLastReceivesComeTogether(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "dead", Partitions: 1, DurableLeases: true})
		spec := enginetest.DurableSpec
		spec.MaxDeliveries, spec.DeadLetterTopic = 3, "dead"
		l.CreateTopic(spec)
		l.ProduceBatch(enginetest.Delayed(10, 0)...)
		require.Equal(t, engine.Counts{Visible: 10}, counts(l))
		for round := range 3 {
			ds, err := l.ConsumeBatch(&private.ConsumeRequest{Topic: "t", NoIsolation: true}, 10)
			require.NoError(t, err)
			require.Len(t, ds, 10)
			if round == 0 {
				l.Sleep(time.Minute) // an expiry would isolate the last deliveries
				continue
			}
			for _, d := range ds {
				require.NoError(t, changeVisibility(l, d, 0))
			}
		}
		require.Equal(t, 4, l.MustConsume("dead").ReceiveCount())
	})
}

// SQS-14
func TestCountSeesDelaysBehindABacklog(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(enginetest.DurableSpec)
		l.ProduceBatch(enginetest.Delayed(1, time.Minute)...) // the ledger has this one
		l.ProduceBatch(enginetest.Delayed(47, 0)...)
		l.ProduceBatch(enginetest.Delayed(3, time.Second)...)
		l.ProduceBatch(enginetest.Delayed(6, time.Minute)...)
		l.Sleep(2 * time.Second)
		require.Equal(t, engine.Counts{Visible: 50, Delayed: 7}, counts(l))
		require.False(t, l.Engine.Undispatched("t"))
		l.Machine.JumpWall(-time.Hour)
		require.GreaterOrEqual(t, counts(l).Visible, int64(47), "these never had a delay")
		l.Machine.JumpWall(time.Hour)

		// A count reads only the new records, so the older ones take nothing from its limit.
		sendLarge := func(n int) {
			for range n {
				l.ProduceBatch(engine.Message{Payload: make([]byte, enginetest.MiB), Delay: time.Minute})
			}
		}
		const limit = partition.MaxCountedBytes / enginetest.MiB
		sendLarge(limit)
		require.Equal(t, engine.Counts{Visible: 50, Delayed: 7 + limit}, counts(l))
		// Beyond the limit, only the total is exact.
		sendLarge(limit + 1)
		require.Equal(t, engine.Counts{Visible: 51, Delayed: 7 + 2*limit}, counts(l))
	})
}

// SQS-10: the partition is sealed after a lease has been reserved, and before it is handed out. The
// next owner need not know of a plain one.
func TestSealEndsUnsentDurableLease(t *testing.T) {
	for durable, want := range map[bool]error{true: engine.ErrEmpty, false: nil} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DurableLeases: durable})
			l.Produce("t", "job")
			l.Sleep(time.Second)
			p := firstPartition(l)
			seal := func(int) {
				p.Queue().Mu().Lock()
				defer p.Queue().Mu().Unlock()
				p.Enter(event.Sealed)
			}
			_, err := l.ConsumeBatch(&private.ConsumeRequest{Topic: "t", Holding: seal}, 1)
			require.ErrorIs(t, err, want)
		})
	}
}

// A ledger may be closed as soon as it has been opened. A plain partition stands in for that.
func TestLedgerIsClosedOnceOpened(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Call(func(*engine.Core) {
			_, err := firstPartition(l).Count()
			require.ErrorIs(t, err, segment.ErrClosed)
			require.NoError(t, firstPartition(l).ResumeLeases(), "the repeated call decides")
		})
	})
}

// MOV-04: the next owner would not see the deletion, so it must not be reported as done.
func TestSealedPartitionRefusesAReceipt(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.DurableSpec)
		l.Produce("t", "job")
		a := private.ReceiptAction{Receipt: l.MustConsume("t").Durable.Receipt, Delete: true}
		l.Call(func(*engine.Core) {
			p := firstPartition(l)
			opened := p.Tracker() // the call has got this far
			p.Queue().Mu().Lock()
			p.Enter(event.Sealed)
			p.Queue().Mu().Unlock()
			require.ErrorIs(t, opened.TryReceipt(a, false), private.ErrFrozen)
		})
	})
}

// SQS-14: messages that cannot be read are not counted as none.
func TestCountReportsARefusal(t *testing.T) {
	cut := editJournal(func(b []byte) []byte { return b[:20] })
	for name, damage := range map[string]func(*enginetest.Lab){
		"partition": func(l *enginetest.Lab) { l.EditPartition(cut) },
		"topic":     func(l *enginetest.Lab) { l.EditTopics(func(topics vfs.Dir) { enginetest.SetID(t, topics, "t", "") }) },
	} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.DurableSpec)
			l.Produce("t", "job")
			l.MustConsume("t")
			l.Close()
			damage(l)
			l.MustBoot()
			l.Call(func(e *engine.Core) {
				_, err := e.CountHere("t")
				require.ErrorIs(t, err, engine.ErrRefused, name)
			})
		})
	}
}

// SQS-11: a deletion that only a closed ledger would know of must not be reported as done.
func TestReceiptMeetsAReopenedLedger(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{IdleAfter: 10 * time.Second}))
		l.CreateTopic(enginetest.DurableSpec)
		l.Produce("t", "job")
		d := l.MustConsume("t")
		require.NoError(t, changeVisibility(l, d, 0))
		old := firstPartition(l).Tracker() // the call has got this far
		for firstPartition(l).Tracker() != nil {
			l.Sleep(time.Second)
		}
		retried := func(*engine.Core) {
			a := private.ReceiptAction{Receipt: d.Durable.Receipt, Delete: true}
			require.ErrorIs(t, old.TryReceipt(a, true), segment.ErrClosed)
		}
		l.Call(retried)
		require.NoError(t, changeVisibility(l, d, 0))
		l.Call(retried)
		l.DeleteTopic("t")
		l.Call(retried)
		l.Call(func(*engine.Core) { require.ErrorIs(t, old.P().Ack(d.Handle).Err, engine.ErrLeaseGone) })
	})
}

// SQS-11, MOV-04: a spilled message is found although another call is fetching it. A partition
// that has stopped for a move fetches none, because that replaces a run.
func TestReceiptsOfASpilledMessageMeetRivals(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(enginetest.DurableSpec)
		l.ProduceBatch(enginetest.Delayed(40, 0)...)
		var ds []*engine.Delivery
		for range 40 {
			ds = append(ds, l.MustConsume("t"))
		}
		l.Sleep(time.Minute)
		hide := func(e *engine.Core) {
			a := private.ReceiptAction{Receipt: ds[30].Durable.Receipt, Visibility: time.Hour}
			require.NoError(t, e.ApplyReceipt("t", a))
		}
		tr := firstPartition(l).Tracker()
		replaced := tr.Ledger().RunsOver(ds[30].Offset, ds[30].Offset+1)
		rival := l.Start(hide)
		l.Call(hide)
		rival()
		l.Call(func(*engine.Core) { require.NoError(t, tr.Recall(replaced, ds[30].Offset), "look again") })

		l.Call(func(e *engine.Core) {
			p := firstPartition(l)
			expire := func() { p.SetPermitInner(e.Env().Now() - 1) } // Offer needs a cluster
			require.NoError(t, p.InEpoch(p.Epoch(), expire))
		})
		require.ErrorIs(t, l.DeleteMessage(ds[20]), private.ErrFrozen)
	})
}

// SQS-11: a receipt that has outlived its record is of a message that is gone.
func TestReceiptOfARottenRecord(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{SegmentBytes: 4 << 10}))
		l.CreateTopic(enginetest.DurableSpec)
		l.Produce("t", "rotten", string(make([]byte, 5<<10)), "in the next segment")
		d := l.MustConsume("t")
		require.NoError(t, changeVisibility(l, d, 0))
		l.Close()
		enginetest.RotFile(t, l, "topics/t/p00000/00000000000000000000.log", "rotten")
		l.MustBoot()
		require.ErrorIs(t, l.DeleteMessage(d), engine.ErrMessageGone)
	})
}

// SQS-11, SQS-14: on a failing disk, a deleted message is still known to be gone, and a count does
// not try every record.
func TestReceiptAndCountWithAnUnreadableLog(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := enginetest.TinyLedger
		o.SegmentBytes, o.CacheBytes = 4<<10, 1
		require.NoError(t, l.Boot(o))
		l.CreateTopic(enginetest.DurableSpec)
		l.ProduceBatch(engine.Message{Payload: make([]byte, 5<<10)})
		d := l.MustConsume("t")
		require.NoError(t, l.DeleteMessage(d))
		for range 40 {
			l.ProduceBatch(engine.Message{Payload: make([]byte, 5<<10)})
		}
		l.Sleep(time.Second)

		// The engine may probe the disk after a failed read, so count segments rather than reads.
		failed := map[string]bool{}
		l.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Op: sim.OpRead, Only: func(path string) bool {
			if strings.HasSuffix(path, ".log") {
				failed[path] = true
			}
			return true
		}})
		require.ErrorIs(t, l.DeleteMessage(d), engine.ErrMessageGone)
		require.Equal(t, engine.Counts{Visible: 40}, counts(l))
		require.Len(t, failed, 1)
	})
}

// A run that cannot be read is a failure only while the ledger and the partition still have it.
func TestUnreadableRunMayHaveGone(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(enginetest.TrackedSpec)
		l.ProduceBatch(enginetest.Delayed(10, time.Hour)...)
		l.Sleep(time.Second)
		p, tr := firstPartition(l), firstPartition(l).Tracker()
		log, r := p.Log(), ledger.Refill{Run: tr.Ledger().RunsOver(9, 10)[0], Limit: 1}
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: enginetest.HasSuffix(".run")})
		l.Call(func(*engine.Core) {
			require.ErrorIs(t, tr.Load(log, r), syscall.EIO)
			require.Zero(t, enginetest.Count[event.JumpLost](l))
			merged := r
			merged.Run.ID++
			require.NoError(t, tr.Load(log, merged))
			p.Queue().OpenMu().Lock()
			defer p.Queue().OpenMu().Unlock()
			require.NoError(t, p.Shut(event.Retired))
			require.NoError(t, tr.Load(log, r))
		})
	})
}

// SQS-10: in a cluster an ack must not wait for the disk, so a closed ledger makes it try again.
func TestClusterResumesLeasesInTheBackground(t *testing.T) {
	enginetest.RunMove(t, true, func(s *enginetest.MoveSource) {
		s.AlterTopic("t", engine.TopicPatch{DurableLeases: new(true)})
		d := s.MustConsume("t")
		s.Sleep(time.Second)
		s.Machine.CrashProcess()
		s.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: enginetest.HasSuffix(enginetest.FirstJournal)})
		s.Up()
		s.Sleep(time.Second)
		s.Machine.ClearFaults()
		require.ErrorIs(t, s.Ack(d), engine.ErrUnavailable)
		s.Sleep(time.Second)
		require.NoError(t, s.Ack(d))
	})
}
