package partition_test

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/sim"
	"narad/sim/enginetest"
)

// open returns all pages of the first partition's list.
func open(l *enginetest.Lab, states ...private.MessageState) (all []private.OpenMessage) {
	l.Sleep(time.Second) // for the dispatcher
	q := private.ListQuery{End: math.MaxInt64, Limit: 7, Filter: private.MessageFilter{States: states}}
	l.Call(func(e *engine.Core) {
		for q.From < q.End {
			page, err := e.ListOpen(firstPartition(l).Address(), q)
			require.NoError(l.T, err)
			all, q.From, q.End = append(all, page.Messages...), page.Next, page.End
		}
	})
	return all
}

func act(l *enginetest.Lab, a private.NamedAction, messages ...private.OpenMessage) (results []private.NamedResult) {
	l.T.Helper()
	for _, m := range messages {
		a.Names = append(a.Names, m.Name)
	}
	var err error
	l.Call(func(e *engine.Core) { results, err = e.ActOnNamed(firstPartition(l).Address(), a) })
	require.NoError(l.T, err)
	return results
}

// requireAct applies a to the messages, each of which must get the given result.
func requireAct(l *enginetest.Lab, a private.NamedAction, want error, messages ...private.OpenMessage) {
	l.T.Helper()
	for i, r := range act(l, a, messages...) {
		require.ErrorIs(l.T, r.Err, want, "offset %d", messages[i].Name.Offset)
	}
}

var (
	deletion = private.NamedAction{Verb: private.VerbDelete}
	runNow   = private.NamedAction{Verb: private.VerbRun}
)

// MSG-01, MSG-02: the messages are in memory, in runs, just beyond the mark and far beyond it.
func TestNamedMessagesAreReachedAnywhere(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(enginetest.DurableSpec)
		l.ProduceBatch(enginetest.Delayed(40, time.Hour)...)
		l.ProduceBatch(enginetest.Delayed(100, 0)...)
		l.ProduceBatch(enginetest.Delayed(1, time.Hour)...)
		all := open(l)
		require.Len(t, all, 141)
		require.Len(t, open(l, private.StateDelayed), 41)
		require.NotEmpty(t, firstPartition(l).Tracker().Ledger().RunsOver(0, 40))

		doomed := []private.OpenMessage{all[130], all[0], all[20], all[21], all[35], all[44]}
		requireAct(l, deletion, nil, doomed...)
		require.Less(t, firstPartition(l).Tracker().Ledger().Mark(), int64(100), "a deletion reads no backlog")
		l.Machine.PowerLoss()
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		requireAct(l, deletion, private.ErrNotOpen, doomed...)
		require.Len(t, open(l), 141-len(doomed))

		requireAct(l, private.NamedAction{Verb: private.VerbRedrive}, private.ErrWrongState, all[10])
		requireAct(l, runNow, nil, all[1:4]...)
		for _, m := range all[1:4] {
			require.Equal(t, m.Name.Offset, l.MustConsume("t").Offset, "they keep their order")
		}
		for _, offset := range []int64{30, 140, 90} {
			requireAct(l, runNow, nil, all[offset])
			require.Equal(t, offset, l.MustConsume("t").Offset, "it passes the backlog")
		}
	})
}

// MSG-02
func TestNameDoesNotOutlastAPurge(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Hour))
		l.Produce("t", "same")
		old := open(l)
		l.PurgeTopic("t")
		l.Produce("t", "same")
		require.Equal(t, old[0].Name.Offset, open(l)[0].Name.Offset)
		requireAct(l, deletion, private.ErrNotOpen, old...)
		require.Len(t, open(l), 1)
	})
}

func TestPlainTopicBoundsItsDeletions(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Hour))
		l.ProduceInto(0, enginetest.Texts(600)...)
		all, held := open(l), l.MustConsume("t")
		requireAct(l, deletion, nil, all[300:556]...)
		requireAct(l, deletion, private.ErrWrongState, all[556])
		requireAct(l, deletion, private.ErrLeased, all[0])
		requireAct(l, private.NamedAction{Verb: private.VerbDelete, Force: true}, nil, all[:299]...)
		require.ErrorIs(t, l.Ack(held), engine.ErrLeaseGone)

		l.Machine.PowerLoss()
		l.MustBoot()
		l.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
		requireAct(l, deletion, nil, all[556:]...)
		require.Equal(t, []string{string(all[299].Payload)}, l.Drain("t"))
	})
}

// Neither a deletion nor its repeat is confirmed while the disk fails.
func TestUnsavedDeletionIsNotConfirmed(t *testing.T) {
	for _, spec := range []engine.TopicSpec{enginetest.PlainSpec(time.Hour), enginetest.DurableSpec} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(spec)
			l.Produce("t", "a", "b")
			b := open(l)[1]
			l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: enginetest.Contains("p00000")})
			l.Call(func(e *engine.Core) { // not even the doubt can be saved
				a := private.NamedAction{Verb: private.VerbDelete, Names: []private.MessageName{b.Name}}
				_, err := e.ActOnNamed(firstPartition(l).Address(), a)
				require.ErrorIs(t, err, private.ErrUnavailable)
			})
			require.Len(t, open(l), 2)

			l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: func(path string) bool {
				return enginetest.Contains("p00000")(path) && !enginetest.Contains("endings")(path)
			}})
			requireAct(l, deletion, private.ErrNotSaved, b)
			requireAct(l, deletion, private.ErrNotSaved, b)
			l.Machine.ClearFaults()
			l.Sleep(5 * time.Second)
			requireAct(l, deletion, private.ErrNotOpen, b)
		})
	}
}

// MSG-04
func TestNamedActionsKeepAKeyInOrder(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "dead", Partitions: 1, Ordered: true})
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Ordered: true, MaxDeliveries: 3, DeadLetterTopic: "dead"})
		l.ProduceBatch(enginetest.Keyed("a1", "a2", "a3", "a4")...)
		blocked := open(l, private.StateBlocked)
		requireAct(l, runNow, private.ErrWrongState, blocked...)
		requireAct(l, private.NamedAction{Verb: private.VerbDeadLetter}, nil, blocked[0])
		requireAct(l, deletion, nil, blocked[1])
		l.RequireEmpty("dead", time.Second)

		require.NoError(t, l.Ack(l.RequireTurns("a1")[0]))
		l.RequireTurns("a4")
		require.Equal(t, "a2", string(l.MustConsume("dead").Payload))
	})
}

// MSG-05
func TestMessageStaysWithALaterOneOfItsKey(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Ordered: true})
		l.ProduceBatch(enginetest.Keyed("a1", "a2")...)
		leased := l.RequireBatch(&private.ConsumeRequest{Successors: true}, "a1", "a2")
		l.Apply(leased[0], private.Action{Op: private.OpRelease})
		l.ProduceBatch(enginetest.Keyed("a3", "b1")...)

		results := act(l, deletion, open(l)...)
		for i, want := range []error{private.ErrWrongState, private.ErrLeased, nil, nil} {
			require.ErrorIs(t, results[i].Err, want, "offset %d", i)
		}
	})
}

// MSG-06
func TestOnlyADeletionFreesAnID(t *testing.T) {
	fifo := engine.Message{Key: []byte("k")}
	fifo.DedupID = "a"
	for _, restart := range []bool{false, true} {
		for _, m := range []engine.Message{{ID: "a"}, fifo} {
			enginetest.Run(t, func(l *enginetest.Lab) {
				send := func(payload string) {
					m.Payload = []byte(payload)
					l.ProduceBatch(m)
				}
				l.MustBoot()
				l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Ordered: m.DedupID != ""})
				send("cancelled")
				send("its duplicate")
				requireAct(l, deletion, nil, open(l)...)
				if restart {
					l.Machine.PowerLoss()
					l.MustBoot()
				}
				send("again")
				send("its duplicate")
				again := open(l)
				require.Equal(t, []string{"again"}, l.Drain("t"))

				requireAct(l, deletion, private.ErrNotOpen, again...)
				send("after the ack")
				require.Empty(t, l.Drain("t"))
			})
		}
	}
}

// MSG-06: a message that is dead-lettered keeps its ID, so its deletion must not lose that race.
func TestDeletionOutrunsTheDeadLetter(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "dead", Partitions: 1, Ordered: true})
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Ordered: true, MaxDeliveries: 3, DeadLetterTopic: "dead"})
		messages := enginetest.Keyed("a1", "a2", "a3")
		messages[1].ID = "second"
		l.ProduceBatch(messages...)
		first, blocked := l.MustConsume("t"), open(l, private.StateBlocked)
		requireAct(l, private.NamedAction{Verb: private.VerbDeadLetter}, nil, blocked...)

		l.HoldNextAt("engine: deletion logged, not settled", 5*time.Second)
		a := deletion
		a.Names = append(a.Names, blocked[0].Name)
		wait := l.Start(func(e *engine.Core) {
			results, err := e.ActOnNamed(firstPartition(l).Address(), a)
			require.NoError(t, err)
			require.NoError(t, results[0].Err)
		})
		l.Sleep(time.Second)
		require.NoError(t, l.Ack(first)) // it is now the second message's turn to die
		wait()
		l.Sleep(time.Second)
		require.Equal(t, []string{"a3"}, l.Drain("dead"))
	})
}

func TestDeletionRecordIsNoWaitingMessage(t *testing.T) {
	for _, backlog := range []int{0, 10, 100} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(enginetest.TinyLedger))
			l.CreateTopic(enginetest.DurableSpec)
			l.ProduceBatch(append([]engine.Message{{ID: "a", Payload: []byte("x")}}, enginetest.Delayed(backlog, 0)...)...)
			requireAct(l, deletion, nil, open(l)[0])
			view := firstPartition(l).View()
			require.EqualValues(t, backlog, view.Lag())
		})
	}
}

func TestMessageIsDeliveredIfItsIDCannotBeFreed(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.DurableSpec)
		l.ProduceBatch(engine.Message{ID: "a", Payload: []byte("x")})
		all := open(l)
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: enginetest.Contains(".log")})
		requireAct(l, deletion, private.ErrNotSaved, all...)
		l.Machine.ClearFaults()
		l.ProduceBatch(engine.Message{ID: "a", Payload: []byte("duplicate")})
		l.Sleep(5 * time.Second)
		require.Equal(t, []string{"x"}, l.Drain("t"))
	})
}

func TestRunOvertakesTheBacklogOfOtherPartitions(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2, Tracked: true})
		l.ProduceBatch(engine.Message{Partition: engine.Pin(1), Payload: []byte("bulk")})
		l.Sleep(time.Minute)
		l.ProduceBatch(engine.Message{Partition: engine.Pin(0), Payload: []byte("urgent"), Delay: time.Hour})
		l.Sleep(time.Second)
		requireAct(l, runNow, nil, open(l)...)
		require.Equal(t, "urgent", string(l.MustConsume("t").Payload))
	})
}

func TestExpiryKeepsTheLastError(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: time.Second})
		l.Produce("t", "a")
		l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNackAfter, Error: "refused"})
		l.MustConsume("t")
		l.Sleep(3 * time.Second)
		found := open(l)
		require.Len(t, found, 1)
		require.EqualValues(t, 2, found[0].Failures)
		require.Equal(t, "refused", found[0].LastError)
	})
}

// MSG-03: a save includes what a tick would leave to consumer.ahead, also that of a killed process.
func TestDeletionAtTheFrontierIsSaved(t *testing.T) {
	for _, acked := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			o := engine.Options{CommitInterval: time.Minute}
			require.NoError(t, l.Boot(o))
			l.CreateTopic(enginetest.TrackedSpec)
			l.Produce("t", "a")
			l.Sleep(time.Second)
			listed := open(l)
			if acked {
				require.NoError(t, l.Ack(l.MustConsume("t")))
				l.Sleep(300 * time.Millisecond)
				l.Machine.CrashProcess()
				l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: enginetest.Contains("/consumer.")})
				require.NoError(t, l.Boot(o))
			}
			err := act(l, deletion, listed...)[0].Err
			require.True(t, err == nil || errors.Is(err, private.ErrNotOpen), err)
			l.Machine.CrashProcess()
			l.Machine.Disk().PowerLoss(nil) // loses all that is not synced
			l.Machine.ClearFaults()
			l.MustBoot()
			l.RequireEmpty("t", time.Second)
		})
	}
}
