package engine_test

import (
	"encoding/binary"
	"fmt"
	"io/fs"
	"path"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/internal/statefile"
	"narad/segment"
	"narad/sim/enginetest"
)

func replaceByCopy(d vfs.Dir, name string) error {
	content, err := vfs.ReadFile(d, name, 1<<24)
	if err != nil {
		return err
	}
	return vfs.ReplaceFile(d, name, content)
}

// eachUnlink runs a test for each way in which an open file can lose its name.
func eachUnlink(t *testing.T, test func(l *enginetest.Lab, unlink func(file string))) {
	for name, unlink := range map[string]func(*enginetest.Lab, string){
		"removed":           func(l *enginetest.Lab, file string) { l.Tamper(file, vfs.RemoveAll) },
		"replaced":          func(l *enginetest.Lab, file string) { l.Tamper(file, replaceByCopy) },
		"directory removed": func(l *enginetest.Lab, file string) { l.Tamper(path.Dir(file), vfs.RemoveAll) },
		"directory renamed": func(l *enginetest.Lab, file string) { l.Tamper(path.Dir(file), enginetest.MoveAway) },
	} {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				test(l, func(file string) { unlink(l, file) })
			})
		})
	}
}

func TestUnlinkedWALAcceptsNothing(t *testing.T) {
	eachUnlink(t, func(l *enginetest.Lab, unlink func(string)) {
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.Produce("t", "first")
		l.Sleep(time.Second)
		unlink("ingress/produce/00000000000000000001.wal")
		l.Call(func(e *engine.Core) {
			require.Error(l.T, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("second")}))
			require.ErrorIs(l.T, e.Ingress().Failed, vfs.ErrUnlinked)
		})
	})
}

func TestUnlinkedPartitionLogConfirmsNothing(t *testing.T) {
	eachUnlink(t, func(l *enginetest.Lab, unlink func(string)) {
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		sendNumbered(l, "t", 0, 0, 5)
		l.Sleep(time.Second)
		l.MustConsume("t")
		unlink("topics/t/p00000/00000000000000000000.log")
		sendNumbered(l, "t", 0, 5, 10)
		l.Sleep(3 * dispatch.SpillAfter)
		for range 9 { // the open file still serves its records
			l.MustConsume("t")
		}
		enginetest.Restarts["killed"](l)
		var got []string
		for d, err := l.Consume("t", 0); err == nil; d, err = l.Consume("t", 0) {
			got = append(got, string(d.Payload))
		}
		require.Subset(l.T, got, numbered(5, 10))
	})
}

func TestUnlinkedSpillLogAcceptsNothing(t *testing.T) {
	eachUnlink(t, func(l *enginetest.Lab, unlink func(string)) {
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.Hide("topics/t/p00000")
		sendNumbered(l, "t", 0, 0, 5)
		l.Sleep(2 * dispatch.SpillAfter)
		unlink(l.Engine.SpillLogs()[0].Dir + "/00000000000000000001.wal")
		sendNumbered(l, "t", 0, 5, 10)
		l.Sleep(dispatch.SpillAfter)
		l.Machine.ClearFaults()
		l.Sleep(time.Minute)
		require.Subset(l.T, l.DrainPartition("t", 0), numbered(5, 10))
	})
}

// COM-32: no flipped bit in consumer.offset skips a message, however the node has stopped.
func TestOffsetFileAhead(t *testing.T) {
	for name, stop := range map[string]func(*enginetest.Lab){
		"graceful": func(l *enginetest.Lab) { l.Close() },
		"crash":    func(l *enginetest.Lab) { l.Machine.CrashProcess() },
		"power":    func(l *enginetest.Lab) { l.Machine.PowerLoss() },
	} {
		for _, frontier := range []uint64{4, 1 << 40} { // within the log, and beyond its end
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(enginetest.PlainSpec(time.Minute))
				sendNumbered(l, "t", 0, 0, 10)
				require.NoError(t, l.Ack(l.MustConsume("t")))
				l.Sleep(70 * time.Second) // until consumer.offset is synced
				stop(l)
				flipped := binary.BigEndian.AppendUint64(nil, frontier)
				l.Tamper("topics/t/p00000/consumer.offset", enginetest.ReplaceBy(flipped))
				l.MustBoot()
				l.MustConsume("t")
				enginetest.Restarts["power"](l) // the repair is durable
				require.Equal(t, numbered(1, 10), l.DrainPartition("t", 0), name)
				require.Equal(t, 1, enginetest.Count[event.OffsetFileRepaired](l), name)
				require.Zero(t, enginetest.Count[event.FrontierClamped](l), name)
			})
		}
	}
}

// The directory cannot identify the topic, and the older metastore advances past the newer one.
func TestOlderMetastoreWithoutTheDirectory(t *testing.T) {
	for _, incarnation := range []string{"", "damaged", "0123456789abcdef"} {
		for _, wait := range []time.Duration{0, 2 * dispatch.SpillAfter} {
			t.Run(fmt.Sprint(incarnation, wait), rollbackCase{
				wait: wait,
				fault: func(l *enginetest.Lab) {
					if l.Tamper("topics/t", enginetest.MoveAway); incarnation != "" {
						l.Tamper("topics/t", vfs.Dir.Mkdir)
						l.Tamper("topics/t/incarnation", enginetest.ReplaceBy([]byte(incarnation)))
					}
				},
				change: func(l *enginetest.Lab) {
					l.CreateTopic(engine.TopicSpec{Name: "a"})
					l.CreateTopic(engine.TopicSpec{Name: "b"})
					enginetest.Restarts["graceful"](l)
					l.Sleep(3 * dispatch.SpillAfter)
					require.Len(l.T, l.Engine.SpillLogs(), 1)
					require.Zero(l.T, l.Engine.Backlog(), "quarantine must not block a decommission")
					l.EditTopics(func(d vfs.Dir) { require.NoError(l.T, d.Rename("moved away", "t")) })
				},
			}.play)
		}
	}
}

// Older metadata has fewer partitions, so the start must look for directories beyond that count.
func TestOlderMetastoreReportsExtraPartitions(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		grow := func(e *engine.Core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Partitions: new(3)})
			require.NoError(t, err)
			require.Empty(t, e.Quarantined())
		}
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		older := backUpMetastore(l)
		l.Call(grow)
		sendNumbered(l, "t", 1, 0, 5)
		l.Sleep(time.Second)
		l.Close()
		older()
		l.MustBoot()
		l.Call(func(e *engine.Core) { require.Len(t, e.Quarantined(), 1) })
		l.Call(grow)
		require.Equal(t, numbered(0, 5), l.DrainPartition("t", 1))
	})
}

// The partition has a record that this node accepted before it was restored from a backup.
func TestRetentionAfterWALRestore(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.Call(func(e *engine.Core) {
			info, _ := e.Topic("t")
			log, err := e.LogAt(dispatch.Address{Topic: "t", Incarnation: info.ID})
			require.NoError(t, err)
			origin := record.Origin{Log: e.WAL().Origin(1).Log ^ 1, Seq: 50}
			_, err = log.Commit([]segment.Record{{Payload: []byte("x"), Origin: origin}})
			require.NoError(t, err)
			removed, err := log.Retain(segment.NeverMs)
			require.NoError(t, err)
			require.EqualValues(t, 1, removed.Records)
		})
	})
}

// A fan-out cursor beyond the end of its log would skip the next records. It is moved back, unless
// the file is another partition's.
func TestCursorBeyondTheLog(t *testing.T) {
	for partition, want := range []int64{0, 5} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.CreateTopic(engine.TopicSpec{Name: "child", Partitions: 1})
			cursor := topicdir.InitialCursor(l.Attach("t", "child", 0), 0)
			cursor.Next = 5
			l.EditPartition(topicdir.Cursors{
				Incarnation: firstPartition(l).Address().Incarnation,
				Partition:   int32(partition),
				Cursors:     []topicdir.Cursor{cursor},
			}.Write)
			l.RequireEmpty("t", 0)
			l.EditPartition(func(dir vfs.Dir) error {
				file, err := topicdir.ReadCursors(dir)
				require.Equal(t, want, file.Cursors[0].Next)
				return err
			})
		})
	}
}

// whichever file call fails while a log that has lost its records is opened, nothing that
// refers to the old records applies to the new ones.
func TestClampSurvivesEveryFailedCall(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.CreateTopic(engine.TopicSpec{Name: "child", Partitions: 1, Tracked: true})
		cursor := topicdir.InitialCursor(l.Attach("t", "child", 0), 0)
		cursor.Next = 2
		l.Produce("t", "a", "b")
		require.Len(t, l.Drain("t"), 2)
		l.Close()
		id := firstPartition(l).Address().Incarnation
		l.EditPartition(topicdir.Cursors{Incarnation: id, Cursors: []topicdir.Cursor{cursor}}.Write)
		l.Tamper("topics/t/p00000/00000000000000000000.log", vfs.Dir.Remove)
		l.Tamper("topics/t/p00000/"+segment.BoundsFile, vfs.Dir.Remove)
		l.Tamper(statefile.CleanMarkName, vfs.Dir.Remove)
		l.Machine.Disk().SyncAll()
		image := l.Machine.Disk().Clone()

		l.WithEachCallFailing("data/topics/t/p00000", func(failed func() string) {
			l.MustBoot()
			l.Call(func(*engine.Core) { _, _ = firstPartition(l).OpenLog() })
			path := failed()
			l.Call(func(e *engine.Core) { require.NoError(t, e.ProduceBatch("t", enginetest.Delayed(3, 0))) })
			l.Sleep(2 * time.Second)
			enginetest.Restarts["power"](l)
			require.Equal(t, []string{"0", "1", "2"}, l.Drain("t"), path)
			file, err := topicdir.ReadCursors(l.PartitionDir())
			require.NoError(t, err)
			require.Zero(t, file.Cursors[0].Next, path)
		})

		l.Machine.ReplaceDisk(image)
		l.WithEachCallFailing("data/topics/t/p00000/consumer.", func(failed func() string) {
			l.MustBoot()
			l.Call(func(*engine.Core) { _, _ = firstPartition(l).OpenLog() })
			failed()
			l.RequireEmpty("t", 0)
			enginetest.Restarts["graceful"](l) // the second attempt has left no doubt
		})
	})
}

// A link whose cursor is missing or damaged must not start beyond the end of the log either.
func TestAttachPointBeyondTheLog(t *testing.T) {
	for damaged, want := range []int64{2, 0} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.CreateTopic(engine.TopicSpec{Name: "child", Partitions: 1})
			l.Produce("t", "a", "b")
			l.Sleep(time.Second)
			id := firstPartition(l).Address().Incarnation
			l.Call(func(e *engine.Core) {
				child, _ := e.Metastore().Get("child")
				link := metastore.Link{Child: "child", Epoch: "0123456789abcdef"}
				link.Starts = []metastore.Start{{Offset: 5}}
				tie := metastore.ParentLink{Parent: "t", ParentID: id, Link: link}
				require.NoError(t, e.Metastore().Propose(metastore.Attach(tie, child.ID)))
			})
			if damaged == 1 {
				l.Tamper("topics/t/p00000/"+topicdir.CursorsName, enginetest.ReplaceBy([]byte("rot")))
			}
			for range 2 {
				enginetest.Restarts["graceful"](l)
				l.MustConsume("t")
			}
			file, err := topicdir.ReadCursors(l.PartitionDir())
			require.NoError(t, err)
			require.Equal(t, id, file.Incarnation)
			require.Len(t, file.Cursors, 1)
			require.Equal(t, want, file.Cursors[0].Next)
		})
	}
}

// An attach point from another lineage must not become a cursor of this one. Fan-out would trust
// it, and skip the records that have replaced the lost ones.
func TestAttachPointOfAnotherLineageIsNotClamped(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.CreateTopic(engine.TopicSpec{Name: "child", Partitions: 1})
		l.ProduceInto(0, enginetest.Texts(2)...)
		l.Call(func(e *engine.Core) {
			child, _ := e.Metastore().Get("child")
			link := metastore.Link{Child: "child", Epoch: "0123456789abcdef"}
			link.Starts = []metastore.Start{{Offset: 5, Lineage: 7}}
			tie := metastore.ParentLink{Parent: "t", ParentID: firstPartition(l).Address().Incarnation, Link: link}
			require.NoError(t, e.Metastore().Propose(metastore.Attach(tie, child.ID)))
		})
		enginetest.Restarts["graceful"](l)
		l.MustConsume("t")
		_, err := topicdir.ReadCursors(l.PartitionDir())
		require.ErrorIs(t, err, fs.ErrNotExist)
	})
}
