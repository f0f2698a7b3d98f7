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
)

// open returns all pages of the first partition's list.
func (l *lab) open(states ...private.MessageState) (all []private.OpenMessage) {
	l.sleep(time.Second) // for the dispatcher
	q := private.ListQuery{End: math.MaxInt64, Limit: 7, Filter: private.MessageFilter{States: states}}
	l.call(func(e *core) {
		for q.From < q.End {
			page, err := e.ListOpen(l.first().Address(), q)
			require.NoError(l.t, err)
			all, q.From, q.End = append(all, page.Messages...), page.Next, page.End
		}
	})
	return all
}

func (l *lab) act(a private.NamedAction, messages ...private.OpenMessage) (results []private.NamedResult) {
	l.t.Helper()
	for _, m := range messages {
		a.Names = append(a.Names, m.Name)
	}
	var err error
	l.call(func(e *core) { results, err = e.ActOnNamed(l.first().Address(), a) })
	require.NoError(l.t, err)
	return results
}

// requireAct applies a to the messages, each of which must get the given result.
func (l *lab) requireAct(a private.NamedAction, want error, messages ...private.OpenMessage) {
	l.t.Helper()
	for i, r := range l.act(a, messages...) {
		require.ErrorIs(l.t, r.Err, want, "offset %d", messages[i].Name.Offset)
	}
}

var (
	deletion = private.NamedAction{Verb: private.VerbDelete}
	runNow   = private.NamedAction{Verb: private.VerbRun}
)

// MSG-01, MSG-02: the messages are in memory, in runs, just beyond the mark and far beyond it.
func TestNamedMessagesAreReachedAnywhere(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(durableSpec)
		l.send(delayed(40, time.Hour)...)
		l.send(delayed(100, 0)...)
		l.send(delayed(1, time.Hour)...)
		all := l.open()
		require.Len(t, all, 141)
		require.Len(t, l.open(private.StateDelayed), 41)
		require.NotEmpty(t, l.first().Tracker().Ledger().RunsOver(0, 40))

		doomed := []private.OpenMessage{all[130], all[0], all[20], all[21], all[35], all[44]}
		l.requireAct(deletion, nil, doomed...)
		require.Less(t, l.first().Tracker().Ledger().Mark(), int64(100), "a deletion reads no backlog")
		l.m.PowerLoss()
		require.NoError(t, l.boot(tiny))
		l.requireAct(deletion, private.ErrNotOpen, doomed...)
		require.Len(t, l.open(), 141-len(doomed))

		l.requireAct(private.NamedAction{Verb: private.VerbRedrive}, private.ErrWrongState, all[10])
		l.requireAct(runNow, nil, all[1:4]...)
		for _, m := range all[1:4] {
			require.Equal(t, m.Name.Offset, l.mustConsume("t").Offset, "they keep their order")
		}
		for _, offset := range []int64{30, 140, 90} {
			l.requireAct(runNow, nil, all[offset])
			require.Equal(t, offset, l.mustConsume("t").Offset, "it passes the backlog")
		}
	})
}

// MSG-02
func TestNameDoesNotOutlastAPurge(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Hour))
		l.produce("t", "same")
		old := l.open()
		l.purge("t")
		l.produce("t", "same")
		require.Equal(t, old[0].Name.Offset, l.open()[0].Name.Offset)
		l.requireAct(deletion, private.ErrNotOpen, old...)
		require.Len(t, l.open(), 1)
	})
}

func TestPlainTopicBoundsItsDeletions(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Hour))
		l.into(0, texts(600)...)
		all, held := l.open(), l.mustConsume("t")
		l.requireAct(deletion, nil, all[300:556]...)
		l.requireAct(deletion, private.ErrWrongState, all[556])
		l.requireAct(deletion, private.ErrLeased, all[0])
		l.requireAct(private.NamedAction{Verb: private.VerbDelete, Force: true}, nil, all[:299]...)
		require.ErrorIs(t, l.ack(held), engine.ErrLeaseGone)

		l.m.PowerLoss()
		l.mustBoot()
		l.alter("t", engine.TopicPatch{Tracked: new(true)})
		l.requireAct(deletion, nil, all[556:]...)
		require.Equal(t, []string{string(all[299].Payload)}, l.all("t"))
	})
}

// Neither a deletion nor its repeat is confirmed while the disk fails.
func TestUnsavedDeletionIsNotConfirmed(t *testing.T) {
	for _, spec := range []engine.TopicSpec{one(time.Hour), durableSpec} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(spec)
			l.produce("t", "a", "b")
			b := l.open()[1]
			l.m.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: contains("p00000")})
			l.call(func(e *core) { // not even the doubt can be saved
				a := private.NamedAction{Verb: private.VerbDelete, Names: []private.MessageName{b.Name}}
				_, err := e.ActOnNamed(l.first().Address(), a)
				require.ErrorIs(t, err, private.ErrUnavailable)
			})
			require.Len(t, l.open(), 2)

			l.m.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: func(path string) bool {
				return contains("p00000")(path) && !contains("endings")(path)
			}})
			l.requireAct(deletion, private.ErrNotSaved, b)
			l.requireAct(deletion, private.ErrNotSaved, b)
			l.m.ClearFaults()
			l.sleep(5 * time.Second)
			l.requireAct(deletion, private.ErrNotOpen, b)
		})
	}
}

// MSG-04
func TestNamedActionsKeepAKeyInOrder(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "dead", Partitions: 1, Ordered: true})
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Ordered: true, MaxDeliveries: 3, DeadLetterTopic: "dead"})
		l.send(keyed("a1", "a2", "a3", "a4")...)
		blocked := l.open(private.StateBlocked)
		l.requireAct(runNow, private.ErrWrongState, blocked...)
		l.requireAct(private.NamedAction{Verb: private.VerbDeadLetter}, nil, blocked[0])
		l.requireAct(deletion, nil, blocked[1])
		l.requireEmpty("dead", time.Second)

		require.NoError(t, l.ack(l.requireTurns("a1")[0]))
		l.requireTurns("a4")
		require.Equal(t, "a2", string(l.mustConsume("dead").Payload))
	})
}

// MSG-05
func TestMessageStaysWithALaterOneOfItsKey(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Ordered: true})
		l.send(keyed("a1", "a2")...)
		leased := l.requireBatch(&private.ConsumeRequest{Successors: true}, "a1", "a2")
		l.apply(leased[0], private.Action{Op: private.OpRelease})
		l.send(keyed("a3", "b1")...)

		results := l.act(deletion, l.open()...)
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
			inWorld(t, func(l *lab) {
				send := func(payload string) {
					m.Payload = []byte(payload)
					l.send(m)
				}
				l.mustBoot()
				l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Ordered: m.DedupID != ""})
				send("cancelled")
				send("its duplicate")
				l.requireAct(deletion, nil, l.open()...)
				if restart {
					l.m.PowerLoss()
					l.mustBoot()
				}
				send("again")
				send("its duplicate")
				again := l.open()
				require.Equal(t, []string{"again"}, l.all("t"))

				l.requireAct(deletion, private.ErrNotOpen, again...)
				send("after the ack")
				require.Empty(t, l.all("t"))
			})
		}
	}
}

// MSG-06: a message that is dead-lettered keeps its ID, so its deletion must not lose that race.
func TestDeletionOutrunsTheDeadLetter(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "dead", Partitions: 1, Ordered: true})
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Ordered: true, MaxDeliveries: 3, DeadLetterTopic: "dead"})
		messages := keyed("a1", "a2", "a3")
		messages[1].ID = "second"
		l.send(messages...)
		first, blocked := l.mustConsume("t"), l.open(private.StateBlocked)
		l.requireAct(private.NamedAction{Verb: private.VerbDeadLetter}, nil, blocked...)

		l.holdNextAt("engine: deletion logged, not settled", 5*time.Second)
		a := deletion
		a.Names = append(a.Names, blocked[0].Name)
		wait := l.start(func(e *core) {
			results, err := e.ActOnNamed(l.first().Address(), a)
			require.NoError(t, err)
			require.NoError(t, results[0].Err)
		})
		l.sleep(time.Second)
		require.NoError(t, l.ack(first)) // it is now the second message's turn to die
		wait()
		l.sleep(time.Second)
		require.Equal(t, []string{"a3"}, l.all("dead"))
	})
}

func TestDeletionRecordIsNoWaitingMessage(t *testing.T) {
	for _, backlog := range []int{0, 10, 100} {
		inWorld(t, func(l *lab) {
			require.NoError(t, l.boot(tiny))
			l.topic(durableSpec)
			l.send(append([]engine.Message{{ID: "a", Payload: []byte("x")}}, delayed(backlog, 0)...)...)
			l.requireAct(deletion, nil, l.open()[0])
			view := l.first().View()
			require.EqualValues(t, backlog, view.Lag())
		})
	}
}

func TestMessageIsDeliveredIfItsIDCannotBeFreed(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(durableSpec)
		l.send(engine.Message{ID: "a", Payload: []byte("x")})
		all := l.open()
		l.m.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: contains(".log")})
		l.requireAct(deletion, private.ErrNotSaved, all...)
		l.m.ClearFaults()
		l.send(engine.Message{ID: "a", Payload: []byte("duplicate")})
		l.sleep(5 * time.Second)
		require.Equal(t, []string{"x"}, l.all("t"))
	})
}

func TestRunOvertakesTheBacklogOfOtherPartitions(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 2, Tracked: true})
		l.send(engine.Message{Partition: engine.Pin(1), Payload: []byte("bulk")})
		l.sleep(time.Minute)
		l.send(engine.Message{Partition: engine.Pin(0), Payload: []byte("urgent"), Delay: time.Hour})
		l.sleep(time.Second)
		l.requireAct(runNow, nil, l.open()...)
		require.Equal(t, "urgent", string(l.mustConsume("t").Payload))
	})
}

func TestExpiryKeepsTheLastError(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: time.Second})
		l.produce("t", "a")
		l.apply(l.mustConsume("t"), private.Action{Op: private.OpNackAfter, Error: "refused"})
		l.mustConsume("t")
		l.sleep(3 * time.Second)
		found := l.open()
		require.Len(t, found, 1)
		require.EqualValues(t, 2, found[0].Failures)
		require.Equal(t, "refused", found[0].LastError)
	})
}

// MSG-03: a save includes what a tick would leave to consumer.ahead, also that of a killed process.
func TestDeletionAtTheFrontierIsSaved(t *testing.T) {
	for _, acked := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			o := engine.Options{CommitInterval: time.Minute}
			require.NoError(t, l.boot(o))
			l.topic(oneTracked)
			l.produce("t", "a")
			l.sleep(time.Second)
			listed := l.open()
			if acked {
				require.NoError(t, l.ack(l.mustConsume("t")))
				l.sleep(300 * time.Millisecond)
				l.m.CrashProcess()
				l.m.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: contains("/consumer.")})
				require.NoError(t, l.boot(o))
			}
			err := l.act(deletion, listed...)[0].Err
			require.True(t, err == nil || errors.Is(err, private.ErrNotOpen), err)
			l.m.CrashProcess()
			l.m.Disk().PowerLoss(nil) // loses all that is not synced
			l.m.ClearFaults()
			l.mustBoot()
			l.requireEmpty("t", time.Second)
		})
	}
}
