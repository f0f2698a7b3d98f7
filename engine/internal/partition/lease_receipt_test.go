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
)

func (l *lab) changeVisibility(d *engine.Delivery, visibility time.Duration) (err error) {
	a := private.ReceiptAction{Receipt: d.Durable.Receipt, Visibility: visibility}
	l.call(func(e *core) { err = e.ApplyReceipt(d.Topic, a) })
	return err
}

func (l *lab) counts() (c engine.Counts) {
	l.t.Helper()
	l.call(func(e *core) {
		var err error
		e.FlushDispatch("t")
		c, err = e.CountHere("t")
		require.NoError(l.t, err)
	})
	return c
}

// SQS-10, SQS-13
func TestLeaseOutlastsRestart(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(durableSpec)
		l.produce("t", "acked", "forgotten")
		acked, forgotten := l.mustConsume("t"), l.mustConsume("t")
		start := l.w.Now()
		l.apply(forgotten, private.Action{Op: private.OpExtend, For: time.Minute})
		stale := forgotten.Handle
		stale.Nonce++
		l.call(func(e *core) {
			require.ErrorIs(t, e.Extend("t", stale), engine.ErrLeaseGone)
			require.ErrorIs(t, e.Nack("t", stale), engine.ErrLeaseGone)
		})
		require.Equal(t, 2, count[event.HandleRefused](l))
		l.close()
		l.sleep(10 * time.Second)
		l.mustBoot()
		require.NoError(t, l.ack(acked))

		again := l.consumeAfter(start, time.Minute)
		require.Equal(t, 2, again.DeliveryCount)
		require.Equal(t, forgotten.Durable.FirstReceived, again.Durable.FirstReceived)

		// RTY-08: nobody could have acked this one in time.
		l.close()
		l.sleep(time.Minute)
		l.mustBoot()
		require.Equal(t, 2, l.mustConsume("t").DeliveryCount)
	})
}

// SQS-11, SQS-14: most of these messages are in runs when their receipts are used.
func TestReceiptsReachSpilledMessages(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(durableSpec)
		l.send(delayed(40, 0)...)
		var ds []*engine.Delivery
		for range 40 {
			ds = append(ds, l.mustConsume("t"))
		}
		l.sleep(time.Minute)
		require.Equal(t, engine.Counts{Visible: 40}, l.counts())
		require.Less(t, sharedOf(l.engine).Trackers().All()[0].Ledger().InMemory(), 10)

		kept := ds[30]
		l.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: named(".run")})
		require.ErrorIs(t, l.deleteMessage(kept), syscall.EIO)
		l.m.ClearFaults()

		for i := range ds {
			d := ds[i*7%len(ds)] // leaves gaps within the runs
			if d == kept {
				require.NoError(t, l.changeVisibility(d, 5*time.Minute))
				continue
			}
			require.NoError(t, l.deleteMessage(d))
			require.ErrorIs(t, l.deleteMessage(d), engine.ErrMessageGone)
			require.ErrorIs(t, l.changeVisibility(d, 0), engine.ErrMessageGone)
		}
		l.close()
		require.NoError(t, l.boot(tiny))
		require.Equal(t, engine.Counts{NotVisible: 1}, l.counts())
		l.requireEmpty("t", 4*time.Minute)
		require.NoError(t, l.changeVisibility(kept, 0))
		again := l.mustConsume("t")
		require.Equal(t, kept.Offset, again.Offset)
		require.Equal(t, 2, again.DeliveryCount)
		require.Equal(t, kept.Durable.FirstReceived, again.Durable.FirstReceived)
	})
}

// SQS-11: without its journal, the ledger has not reached the message.
func TestReceiptBeyondTheMark(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(durableSpec)
		l.send(delayed(40, 0)...)
		var last *engine.Delivery
		for range 40 {
			last = l.mustConsume("t")
		}
		l.close()
		l.editPartition(ledger.Quarantine)
		require.NoError(t, l.boot(tiny))
		require.NoError(t, l.deleteMessage(last))
		require.Equal(t, engine.Counts{Visible: 39}, l.counts())
	})
}

// SQS-11: a lease that is given back must not undo a change that was made meanwhile.
func TestVisibilityOutlastsUnsentLease(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(durableSpec)
		l.produce("t", "job")
		old := l.mustConsume("t")
		l.sleep(time.Minute)
		unsent, err := l.batch(&private.ConsumeRequest{Topic: "t", Tentative: true}, 1)
		require.NoError(t, err)
		start := l.w.Now()
		require.NoError(t, l.changeVisibility(old, 5*time.Minute))
		l.call(func(e *core) { _ = e.Apply("t", unsent[0].Handle, private.Action{Op: private.OpGiveBack}) })
		current := l.consumeAfter(start, 5*time.Minute)
		require.Equal(t, 2, current.DeliveryCount)

		require.NoError(t, l.changeVisibility(old, time.Minute))
		require.NoError(t, l.ack(current), "a lease that has reached its consumer is only extended")
	})
}

// RTY-09: the limit is lowered during an unsent lease, so the message dies when that is given back.
// A receipt does not change it then, as would show once the limit is removed.
func TestVisibilityOfAMessageThatDiesUnsent(t *testing.T) {
	inWorld(t, func(l *lab) {
		stalled := false
		require.NoError(t, l.boot(engine.Options{Stalled: func() bool { return stalled }}))
		l.retrying(5)
		l.alter("t", engine.TopicPatch{DurableLeases: new(true)})
		l.produce("t", "job")
		old := l.mustConsume("t")
		require.NoError(t, l.changeVisibility(old, 0))
		_, err := l.batch(&private.ConsumeRequest{Tentative: true, Wait: time.Minute}, 1)
		require.NoError(t, err)
		stalled = true // so that it is not forwarded
		l.alter("t", engine.TopicPatch{MaxDeliveries: new(1)})
		require.NoError(t, l.changeVisibility(old, 10*time.Minute))
		l.alter("t", engine.TopicPatch{MaxDeliveries: new(0), DeadLetterTopic: new("")})
		stalled = false
		l.mustConsume("t")
	})
}

// SQS-11: a receipt of the live lease is as good as its handle, even before that is confirmed.
func TestReceiptOfAnUnconfirmedLease(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(durableSpec)
		l.produce("t", "job")
		ds, err := l.batch(&private.ConsumeRequest{Tentative: true, Wait: time.Second}, 1)
		require.NoError(t, err)
		ds[0].Durable.Receipt.Sum++ // the record is not read
		require.NoError(t, l.changeVisibility(ds[0], time.Minute))
		require.NoError(t, l.ack(ds[0]))
	})
}

// SQS-12: a receipt comes from a client, so any part of it may be wrong.
func TestForgedReceiptChangesNothing(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(durableSpec)
		l.produce("t", "job")
		d := l.mustConsume("t")
		for i, forge := range []func(*engine.Receipt){
			func(r *engine.Receipt) { r.Incarnation = "0123456789abcdef" },
			func(r *engine.Receipt) { r.Partition = -1 },
			func(r *engine.Receipt) { r.Partition = 1 },
			func(r *engine.Receipt) { r.Offset = -1 },
			func(r *engine.Receipt) { r.Offset = 1 },
		} {
			forged := &engine.Delivery{Topic: "t", Durable: &engine.DurableLease{Receipt: d.Durable.Receipt}}
			forge(&forged.Durable.Receipt)
			require.ErrorIs(t, l.deleteMessage(forged), engine.ErrMessageGone, i)
		}
		require.ErrorIs(t, l.changeVisibility(d, -1), engine.ErrInvalid)
		require.ErrorIs(t, l.changeVisibility(d, engine.MaxVisibility+1), engine.ErrInvalid)
		require.NoError(t, l.ack(d))
	})
}

// SQS-12
func TestReceiptFromBeforeAPurge(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(durableSpec)
		l.produce("t", "job")
		old := l.mustConsume("t")
		l.purge("t")
		l.produce("t", "job")
		current := l.mustConsume("t")
		require.ErrorIs(t, l.deleteMessage(old), engine.ErrMessageGone)
		old.Durable.Receipt.Incarnation = current.Durable.Receipt.Incarnation
		require.ErrorIs(t, l.deleteMessage(old), engine.ErrMessageGone)
		require.NoError(t, l.ack(current))
	})
}

// SQS-13
func TestLastReceivesComeTogether(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "dead", Partitions: 1, DurableLeases: true})
		spec := durableSpec
		spec.MaxDeliveries, spec.DeadLetterTopic = 3, "dead"
		l.topic(spec)
		l.send(delayed(10, 0)...)
		require.Equal(t, engine.Counts{Visible: 10}, l.counts())
		for round := range 3 {
			ds, err := l.batch(&private.ConsumeRequest{Topic: "t", NoIsolation: true}, 10)
			require.NoError(t, err)
			require.Len(t, ds, 10)
			if round == 0 {
				l.sleep(time.Minute) // an expiry would isolate the last deliveries
				continue
			}
			for _, d := range ds {
				require.NoError(t, l.changeVisibility(d, 0))
			}
		}
		require.Equal(t, 4, l.mustConsume("dead").ReceiveCount())
	})
}

// SQS-14
func TestCountSeesDelaysBehindABacklog(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(durableSpec)
		l.send(delayed(1, time.Minute)...) // the ledger has this one
		l.send(delayed(47, 0)...)
		l.send(delayed(3, time.Second)...)
		l.send(delayed(6, time.Minute)...)
		l.sleep(2 * time.Second)
		require.Equal(t, engine.Counts{Visible: 50, Delayed: 7}, l.counts())
		require.False(t, l.engine.Undispatched("t"))
		l.m.JumpWall(-time.Hour)
		require.GreaterOrEqual(t, l.counts().Visible, int64(47), "these never had a delay")
		l.m.JumpWall(time.Hour)

		// A count reads only the new records, so the older ones take nothing from its limit.
		sendLarge := func(n int) {
			for range n {
				l.send(engine.Message{Payload: make([]byte, mib), Delay: time.Minute})
			}
		}
		const limit = partition.MaxCountedBytes / mib
		sendLarge(limit)
		require.Equal(t, engine.Counts{Visible: 50, Delayed: 7 + limit}, l.counts())
		// Beyond the limit, only the total is exact.
		sendLarge(limit + 1)
		require.Equal(t, engine.Counts{Visible: 51, Delayed: 7 + 2*limit}, l.counts())
	})
}

// SQS-10: the partition is sealed after a lease has been reserved, and before it is handed out. The
// next owner need not know of a plain one.
func TestSealEndsUnsentDurableLease(t *testing.T) {
	for durable, want := range map[bool]error{true: engine.ErrEmpty, false: nil} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DurableLeases: durable})
			l.produce("t", "job")
			l.sleep(time.Second)
			p := l.first()
			seal := func(int) {
				p.Queue().Mu().Lock()
				defer p.Queue().Mu().Unlock()
				p.Enter(event.Sealed)
			}
			_, err := l.batch(&private.ConsumeRequest{Topic: "t", Holding: seal}, 1)
			require.ErrorIs(t, err, want)
		})
	}
}

// A ledger may be closed as soon as it has been opened. A plain partition stands in for that.
func TestLedgerIsClosedOnceOpened(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.call(func(*core) {
			_, err := l.first().Count()
			require.ErrorIs(t, err, segment.ErrClosed)
			require.NoError(t, l.first().ResumeLeases(), "the repeated call decides")
		})
	})
}

// MOV-04: the next owner would not see the deletion, so it must not be reported as done.
func TestSealedPartitionRefusesAReceipt(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(durableSpec)
		l.produce("t", "job")
		a := private.ReceiptAction{Receipt: l.mustConsume("t").Durable.Receipt, Delete: true}
		l.call(func(*core) {
			p := l.first()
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
	for name, damage := range map[string]func(*lab){
		"partition": func(l *lab) { l.editPartition(cut) },
		"topic":     func(l *lab) { l.onDisk(func(topics vfs.Dir) { setID(t, topics, "t", "") }) },
	} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(durableSpec)
			l.produce("t", "job")
			l.mustConsume("t")
			l.close()
			damage(l)
			l.mustBoot()
			l.call(func(e *core) {
				_, err := e.CountHere("t")
				require.ErrorIs(t, err, engine.ErrRefused, name)
			})
		})
	}
}

// SQS-11: a deletion that only a closed ledger would know of must not be reported as done.
func TestReceiptMeetsAReopenedLedger(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{IdleAfter: 10 * time.Second}))
		l.topic(durableSpec)
		l.produce("t", "job")
		d := l.mustConsume("t")
		require.NoError(t, l.changeVisibility(d, 0))
		old := l.first().Tracker() // the call has got this far
		for l.first().Tracker() != nil {
			l.sleep(time.Second)
		}
		retried := func(*core) {
			a := private.ReceiptAction{Receipt: d.Durable.Receipt, Delete: true}
			require.ErrorIs(t, old.TryReceipt(a, true), segment.ErrClosed)
		}
		l.call(retried)
		require.NoError(t, l.changeVisibility(d, 0))
		l.call(retried)
		l.delete("t")
		l.call(retried)
		l.call(func(*core) { require.ErrorIs(t, old.P().Ack(d.Handle).Err, engine.ErrLeaseGone) })
	})
}

// SQS-11, MOV-04: a spilled message is found although another call is fetching it. A partition
// that has stopped for a move fetches none, because that replaces a run.
func TestReceiptsOfASpilledMessageMeetRivals(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(durableSpec)
		l.send(delayed(40, 0)...)
		var ds []*engine.Delivery
		for range 40 {
			ds = append(ds, l.mustConsume("t"))
		}
		l.sleep(time.Minute)
		hide := func(e *core) {
			a := private.ReceiptAction{Receipt: ds[30].Durable.Receipt, Visibility: time.Hour}
			require.NoError(t, e.ApplyReceipt("t", a))
		}
		tr := l.first().Tracker()
		replaced := tr.Ledger().RunsOver(ds[30].Offset, ds[30].Offset+1)
		rival := l.start(hide)
		l.call(hide)
		rival()
		l.call(func(*core) { require.NoError(t, tr.Recall(replaced, ds[30].Offset), "look again") })

		l.call(func(e *core) {
			p := l.first()
			expire := func() { p.SetPermitInner(envOf(e).Now() - 1) } // Offer needs a cluster
			require.NoError(t, p.InEpoch(p.Epoch(), expire))
		})
		require.ErrorIs(t, l.deleteMessage(ds[20]), private.ErrFrozen)
	})
}

// SQS-11: a receipt that has outlived its record is of a message that is gone.
func TestReceiptOfARottenRecord(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{SegmentBytes: 4 << 10}))
		l.topic(durableSpec)
		l.produce("t", "rotten", string(make([]byte, 5<<10)), "in the next segment")
		d := l.mustConsume("t")
		require.NoError(t, l.changeVisibility(d, 0))
		l.close()
		rotFile(t, l, "topics/t/p00000/00000000000000000000.log", "rotten")
		l.mustBoot()
		require.ErrorIs(t, l.deleteMessage(d), engine.ErrMessageGone)
	})
}

// SQS-11, SQS-14: on a failing disk, a deleted message is still known to be gone, and a count does
// not try every record.
func TestReceiptAndCountWithAnUnreadableLog(t *testing.T) {
	inWorld(t, func(l *lab) {
		o := tiny
		o.SegmentBytes, o.CacheBytes = 4<<10, 1
		require.NoError(t, l.boot(o))
		l.topic(durableSpec)
		l.send(engine.Message{Payload: make([]byte, 5<<10)})
		d := l.mustConsume("t")
		require.NoError(t, l.deleteMessage(d))
		for range 40 {
			l.send(engine.Message{Payload: make([]byte, 5<<10)})
		}
		l.sleep(time.Second)

		// The engine may probe the disk after a failed read, so count segments rather than reads.
		failed := map[string]bool{}
		l.m.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Op: sim.OpRead, Only: func(path string) bool {
			if strings.HasSuffix(path, ".log") {
				failed[path] = true
			}
			return true
		}})
		require.ErrorIs(t, l.deleteMessage(d), engine.ErrMessageGone)
		require.Equal(t, engine.Counts{Visible: 40}, l.counts())
		require.Len(t, failed, 1)
	})
}

// A run that cannot be read is a failure only while the ledger and the partition still have it.
func TestUnreadableRunMayHaveGone(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(oneTracked)
		l.send(delayed(10, time.Hour)...)
		l.sleep(time.Second)
		p, tr := l.first(), l.first().Tracker()
		log, r := p.Log(), ledger.Refill{Run: tr.Ledger().RunsOver(9, 10)[0], Limit: 1}
		l.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: named(".run")})
		l.call(func(*core) {
			require.ErrorIs(t, tr.Load(log, r), syscall.EIO)
			require.Zero(t, count[event.JumpLost](l))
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
	inMove(t, true, func(s *moveSource) {
		s.alter("t", engine.TopicPatch{DurableLeases: new(true)})
		d := s.mustConsume("t")
		s.sleep(time.Second)
		s.m.CrashProcess()
		s.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: named(firstJournal)})
		s.up()
		s.sleep(time.Second)
		s.m.ClearFaults()
		require.ErrorIs(t, s.ack(d), engine.ErrUnavailable)
		s.sleep(time.Second)
		require.NoError(t, s.ack(d))
	})
}
