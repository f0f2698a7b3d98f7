package engine

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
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
	return func(t *testing.T, topics vfs.Dir) { setID(t, topics, "t", id) }
}

func restoreID(t *testing.T, topics vfs.Dir, id base.Incarnation) { setID(t, topics, "t", id) }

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
			inWorld(t, func(l *lab) {
				id := l.bootWithDamage(d)
				l.requireRefusedCalls()
				l.requireMessagesWait(d.refused)

				l.onDisk(func(topics vfs.Dir) { d.repair(t, topics, id) })
				l.requireRepairedTopic()
				require.Positive(t, count[event.TopicServed](l))
				l.close()
			})
		})
		t.Run(d.name+"/repaired while stopped", func(t *testing.T) {
			inWorld(t, func(l *lab) {
				id := l.bootWithDamage(d)
				l.requireRefusedCalls()
				l.requireMessagesWait(d.refused)

				l.close()
				l.onDisk(func(topics vfs.Dir) { d.repair(t, topics, id) })
				l.mustBoot()
				l.requireRepairedTopic()
				require.Zero(t, count[event.TopicServed](l), "the new process never refused it")
				l.close()
			})
		})
	}
}

// bootWithDamage creates the topics t, u and v, and sends 20 messages to t and 10 to u. It then
// crashes the process, applies the damage, and boots again. It returns t's incarnation.
func (l *lab) bootWithDamage(d topicDamage) base.Incarnation {
	l.mustBoot()
	l.topic(TopicSpec{Name: "t", Partitions: 2})
	l.topic(TopicSpec{Name: "u", Partitions: 1})
	l.topic(TopicSpec{Name: "v", Partitions: 1})
	l.sendNumbered("t", 0, 0, 10)
	l.sendNumbered("u", 0, 0, 10)
	l.sleep(time.Second)
	l.sendNumbered("t", 0, 10, 20) // some are only in the WAL
	info, err := l.engine.Topic("t")
	require.NoError(l.t, err)

	l.m.CrashProcess()
	l.onDisk(func(topics vfs.Dir) { d.damage(l.t, topics) })
	l.mustBoot()
	return info.ID
}

// requireRefusedCalls checks that the calls which need topic t's directory are refused, with an
// error that names the directory and the remedy.
func (l *lab) requireRefusedCalls() {
	t := l.t
	requireRefusal := func(err error) {
		require.ErrorIs(t, err, ErrTopicRefused)
		require.ErrorIs(t, err, ErrRefused)
		require.ErrorContains(t, err, "topics/t")
		require.ErrorContains(t, err, "restore")
	}
	l.call(func(e *core) {
		_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Second})
		requireRefusal(err)
		pinned := private.ConsumeRequest{Topic: "t", Partition: Pin(0), Wait: time.Second}
		_, err = e.Consume(&pinned)
		requireRefusal(err)
		requireRefusal(e.Produce(Message{Topic: "t", Partition: Pin(0), Payload: []byte("x")}))
		_, err = e.PurgeTopic("t")
		requireRefusal(err)
		_, err = e.AlterTopic("t", TopicPatch{Partitions: new(3)})
		requireRefusal(err)
		_, err = e.PartitionStatus(l.first().Address())
		requireRefusal(err)
		requireRefusal(e.InDirectory(l.first().Address(), func(vfs.Dir) error { return nil }))

		view, err := e.Describe("t")
		require.NoError(t, err)
		require.Contains(t, view.Refused, "topics/t")
		require.NotEmpty(t, view.Partitions[1].Refused)
	})
}

// requireMessagesWait sends a 21st message to topic t. It checks that t's messages wait in a spill
// log, where they hold back neither topic v nor the WAL's checkpoint, and that the engine reports
// the given number of refused topics.
func (l *lab) requireMessagesWait(refused int) {
	t := l.t
	l.produce("t", "0020") // to any partition
	l.sendNumbered("v", 0, 0, 10)
	l.sleep(recheckInterval + spillAfter)
	require.Equal(t, numbered(0, 10), l.drained("v", 0))

	require.Equal(t, refused, count[event.TopicRefused](l))
	require.Equal(t, refused, l.engine.RefusedTopics())
	require.Zero(t, count[event.PartitionRefused](l))

	done, next := l.checkpoint()
	require.Equal(t, next, done)
	require.NotEmpty(t, l.engine.SpillLogs())
	hasSpilled := func(topic string) bool {
		view, err := l.engine.Describe(topic)
		require.NoError(t, err)
		spilled := func(p private.PartitionView) bool { return p.Spilled != nil }
		return slices.ContainsFunc(view.Partitions, spilled)
	}
	require.True(t, hasSpilled("t"))
	require.False(t, hasSpilled("v"))
}

// requireRepairedTopic waits for the engine to notice a repair. It checks that topic t is served
// again, and that all messages of t and u are delivered.
func (l *lab) requireRepairedTopic() {
	t := l.t
	l.sleep(recheckInterval + emptyRetryMax + time.Second)
	require.Equal(t, numbered(0, 21), append(l.drained("t", 0), l.drained("t", 1)...))
	require.Equal(t, numbered(0, 10), l.drained("u", 0))
	require.Empty(t, l.engine.SpillLogs())
	view, err := l.engine.Describe("t")
	require.NoError(t, err)
	require.Empty(t, view.Refused)
}

// Deleting a refused topic abandons its own messages, but not those of the topic whose directory is
// in its place.
func TestDeleteRefusedTopic(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1})
		l.topic(TopicSpec{Name: "u", Partitions: 1})
		l.sendNumbered("t", 0, 0, 10)
		l.sendNumbered("u", 0, 0, 10)
		l.sleep(time.Second)
		l.close()
		l.onDisk(func(topics vfs.Dir) {
			require.NoError(t, topics.Rename("t", "lost+"))
			require.NoError(t, topics.Rename("u", "t"))
		})
		l.mustBoot()
		l.produce("t", "x")
		l.sleep(spillAfter + 2*time.Second)
		require.Len(t, l.spillDirs(), 1)
		u, err := l.engine.Topic("u")
		require.NoError(t, err)
		l.call(func(e *core) { require.NoError(t, e.DeleteTopic("t")) })
		l.sleep(time.Second)
		require.Empty(t, l.spillDirs())
		kept := "t.kept-" + string(u.ID)
		want := event.DirectoryKept{Name: "t", Path: topicdir.Path(kept), Incarnation: u.ID}
		require.Contains(t, l.events, Event(want))
		l.topic(TopicSpec{Name: "t", Partitions: 1})
		l.sendNumbered("t", 0, 0, 5)
		l.produce("u", "0010")
		l.sleep(spillAfter + 2*time.Second)
		require.Positive(t, l.engine.Backlog(), "u exists, although its directory is quarantined")
		l.onDisk(func(topics vfs.Dir) { require.NoError(t, topics.Rename(kept, "u")) })
		l.sleep(recheckInterval + time.Second)
		l.sleep(emptyRetryMax)
		require.Equal(t, numbered(0, 11), l.drained("u", 0))
		require.Equal(t, numbered(0, 5), l.drained("t", 0))
		l.close()
	})
}

// A partition whose directory belongs to another partition, of any topic, is refused with an error
// that names it. All others are served.
func TestForeignPartitionIsRefused(t *testing.T) {
	dir := t.TempDir()
	e := openReal(t, dir)
	for _, name := range []string{"salaries", "menu"} {
		_, err := e.CreateTopic(TopicSpec{Name: name, Partitions: 2})
		require.NoError(t, err)
		for p := range int32(2) {
			m := Message{Topic: name, Partition: Pin(p), Payload: []byte(name)}
			require.NoError(t, e.Produce(m))
			r := private.ConsumeRequest{Topic: name, Partition: Pin(p), Wait: 30 * time.Second}
			d, err := e.Consume(&r)
			require.NoError(t, err)
			require.NoError(t, e.Nack(name, d.Handle))
		}
	}
	require.NoError(t, e.Close())
	at := func(path string) string { return filepath.Join(dir, "topics", path) }
	copyDir(t, at("salaries/p00000"), at("menu/p00000"))
	copyDir(t, at("salaries/p00000"), at("salaries/p00001")) // of the same topic

	e = openReal(t, dir)
	consume := func(topic string, partition int32) (payload string, err error) {
		r := private.ConsumeRequest{Topic: topic, Partition: Pin(partition), Wait: time.Second}
		d, err := e.Consume(&r)
		if err != nil {
			return "", err
		}
		return string(d.Payload), nil
	}
	requireRefused := func(topic string, partition int32) {
		_, err := consume(topic, partition)
		var corrupt *CorruptError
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
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.close()
		l.onDisk(func(topics vfs.Dir) { setID(t, topics, "t", "") })
		l.mustBoot()
		l.onDisk(func(topics vfs.Dir) { setID(t, topics, "t", "0123456789abcdef") })
		l.sleep(3 * recheckInterval)
		require.Equal(t, 2, count[event.TopicRefused](l))
	})
}

func TestRepairWakesConsumers(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 2})
		l.sendTo(0, 1)
		l.sleep(time.Second)
		l.close()
		l.onDisk(func(topics vfs.Dir) { require.NoError(t, topics.Rename("t/p00000", "t/away")) })
		l.mustBoot()
		_, result := l.waiting(AnyPartition, 20*time.Second)
		l.sleep(3 * time.Second)
		require.Equal(t, 1, count[event.PartitionRefused](l))
		l.onDisk(func(topics vfs.Dir) { require.NoError(t, topics.Rename("t/away", "t/p00000")) })
		_, err := result()
		require.NoError(t, err)
	})
}

// What one node cannot read says nothing about a partition that another node has taken over.
func TestRefusalsStayWithTheirNode(t *testing.T) {
	inMove(t, true, func(s *moveSource) {
		s.alter("t", TopicPatch{DurableLeases: new(true)})
		s.decide(metastore.Flip(s.at))
		s.call(func(e *core) {
			p := s.first()
			_ = p.NoteOutcome(syscall.EIO) // a read that began before the move
			e.topics["t"].refuse(syscall.EIO)
			require.Zero(t, e.RefusedPartitions())
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t"})
			require.ErrorIs(t, err, ErrEmpty)
			_, err = e.CountHere("t")
			require.NoError(t, err)
			require.NoError(t, e.Produce(Message{Topic: "t", Partition: Pin(0), Payload: []byte("a")}))
		})
	})
}

// MOV-02: a partition whose directory has not been set up has nothing to offer, which is no error.
func TestAwaitedPartitionIsEmpty(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		s.call(func(e *core) {
			e.changing.Lock() // keeps the reconciler from serving it again
			s.first().Vacate(event.Awaited)
		})
		s.requireNoLease("t")
	})
}
