package engine_test

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/sim/enginetest"
)

// topicDamage is a way to damage the directory of topic t, with the way to repair it. Both act on
// the directory of all topics.
type topicDamage struct {
	name    string
	damage  func(t *testing.T, topics vfs.Dir)
	repair  func(t *testing.T, topics vfs.Dir, id base.Incarnation) // id is t's incarnation
	refused int                                                     // how many topics are refused
}

var topicDamages = []topicDamage{
	{name: "emptied", damage: overwriteID(""), repair: restoreID, refused: 1},
	{name: "one bit", damage: overwriteID("0123456789abcdeg"), repair: restoreID, refused: 1},
	{name: "another one's", damage: overwriteID("0123456789abcdef"), repair: restoreID, refused: 1},
	{
		name: "file missing",
		damage: func(t *testing.T, topics vfs.Dir) {
			require.NoError(t, topics.Remove("t/"+topicdir.IncarnationFile))
		},
		repair:  restoreID,
		refused: 1,
	},
	{
		name: "directory missing",
		damage: func(t *testing.T, topics vfs.Dir) {
			require.NoError(t, topics.Rename("t", "elsewhere+"))
		},
		repair: func(t *testing.T, topics vfs.Dir, _ base.Incarnation) {
			require.NoError(t, topics.Rename("elsewhere+", "t"))
		},
		refused: 1,
	},
	{
		name: "empty directory",
		damage: func(t *testing.T, topics vfs.Dir) {
			require.NoError(t, topics.Rename("t", "elsewhere+"))
			require.NoError(t, topics.Mkdir("t"))
		},
		repair: func(t *testing.T, topics vfs.Dir, _ base.Incarnation) {
			require.NoError(t, topics.Remove("t"))
			require.NoError(t, topics.Rename("elsewhere+", "t"))
		},
		refused: 1,
	},
	{
		name:   "exchanged with another",
		damage: exchangeTopics,
		repair: func(t *testing.T, topics vfs.Dir, _ base.Incarnation) {
			exchangeTopics(t, topics)
		},
		refused: 2, // t and u
	},
}

// overwriteID returns a function that replaces the incarnation in the directory of topic t.
func overwriteID(id base.Incarnation) func(*testing.T, vfs.Dir) {
	return func(t *testing.T, topics vfs.Dir) { enginetest.SetID(t, topics, "t", id) }
}

func restoreID(t *testing.T, topics vfs.Dir, id base.Incarnation) {
	enginetest.SetID(t, topics, "t", id)
}

// exchangeTopics swaps the directories of the topics t and u.
func exchangeTopics(t *testing.T, topics vfs.Dir) {
	require.NoError(t, topics.Rename("t", "x"))
	require.NoError(t, topics.Rename("u", "t"))
	require.NoError(t, topics.Rename("x", "u"))
}

// A topic whose directory cannot be verified is refused with an error that names the file and the
// remedy, and other topics are unaffected. Its accepted messages wait, and are delivered after a
// repair, with or without a restart.
func TestRefusedTopic(t *testing.T) {
	for _, d := range topicDamages {
		t.Run(d.name+"/repaired while running", func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				id := bootWithDamage(l, d)
				requireRefusedCalls(l)
				requireMessagesWait(l, d.refused)

				l.EditTopics(func(topics vfs.Dir) { d.repair(t, topics, id) })
				requireRepairedTopic(l)
				require.Positive(t, enginetest.Count[event.TopicServed](l))
				l.Close()
			})
		})
		t.Run(d.name+"/repaired while stopped", func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				id := bootWithDamage(l, d)
				requireRefusedCalls(l)
				requireMessagesWait(l, d.refused)

				l.Close()
				l.EditTopics(func(topics vfs.Dir) { d.repair(t, topics, id) })
				l.MustBoot()
				requireRepairedTopic(l)
				require.Zero(t, enginetest.Count[event.TopicServed](l), "the new process never refused it")
				l.Close()
			})
		})
	}
}

// bootWithDamage creates the topics t, u and v, and sends 20 messages to t and 10 to u. It then
// crashes the process, applies the damage, and boots again. It returns t's incarnation.
func bootWithDamage(l *enginetest.Lab, d topicDamage) base.Incarnation {
	l.MustBoot()
	l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
	l.CreateTopic(engine.TopicSpec{Name: "u", Partitions: 1})
	l.CreateTopic(engine.TopicSpec{Name: "v", Partitions: 1})
	sendNumbered(l, "t", 0, 0, 10)
	sendNumbered(l, "u", 0, 0, 10)
	l.Sleep(time.Second)
	sendNumbered(l, "t", 0, 10, 20) // some are only in the WAL
	info, err := l.Engine.Topic("t")
	require.NoError(l.T, err)

	l.Machine.CrashProcess()
	l.EditTopics(func(topics vfs.Dir) { d.damage(l.T, topics) })
	l.MustBoot()
	return info.ID
}

// requireRefusedCalls checks that the calls which need topic t's directory are refused, with an
// error that names the directory and the remedy.
func requireRefusedCalls(l *enginetest.Lab) {
	t := l.T
	requireRefusal := func(err error) {
		require.ErrorIs(t, err, engine.ErrTopicRefused)
		require.ErrorIs(t, err, engine.ErrRefused)
		require.ErrorContains(t, err, "topics/t")
		require.ErrorContains(t, err, "restore")
	}
	l.Call(func(e *engine.Core) {
		_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Second})
		requireRefusal(err)
		pinned := private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0), Wait: time.Second}
		_, err = e.Consume(&pinned)
		requireRefusal(err)
		requireRefusal(e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("x")}))
		_, err = e.PurgeTopic("t")
		requireRefusal(err)
		_, err = e.AlterTopic("t", engine.TopicPatch{Partitions: new(3)})
		requireRefusal(err)
		_, err = e.PartitionStatus(firstPartition(l).Address())
		requireRefusal(err)
		requireRefusal(e.InDirectory(firstPartition(l).Address(), func(vfs.Dir) error { return nil }))

		view, err := e.Describe("t")
		require.NoError(t, err)
		require.Contains(t, view.Refused, "topics/t")
		require.NotEmpty(t, view.Partitions[1].Refused)
	})
}

// requireMessagesWait sends a 21st message to topic t. It checks that t's messages wait in a spill
// log, where they hold back neither topic v nor the WAL's checkpoint, and that the engine reports
// the given number of refused topics.
func requireMessagesWait(l *enginetest.Lab, refused int) {
	t := l.T
	l.Produce("t", "0020") // to any partition
	sendNumbered(l, "v", 0, 0, 10)
	l.Sleep(engine.RecheckInterval + dispatch.SpillAfter)
	require.Equal(t, numbered(0, 10), l.DrainPartition("v", 0))

	require.Equal(t, refused, enginetest.Count[event.TopicRefused](l))
	require.Equal(t, refused, l.Engine.RefusedTopics())
	require.Zero(t, enginetest.Count[event.PartitionRefused](l))

	done, next := checkpoint(l)
	require.Equal(t, next, done)
	require.NotEmpty(t, l.Engine.SpillLogs())
	hasSpilled := func(topic string) bool {
		view, err := l.Engine.Describe(topic)
		require.NoError(t, err)
		spilled := func(p private.PartitionView) bool { return p.Spilled != nil }
		return slices.ContainsFunc(view.Partitions, spilled)
	}
	require.True(t, hasSpilled("t"))
	require.False(t, hasSpilled("v"))
}

// requireRepairedTopic waits for the engine to notice a repair. It checks that topic t is served
// again, and that all messages of t and u are delivered.
func requireRepairedTopic(l *enginetest.Lab) {
	t := l.T
	l.Sleep(engine.RecheckInterval + emptyRetryMax + time.Second)
	require.Equal(t, numbered(0, 21), append(l.DrainPartition("t", 0), l.DrainPartition("t", 1)...))
	require.Equal(t, numbered(0, 10), l.DrainPartition("u", 0))
	require.Empty(t, l.Engine.SpillLogs())
	view, err := l.Engine.Describe("t")
	require.NoError(t, err)
	require.Empty(t, view.Refused)
}

// Deleting a refused topic abandons its own messages, but not those of the topic whose directory is
// in its place.
func TestDeleteRefusedTopic(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		l.CreateTopic(engine.TopicSpec{Name: "u", Partitions: 1})
		sendNumbered(l, "t", 0, 0, 10)
		sendNumbered(l, "u", 0, 0, 10)
		l.Sleep(time.Second)
		l.Close()
		l.EditTopics(func(topics vfs.Dir) {
			require.NoError(t, topics.Rename("t", "lost+"))
			require.NoError(t, topics.Rename("u", "t"))
		})
		l.MustBoot()
		l.Produce("t", "x")
		l.Sleep(dispatch.SpillAfter + 2*time.Second)
		require.Len(t, spillDirs(l), 1)
		u, err := l.Engine.Topic("u")
		require.NoError(t, err)
		l.Call(func(e *engine.Core) { require.NoError(t, e.DeleteTopic("t")) })
		l.Sleep(time.Second)
		require.Empty(t, spillDirs(l))
		kept := "t.kept-" + string(u.ID)
		want := event.DirectoryKept{Name: "t", Path: topicdir.Path(kept), Incarnation: u.ID}
		require.Contains(t, l.Events, engine.Event(want))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		sendNumbered(l, "t", 0, 0, 5)
		l.Produce("u", "0010")
		l.Sleep(dispatch.SpillAfter + 2*time.Second)
		require.Positive(t, l.Engine.Backlog(), "u exists, although its directory is quarantined")
		l.EditTopics(func(topics vfs.Dir) { require.NoError(t, topics.Rename(kept, "u")) })
		l.Sleep(engine.RecheckInterval + time.Second)
		l.Sleep(emptyRetryMax)
		require.Equal(t, numbered(0, 11), l.DrainPartition("u", 0))
		require.Equal(t, numbered(0, 5), l.DrainPartition("t", 0))
		l.Close()
	})
}

// A partition whose directory belongs to another partition, of any topic, is refused with an error
// that names it. All others are served.
func TestForeignPartitionIsRefused(t *testing.T) {
	dir := t.TempDir()
	e := enginetest.OpenReal(t, dir)
	for _, name := range []string{"salaries", "menu"} {
		_, err := e.CreateTopic(engine.TopicSpec{Name: name, Partitions: 2})
		require.NoError(t, err)
		for p := range int32(2) {
			m := engine.Message{Topic: name, Partition: engine.Pin(p), Payload: []byte(name)}
			require.NoError(t, e.Produce(m))
			r := private.ConsumeRequest{Topic: name, Partition: engine.Pin(p), Wait: 30 * time.Second}
			d, err := e.Consume(&r)
			require.NoError(t, err)
			require.NoError(t, e.Nack(name, d.Handle))
		}
	}
	require.NoError(t, e.Close())
	at := func(path string) string { return filepath.Join(dir, "topics", path) }
	copyDir(t, at("salaries/p00000"), at("menu/p00000"))
	copyDir(t, at("salaries/p00000"), at("salaries/p00001")) // of the same topic

	e = enginetest.OpenReal(t, dir)
	consume := func(topic string, partition int32) (payload string, err error) {
		r := private.ConsumeRequest{Topic: topic, Partition: engine.Pin(partition), Wait: time.Second}
		d, err := e.Consume(&r)
		if err != nil {
			return "", err
		}
		return string(d.Payload), nil
	}
	requireRefused := func(topic string, partition int32) {
		_, err := consume(topic, partition)
		var corrupt *engine.CorruptError
		require.ErrorAs(t, err, &corrupt)
		require.ErrorContains(t, err, "partition 0 of topic salaries")
		require.ErrorContains(t, err, "topics/"+topic+"/p0000")
	}
	requireServed := func(topic string, partition int32) {
		payload, err := consume(topic, partition)
		require.NoError(t, err)
		require.Equal(t, topic, payload)
	}
	requireRefused("menu", 0)
	requireRefused("salaries", 1)
	requireServed("menu", 1)
	requireServed("salaries", 0)
	require.NoError(t, e.Close())
	_, err := os.Stat(at("menu/p00000"))
	require.NoError(t, err)
}

// A refusal is reported again when its cause changes, since the remedy does too.
func TestRefusalFollowsItsCause(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Close()
		l.EditTopics(func(topics vfs.Dir) { enginetest.SetID(t, topics, "t", "") })
		l.MustBoot()
		l.EditTopics(func(topics vfs.Dir) { enginetest.SetID(t, topics, "t", "0123456789abcdef") })
		l.Sleep(3 * engine.RecheckInterval)
		require.Equal(t, 2, enginetest.Count[event.TopicRefused](l))
	})
}

func TestRepairWakesConsumers(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		sendTo(l, 0, 1)
		l.Sleep(time.Second)
		l.Close()
		l.EditTopics(func(topics vfs.Dir) { require.NoError(t, topics.Rename("t/p00000", "t/away")) })
		l.MustBoot()
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		l.Sleep(3 * time.Second)
		require.Equal(t, 1, enginetest.Count[event.PartitionRefused](l))
		l.EditTopics(func(topics vfs.Dir) { require.NoError(t, topics.Rename("t/away", "t/p00000")) })
		_, err := result()
		require.NoError(t, err)
	})
}

// What one node cannot read says nothing about a partition that another node has taken over.
func TestRefusalsStayWithTheirNode(t *testing.T) {
	enginetest.RunMove(t, true, func(s *enginetest.MoveSource) {
		s.AlterTopic("t", engine.TopicPatch{DurableLeases: new(true)})
		s.Decide(metastore.Flip(s.At))
		s.Call(func(e *engine.Core) {
			p := firstPartition(s.Lab)
			_ = p.NoteOutcome(syscall.EIO) // a read that began before the move
			e.TopicsByName()["t"].Refuse(syscall.EIO)
			require.Zero(t, e.RefusedPartitions())
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t"})
			require.ErrorIs(t, err, engine.ErrEmpty)
			_, err = e.CountHere("t")
			require.NoError(t, err)
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("a")}))
		})
	})
}

// MOV-02: a partition whose directory has not been set up has nothing to offer, which is no error.
func TestAwaitedPartitionIsEmpty(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.Call(func(e *engine.Core) {
			e.Changing().Lock() // keeps the reconciler from serving it again
			firstPartition(s.Lab).Vacate(event.Awaited)
		})
		s.RequireNoLease("t")
	})
}
