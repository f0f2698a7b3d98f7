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

// A topic whose directory cannot be verified is refused with an error that names the file and the
// remedy, and other topics are unaffected. Its accepted messages wait, and are delivered after a
// repair, with or without a restart.
func TestRefusedTopic(t *testing.T) {
	type how struct{ damage, repair func(topics vfs.Dir) }
	id := "" // the topic's incarnation
	set := func(to string) func(vfs.Dir) {
		return func(topics vfs.Dir) { setID(t, topics, "t", base.Incarnation(to)) }
	}
	move := func(from, to string) func(vfs.Dir) {
		return func(topics vfs.Dir) { require.NoError(t, topics.Rename(from, to)) }
	}
	repair := func(topics vfs.Dir) { setID(t, topics, "t", base.Incarnation(id)) }
	for name, h := range map[string]how{
		"emptied":                {set(""), repair},
		"one bit":                {set("0123456789abcdeg"), repair},
		"another one's":          {set("0123456789abcdef"), repair},
		"file missing":           {func(topics vfs.Dir) { require.NoError(t, topics.Remove("t/"+metastore.IncarnationFile)) }, repair},
		"directory missing":      {move("t", "elsewhere+"), move("elsewhere+", "t")},
		"empty directory":        {func(d vfs.Dir) { move("t", "elsewhere+")(d); require.NoError(t, d.Mkdir("t")) }, func(d vfs.Dir) { require.NoError(t, d.Remove("t")); move("elsewhere+", "t")(d) }},
		"exchanged with another": {func(d vfs.Dir) { move("t", "x")(d); move("u", "t")(d); move("x", "u")(d) }, func(d vfs.Dir) { move("t", "x")(d); move("u", "t")(d); move("x", "u")(d) }},
	} {
		for _, running := range []bool{true, false} {
			t.Run(name, func(t *testing.T) {
				inWorld(t, func(l *lab) {
					l.mustBoot()
					l.topic(TopicSpec{Name: "t", Partitions: 2})
					l.topic(TopicSpec{Name: "u", Partitions: 1})
					l.topic(TopicSpec{Name: "v", Partitions: 1})
					l.sendNumbered("t", 0, 0, 10)
					l.sendNumbered("u", 0, 0, 10)
					l.sleep(time.Second)
					l.sendNumbered("t", 0, 10, 20) // some are only in the WAL
					info, err := l.engine.Topic("t")
					require.NoError(t, err)
					id = string(info.ID)
					l.m.CrashProcess()
					l.onDisk(h.damage)
					l.mustBoot()
					l.refusedTopic(name == "exchanged with another")
					if !running {
						l.close()
					}
					l.onDisk(h.repair)
					if !running {
						l.mustBoot()
					}
					l.sleep(recheckInterval + emptyRetryMax + time.Second)
					require.Equal(t, numbered(0, 21), append(l.drained("t", 0), l.drained("t", 1)...))
					require.Equal(t, numbered(0, 10), l.drained("u", 0))
					require.Empty(t, l.engine.SpillLogs())
					view, err := l.engine.Describe("t")
					require.NoError(t, err)
					require.Empty(t, view.Refused)
					require.Equal(t, running, count[event.TopicServed](l) > 0)
					l.close()
				})
			})
		}
	}
}

// refusedTopic checks that the engine refuses topic t, and possibly u, but serves v.
func (l *lab) refusedTopic(both bool) {
	t := l.t
	l.call(func(e *core) {
		named := func(err error) {
			require.ErrorIs(t, err, ErrTopicRefused)
			require.ErrorIs(t, err, ErrRefused)
			require.ErrorContains(t, err, "topics/t")
			require.ErrorContains(t, err, "restore")
		}
		_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Second})
		named(err)
		_, err = e.Consume(&private.ConsumeRequest{Topic: "t", Partition: Pin(0), Wait: time.Second})
		named(err)
		named(e.Produce(Message{Topic: "t", Partition: Pin(0), Payload: []byte("x")}))
		_, err = e.PurgeTopic("t")
		named(err)
		more := 3
		_, err = e.AlterTopic("t", TopicPatch{Partitions: &more})
		named(err)
		_, err = e.PartitionStatus(l.first().Address())
		named(err)
		named(e.InDirectory(l.first().Address(), func(vfs.Dir) error { return nil }))
		view, err := e.Describe("t")
		require.NoError(t, err)
		require.Contains(t, view.Refused, "topics/t")
		require.NotEmpty(t, view.Partitions[1].Refused)
	})
	l.produce("t", "0020") // to any partition
	l.sendNumbered("v", 0, 0, 10)
	l.sleep(recheckInterval + spillAfter)
	require.Equal(t, numbered(0, 10), l.drained("v", 0))
	reported := map[bool]int{false: 1, true: 2}
	require.Equal(t, reported[both], count[event.TopicRefused](l))
	require.Zero(t, count[event.PartitionRefused](l))
	done, next := l.checkpoint()
	require.Equal(t, next, done)
	require.NotEmpty(t, l.engine.SpillLogs())
	require.Equal(t, reported[both], l.engine.RefusedTopics())
	for name, want := range map[string]bool{"t": true, "v": false} {
		view, err := l.engine.Describe(name)
		require.NoError(t, err)
		spilled := func(p private.PartitionView) bool { return p.Spilled != nil }
		require.Equal(t, want, slices.ContainsFunc(view.Partitions, spilled))
	}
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
		require.Contains(t, l.events, Event(event.DirectoryKept{Name: "t", Path: topicdir.Path(kept), Incarnation: u.ID}))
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
			require.NoError(t, e.Produce(Message{Topic: name, Partition: Pin(p), Payload: []byte(name)}))
			d, err := e.Consume(&private.ConsumeRequest{Topic: name, Partition: Pin(p), Wait: 30 * time.Second})
			require.NoError(t, err)
			require.NoError(t, e.Nack(name, d.Handle))
		}
	}
	require.NoError(t, e.Close())
	at := func(path string) string { return filepath.Join(dir, "topics", path) }
	copyDir(t, at("salaries/p00000"), at("menu/p00000"))
	copyDir(t, at("salaries/p00000"), at("salaries/p00001")) // of the same topic

	e = openReal(t, dir)
	for _, c := range []struct {
		topic     string
		partition int32
		owner     string
	}{{"menu", 0, "partition 0 of topic salaries"}, {"salaries", 1, "partition 0 of topic salaries"}, {"menu", 1, ""}, {"salaries", 0, ""}} {
		d, err := e.Consume(&private.ConsumeRequest{Topic: c.topic, Partition: Pin(c.partition), Wait: time.Second})
		if c.owner == "" {
			require.NoError(t, err)
			require.Equal(t, c.topic, string(d.Payload))
			continue
		}
		var corrupt *CorruptError
		require.ErrorAs(t, err, &corrupt)
		require.ErrorContains(t, err, c.owner)
		require.ErrorContains(t, err, "topics/"+c.topic+"/p0000")
	}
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
