package engine_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/enginetest"
)

// directories lists topics/.
func directories(l *enginetest.Lab) (names []string) {
	l.T.Helper()
	l.Call(func(e *engine.Core) {
		dir, err := e.Root().OpenDir(topicdir.Name)
		require.NoError(l.T, err)
		defer dir.Close()
		entries, err := dir.List()
		require.NoError(l.T, err)
		for _, entry := range entries {
			names = append(names, entry.Name)
		}
	})
	return names
}

// INF-42, LOG-18: a deleted topic is gone immediately and permanently, and a new one of the same
// name starts empty.
func TestDeleteTopic(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a", "b")
		old := l.MustConsume("t")
		l.DeleteTopic("t")
		l.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.DeleteTopic("t"), engine.ErrTopicNotFound)
			require.ErrorIs(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("x")}), engine.ErrTopicNotFound)
			require.ErrorIs(t, e.Ack("t", old.Handle), engine.ErrTopicNotFound)
			_, err := e.Replay("t", 0, 0)
			require.ErrorIs(t, err, engine.ErrTopicNotFound)
			_, err = e.Stats("t")
			require.ErrorIs(t, err, engine.ErrTopicNotFound)
			_, err = e.Topic("t")
			require.ErrorIs(t, err, engine.ErrTopicNotFound)
			require.Empty(t, e.Topics("", 0))
		})
		_, err := l.Consume("t", time.Second)
		require.ErrorIs(t, err, engine.ErrTopicNotFound)
		l.Machine.PowerLoss()
		l.MustBoot()
		l.Call(func(e *engine.Core) { require.Empty(t, e.Topics("", 0)) })
		l.CreateTopic(enginetest.PlainSpec(0))
		require.ErrorIs(t, l.Ack(old), engine.ErrLeaseGone, "a handle of the old incarnation")
		l.Produce("t", "new")
		require.Equal(t, []string{"new"}, l.Drain("t"))
		l.Sleep(time.Second)
		require.Equal(t, []string{"t"}, directories(l), "the quarantined directory is removed")
	})
}

// A purge deletes stored, leased and undispatched messages, and restarts offsets at 0.
func TestPurgeTopic(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, MaxInFlight: 7})
		l.Produce("t", "a", "b", "c")
		acked, leased := l.MustConsume("t"), l.MustConsume("t")
		require.NoError(t, l.Ack(acked))
		var before, after metastore.Topic
		l.Call(func(e *engine.Core) {
			before, _ = e.Topic("t")
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("not dispatched")}))
			var err error
			after, err = e.PurgeTopic("t")
			require.NoError(t, err)
			now, err := e.Topic("t")
			require.NoError(t, err)
			require.Equal(t, after, now)
			_, err = e.PurgeTopic("none")
			require.ErrorIs(t, err, engine.ErrTopicNotFound)
		})
		require.NotEqual(t, before.ID, after.ID)
		before.ID = after.ID
		require.Equal(t, before, after, "the settings stay")
		require.ErrorIs(t, l.Ack(leased), engine.ErrLeaseGone)
		_, err := l.Consume("t", time.Second)
		require.ErrorIs(t, err, engine.ErrEmpty)
		l.Produce("t", "new")
		d := l.MustConsume("t")
		require.Equal(t, "new", string(d.Payload))
		require.Zero(t, d.Offset)
		require.NoError(t, l.Ack(d))
		l.Close()
		l.MustBoot()
		require.Empty(t, l.Drain("t"))
	})
}

// Deleting a user changes the topics that it owns, and does not wait for a purge.
func TestPurgeWhileItsOwnerIsDeleted(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.Call(func(e *engine.Core) {
			require.NoError(t, e.Metastore().CreateUser(metastore.User{Name: "ann", PasswordHash: []byte("x")}))
			_, err := e.CreateTopic(engine.TopicSpec{Name: "t", Owner: "ann"})
			require.NoError(t, err)
			others := e.Env().NewGroup()
			others.Go("delete the owner", func() { require.NoError(t, e.Metastore().DeleteUser("ann")) })
			after, err := e.PurgeTopic("t")
			others.Wait()
			require.NoError(t, err)
			require.Empty(t, after.Owner)
		})
	})
}

// crashAtEveryOp runs a change with each kind of crash armed at its n-th operation, for increasing n
// until the change completes.
func crashAtEveryOp(t *testing.T, change func(e *engine.Core) error, prepare func(l *enginetest.Lab), verify func(l *enginetest.Lab, done bool)) {
	for _, kind := range []sim.CrashKind{sim.ProcessCrash, sim.PowerFailure} {
		for n := 1; ; n += testsize.Pick(7, 2, 1) {
			injected := false
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				prepare(l)
				l.Machine.ArmCrash(kind, n)
				done := false
				l.Process.Call("change", env.Forever, func() { done = change(l.Engine) == nil })
				injected = !l.Process.Alive()
				l.Machine.Disarm()
				if injected {
					l.MustBoot()
				}
				verify(l, done)
				l.Sleep(2 * time.Second)
				l.Machine.PowerLoss() // the recovered state is durable
				l.MustBoot()
				l.Sleep(time.Second)
				for _, name := range directories(l) {
					require.NotContains(t, name, "-", "a directory was left behind by a crash at operation %d", n)
				}
			})
			if !injected {
				require.Greater(t, n, 5)
				break
			}
		}
	}
}

func TestDeleteTopicCrashAtEveryOperation(t *testing.T) {
	crashAtEveryOp(t, func(e *engine.Core) error { return e.DeleteTopic("t") },
		func(l *enginetest.Lab) {
			l.CreateTopic(enginetest.PlainSpec(0))
			l.Produce("t", "a", "b")
			require.NoError(l.T, l.Ack(l.MustConsume("t")))
			l.Sleep(300 * time.Millisecond)
		},
		func(l *enginetest.Lab, done bool) {
			var exists bool
			l.Call(func(e *engine.Core) { exists = len(e.Topics("", 0)) == 1 })
			require.False(l.T, done && exists, "an acknowledged deletion is durable")
			if exists {
				require.Contains(l.T, l.Drain("t"), "b", "a failed deletion removes nothing")
				l.DeleteTopic("t")
			}
			l.CreateTopic(enginetest.PlainSpec(0))
			l.Produce("t", "new")
			require.Equal(l.T, []string{"new"}, l.Drain("t"))
		})
}

// A recreated topic delivers all of its own messages and none of its predecessor's.
func TestRecreateTopicCrashAtEveryOperation(t *testing.T) {
	crashAtEveryOp(t, func(e *engine.Core) error {
		if err := e.DeleteTopic("t"); err != nil {
			return err
		}
		if _, err := e.CreateTopic(enginetest.PlainSpec(0)); err != nil {
			return err
		}
		return e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("new")})
	}, func(l *enginetest.Lab) {
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a", "b", "c", "d")
		require.Len(l.T, l.Drain("t"), 4)
		l.Produce("t", "e")
	}, func(l *enginetest.Lab, done bool) {
		l.Call(func(e *engine.Core) {
			if _, err := e.Topic("t"); err != nil {
				require.False(l.T, done)
				_, err := e.CreateTopic(enginetest.PlainSpec(0))
				require.NoError(l.T, err)
			}
		})
		l.Produce("t", "newer")
		got := strings.Join(l.Drain("t"), " ")
		if done {
			require.Contains(l.T, []string{"new newer", "newer new"}, got)
		} else {
			require.Contains(l.T, got, "newer")
			require.False(l.T, strings.Contains(got, "e ") && strings.Contains(got, "new "), got)
		}
	})
}

func TestPurgeTopicCrashAtEveryOperation(t *testing.T) {
	var before metastore.Topic
	crashAtEveryOp(t, func(e *engine.Core) error {
		_, err := e.PurgeTopic("t")
		return err
	}, func(l *enginetest.Lab) {
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a", "b", "c")
		require.Equal(l.T, "a", string(l.MustConsume("t").Payload))
		l.Call(func(e *engine.Core) { before, _ = e.Topic("t") })
	}, func(l *enginetest.Lab, done bool) {
		var now metastore.Topic
		l.Call(func(e *engine.Core) {
			var err error
			now, err = e.Topic("t")
			require.NoError(l.T, err, "a purge never leaves a name without its topic")
		})
		purged := now.ID != before.ID
		require.False(l.T, done && !purged)
		l.Produce("t", "new")
		got := l.Drain("t")
		if purged {
			require.Equal(l.T, []string{"new"}, got, "all or nothing")
		} else {
			require.Subset(l.T, got, []string{"a", "b", "c", "new"}, "all or nothing")
		}
	})
}

func TestAlterTopicCrashAtEveryOperation(t *testing.T) {
	partitions, limit, retention := 4, 9, int64(3_600_000)
	patch := engine.TopicPatch{Partitions: &partitions, MaxInFlight: &limit, Retention: new(time.Duration(retention) * time.Millisecond)}
	var before metastore.Topic
	crashAtEveryOp(t, func(e *engine.Core) error {
		_, err := e.AlterTopic("t", patch)
		return err
	}, func(l *enginetest.Lab) {
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "old")
		l.Sleep(time.Second) // wait for the checkpoint, so that a crash cannot duplicate it
		l.Call(func(e *engine.Core) { before, _ = e.Topic("t") })
	}, func(l *enginetest.Lab, done bool) {
		after := before
		after.Partitions, after.MaxInFlight, after.RetentionMs = 4, 9, retention
		l.Call(func(e *engine.Core) {
			now, err := e.Topic("t")
			require.NoError(l.T, err)
			if done || now != before {
				require.Equal(l.T, after, now, "all or nothing")
			}
			got, err := e.AlterTopic("t", patch)
			require.NoError(l.T, err)
			require.Equal(l.T, after, got)
			for i := range int32(4) {
				require.NoError(l.T, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(i), Payload: fmt.Append(nil, i)}))
			}
		})
		require.ElementsMatch(l.T, []string{"old", "0", "1", "2", "3"}, l.Drain("t"))
	})
}

func TestAlterTopicRefuses(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
		number := func(n int) *int { return &n }
		short, negative, forever := int64(1), int64(-1), int64(0)
		l.Call(func(e *engine.Core) {
			for _, bad := range []engine.TopicPatch{
				{}, {Partitions: number(2)}, {Partitions: number(engine.MaxPartitions + 1)}, {MaxInFlight: number(-1)},
				{MaxAckedAhead: number(engine.MaxCap + 1)}, {Retention: new(time.Duration(short) * time.Millisecond)}, {Retention: new(time.Duration(negative) * time.Millisecond)},
			} {
				_, err := e.AlterTopic("t", bad)
				require.ErrorIs(t, err, engine.ErrInvalid, "%+v", bad)
			}
			_, err := e.AlterTopic("none", engine.TopicPatch{Retention: new(time.Duration(forever) * time.Millisecond)})
			require.ErrorIs(t, err, engine.ErrTopicNotFound)
			got, err := e.AlterTopic("t", engine.TopicPatch{MaxInFlight: number(5), Partitions: number(3)})
			require.NoError(t, err)
			require.EqualValues(t, 5, got.MaxInFlight)
			got, err = e.AlterTopic("t", engine.TopicPatch{MaxInFlight: number(0)})
			require.NoError(t, err)
			require.EqualValues(t, 1024, got.MaxInFlight, "0 means the default")
		})
	})
}

// Q-20, PUMP-19: a waiting consumer is served when a cap is raised, and from a newly added
// partition.
func TestAlterTopicWakes(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, MaxInFlight: 1})
		l.Produce("t", "a", "b")
		l.MustConsume("t")
		var d *engine.Delivery
		var err error
		wait := l.Start(func(e *engine.Core) {
			d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 20 * time.Second})
		})
		l.Sleep(time.Second)
		two := 2
		l.Call(func(e *engine.Core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{MaxInFlight: &two})
			require.NoError(t, err)
		})
		began := l.World.Now()
		wait()
		require.NoError(t, err)
		require.Equal(t, "b", string(d.Payload))
		require.Less(t, l.World.Now().Sub(began), 100*time.Millisecond)
		wait = l.Start(func(e *engine.Core) {
			d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 20 * time.Second})
		})
		l.Sleep(time.Second)
		l.Call(func(e *engine.Core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Partitions: &two})
			require.NoError(t, err)
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(1), Payload: []byte("c")}))
		})
		wait()
		require.NoError(t, err)
		require.Equal(t, "c", string(d.Payload))
		require.EqualValues(t, 1, d.Partition)
	})
}

// waiters on a deleted topic get an error, and waiters on a replaced topic keep waiting.
func TestWaitersAfterTopicChange(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		var d *engine.Delivery
		var err error
		park := func() func() {
			wait := l.Start(func(e *engine.Core) {
				d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0), Wait: 20 * time.Second})
			})
			l.Sleep(time.Second)
			return wait
		}
		wait := park()
		began := l.World.Now()
		l.DeleteTopic("t")
		wait()
		require.ErrorIs(t, err, engine.ErrTopicNotFound)
		require.Less(t, l.World.Now().Sub(began), 100*time.Millisecond)

		l.CreateTopic(enginetest.PlainSpec(0))
		wait = park()
		l.PurgeTopic("t")
		l.Sleep(time.Second)
		l.Produce("t", "new")
		wait()
		require.NoError(t, err)
		require.Equal(t, "new", string(d.Payload))
	})
}

// INV-01, INV-02, LOG-18, LOG-20, S-45: under any interleaving of producers, consumers, crashes and
// topic changes, a message is delivered only in the incarnation that accepted it, and every message
// accepted by the last incarnation is delivered.
func TestLifecycleRaces(t *testing.T) {
	purged, recreated, delivered, crashes := 0, 0, 0, 0
	for seed := range uint64(testsize.Pick(1, 4, 60)) {
		enginetest.RunWith(t, enginetest.Config{Seed: seed}, func(l *enginetest.Lab) {
			options := engine.Options{IdleAfter: time.Second, CommitInterval: 100 * time.Millisecond, SegmentBytes: 4096, WALSegmentBytes: 4096}
			require.NoError(t, l.Boot(options))
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2, Visibility: 500 * time.Millisecond})
			accepted := map[string]string{} // payload: incarnation
			seen := map[string]bool{}
			// sure returns the incarnation that fn ran against, if that is certain.
			sure := func(e *engine.Core, fn func()) string {
				before, err := e.Topic("t")
				fn()
				if after, aerr := e.Topic("t"); err == nil && aerr == nil && before.ID == after.ID {
					return string(before.ID)
				}
				return ""
			}
			got := func(e *engine.Core, wait time.Duration) error {
				var d *engine.Delivery
				var err error
				id := sure(e, func() { d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: wait}) })
				if err != nil {
					require.True(t, errors.Is(err, engine.ErrEmpty) || errors.Is(err, engine.ErrTopicNotFound) || errors.Is(err, engine.ErrClosed), "%v", err)
					return err
				}
				of, payload := accepted[string(d.Payload)], string(d.Payload)
				require.True(t, id == "" || of == "" || id == of, "%s was accepted for %s and is delivered from %s", payload, of, id)
				delivered++
				if err = e.Ack("t", d.Handle); err == nil {
					seen[payload] = true
				}
				return nil
			}
			stop := l.World.Now().Add(3 * time.Second)
			var tasks []func()
			client := func(step func(e *engine.Core)) {
				done := l.World.Env().NewEvent()
				tasks = append(tasks, done.Wait)
				l.World.Go("client", func() {
					for l.World.Now() < stop {
						if e := l.Engine; e != nil && l.Process.Alive() {
							l.Process.Call("step", env.Forever, func() { step(e) })
						}
						l.Sleep(l.World.Duration(0, 20*time.Millisecond))
					}
					done.Set()
				})
			}
			n := 0
			for range 2 {
				client(func(e *engine.Core) {
					n++
					payload := fmt.Sprint("message ", n)
					var err error
					id := sure(e, func() {
						err = e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(int32(n % 2)), Payload: []byte(payload)})
					})
					if err == nil {
						accepted[payload] = id
					}
				})
			}
			for range 3 {
				client(func(e *engine.Core) { _ = got(e, l.World.Duration(0, 300*time.Millisecond)) })
			}
			client(func(e *engine.Core) {
				switch l.World.Choose(5) {
				case 0:
					if e.DeleteTopic("t") == nil {
						e.Env().Sleep(l.World.Duration(0, 5*time.Millisecond))
					}
				case 1, 2:
					if _, err := e.PurgeTopic("t"); err == nil {
						purged++
					}
				default:
					more := 2 + l.World.Choose(3)
					_, _ = e.AlterTopic("t", engine.TopicPatch{MaxInFlight: &more})
				}
				if _, err := e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2, Visibility: 500 * time.Millisecond}); err == nil {
					recreated++
				}
			})
			for l.World.Now() < stop {
				l.Sleep(l.World.Duration(0, time.Second))
				if l.World.Choose(2) == 0 {
					continue
				}
				crashes++
				l.Engine = nil
				if l.World.Choose(2) == 0 {
					l.Machine.CrashProcess()
				} else {
					l.Machine.PowerLoss()
				}
				require.NoError(t, l.Boot(options))
			}
			for _, wait := range tasks {
				wait()
			}
			l.Call(func(e *engine.Core) {
				if _, err := e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2}); err == nil {
					return
				}
				for got(e, 2*time.Second) == nil {
				}
				last, err := e.Topic("t")
				require.NoError(t, err)
				for payload, id := range accepted {
					require.True(t, id != string(last.ID) || seen[payload], "%s, accepted for %s, was never delivered", payload, id)
				}
			})
		})
	}
	t.Log(purged, "purges,", recreated, "recreations,", delivered, "deliveries,", crashes, "crashes")
	if testsize.AtLeast(testsize.Long) {
		require.Greater(t, purged, 200)
		require.Greater(t, recreated, 50)
		require.Greater(t, delivered, 1000)
		require.Greater(t, crashes, 50)
	}
}

// PUMP-13, INV-32: creating and deleting uniquely named topics leaks neither memory nor
// files.
func TestNameChurn(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		for i := range 40 {
			name := fmt.Sprint("topic", i)
			l.CreateTopic(engine.TopicSpec{Name: name, Partitions: 2, Tracked: i%4 == 0})
			l.Produce(name, "a", "b", "c")
			require.NoError(t, l.Ack(l.MustConsume(name)))
			if i%3 == 0 {
				l.PurgeTopic(name)
				l.Produce(name, "d")
			}
			wait := l.Start(func(e *engine.Core) {
				for range 3 { // drain the topic, then wait until it is deleted
					_, _ = e.Consume(&private.ConsumeRequest{Topic: name, Wait: time.Minute})
				}
			})
			l.DeleteTopic(name)
			wait()
		}
		l.Sleep(5 * time.Second)
		e := l.Engine
		require.Empty(t, e.TopicsByName())
		require.Empty(t, e.SortedTopics())
		require.Zero(t, e.QueueStates())
		left := e.Dispatcher().State()
		require.Zero(t, left.Queues)
		require.Equal(t, left.Next, left.Checkpoint, "a deleted topic does not block the checkpoint")
		require.Zero(t, e.Pump().Backlog())
		require.Empty(t, directories(l))
	})
}

// A message accepted for an incarnation that is gone is discarded, counted, and never
// stored in its successor.
func TestAcceptedForADeletedIncarnation(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		// Block all dispatching.
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.Contains(".log")})
		l.Produce("t", "old 0", "old 1")
		l.Sleep(100 * time.Millisecond)
		l.Machine.CrashProcess()
		l.MustBoot()
		l.DeleteTopic("t")
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "new")
		l.Machine.SetFaults(sim.FaultPlan{})
		require.Equal(t, []string{"new"}, l.Drain("t"))
		require.Equal(t, 2, enginetest.Count[dispatch.RecordDiscarded](l))
		l.Machine.CrashProcess() // replay it from the WAL
		l.MustBoot()
		require.Empty(t, l.Drain("t"))
	})
}

// A directory that cannot be marked stale is never served and blocks nothing.
func TestMarkStaleFailure(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "old")
		require.NotNil(t, l.MustConsume("t"))
		broken := func() {
			l.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1_000_000, Only: enginetest.Contains("topics/t.stale")})
		}
		healed := func() { l.Machine.SetFaults(sim.FaultPlan{}) }
		broken()
		l.PurgeTopic("t")
		require.Equal(t, 1, enginetest.Count[event.RetireFailed](l))
		_, err := l.Consume("t", 0)
		require.ErrorIs(t, err, engine.ErrNotPlaced, "better nothing than the old messages")
		l.Produce("t", "new")
		l.Sleep(3 * time.Second)
		require.Positive(t, enginetest.Count[event.TidyFailed](l))
		healed()
		l.Sleep(3 * time.Second)
		require.Equal(t, []string{"new"}, l.Drain("t"))

		broken()
		l.DeleteTopic("t")
		require.Equal(t, 2, enginetest.Count[event.RetireFailed](l))
		healed()
		l.CreateTopic(enginetest.PlainSpec(0))
		require.Empty(t, l.Drain("t"))
		l.Sleep(2 * time.Second)
		require.Equal(t, []string{"t"}, directories(l))
	})
}

// A topic's name may look like that of a stale directory.
func TestTopicNamedLikeAStaleDirectory(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		var info metastore.Topic
		l.Call(func(e *engine.Core) { info, _ = e.Topic("t") })
		template := "t.stale-" + string(info.ID)
		l.CreateTopic(engine.TopicSpec{Name: template, Partitions: 1})
		l.Produce(template, "kept")
		l.DeleteTopic("t")
		l.Sleep(2 * time.Second)
		require.Equal(t, []string{template}, directories(l))
		require.NotNil(t, l.MustConsume(template))
		l.Machine.CrashProcess()
		l.MustBoot()
		l.Sleep(2 * time.Second)
		require.Equal(t, []string{"kept"}, l.Drain(template))

		// And the other way round: the directory is there first.
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Call(func(e *engine.Core) {
			info, _ = e.Topic("t")
			require.NoError(t, e.DeleteTopic("t"))
			_, err := e.CreateTopic(engine.TopicSpec{Name: "t.stale-" + string(info.ID), Partitions: 1})
			require.NoError(t, err)
		})
		l.Produce("t.stale-"+string(info.ID), "kept")
		l.Sleep(3 * time.Second)
		require.Equal(t, []string{"kept"}, l.Drain("t.stale-"+string(info.ID)))
	})
}

// INV-32: a stale directory whose usual name was taken is still recognized after a crash.
func TestStaleNameIsTaken(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "deleted")
		l.MustConsume("t")
		taken := "t.stale-" + string(l.Engine.TopicsByName()["t"].Info().ID)
		l.CreateTopic(engine.TopicSpec{Name: taken, Partitions: 1})
		l.Call(func(e *engine.Core) { e.Dirs().Stop() })
		l.PurgeTopic("t") // unlike a deletion, it leaves no removal marker
		l.Machine.CrashProcess()
		l.MustBoot()
		l.Sleep(2 * time.Second)
		require.Equal(t, []string{"t", taken}, directories(l))
	})
}

// Losing the metastore does not destroy any topic's messages.
func TestOpenWithoutItsMetastore(t *testing.T) {
	dir := t.TempDir()
	e := enginetest.OpenReal(t, dir)
	_, err := e.CreateTopic(engine.TopicSpec{Name: "t"})
	require.NoError(t, err)
	require.NoError(t, e.Close())
	require.NoError(t, os.RemoveAll(filepath.Join(dir, "metastore")))
	_, err = engine.OpenCore(dir, engine.Options{})
	require.ErrorContains(t, err, "there is no metastore")
	require.NoError(t, os.RemoveAll(filepath.Join(dir, "metastore")))
	require.NoError(t, os.Remove(filepath.Join(dir, "clean"))) // as after a crash
	_, err = engine.OpenCore(dir, engine.Options{})
	require.ErrorContains(t, err, "topics/t exists")
	require.DirExists(t, filepath.Join(dir, "topics", "t"))
}

// FAN-16: a closed log's cached end includes a commit that took longer than the idle time.
func TestIdlePartitionWithSlowCommit(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{IdleAfter: time.Second}))
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.Produce("t", "a")
		l.Sleep(100 * time.Millisecond)
		l.SetSyncTime(5 * time.Second)
		l.Produce("t", "b")
		l.Sleep(time.Minute)
		v := l.Engine.TopicsByName()["t"].Partitions()[0].View()
		require.False(t, v.Open)
		require.EqualValues(t, 2, v.HighWatermark)
	})
}

// INV-32: a closed partition costs a few hundred bytes.
func TestIdlePartitionIsSmall(t *testing.T) {
	e := enginetest.OpenReal(t, t.TempDir())
	const topics = 100
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := heap()
	kept := make([]*engine.TopicState, topics)
	for i := range kept {
		kept[i] = engine.NewTopic(e, metastore.Topic{Name: fmt.Sprint("t", i), ID: "0123456789abcdef", Partitions: engine.MaxPartitions}, true)
	}
	each := (heap() - before) / (topics * engine.MaxPartitions)
	t.Log(each, "bytes a partition")
	require.Less(t, each, uint64(850))
	runtime.KeepAlive(kept)
	require.NoError(t, e.Close())
}

// The same races on the real file system and scheduler, for the race detector.
func TestLifecycleRacesOnRealFiles(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	e := enginetest.OpenReal(t, t.TempDir())
	spec := engine.TopicSpec{Name: "t", Partitions: 2, Visibility: 50 * time.Millisecond}
	_, err := e.CreateTopic(spec)
	require.NoError(t, err)
	stop := time.Now().Add(time.Second)
	var clients sync.WaitGroup
	client := func(step func(i int) error) {
		clients.Go(func() {
			for i := 0; time.Now().Before(stop); i++ {
				if err := step(i); err != nil && !errors.Is(err, engine.ErrTopicNotFound) && !errors.Is(err, engine.ErrEmpty) && !errors.Is(err, engine.ErrLeaseGone) && !errors.Is(err, engine.ErrTopicExists) {
					t.Error(err)
					return
				}
			}
		})
	}
	for range 2 {
		client(func(i int) error {
			return e.Produce(engine.Message{Topic: "t", Payload: fmt.Append(nil, i)})
		})
	}
	for pin := range int32(3) {
		client(func(int) error {
			d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(pin - 1), Wait: 20 * time.Millisecond})
			if err == nil {
				err = e.Ack("t", d.Handle)
			}
			return err
		})
	}
	client(func(int) error { _, err := e.Stats("t"); return err })
	client(func(i int) error {
		limit := 1 + i%5
		_, err := e.AlterTopic("t", engine.TopicPatch{MaxInFlight: &limit})
		return err
	})
	client(func(i int) error {
		time.Sleep(20 * time.Millisecond)
		if i%2 == 0 {
			_, err := e.PurgeTopic("t")
			return err
		}
		if err := e.DeleteTopic("t"); err != nil {
			return err
		}
		_, err := e.CreateTopic(spec)
		return err
	})
	clients.Wait()
	require.NoError(t, e.Close())
}

// A purge is tried again only if the metastore has rejected it, and the topic has changed.
func TestInvalidReplacementEnds(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Call(func(e *engine.Core) {
			old, _ := e.Metastore().Get("t")
			next, attempts, refusal := old, 0, metastore.ErrInvalid
			next.ID = topicdir.NewIncarnation(e.Env())
			store := metastore.Guarded(e.Metastore(), func(*metastore.State) error {
				attempts++
				require.Equal(t, 1, attempts)
				return refusal
			})
			_, err := engine.ReplaceTopic(store, old.ID, next)
			require.ErrorIs(t, err, metastore.ErrInvalid)
			attempts, refusal, next.Owner = 0, metastore.ErrUncertain, "a former owner"
			_, err = engine.ReplaceTopic(store, old.ID, next)
			require.ErrorIs(t, err, refusal)
		})
	})
}

// Partitions cannot be added while the directory under the topic's name is its predecessor's.
func TestGrowAfterAnIncompletePurge(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.FailRenames()
		l.Call(func(e *engine.Core) {
			_, err := e.PurgeTopic("t")
			require.NoError(t, err)
			_, err = e.AlterTopic("t", engine.TopicPatch{Partitions: new(2)})
			require.ErrorIs(t, err, engine.ErrNotPlaced)
			_, err = e.PurgeTopic("t")
			require.ErrorIs(t, err, engine.ErrNotPlaced)
			_, err = e.Stats("t")
			require.ErrorIs(t, err, engine.ErrNotPlaced)
			_, err = e.AlterTopic("t", engine.TopicPatch{MaxInFlight: new(2)})
			require.NoError(t, err, "it needs no directory")
		})
	})
}

// A change that cannot be valid is refused before it touches the disk, where a name in another case
// may be the same directory.
func TestRefusedChangeTouchesNoFile(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Hide("")
		l.Call(func(e *engine.Core) {
			create := func(spec engine.TopicSpec) error { _, err := e.CreateTopic(spec); return err }
			require.EqualError(t, create(enginetest.PlainSpec(0)), "topic exists: t")
			require.ErrorIs(t, create(engine.TopicSpec{Name: "T"}), engine.ErrTopicExists)
			replicated := engine.TopicSpec{Name: "u"}
			replicated.Replicas = 3
			require.ErrorIs(t, create(replicated), metastore.ErrReplication)

			l.Machine.ClearFaults()
			require.NoError(t, e.Close())
			require.ErrorIs(t, create(enginetest.PlainSpec(0)), engine.ErrClosed)
			_, err := e.PurgeTopic("none")
			require.ErrorIs(t, err, engine.ErrClosed)
		})
	})
}

// Any member of a cluster changes a topic, even one that has not heard of it, and reports the
// metastore's refusals as the engine's errors.
func TestTopicChangesInACluster(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		n := c.Nodes[2]
		n.StaleMeta = true
		for _, change := range []func(){
			func() { n.AlterTopic("t", engine.TopicPatch{Partitions: new(2)}); n.DeleteTopic("t") },
			func() { n.PurgeTopic("t"); n.DeleteTopic("t") },
			func() { n.DeleteTopic("t") },
		} {
			c.Sleep(100 * time.Millisecond)
			c.Leader.CreateTopic(enginetest.PlainSpec(0))
			change()
		}
		n.CreateTopic(enginetest.PlainSpec(0))
		n.Call(func(e *engine.Core) {
			_, err := e.CreateTopic(enginetest.PlainSpec(0))
			require.ErrorIs(t, err, engine.ErrTopicExists)
			require.NoError(t, e.DeleteTopic("t"))
			require.ErrorIs(t, e.DeleteTopic("t"), engine.ErrTopicNotFound)
		})
		n.Sleep(2 * time.Second)
		for _, n := range c.Nodes {
			require.Empty(t, directories(n.Lab), n.Name)
			require.Zero(t, enginetest.Count[event.FollowFailed](n.Lab), n.Name)
			require.Zero(t, enginetest.Count[event.RetireFailed](n.Lab), n.Name)
		}
	})
}

// Whichever file call fails, a change that is repeated succeeds, and the directories of ended
// incarnations are removed rather than kept for an operator.
func TestChangesOnAFailingDiskLeaveNothing(t *testing.T) {
	changes := map[rune]func(e *engine.Core) error{
		'p': func(e *engine.Core) error { _, err := e.PurgeTopic("t"); return err },
		'd': func(e *engine.Core) error { return e.DeleteTopic("t") },
		'c': func(e *engine.Core) error { _, err := e.CreateTopic(enginetest.PlainSpec(0)); return err },
	}
	for _, script := range []string{"p", "pd", "pd!", "d!", "dc"} { // ! kills the process
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.Produce("t", "old")
			l.MustConsume("t")
			l.Close()
			l.WithEachCallFailing("data/topics", func(failed func() string) {
				if l.Boot(engine.Options{}) != nil {
					return
				}
				l.Call(func(e *engine.Core) {
					for _, step := range strings.TrimSuffix(script, "!") {
						if changes[step](e) != nil {
							require.NoError(t, changes[step](e), "%s: %s", script, failed())
						}
					}
				})
				path := failed()
				if strings.HasSuffix(script, "!") {
					enginetest.Restarts["killed"](l)
				}
				l.Sleep(3 * topicdir.Retry)
				var want []string
				if script == "p" || script == "dc" {
					want = []string{"t"}
					l.Produce("t", "new")
					require.Equal(t, "new", string(l.MustConsume("t").Payload))
				}
				require.Equal(t, want, directories(l), "%s: %s", script, path)
			})
		})
	}
}

// A single node reports no arrivals, no change that changes nothing, and no limit on the
// deduplication of a plain topic.
func TestTopicChangesReportOnlyWhatHappened(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.PurgeTopic("t")
		for range 2 {
			l.AlterTopic("t", engine.TopicPatch{Partitions: new(2)})
		}
		require.Equal(t, 1, enginetest.Count[event.TopicAltered](l))
		require.Zero(t, enginetest.Count[event.PartitionArrived](l))
		require.Zero(t, enginetest.Count[event.DedupLimited](l))
	})
}

func TestChildOfATrackedParentIsTracked(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		link := metastore.Link{Child: "child", Epoch: "0123456789abcdef"}
		link.Starts = make([]metastore.Start, 1)
		spec := engine.TopicSpec{Name: "child"}
		spec.ParentLink = &metastore.ParentLink{Parent: "t", ParentID: firstPartition(l).Address().Incarnation, Link: link}
		l.Call(func(e *engine.Core) {
			child, err := e.CreateTopic(spec)
			require.NoError(t, err)
			require.True(t, child.Tracked && e.IsTracked("child"))
		})
	})
}

// Until the engine has followed its metastore, a topic takes nothing from a newer one of its name.
func TestNamesakeInTheMetastoreIsIgnored(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.CreateTopic(engine.TopicSpec{Name: "child"})
		l.Call(func(e *engine.Core) {
			old, _ := e.Metastore().Get("t")
			child, _ := e.Metastore().Get("child")
			next := old
			next.ID, next.Owner = topicdir.NewIncarnation(e.Env()), "ann"
			link := metastore.Link{Child: "child", Epoch: "0123456789abcdef"}
			link.Starts = []metastore.Start{{Offset: 5}}
			tie := metastore.ParentLink{Parent: "t", ParentID: next.ID, Link: link}
			require.NoError(t, errors.Join(
				e.Metastore().CreateUser(metastore.User{Name: "ann", PasswordHash: []byte("x")}),
				e.Metastore().Delete("t", old.ID),
				e.Metastore().CreateWithSchema(next, nil),
				e.Metastore().Propose(metastore.Attach(tie, child.ID))))
			got, err := e.Topic("t")
			require.NoError(t, err)
			require.Equal(t, old, got)
		})
		l.RequireEmpty("t", 0)
		require.Zero(t, enginetest.Count[event.CursorClamped](l))
	})
}

// Clients see these texts. A conflict reaches them in the metastore's words.
func TestMetastoreErrorsAreTranslated(t *testing.T) {
	for err, want := range map[error]string{
		engine.ErrInvalid:         "%v",
		engine.ErrRetryConflict:   "%v",
		metastore.ErrLinkConflict: "%v",
		metastore.ErrTooFewNodes:  "%v",
		metastore.ErrInvalid:      "invalid argument: %v",
		metastore.ErrNoLeader:     "engine: alter topic t: %v",
	} {
		require.EqualError(t, engine.MetaError("alter", "t", err), fmt.Sprintf(want, err))
	}
	require.ErrorIs(t, engine.MetaError("alter", "t", metastore.ErrInvalid), engine.ErrInvalid)
}

// A deleted topic's directory is removed before its in-memory consumer state, so the committer may
// notice that it is missing. The event is flagged as harmless in that case only.
func TestAbandonedStateOfDeletedTopic(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		notice := func() bool {
			l.Call(func(e *engine.Core) { e.OnCommitterEvent(committer.Abandoned{Key: engine.Key{Topic: "t"}}) })
			return l.Events[len(l.Events)-1].(event.Consumer).Event.(committer.Abandoned).Retired
		}
		require.False(t, notice())
		l.FailRenames()
		l.PurgeTopic("t")
		require.True(t, notice(), "the directory is the predecessor's")
		l.Machine.ClearFaults()
		l.DeleteTopic("t")
		require.True(t, notice())
		l.Close()
	})
}
