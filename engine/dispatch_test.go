package engine_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/engine/space"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

// dispatchedTo returns the sequence numbers that were committed to a partition, in order.
func dispatchedTo(l *enginetest.Lab, partition int32) (seqs []uint64) {
	for _, v := range l.Events {
		if d, ok := v.(dispatch.Dispatched); ok && d.Key.Partition == partition {
			seqs = append(seqs, d.Seq)
		}
	}
	return seqs
}

func sendTo(l *enginetest.Lab, partition int32, n int) {
	l.T.Helper()
	l.Call(func(e *engine.Core) {
		for range n {
			require.NoError(l.T, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(partition), Payload: []byte("x")}))
		}
	})
}

// ascending requires that nothing was reordered or sent twice.
func ascending(t *testing.T, seqs []uint64) {
	t.Helper()
	for i := 1; i < len(seqs); i++ {
		require.Less(t, seqs[i-1], seqs[i])
	}
}

// A destination whose commit hangs gives up its slot after a second and blocks no others. Its later
// records follow in order, and nothing in flight is resent (WAL-19, ORD-02).
func TestHungDestination(t *testing.T) {
	latency := sim.DefaultLatency()
	latency.Stalls, latency.Stall = 0, sim.Range{Min: 4 * time.Second, Max: 4 * time.Second}
	enginetest.RunWith(t, enginetest.Config{Seed: 1, Machine: sim.MachineConfig{Latency: latency}}, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		sendTo(l, 0, 1)
		sendTo(l, 1, 1)
		l.Sleep(time.Second)
		l.Machine.ArmFault(sim.Stall, sim.OpSync, "data/topics/t/p00000/00000000000000000000.log", 1)
		sendTo(l, 0, 10)
		l.Sleep(2 * time.Second)
		require.Equal(t, 1, enginetest.Count[dispatch.DestinationHung](l))
		require.Len(t, dispatchedTo(l, 0), 1)
		sendTo(l, 0, 5)
		start := l.World.Now()
		sendTo(l, 1, 3)
		l.Sleep(300 * time.Millisecond)
		require.Len(t, dispatchedTo(l, 1), 4)
		require.Less(t, l.World.Now().Sub(start), time.Second)
		l.Sleep(5 * time.Second)
		require.Len(t, dispatchedTo(l, 0), 16)
		ascending(t, dispatchedTo(l, 0))
		stored, _ := l.Engine.WAL().Checkpoint()
		require.EqualValues(t, 21, stored)
	})
}

// A failing destination backs off independently, holds the checkpoint below its records, and
// catches up in order (WAL-15, WAL-19, WAL-27, Q-45).
func TestFailingDestination(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
		sendTo(l, 0, 20)
		sendTo(l, 1, 20)
		l.Sleep(dispatch.SpillAfter - 300*time.Millisecond)
		require.Empty(t, dispatchedTo(l, 0))
		require.Len(t, dispatchedTo(l, 1), 20)
		failures := enginetest.Count[dispatch.DispatchFailed](l)
		require.Greater(t, failures, 5)
		require.Less(t, failures, 10, "it backs off to one attempt a second")
		stored, _ := l.Engine.WAL().Checkpoint()
		require.EqualValues(t, 1, stored)
		require.Positive(t, enginetest.Count[dispatch.DestinationBehind](l))
		l.Machine.ClearFaults()
		l.Sleep(2 * time.Second)
		require.Len(t, dispatchedTo(l, 0), 20)
		ascending(t, dispatchedTo(l, 0))
		stored, _ = l.Engine.WAL().Checkpoint()
		require.EqualValues(t, 41, stored)
		require.Positive(t, enginetest.Count[dispatch.DestinationCaughtUp](l))
	})
}

// Look-ahead past a stuck destination is bounded, and reading resumes where it stopped (WAL-19).
func TestLookAheadIsBounded(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{DispatchWindow: 4}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
		sendTo(l, 0, 1)
		sendTo(l, 1, 200)
		l.Sleep(dispatch.SpillAfter / 2)
		require.Len(t, dispatchedTo(l, 1), lookAhead*4-1)
		l.Machine.ClearFaults()
		l.Sleep(5 * time.Second)
		require.Len(t, dispatchedTo(l, 1), 200)
		require.Len(t, dispatchedTo(l, 0), 1)
		ascending(t, dispatchedTo(l, 1))
	})
}

// Records skipped because their queue is full are not overtaken.
func TestFullLaneKeepsOrder(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{DispatchWindow: 8}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
		for range 40 {
			l.Call(func(e *engine.Core) {
				var ms []engine.Message
				for i := range 9 {
					ms = append(ms, engine.Message{Partition: engine.Pin(int32(i % 3)), Payload: []byte("x")})
				}
				require.NoError(t, e.ProduceBatch("t", ms))
			})
		}
		l.Sleep(10 * time.Second)
		for p := range int32(3) {
			require.Len(t, dispatchedTo(l, p), 120)
			ascending(t, dispatchedTo(l, p))
		}
		require.Positive(t, enginetest.Count[dispatch.DestinationBehind](l), "no queue was ever full: the test proves nothing")
	})
}

// An unroutable record is held and reported. It blocks neither other records nor, for long, the
// checkpoint, and is dispatched ahead of later records once it becomes routable (WAL-27).
func TestHeldRecord(t *testing.T) {
	for _, parked := range []bool{false, true} {
		testHeldRecord(t, parked)
	}
}

func testHeldRecord(t *testing.T, parked bool) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		l.Call(func(e *engine.Core) {
			info, err := e.Topic("t")
			require.NoError(t, err)
			for range 2 {
				_, err = e.WAL().Append(record.AppendProduce(nil, record.Produce{Topic: "t", Incarnation: info.ID, Partition: 2, Payload: []byte("early")}))
				require.NoError(t, err)
			}
			_, err = e.WAL().Append([]byte("no record at all"))
			require.NoError(t, err)
		})
		sendTo(l, 0, 50)
		l.Sleep(3 * time.Second)
		require.Len(t, dispatchedTo(l, 0), 50)
		require.Equal(t, 3, enginetest.Count[dispatch.RecordHeld](l), "once each, regardless of retries")
		stored, _ := l.Engine.WAL().Checkpoint()
		require.EqualValues(t, 1, stored)
		if parked {
			l.Sleep(2 * time.Second)
			stored, _ = l.Engine.WAL().Checkpoint()
			require.EqualValues(t, 54, stored)
			require.Len(t, l.Engine.SpillLogs(), 2)
		}
		l.Call(func(e *engine.Core) {
			three := 3
			_, err := e.AlterTopic("t", engine.TopicPatch{Partitions: &three})
			require.NoError(t, err)
		})
		sendTo(l, 2, 1)
		l.Sleep(15 * time.Second)
		require.Equal(t, []uint64{1, 2, 54}, dispatchedTo(l, 2))
		stored, _ = l.Engine.WAL().Checkpoint()
		require.EqualValues(t, 55, stored)
		left := l.Engine.SpillLogs()
		require.Len(t, left, 1, "unreadable records are never dropped")
		require.Equal(t, "ingress/parked/unreadable", left[0].Dir)
		require.EqualValues(t, 1, left[0].Messages)
	})
}

// An empty consume flushes the records being batched for its topic immediately (WAL-23).
func TestEmptyConsumeFlushesDispatch(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		sendTo(l, 0, 1) // opens the log
		l.Sleep(time.Second)
		sendTo(l, 0, 3) // sequential, so the last two are batched
		l.Call(func(e *engine.Core) {
			e.Env().Sleep(2 * time.Millisecond)
			topic, err := e.FindTopic("t")
			require.NoError(t, err)
			require.EqualValues(t, 1, topic.Gathering().Load(), "nothing gathers: the test proves nothing")
			_, err = e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(1)})
			require.ErrorIs(t, err, engine.ErrEmpty)
			e.Env().Sleep(10 * time.Millisecond)
			require.Zero(t, topic.Gathering().Load())
		})
		require.Len(t, dispatchedTo(l, 0), 4)
	})
}

// While batching records for one topic the dispatcher ignores newly durable records, unless a
// consumer is parked on or asks for their topic (WAL-23).
func TestPollingDispatcherWakesForWaiters(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		l.CreateTopic(engine.TopicSpec{Name: "u", Partitions: 2})
		l.Produce("u", "first")
		l.MustConsume("u") // so that its log is open
		l.Sleep(time.Second)
		next := func(e *engine.Core) uint64 { return e.Dispatcher().State().Next }
		kept := func(what string, fn func(e *engine.Core)) {
			sendTo(l, 0, 3) // sequential, so the last two are batched
			l.Call(func(e *engine.Core) {
				for i := 0; i < 40 && !e.Dispatcher().Polling(); i++ {
					e.Env().Sleep(time.Millisecond)
				}
				require.True(t, e.Dispatcher().Polling(), "it was notified, so the test is vacuous")
				require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("x")}))
				require.NotEqual(t, e.WAL().Next(), next(e), "it was read: the test proves nothing")
				fn(e)
				e.Env().Sleep(time.Millisecond)
				require.Equal(t, e.WAL().Next(), next(e), what)
			})
			l.Sleep(time.Second)
			require.Zero(t, l.Engine.Dispatcher().State().Queued)
		}
		served := l.World.Env().NewEvent()
		l.Start(func(e *engine.Core) {
			_, err := e.Consume(&private.ConsumeRequest{Topic: "u", Wait: 10 * time.Second})
			require.NoError(t, err)
			served.Set()
		})
		l.Sleep(time.Second)
		kept("parked", func(e *engine.Core) {
			require.NoError(t, e.Produce(engine.Message{Topic: "u", Payload: []byte("x")}))
		})
		served.Wait()
		kept("asked for", func(e *engine.Core) {
			_, err := e.Consume(&private.ConsumeRequest{Topic: "u"})
			require.ErrorIs(t, err, engine.ErrEmpty)
		})
	})
}

// A replica may lag, so only the metastore's leader can have a message discarded.
func TestRouterOfAClusterDiscardsNothing(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Call(func(e *engine.Core) {
			at := firstPartition(c.Leader.Lab).Address()
			successor, ended := e.Authority().Ended(at)
			require.False(t, ended)
			require.Zero(t, successor)

			require.NoError(t, e.DeleteTopic("t"))
			_, err := e.Router().Route(at)
			require.ErrorIs(t, err, dispatch.ErrLater)
			require.NotErrorIs(t, err, dispatch.ErrDiscard)
			successor, ended = e.Authority().Ended(at)
			require.True(t, ended)
			require.Zero(t, successor)
		})
	})
}

// Until a restarted node has caught up, it may not know a topic, and confirms no deletion.
func TestRouterWaitsForTheLeaderAfterARestart(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		n := c.Nodes[1]
		n.Machine.CrashProcess()
		c.MetaErr = metastore.ErrNoLeader
		n.Up()
		n.Call(func(e *engine.Core) {
			_, err := e.Router().Route(dispatch.Address{Topic: "new"})
			require.ErrorIs(t, err, dispatch.ErrLater)
			c.MetaErr = nil // but its directories have not been scanned yet
			require.ErrorIs(t, e.Authority().Confirm(), metastore.ErrNoLeader)
		})
	})
}

func TestAwaitDispatchedWaitsForProposals(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		n := c.Leader
		n.Cut = true // it proposes, but applies nothing
		n.Call(func(e *engine.Core) {
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Payload: []byte("x")}))
			require.False(t, e.AwaitDispatched(e.Now().Add(100*time.Millisecond)))
			n.Hurries = 0
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t"})
			require.ErrorIs(t, err, engine.ErrEmpty)
			require.Equal(t, 1, n.Hurries, "a consumer is waiting for the proposal")
			n.Cut = false
			require.True(t, e.AwaitDispatched(e.Now().Add(time.Second)))
		})
	})
}

// Messages larger than DispatchBytes are all still delivered (WAL-04).
func TestMessagesLargerThanDispatchBytes(t *testing.T) {
	e, err := engine.OpenCore(t.TempDir(), engine.Options{DispatchBytes: 1, CacheBytes: 1})
	require.NoError(t, err)
	defer e.Close()
	_, err = e.CreateTopic(engine.TopicSpec{Name: "orders"})
	require.NoError(t, err)
	payload := bytes.Repeat([]byte("x"), 10_000)
	const messages = 50
	for range messages {
		require.NoError(t, e.Produce(engine.Message{Topic: "orders", Payload: payload}))
	}
	for range messages {
		d, err := e.Consume(&private.ConsumeRequest{Topic: "orders", Wait: engine.MaxWait})
		require.NoError(t, err)
		require.Equal(t, payload, d.Payload)
		require.NoError(t, e.Ack("orders", d.Handle))
	}
	_, err = e.Consume(&private.ConsumeRequest{Topic: "orders", Wait: time.Millisecond})
	require.ErrorIs(t, err, engine.ErrEmpty)
}

// REC-07, INV-10, Q-66: a graceful shutdown leaves an undispatched message in the WAL, with the
// checkpoint below it. A later message for another topic was delivered and acked, and is not stored
// again after the restart.
func TestGracefulStopRedeliversNothing(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		for _, name := range []string{"quiet", "busy"} {
			l.CreateTopic(engine.TopicSpec{Name: name, Partitions: 1})
		}
		send := func(topic, text string) {
			l.Call(func(e *engine.Core) {
				require.NoError(t, e.Produce(engine.Message{Topic: topic, Payload: []byte(text)}))
			})
		}
		settle := func(want string) {
			l.Call(func(e *engine.Core) {
				d, err := e.Consume(&private.ConsumeRequest{Topic: "busy", Wait: 5 * time.Second})
				require.NoError(t, err)
				require.Equal(t, want, string(d.Payload))
				require.NoError(t, e.Ack("busy", d.Handle))
			})
		}
		send("busy", "first")
		settle("first")
		l.Call(func(e *engine.Core) { // enough of them to linger
			batch := slices.Repeat([]engine.Message{{Payload: []byte("it has no waiter")}}, 50)
			require.NoError(t, e.ProduceBatch("quiet", batch))
		})
		send("busy", "second")
		settle("second")
		l.Close()
		l.MustBoot()
		require.Less(t, l.Engine.Ingress().Checkpoint, l.Engine.Ingress().Next, "the message without a waiter was not dispatched")
		l.Call(func(e *engine.Core) {
			_, err := e.Consume(&private.ConsumeRequest{Topic: "busy", Wait: time.Second})
			require.ErrorIs(t, err, engine.ErrEmpty)
			d, err := e.Consume(&private.ConsumeRequest{Topic: "quiet", Wait: time.Second})
			require.NoError(t, err)
			require.Equal(t, "it has no waiter", string(d.Payload))
		})
	})
}

// WAL-20, Q-66: a commit whose sync fails although its data was written is recognized when the log
// is reopened, and not stored again.
func TestFailedCommitIsRecognised(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Machine.SetFaults(sim.FaultPlan{SyncEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
		sendTo(l, 0, 5)
		l.Sleep(time.Second)
		l.Machine.ClearFaults()
		l.Sleep(2 * time.Second)
		require.EqualValues(t, 6, l.Engine.Ingress().Checkpoint)
		require.Less(t, len(dispatchedTo(l, 0)), 5, "some were recognised")
		require.Len(t, unsettled(l), 5)
	})
}

// WAL-23: a remote partition counts as awaited, except just after its owner has said otherwise. The
// space for a message stays reserved until the owner has stored it.
func TestWhatARemoteOwnerReports(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.Decide(metastore.Flip(s.At))
		records := []segment.Record{{Payload: []byte("m")}}
		for _, c := range []struct {
			find, waiters, quiet, stored bool
			err                          error
		}{
			{quiet: true, stored: true},
			{waiters: true, stored: true},
			{find: true, quiet: true},
			{err: dispatch.ErrNotStored},
		} {
			s.OnSend = func(routing.Commit) (routing.CommitResult, error) {
				return routing.CommitResult{Awaited: c.waiters}, c.err
			}
			s.Call(func(e *engine.Core) {
				p := e.TopicsByName()["t"].Destinations()[0]
				e.Space().ReserveForDispatch(space.OfRecords(records) - e.Space().Owed())
				_, _ = p.Send(routing.Commit{Records: records, Find: c.find})
				require.Equal(t, c.stored, e.Space().Owed() == 0, c)
				require.Equal(t, !c.quiet, p.Awaited(e.Now()), c)
				require.Equal(t, !c.quiet, p.Topic().MayBeAwaitedElsewhere(e.Now()), c)
				require.True(t, p.Awaited(e.Now().Add(engine.WantedFor)), c)
			})
		}
	})
}

// WAL-23: batching for one topic holds up no message that may be awaited on another node. In turn,
// messages on their way there hold up no consumer of that topic.
func TestBatchingBesideARemotePartition(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.Decide(metastore.CancelMove(s.At))
		s.CreateTopic(engine.TopicSpec{Name: "u", Partitions: 3})
		s.Sleep(time.Second)
		remote := slices.IndexFunc(s.Engine.TopicsByName()["u"].Partitions(), func(p *partition.Partition) bool {
			return !p.Here()
		})
		sent := 0
		s.OnSend = func(routing.Commit) (routing.CommitResult, error) {
			sent++
			return routing.CommitResult{}, dispatch.ErrNotStored
		}
		sendTo(s.Lab, 0, 3) // sequential, so the last two are batched
		s.Call(func(e *engine.Core) {
			e.Env().Sleep(2 * time.Millisecond)
			require.True(t, e.Dispatcher().Polling(), "the test proves nothing")
			m := engine.Message{Topic: "u", Partition: engine.Pin(int32(remote)), Payload: []byte("x")}
			require.NoError(t, e.Produce(m))
			e.Env().Sleep(time.Millisecond)
			require.Positive(t, sent)

			e.Env().Sleep(time.Millisecond)
			topic := e.TopicsByName()["t"]
			require.False(t, e.Dispatcher().Polling(), "the test proves nothing")
			require.Positive(t, topic.Gathering().Load(), "the test proves nothing")
			topic.Want()
			e.Env().Sleep(time.Millisecond)
			require.Zero(t, topic.Gathering().Load())
		})
	})
}

// The leader's confirmation lets a node discard what it has accepted for a deleted topic.
func TestClusterDiscardsForADeletedTopic(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.Decide(metastore.Flip(s.At))
		s.Produce("t", "a")
		s.DeleteTopic("t")
		require.NotContains(t, directories(s.Lab), "t")
		s.Sleep(5 * time.Second)
		require.Zero(t, s.Engine.Backlog())
	})
}
